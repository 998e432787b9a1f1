"""Every entry point creates the same queue for the same options, and honours the cluster's defaults."""

import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, get_args

import pytest
import yaml
from msgspec import structs
from structlog.testing import capture_logs

import sybline
from sybline.client.connections.access import Access
from sybline.config.keys import KEYS
from sybline.console.app import Console
from sybline.console.gateway import Gateway
from sybline.queue_options import FEATURE_FIELDS, FIELDS, LIMITS, QueueKeywords, QueueOptions
from sybline.queue_options import options as queue_options
from sybline.state_machine.commands import DeclareQueue
from sybline.state_machine.declared.stored_options import DEFAULT_FEATURES, FIXED_FIELDS, Overflow
from sybline.v1 import queues_pb2
from tests.support.admin_cli import Typed
from tests.support.api_server import Api
from tests.support.console_requests import ask, log_in
from tests.support.manual_clock import ManualClock
from tests.support.python_client import connect
from tests.unit.broker.rest.rest_site import Site, serving_rest

pytestmark = pytest.mark.slow
SET_DEFAULTS = "settings set queues.deliveries=5 queues.messages=500 queues.bytes=9000"
DEFAULTS = QueueOptions(max_messages=500, max_bytes=9000, max_attempts=5).completed()
POLICY: dict[str, Any] = {
    "overflow": "drop_oldest",
    "limits_exclude_unacked": True,
    "message_ttl_ms": 90_000,
    "max_priority": 3,
    "retry_delay_ms": 1_500,
    "retry_delay_max_ms": 7_200_000,
    "retry_factor": 3,
    "retry_jitter_percent": 0,
    "dead_letter_exchange": "failed",
    "dead_letter_routing_key": "late",
    "drop_unroutable_dead_letters": True,
    "single_active_consumer": True,
    "expires_ms": 86_400_000,
    "paused": True,
    "rate_limit": 100,
    "rate_period_ms": 60_000,
    "rate_burst": 7,
    "max_unacked": 20,
    "group_max_unacked": 5,
    "consumer_timeout_ms": 259_200_000,
    "unique_until": "delivery",
    "unique_for_ms": 50_000,
    "group_rate_limit": 30,
    "group_rate_period_ms": 3_600_000,
    "group_rate_burst": 4,
    "job_figures": "always",
    "job_history_ms": 3_600_000,
}
POLICY_FLAGS = (
    "--overflow drop_oldest --message-ttl 1m30s --max-priority 3 --retry-delay 1500ms --retry-delay-max 2h "
    "--retry-factor 3 --retry-jitter-percent 0 --dead-letter-exchange failed --dead-letter-routing-key late "
    "--single-active-consumer --expires 1d --limits-exclude-unacked --drop-unroutable-dead-letters "
    "--paused --rate-limit 100/m --rate-burst 7 --max-unacked 20 --group-max-unacked 5 --consumer-timeout 3d "
    "--unique-until delivery --unique-for 50s --group-rate-limit 30/h --group-rate-burst 4 --job-figures always "
    "--job-history 1h"
)


@pytest.fixture
async def site() -> AsyncIterator[Site]:
    async with serving_rest() as served:
        yield served


@pytest.fixture
def api(site: Site) -> Api:
    return site.api


def options_of(api: Api, name: str) -> QueueOptions:
    queue = api.log.machine.queue(name)
    assert queue is not None, name
    return QueueOptions(**queue.effective_options.by_name())


def create_as_the_old_client(api: Api, name: str, *, dead_letters: bool = False) -> None:
    api.log.apply(DeclareQueue(api.admin, name, name, size=100_000, retry_limit=0, dead_letter=dead_letters))


