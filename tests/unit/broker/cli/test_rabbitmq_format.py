"""The command and the HTTP route import RabbitMQ's format alike, and both read back what the management API exports."""

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from sybline.definitions.rabbitmq import export, topology
from tests.support.admin_cli import Typed
from tests.support.api_server import Api
from tests.unit.broker.management.management_site import Site, serving_management

pytestmark = pytest.mark.slow

OWN_FILE = """
vhosts:
  v:
    queues:
      plain: {}
      parked: {max_attempts: 3, dead_letters: true, retry_delay_ms: 500, routing_keys: [a, b]}
      parked-dlq: {max_messages: 9, overflow: drop_oldest, routing_keys: [c]}
      strict: {max_messages: no limit, overflow: reject, routing_keys: [strict, a]}
      empty: {max_messages: 0, limits_exclude_unacked: true, overflow: drop_oldest}
      lazy: {type: classic, durable: false, arguments: {x-queue-type: classic, x-queue-mode: lazy, own: [1]}}
      tuned: {type: quorum, arguments: {x-queue-type: quorum, x-max-length: 5}, max_messages: 6}
      once: {type: classic, arguments: {x-queue-type: classic}, auto_delete: true}
      events: {type: stream, arguments: {x-queue-type: stream}, retention_ms: 1500, retention_bytes: 1000}
      limited: {type: quorum, arguments: {x-queue-type: quorum}, defaults: {max_attempts: 21}, routing_keys: [a]}
    exchanges:
      later: {kind: topic, durable: false, delayed: true, arguments: {own: 1}, bindings: [{exchange: brief}]}
      brief: {kind: headers, durable: true, auto_delete: true, bindings: [{queue: lazy, arguments: {a: 1}}]}
      shards: {kind: consistent_hash, hash_header: h, internal: true, alternate: later}
      all: {kind: fanout, durable: true, bindings: [{queue: once}]}
    policies:
      p: {pattern: ^l, apply_to: classic_queues, definition: {max-length: 3}}
"""


@pytest.fixture
async def site(api: Api) -> AsyncIterator[Site]:
    async with serving_management(api) as made:
        yield made


@pytest.mark.parametrize("way", ["command", "route", "own file"])
async def test_an_export_restores_every_queue_exchange_and_binding(
    site: Site, typed: Typed, tmp_path: Path, way: str
) -> None:
    (file := tmp_path / "file").write_text(OWN_FILE)
    status, printed = await typed(f"definitions apply {file}")
    assert status == 0, printed
    before, exported = (await typed("definitions export"))[1], await site.get("/definitions/v")
    del exported["metadata"]
    await site.change("DELETE", "/vhosts/v")
    await site.change("PUT", "/vhosts/v")
    file.write_text(before if way == "own file" else json.dumps(exported))
    for _ in range(2):
        if way == "route":
            await site.change("POST", "/definitions/v", exported)
        else:
            status, printed = await typed(f"definitions {'import' if way == 'command' else 'apply'} {file}")
            assert (status, "Not imported" in printed) == (0, False), printed
        assert (await typed("definitions export"))[1] == before


async def test_import_report_lists_the_settings_that_a_rabbitmq_format_export_omitted(
    site: Site, typed: Typed, tmp_path: Path
) -> None:
    assert (await site.get("/definitions/%2F"))["sybline_omissions"] == []
    for line in ("queues create q", "queues allow q --consume sybline", "vhosts update / --max-bytes 100000"):
        assert (await typed(line))[0] == 0, line
    (file := tmp_path / "file").write_text(json.dumps(await site.get("/definitions")))
    report = json.loads((await typed(f"definitions import {file} --output json"))[1])
    items = {each["item"] for each in report["omissions"]}
    assert items >= {"access lists of queues", "max_bytes and max_share of virtual hosts", "passwords", "roles"}


async def test_export_converts_stream_retention_to_rabbitmq_arguments(site: Site, typed: Typed) -> None:
    await typed("queues create events --type stream --retention 1500ms --retention-bytes 5000")
    [queue] = (await site.get("/definitions"))["queues"]
    assert queue["arguments"] == {"x-queue-type": "stream", "x-max-age": "2s", "x-max-length-bytes": 5000}


