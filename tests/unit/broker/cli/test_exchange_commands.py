"""`sybline exchanges …`, and exchanges in `sybline definitions …`."""

import json
from pathlib import Path

import pytest

from sybline.definitions.file import parse_text
from sybline.definitions.model import InvalidDefinitions
from sybline.definitions.rules import check_rules
from sybline.state_machine.commands import AddBinding, DeclareExchange, DeclareQueue, DeleteExchange
from sybline.state_machine.declared.stored_options import QueueFeatures
from tests.support.admin_cli import Typed
from tests.support.api_server import Api
from tests.support.cluster import ROOT

FILE = """
queues: {audit: {}}
exchanges:
  events:
    kind: topic
    alternate: rest
    bindings: [{routing_key: "#", queue: audit}, {routing_key: "eu.*", exchange: rest}]
  rest: {kind: fanout, bindings: [{queue: audit}]}
"""


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "cluster.yaml"
    path.write_text(FILE)
    return path


def declare_queue(api: Api, name: str, features: QueueFeatures | None = None) -> None:
    api.log.apply(DeclareQueue(api.admin, name, name, 10, -1, False, features=features))


@pytest.mark.slow
async def test_commands_create_bind_update_and_delete_an_exchange(api: Api, typed: Typed) -> None:
    declare_queue(api, "q")
    assert (await typed("exchanges create events --kind topic --alternate rest"))[0] == 0
    assert await typed("exchanges bind events a.# --queue q") == (
        0,
        "queue q is bound to exchange events with the key a.#",
    )
    await typed("exchanges bind events --to-exchange events")
    assert [line.split() for line in (await typed("exchanges show events"))[1].splitlines()] == [
        ["EXCHANGE", "KIND", "BINDINGS", "ALTERNATE"],
        ["events", "topic", "2", "rest"],
        [],
        ["EXCHANGE", "KEY", "DESTINATION"],
        ["events", "''", "exchange", "events"],
        ["events", "a.#", "queue", "q"],
    ]
    await typed("exchanges update events --no-alternate")
    await typed("exchanges unbind events a.# --queue q")
    listed = json.loads((await typed("exchanges list --output json"))[1])["exchanges"]
    flags = {"auto_delete": False, "internal": False}
    [shown] = listed
    assert shown.items() >= {"name": "events", "kind": "topic", "alternate": "", "bindings": 1, **flags}.items()
    assert (await typed("exchanges delete events"))[0] == 2, "it asks first"
    await typed("exchanges delete events --yes")
    assert await typed("exchanges list") == (0, "no exchanges")


async def test_an_export_restores_exchanges_and_bindings_but_not_those_of_temporary_queues(
    api: Api, typed: Typed, file: Path
) -> None:
    assert (await typed(f"definitions apply {file}"))[0] == 0
    declare_queue(api, "subscriber", QueueFeatures(auto_delete=True, overflow="skip"))
    api.log.apply(AddBinding(api.admin, "events", "#", "subscriber"))
    exported, _, warning = (await typed("definitions export --output json"))[1].rpartition("\n")
    assert "leaves out exclusive and auto-delete queues (1)" in warning
    assert json.loads(exported)["exchanges"] == parse_text("file", FILE.encode(), str.encode).exchanges
    file.write_text(exported)
    assert await typed(f"definitions diff {file} --delete") == (0, "nothing to change")
    api.log.apply(DeleteExchange(api.admin, "rest"))
    assert (await typed(f"definitions apply {file}"))[1].splitlines() == [
        "create exchange rest",
        "bind exchange rest to exchange events with the key eu.*",
        "bind queue audit to exchange rest",
    ]


@pytest.mark.slow
async def test_bindings_of_omitted_queues_are_kept_without_the_delete_flag(api: Api, typed: Typed, file: Path) -> None:
    await typed(f"definitions apply {file}")
    declare_queue(api, "other")
    api.log.apply(AddBinding(api.admin, "events", "k", "other"))
    api.log.apply(DeclareExchange(api.admin, "old", "direct"))
    file.write_text(FILE.replace('"#"', "new").replace("alternate: rest", ""))
    assert (await typed(f"definitions apply {file}"))[1].splitlines() == [
        "alternate of exchange events (rest -> none)",
        "bind queue audit to exchange events with the key new",
        "unbind queue audit from exchange events with the key #",
    ]
    _, printed = await typed(f"definitions apply {file} --delete --yes")
    assert printed.splitlines()[:2] == ["unbind queue other from exchange events with the key k", "delete exchange old"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new", "error"),
    [
        ('"#"', '"#.#.#"', "has more than 2 '#' wildcards; nothing was changed"),
        ("{queue: audit}", "{queue: typo}", "the file does not define the destination"),
        ("fanout", "direct", "exchange rest: kind cannot change from fanout"),
    ],
)
async def test_definitions_file_that_cannot_be_applied_changes_nothing(
    api: Api, typed: Typed, file: Path, *, old: str, new: str, error: str
) -> None:
    api.log.apply(DeclareExchange(api.admin, "rest", "fanout"))
    file.write_text(FILE.replace(old, new))
    status, printed = await typed(f"definitions apply {file} --delete --yes")
    assert (status, api.log.machine.vhost(0).exchange_names(), api.log.machine.vhost(0).queue_names()) == (
        2,
        ["rest"],
        [],
    )
    assert error in printed


@pytest.mark.parametrize(
    ("exchange", "error"),
    [
        ("x: {}", "x: kind must be one of direct, fanout, topic"),
        ("x: {kind: random}", "kind must be one of"),
        ("x: {kind: topic, bindings: {queue: q}}", "bindings: must be a list"),
        ("x: {kind: topic, bindings: [{routing_key: k}]}", "exactly one of queue and exchange"),
        ("x: {kind: topic, bindings: [{queue: q, key: k}]}", "'key' is unknown"),
        ("x:\n    kind: topic\n    bindings:\n    - queue: q\n      routing_key: #", "line 6: .* in quotes"),
        ("a/b: {kind: topic}", "must not contain '/'"),
    ],
)
def test_an_invalid_exchange_in_a_file_is_reported(exchange: str, error: str) -> None:
    with pytest.raises(InvalidDefinitions, match=error):
        check_rules("file", parse_text("file", f"exchanges:\n  {exchange}\n".encode(), str.encode))


async def test_route_trace_output_matches_the_manual(api: Api, typed: Typed) -> None:
    declare_queue(api, "lost")
    api.log.apply(DeclareExchange(api.admin, "unrouted", "fanout"))
    api.log.apply(AddBinding(api.admin, "unrouted", "", "lost"))
    api.log.apply(DeclareExchange(api.admin, "jobs", "direct", "unrouted"))
    status, text = await typed("exchanges trace jobs typo")
    assert status == 0
    assert f"$ sybline exchanges trace jobs typo\n{text}\n```" in (ROOT / "docs" / "routing.md").read_text()


async def test_create_reports_whether_it_has_created_the_exchange(typed: Typed) -> None:
    assert await typed("exchanges create e --kind topic") == (0, "exchange e is created")
    assert await typed("exchanges create e --kind topic") == (0, "exchange e exists already; nothing was changed")
    assert await typed("exchanges create amq.topic --kind topic") == (0, "exchange amq.topic is declared")