@pytest.mark.parametrize("options", [{}, {"max_messages": 7}, {"max_attempts": 0}, {"max_attempts": 2, "max_bytes": 0}])
async def test_cli_definitions_rest_console_and_client_create_queues_with_the_same_options(
    api: Api, site: Site, typed: Typed, tmp_path: Path, options: dict[str, Any]
) -> None:
    assert (await typed(SET_DEFAULTS))[0] == 0
    flags = " ".join(f"--{name.replace('_', '-')} {value}" for name, value in options.items())
    assert (await typed(f"queues create command {flags} --dead-letters"))[0] == 0
    (file := tmp_path / "queues.json").write_text(json.dumps({"queues": {"file": {**options, "dead_letters": True}}}))
    assert (await typed(f"definitions apply {file}"))[0] == 0
    await site.create_queue("rest", options=options, dead_letters=True)
    gateway = Gateway(Access((api.address,), "", ""))
    console = Console(gateway, ManualClock(), is_secure=False).build_app()
    cookie = await log_in(console, "console.example")
    request = {"name": "console", "options": options, "dead_letters": True}
    response = await ask(console, "/api/call/Queues/CreateQueue", request, cookie=f"{cookie.key}={cookie.value}")
    await gateway.close()
    assert response.status == 200
    async with connect(api) as broker:
        await broker.create_queue("client", dead_letters=True, **options)
        for name in ("command", "file", "rest", "console", "client"):
            assert (await broker.queue_info(name)).options == QueueOptions(**options).with_defaults(DEFAULTS), name
            await broker.create_queue(name, dead_letters=True, **options)
            assert (await typed(f"queues create {name} {flags} --dead-letters"))[0] == 0


async def test_cli_definitions_rest_and_client_set_the_same_advanced_queue_options(
    api: Api, site: Site, typed: Typed, tmp_path: Path
) -> None:
    conflicting = {"exclusive", "auto_delete", "empty_dead_letter_routing_key", "retention_ms", "retention_bytes"}
    assert {each.name for each in FEATURE_FIELDS} == {*POLICY, *conflicting}
    assert (await typed(SET_DEFAULTS))[0] == 0
    assert (await typed(f"queues create command {POLICY_FLAGS}"))[0] == 0
    (file := tmp_path / "queues.json").write_text(json.dumps({"queues": {"file": POLICY}}))
    assert (await typed(f"definitions apply {file}"))[0] == 0
    assert (await site.ask("POST", "/Queues/DeclareQueue", {"name": "rest", "options": POLICY})).status == 200
    async with connect(api) as broker:
        await broker.create_queue("client", **POLICY)
        for name in ("command", "file", "rest", "client"):
            assert (await broker.queue_info(name)).options == QueueOptions(**POLICY).with_defaults(DEFAULTS), name
            await broker.create_queue(name, **POLICY)


async def test_client_gives_only_a_new_queue_with_dead_letters_one_attempt_and_warns(
    api: Api, typed: Typed, caplog: pytest.LogCaptureFixture
) -> None:
    await typed("queues create existing --dead-letters")
    async with connect(api) as broker:
        for name in ("new", "new", "existing"):
            await broker.create_queue(name, dead_letters=True)
    assert [options_of(api, name).max_attempts for name in ("new", "existing")] == [1, 0]
    assert "queue new: the first failed attempt" in caplog.text
    assert "queue existing" not in caplog.text


async def test_defaults_of_the_client_apply_only_to_what_a_new_queue_does_not_specify(api: Api) -> None:
    async with connect(api) as broker:
        await broker.create_queue("q", max_bytes=9, defaults={"max_messages": 5, "max_bytes": 9})
        await broker.create_queue("q", defaults={"max_messages": 6})
    assert (options_of(api, "q").max_messages, options_of(api, "q").max_bytes) == (5, 9)
    assert dict(api.log.machine.queue("q").declared.definition.options) == {"max_bytes": 9}


async def test_legacy_api_can_redeclare_a_queue_created_by_the_cli(api: Api, typed: Typed) -> None:
    await typed("queues create a")
    async with api.client() as client:
        await client.create_queue("a", size=100_000, retry_limit=0)


