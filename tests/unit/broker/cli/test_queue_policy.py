"""Declaring, changing, showing and exporting the options of a queue besides its limits."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs

import sybline
from sybline.api.admin.option_requests import read_requested_options
from sybline.cli.commands.queue_texts import list_messages_table
from sybline.cli.main import build_parser
from sybline.service.errors import CallError
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.v1 import mq_pb2
from sybline.v1 import queues_pb2 as pb
from tests.support.admin_cli import Typed
from tests.support.api_server import Api
from tests.support.python_client import connect

pytestmark = pytest.mark.slow


@pytest.fixture
async def broker(api: Api) -> AsyncIterator[sybline.Broker]:
    async with connect(api) as connected:
        yield connected


def policy_of(api: Api, name: str) -> QueueFeatures:
    queue = api.log.machine.queue(name)
    assert queue is not None, name
    return queue.options


async def apply(typed: Typed, folder: Path, queues: dict[str, Any], flags: str = "") -> tuple[int, str]:
    (file := folder / "queues.json").write_text(json.dumps({"queues": queues}))
    return await typed(f"definitions apply {file} {flags}")


# --- declaring and changing ---
async def test_redeclaring_an_updated_queue_accepts_its_current_or_its_original_options(
    api: Api, broker: sybline.Broker
) -> None:
    await broker.create_queue("q", message_ttl_ms=1_000, max_priority=2)
    await broker.update_queue("q", message_ttl_ms=2_000)
    matching: list[dict[str, Any]] = [{}, {"max_priority": 2}, {"message_ttl_ms": 1_000}, {"message_ttl_ms": 2_000}]
    for options in matching:
        await broker.create_queue("q", **options)
    with pytest.raises(sybline.BrokerError, match="has message_ttl_ms 2000; you asked for 0"):
        await broker.create_queue("q", message_ttl_ms=0)
    with pytest.raises(sybline.BrokerError, match="has exclusive false; you asked for true"):
        await broker.create_queue("q", exclusive=True)
    assert policy_of(api, "q") == QueueFeatures(message_ttl_ms=2_000, max_priority=2)


async def test_create_queue_rpc_and_limit_updates_keep_the_other_options_of_an_existing_queue(
    api: Api, broker: sybline.Broker, typed: Typed
) -> None:
    await broker.create_queue("q", max_messages=7, retry_delay_ms=5)
    async with api.client() as client:
        await client.call("CreateQueue", mq_pb2.QueueInfo(name="q", routingKey="q", size=7))
    assert (await typed("queues update q --max-bytes 80"))[0] == 0
    await broker.update_queue("q", max_attempts=3)
    options = (await broker.queue_info("q")).options
    assert (options.max_messages, options.max_bytes, options.max_attempts, options.retry_delay_ms) == (7, 80, 3, 5)


async def test_the_blocking_client_declares_and_changes_a_queue(api: Api) -> None:
    def run() -> sybline.QueueInfo:
        with connect(api).blocking() as blocking:
            blocking.create_queue("q", auto_delete=True)
            blocking.update_queue("q", max_messages=5, message_ttl_ms=60)
            return blocking.queue_info("q")

    options = (await asyncio.to_thread(run)).options
    assert (options.auto_delete, options.overflow, options.max_messages, options.message_ttl_ms) == (
        True,
        "skip",
        5,
        60,
    )


async def test_invalid_options_and_combinations_are_reported_and_create_nothing(
    api: Api, broker: sybline.Broker
) -> None:
    cases: list[tuple[dict[str, Any], str]] = [
        ({"message_ttl_ms": 49}, "message_ttl_ms must be 0, or milliseconds from 50 to"),
        ({"max_priority": 256}, "max_priority must be a whole number from 0 to 255, not 256"),
        ({"overflow": "drop"}, "overflow must be reject, skip or drop_oldest, not 'drop'"),
        ({"exclusive": 1}, "exclusive must be true or false"),
        ({"dead_letter_exchange": "a/b"}, "dead_letter_exchange must not contain '/'"),
        ({"dead_letter_routing_key": "a\tb"}, "dead_letter_routing_key must not contain control"),
        ({"dead_letter_exchange": "x", "dead_letters": True}, "dead_letter_exchange cannot be set on a queue that has"),
        ({"empty_dead_letter_routing_key": True}, "empty_dead_letter_routing_key needs dead_letter_exchange"),
        ({"auto_delete": True, "overflow": "reject"}, "overflow must be skip or drop_oldest"),
        ({"retry_delay_ms": "2h", "retry_delay_max_ms": "1h"}, "retry_delay_max_ms must be at least retry_delay_ms"),
    ]
    for options, text in cases:
        with pytest.raises((ValueError, sybline.BrokerError), match=text):
            await broker.create_queue("q", **options)
    assert api.log.machine.vhost(0).queue_names() == []


async def test_queue_update_is_validated_together_with_the_existing_options(api: Api, broker: sybline.Broker) -> None:
    await broker.create_queue("q", retry_delay_ms=5_000, dead_letters=True)
    cases: list[tuple[str, dict[str, Any], str]] = [
        ("q", {"retry_delay_max_ms": 4_999}, "at least retry_delay_ms, which is 5s"),
        ("q", {"dead_letter_routing_key": "k"}, "has its own dead-letter queue"),
        ("q", {"exclusive": True}, "the option 'exclusive' of queue 'q' is immutable"),
        ("q", {}, "at least one option"),
        ("q-dlq", {"expires_ms": 1_000}, "expires_ms cannot be set on a dead-letter queue"),
        ("q-dlq", {"max_attempts": 2}, "max_attempts cannot be set on a dead-letter queue"),
        ("other", {"retry_factor": 3}, "queue does not exist"),
    ]
    for name, options, text in cases:
        with pytest.raises((ValueError, sybline.BrokerError), match=text):
            await broker.update_queue(name, **options)
    assert (policy_of(api, "q"), policy_of(api, "q-dlq")) == (QueueFeatures(retry_delay_ms=5_000), QueueFeatures())


def test_a_member_checks_ranges_and_rejects_an_option_that_it_does_not_know() -> None:
    with pytest.raises(CallError, match="retry_factor must be a whole number from 1 to 100, not 0") as raised:
        read_requested_options(pb.QueueOptions(retry_factor=0))
    assert raised.value.field == "options.retry_factor"
    with pytest.raises(CallError, match="does not know the option with field number 99"):
        read_requested_options(pb.QueueOptions.FromString(b"\x98\x06\x01"))


# --- the command line ---
async def test_queues_update_changes_options_which_appear_in_the_audit_log_and_queue_list(
    api: Api, broker: sybline.Broker, typed: Typed
) -> None:
    await broker.create_queue("q", single_active_consumer=True, dead_letter_exchange="failed", max_attempts=3)
    assert "go to the exchange failed at failure 3" in (await typed("queues show q"))[1]
    with capture_logs() as lines:
        status, text = await typed(
            "queues update q --message-ttl 90s --no-single-active-consumer --no-dead-letter-exchange"
        )
    assert (status, policy_of(api, "q")) == (0, QueueFeatures(message_ttl_ms=90_000))
    assert "message-ttl 90s" in text
    (audited,) = (line for line in lines if line["event"] == "administered")
    assert audited.items() >= {"message_ttl_ms": 90_000, "single_active_consumer": False, "max_attempts": 3}.items()
    header, row = (await typed("queues list"))[1].splitlines()
    assert (header.split()[-2:], row.endswith("message-ttl 90s")) == (["CONSUMERS", "OPTIONS"], True)
    assert (await typed("queues update q"))[0] == 2


def test_out_of_range_duration_is_rejected(capsys: pytest.CaptureFixture[str]) -> None:
    parser = build_parser()
    for text in ("soon", "10ms", "4000d"):
        with pytest.raises(SystemExit):
            parser.parse_args(["queues", "create", "q", "--message-ttl", text])
        assert "allowed: 0, or a duration such as 30s or 5m, from 50ms to 3650d" in capsys.readouterr().err


async def test_queue_list_and_peek_show_delayed_messages_and_those_blocked_by_their_message_group(
    broker: sybline.Broker, typed: Typed
) -> None:
    await broker.create_queue("q")
    await broker.publish_many("q", [b"first", b"second", b"third"], group="ann")
    await broker.publish("q", b"later", delay=7_200)
    info = await broker.queue_info("q")
    assert (info.ready, info.blocked, info.scheduled) == (3, 2, 1)
    header, row = (line.split() for line in (await typed("queues list"))[1].splitlines())
    assert (header[-2:], row[-2:]) == (["SCHEDULED", "BLOCKED"], ["1", "2"])
    peeked = [line.split() for line in (await typed("queues peek q"))[1].splitlines()]
    assert (peeked[0][:3], peeked[0][-2:]) == (["ID", "GROUP", "STATE"], ["DUE", "BODY"])
    rows = {row[-1]: row for row in peeked[1:]}
    assert rows["second"][1:3] == ["ann", "blocked"]
    assert "scheduled" in rows["later"]


def test_peek_shows_expiry_priority_group_and_routing_columns_only_if_a_message_has_them() -> None:
    plain = pb.StoredMessage(id=1, state=pb.MESSAGE_STATE_READY, body=b"a", destination={"routing_key": "q"})
    assert list_messages_table("q", [plain], 0)[0].split() == ["ID", "STATE", "AGE", "FAILED", "REASON", "BODY"]
    deaths = [{"queue": "a", "reason": "expired", "count": 2}, {"queue": "b", "reason": "discarded", "count": 1}]
    marked = pb.StoredMessage(
        id=2,
        state=pb.MESSAGE_STATE_DELAYED,
        destination={"exchange": "shop", "routing_key": "eu"},
        priority=3,
        group="ann",
        ready_at_ms=6_000,
        expires_at_ms=121_000,
        dead_letter={"deaths": deaths},
    )
    row = " ".join(list_messages_table("q", [plain, marked], 1_000)[2].split())
    assert row == "2 ann delayed 0 ms 0 expired in a (2 times), discarded in b in 5 s in 2 min 3 shop eu (empty)"


# --- definitions ---
async def test_export_keeps_every_option_and_skips_exclusive_and_auto_delete_queues(
    api: Api, broker: sybline.Broker, typed: Typed, tmp_path: Path
) -> None:
    await broker.create_queue("q", retry_jitter_percent=0, expires_ms=60_000, dead_letters=True)
    await broker.update_queue("q-dlq", message_ttl_ms=500, overflow="drop_oldest")
    await broker.create_queue("mine", exclusive=True, dead_letters=True)
    await broker.create_queue("ours", auto_delete=True)
    exported, warning = (await typed("definitions export --output json"))[1].split("sybline: warning: ")
    assert "exclusive and auto-delete queues (3)" in warning
    queues = json.loads(exported)["queues"]
    assert queues.keys() == {"q", "q-dlq"}
    await broker.delete_queue("q")
    assert (await apply(typed, tmp_path, queues, "--delete --yes"))[0] == 0
    assert policy_of(api, "q") == QueueFeatures(retry_jitter_percent=0, expires_ms=60_000)
    assert policy_of(api, "q-dlq") == QueueFeatures(message_ttl_ms=500, overflow="drop_oldest")
    assert api.log.machine.vhost(0).queue_names() == ["mine", "mine-dlq", "ours", "q", "q-dlq"]


async def test_definitions_apply_resets_queue_options_that_the_file_omits(
    api: Api, broker: sybline.Broker, typed: Typed, tmp_path: Path
) -> None:
    await broker.create_queue("q", message_ttl_ms=60_000, max_priority=2)
    status, text = await apply(typed, tmp_path, {"q": {"max_priority": 2, "overflow": "skip"}})
    assert (status, policy_of(api, "q")) == (0, QueueFeatures(max_priority=2, overflow="skip"))
    assert "options of queue q (overflow: reject -> skip; message_ttl_ms: 1m -> 0)" in text


async def test_invalid_definitions_file_changes_nothing(
    api: Api, broker: sybline.Broker, typed: Typed, tmp_path: Path
) -> None:
    await broker.create_queue("q", max_priority=2)
    cases: list[tuple[dict[str, Any], str]] = [
        ({"q": {}}, "queue q: max_priority is 2 and cannot change"),
        ({"r": {"message_ttl_ms": 5}}, "message_ttl_ms: '5' is not allowed; allowed: 0, or milliseconds from 50"),
        ({"r": {"overflow": "drop"}}, "allowed: reject, skip or drop_oldest"),
        ({"r": {"exclusive": True}}, "a queue with exclusive is deleted with its consumers"),
        ({"r": {"dead_letters": True, "dead_letter_exchange": "x"}}, "has its own dead-letter queue"),
        ({"r": {"dead_letters": True}, "r-dlq": {"overflow": "skip"}}, "overflow must be reject or drop_oldest on a"),
    ]
    for queues, expected in cases:
        status, text = await apply(typed, tmp_path, {"first": {}, **queues})
        assert status != 0
        assert expected in text
    assert api.log.machine.vhost(0).queue_names() == ["q"]


async def test_a_length_limit_of_0_survives_a_change_and_an_export(
    broker: sybline.Broker, typed: Typed, tmp_path: Path
) -> None:
    await broker.create_queue("q", max_messages=0, limits_exclude_unacked=True, overflow="drop_oldest")
    await broker.update_queue("q", max_bytes=100)
    options = (await broker.queue_info("q")).options
    assert (options.max_messages, options.max_bytes) == (0, 100)
    assert " 0 messages, 100 B" in (await typed("queues show q"))[1]
    file = tmp_path / "definitions.yaml"
    file.write_text((await typed("definitions export"))[1])
    for change in (broker.update_queue("q", max_messages=5), broker.delete_queue("q")):
        await change
        assert (await typed(f"definitions apply {file}"))[0] == 0
        assert (await broker.queue_info("q")).options == options
    file.write_text("queues: {other: {max_messages: 0}}")
    assert (await typed(f"definitions apply {file}"))[0] != 0


async def test_length_limit_of_0_is_rejected_with_a_built_in_dead_letter_queue(broker: sybline.Broker) -> None:
    with pytest.raises(sybline.BrokerError, match="at least 1 on a queue with its own dead-letter queue"):
        await broker.create_queue("q", max_messages=0, limits_exclude_unacked=True, dead_letters=True)