async def test_import_prefers_hand_edited_x_arguments_over_the_exported_native_queue_options(
    site: Site, typed: Typed
) -> None:
    await typed("queues create q --max-messages 5")
    [queue] = (await site.get("/definitions"))["queues"]
    queue["arguments"]["x-max-length"] = 9
    await site.change("POST", "/definitions", {"queues": [queue | {"name": "copy"}]})
    assert (await site.get("/queues/%2F/copy"))["arguments"]["x-max-length"] == 9


async def test_http_import_overwrites_existing_policies_and_users_but_not_queues_and_exchanges(
    site: Site, typed: Typed
) -> None:
    def build(number: int) -> dict[str, Any]:
        return {
            "users": [{"name": "ann", "password": f"password {number}", "tags": "management"}],
            "permissions": [{"user": "ann", "vhost": "/", "configure": "", "write": "", "read": str(number)}],
            "topic_permissions": [{"user": "ann", "vhost": "/", "exchange": "e", "write": "", "read": str(number)}],
            "policies": [{"name": "p", "pattern": ".*", "apply-to": "", "definition": {"max-length": number}}],
            "queues": [{"name": "q", "auto_delete": True, "arguments": {"x-max-length": number}}, {"name": "own"}],
            "exchanges": [{"name": "e"} | ({"type": "topic"} if number > 1 else {})],
            "bindings": [{"source": "e", "destination": "q", "destination_type": "queue", "routing_key": str(number)}],
        }

    await typed("queues create own")
    for body in ({}, build(1), build(2)):
        await site.change("POST", "/definitions", body)
    await site.get("/whoami", "ann:password 2")
    found = await site.get("/definitions")
    own, queue = found["queues"]
    assert [found[section][0]["read"] for section in ("permissions", "topic_permissions")] == ["2", "2"]
    assert (found["policies"][0]["definition"], found["exchanges"][0]["type"]) == ({"max-length": 2}, "direct")
    assert (queue["auto_delete"], queue["arguments"]["x-max-length"], len(found["bindings"])) == (True, 1, 2)
    assert "exported_arguments" in own["sybline"], "an existing queue is not changed"


async def test_a_user_without_permissions_is_imported_without_any(site: Site, typed: Typed, tmp_path: Path) -> None:
    (file := tmp_path / "file").write_text(json.dumps({"vhosts": [], "users": [{"name": "idle", "password": "idle"}]}))
    for action in ("import", "diff"):
        assert (await typed(f"definitions {action} {file} --all-vhosts"))[0] == 0
    assert ("idle" in await site.names("/users"), (await site.ask("/whoami", "idle")).status) == (True, 401)


async def test_http_import_rejects_unsupported_or_invalid_entries(site: Site) -> None:
    binding = {"source": "amq.direct", "destination": "none", "destination_type": "queue"}
    for section, entry, status, cause in (
        ("queues", {"name": "q", "arguments": {"x-queue-type": "mqtt"}}, 400, "x-queue-type"),
        ("queues", {"name": "q", "sybline": {"max_messages": "a"}}, 400, "max_messages"),
        ("queues", {"name": "q", "vhost": "none"}, 404, "virtual host"),
        ("exchanges", {"name": "e", "type": "x-random"}, 400, "x-random"),
        ("bindings", binding, 404, "queue none"),
        (
            "policies",
            {"name": "p", "pattern": "", "definition": {"expires": 9000, "federation-upstream": "a"}},
            400,
            "federation",
        ),
        ("permissions", {"user": "none", "vhost": "/", "configure": "", "write": "", "read": ""}, 400, "user 'none'"),
        ("global_parameters", {"name": "mqtt_port_to_vhost_mapping", "value": {"1": "a"}}, 400, "mqtt"),
    ):
        response = await site.ask("/definitions", method="POST", body={section: [entry]})
        assert (response.status, cause in response.data["reason"]) == (status, True), response.text
    assert await site.get("/policies") == await site.get("/queues") == []


async def test_http_import_of_many_queues_yields_to_the_event_loop(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    turns = [0]

    def count(owner: type, name: str) -> None:
        original = getattr(owner, name)

        def counted(*arguments: Any) -> Any:
            if not turns[-1]:
                asyncio.get_running_loop().call_soon(turns.append, 0)
            turns[-1] += 1
            return original(*arguments)

        monkeypatch.setattr(owner, name, counted)

    count(export.ExportReader, "_convert")
    count(topology.RabbitTopology, "_add_queue")
    await site.change("POST", "/definitions", {"queues": [{"name": f"q{number}"} for number in range(500)]})
    assert (sum(turns) >= 1_000, max(turns) <= 100) == (True, True), turns