async def test_queues_created_by_the_old_client_can_still_be_redeclared(api: Api, typed: Typed) -> None:
    for name in ("plain", "resized"):
        create_as_the_old_client(api, name)
    create_as_the_old_client(api, "letters", dead_letters=True)
    await typed("queues update resized --max-messages 9")
    await typed(SET_DEFAULTS)
    async with connect(api) as broker:
        for options in list[dict[str, Any]]([{}, {"max_messages": 100_000}]):
            await broker.create_queue("plain", **options)
            await broker.create_queue("resized", **options)
            await broker.create_queue("letters", dead_letters=True, **options)
        with pytest.raises(sybline.BrokerError, match="has max_messages 100000; you asked for 8"):
            await broker.create_queue("plain", max_messages=8)
        with pytest.raises(sybline.BrokerError, match=r"max_attempts.*; you asked for"):
            await broker.create_queue("letters", max_attempts=0, dead_letters=True)
        await broker.create_queue("plain", max_attempts=0)
        await broker.create_queue("letters", max_attempts=1, dead_letters=True)
    assert options_of(api, "resized").max_messages == 9


async def test_creating_a_queue_needs_only_the_create_permission(api: Api, typed: Typed, tmp_path: Path) -> None:
    (file := tmp_path / "roles.yaml").write_text("roles: {creator: {CreateQueue: {allow: ['*']}}}")
    await typed(f"definitions apply {file}")
    await api.add_user("ann", "creator")
    async with sybline.connect(api.address, username="ann", password="ann") as broker:
        for _ in range(2):
            await broker.create_queue("q", key="k", max_attempts=3, dead_letters=True)
        await broker.update_queue("q", max_attempts=4)


async def test_audit_log_records_all_limits_of_a_created_or_changed_queue(typed: Typed) -> None:
    with capture_logs() as lines:
        await typed("queues create q --max-messages 7 --max-bytes 80 --max-attempts 5")
        await typed("queues update q --max-attempts 0")
    created, changed = (line for line in lines if line["event"] == "administered")
    assert created.items() >= {"max_messages": 7, "max_bytes": 80, "max_attempts": 5}.items()
    assert changed.items() >= {"max_messages": 7, "max_bytes": 80, "max_attempts": 0}.items()


async def test_invalid_options_are_reported(api: Api, site: Site, typed: Typed, tmp_path: Path) -> None:
    response = await site.ask("POST", "/Queues/CreateQueue", {"name": "q", "options": {"max_messages": 0}})
    assert (response.status, "max_messages must be a whole number from 1" in response.text) == (400, True)
    (file := tmp_path / "queues.yaml").write_text("queues: {q: {deliveries: 1, max_attempts: 2}}")
    status, text = await typed(f"definitions apply {file}")
    assert (status, "deliveries is the old name of max_attempts" in text) == (2, True)
    misspelt: dict[str, Any] = {"max_atempts": 1}
    async with connect(api) as broker:
        with pytest.raises(ValueError, match="max_bytes must be a whole number from 0"):
            await broker.create_queue("q", max_bytes=-1)
        with pytest.raises(TypeError, match="max_atempts"):
            await broker.create_queue("q", **misspelt)


async def test_export_uses_the_documented_queue_option_names(typed: Typed) -> None:
    await typed("queues create q --max-messages 7 --max-bytes 80 --max-attempts 5")
    exported = yaml.safe_load((await typed("definitions export"))[1])
    assert exported["queues"] == {"q": {"routing_keys": ["q"], "max_messages": 7, "max_bytes": 80, "max_attempts": 5}}


def test_queue_options_are_consistent_across_protos_settings_commands_and_client() -> None:
    names = {each.name for each in FIELDS}
    assert names == set(queues_pb2.QueueOptions.DESCRIPTOR.fields_by_name) == set(QueueKeywords.__annotations__)
    assert {each.name for each in LIMITS} == set(queues_pb2.PartialLimits.DESCRIPTOR.fields_by_name)
    assert {each.key for each in LIMITS} == set(queues_pb2.QueueLimits.DESCRIPTOR.fields_by_name)
    assert {each.name: each.default for each in FEATURE_FIELDS} == structs.asdict(DEFAULT_FEATURES)
    assert {each.name for each in FIELDS if each.is_fixed} == set(FIXED_FIELDS)
    assert get_args(Overflow) == get_args(queue_options.Overflow)
    assert [name for name in names if f"{name} (" not in (sybline.Broker.create_queue.__doc__ or "")] == []
    for each in LIMITS:
        assert KEYS[each.setting].is_common
        assert each.stored in DeclareQueue.__struct_fields__
