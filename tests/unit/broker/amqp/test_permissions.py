"""Permissions and access lists for every method, the audit log, and the listener's metrics."""

from typing import Any

import pytest

from sybline.state_machine.commands import (
    AssignRole,
    CreateRole,
    DeclareQueue,
    Permission,
    SetQueueAccess,
    UnassignRole,
)
from sybline.state_machine.replies import Done
from sybline.telemetry.amqp_metrics import render_amqp_metrics
from tests.support.amqp import Amqp, AmqpClient, Method
from tests.support.cluster import ADMIN, parse_metrics
from tests.unit.broker.amqp.steps import confirms, counts, ending, fill, settle, until, with_queue

PUBLISH = "SubmitBatchedMessages"
BINDING = {"queue": "q", "exchange": "x", "routing_key": "k"}
LINK = {"destination": "x", "source": "y", "routing_key": "k"}
# Each method that changes or reads something, with the permissions that it needs.
NEEDS: list[tuple[str, dict[str, Any], dict[str, list[str]]]] = [
    ("queue.declare", {"queue": "new"}, {"CreateQueue": ["new"]}),
    ("queue.purge", {"queue": "q"}, {"PurgeQueue": ["q"]}),
    ("queue.bind", {**BINDING, "routing_key": "new"}, {"AddRoutingKey": ["*"]}),
    ("queue.bind", {**BINDING, "exchange": "sybline"}, {"AddRoutingKey": ["*"]}),
    ("queue.unbind", BINDING, {"DeleteRoutingKey": ["*"]}),
    ("exchange.declare", {"exchange": "new"}, {"CreateQueue": ["new"]}),
    ("exchange.bind", {**LINK, "routing_key": "new"}, {"AddRoutingKey": ["*"]}),
    ("exchange.unbind", LINK, {"DeleteRoutingKey": ["*"]}),
    ("basic.get", {"queue": "q"}, {"GetMessages": ["q"], "BatchAck": ["q"]}),
    ("basic.consume", {"queue": "q"}, {"GetMessages": ["q"], "BatchAck": ["q"]}),
    ("exchange.delete", {"exchange": "x"}, {"DeleteQueue": ["x"]}),
    ("queue.delete", {"queue": "q"}, {"DeleteQueue": ["q"]}),
]


async def set_scene(member: Amqp) -> None:
    channel = await with_queue(member, b"1")
    for exchange in "xy":
        await channel.call("exchange.declare", exchange=exchange)
    await channel.call("queue.bind", **BINDING)
    await channel.call("exchange.bind", **LINK)


async def connect_with(member: Amqp, allowed: dict[str, list[str]], denied: tuple[str, str] = ("", "")) -> AmqpClient:
    """Connect as a new user who has these permissions, except for one action on one name."""
    api, name = member.api, f"user{len(member.clients)}"
    permissions = tuple(
        Permission(action, tuple(names), (denied[1],) if action == denied[0] else ())
        for action, names in allowed.items()
    )
    assert api.log.apply(CreateRole(api.admin, name, "", permissions, has_patterns=True, has_names=True)) == Done()
    await api.add_user(name, name)
    return await member.connect(name)


async def attempt(client: AmqpClient, method: str, **fields: Any) -> Method:
    return await (await client.channel()).ask(method, **fields)


async def publish(client: AmqpClient, key: str, exchange: str = "") -> str | int:
    """Return "basic.ack", or the code with which the channel is closed."""
    channel = await client.channel()
    await channel.call("confirm.select")
    channel.publish(key, b"x", exchange=exchange)
    reply = await channel.receive()
    return reply.fields.get("reply_code", reply.name)


@pytest.mark.parametrize(("method", "fields", "needed"), NEEDS, ids=[each[0] for each in NEEDS])
async def test_a_method_needs_each_of_its_permissions_and_no_other(
    member: Amqp, method: str, fields: dict[str, Any], needed: dict[str, list[str]]
) -> None:
    await set_scene(member)
    everything = {action: ["*"] for _, _, each in NEEDS for action in (*each, PUBLISH)}
    for action in needed:
        client = await connect_with(member, {name: names for name, names in everything.items() if name != action})
        assert ending(await attempt(client, method, **fields)) == ("channel", 403), action
    assert counts(member) == (1, 0)
    assert (await attempt(await connect_with(member, needed), method, **fields)).name == f"{method}ok"


async def test_permission_denial_does_not_reveal_whether_the_object_exists(member: Amqp) -> None:
    """Existing and missing objects get the same denial (A-2)."""
    client = await connect_with(member, {"PurgeQueue": ["other"]})
    attempts = [
        *((method, fields) for method, fields, _ in NEEDS),
        ("queue.declare", {"queue": "q", "passive": True}),
        ("queue.declare", {"queue": "q"}),
        ("queue.declare", {"queue": "q", "arguments": {"x-message-ttl": -1}}),
        ("queue.bind", BINDING),
        ("queue.delete", {"queue": "q", "if_unused": True}),
        ("exchange.declare", {"exchange": "x", "passive": True}),
        ("exchange.declare", {"exchange": "x"}),
        ("exchange.declare", {"exchange": "x", "exchange_type": "headers"}),
        ("exchange.delete", {"exchange": "x", "if_unused": True}),
        ("exchange.bind", LINK),
        ("basic.consume", {"queue": "q", "exclusive": True}),
    ]

    async def replies() -> list[tuple[str, str]]:
        return [(method, (await attempt(client, method, **fields))["reply_text"]) for method, fields in attempts]

    before = await replies()
    await set_scene(member)
    await (await member.channel()).call("basic.consume", queue="q")
    assert await replies() == before
    assert all(text.startswith("ACCESS_REFUSED") for _, text in before)


async def test_publishing_needs_the_permission_on_the_exchange_and_key(member: Amqp) -> None:
    await set_scene(member)
    client = await connect_with(member, {PUBLISH: ["x/k"]})
    destinations = [("k", "x"), ("other", "x"), ("k", "y"), ("k", "missing"), ("q", ""), ("none", ""), ("q", "sybline")]
    assert [await publish(client, *each) for each in destinations] == ["basic.ack", *[403] * 6]
    assert counts(member) == (2, 0)


async def test_publishes_pipelined_after_a_denied_one_are_stored_but_not_confirmed(member: Amqp) -> None:
    """docs/amqp-differences.md lists this."""
    await with_queue(member)
    channel = await (await connect_with(member, {PUBLISH: ["q"]})).channel()
    await channel.call("confirm.select")
    channel.publish("denied", b"1")
    channel.publish("q", b"2")
    assert (ending(await channel.receive()), counts(member)) == (("channel", 403), (1, 0))


async def test_publishing_by_queue_name_does_not_bypass_a_denied_routing_key(member: Amqp) -> None:
    """The default exchange is subject to the permissions on routing keys (R-9)."""
    member.api.log.apply(DeclareQueue(member.api.admin, "q", "key", 10, 0, dead_letter=False))
    assert await publish(await connect_with(member, {PUBLISH: ["*"]}, denied=(PUBLISH, "key")), "q") == 403
    assert await publish(await connect_with(member, {PUBLISH: ["q"]}), "q") == 403
    assert await publish(await connect_with(member, {PUBLISH: ["key"]}), "q") == "basic.ack"
    assert counts(member) == (1, 0)


async def test_an_access_list_restricts_publishing_and_consuming(member: Amqp) -> None:
    await set_scene(member)
    api = member.api
    await api.add_user("ann", "PRODUCER", "CONSUMER")
    client = await member.connect("ann")
    api.log.apply(SetQueueAccess(api.admin, "q", (ADMIN,), (ADMIN,)))
    assert [await publish(client, *each) for each in (("q", ""), ("q", "sybline"), ("k", "x"), ("k", "y"))] == [403] * 4
    for method in ("basic.get", "basic.consume"):
        assert ending(await attempt(client, method, queue="q")) == ("channel", 403)
    assert counts(member) == (1, 0)
    api.log.apply(SetQueueAccess(api.admin, "q", ("ann",), ("role:CONSUMER",)))
    assert (await publish(client, "q"), (await attempt(client, "basic.get", queue="q")).body) == ("basic.ack", b"1")


@pytest.mark.parametrize(("lost", "notice"), [("role", "basic.cancel"), ("access list", "channel.close")])
async def test_a_consumer_that_loses_its_permission_gets_no_further_message(
    member: Amqp, lost: str, notice: str
) -> None:
    api, admin = member.api, await with_queue(member)
    await api.add_user("ann", "CONSUMER")
    channel = await member.channel("ann")
    await channel.call("basic.consume", queue="q")
    api.log.apply(
        UnassignRole(api.admin, "ann", "CONSUMER") if lost == "role" else SetQueueAccess(api.admin, "q", (), (ADMIN,))
    )
    admin.publish("q", b"1")
    await settle(admin)
    assert ((await channel.receive()).name, counts(member)) == (notice, (1, 0))


async def test_an_ack_without_the_permission_closes_the_channel_and_requeues(member: Amqp) -> None:
    api = member.api
    await with_queue(member, b"1")
    await api.add_user("ann", "CONSUMER")
    channel = await member.channel("ann")
    await channel.call("basic.get", queue="q")
    api.log.apply(AssignRole(api.admin, "ann", "DENY"))
    channel.send("basic.ack", delivery_tag=1)
    assert (ending(await channel.receive()), counts(member)) == (("channel", 403), (1, 0))


@pytest.mark.parametrize("role", ["PRODUCER", "CONSUMER"])
async def test_producers_and_consumers_may_redeclare_but_not_change_the_topology(member: Amqp, role: str) -> None:
    await set_scene(member)
    await member.api.add_user("ann", role)
    channel = await member.channel("ann")
    await channel.call("queue.declare", queue="q")
    await channel.call("exchange.declare", exchange="x")
    await channel.call("queue.bind", **BINDING)
    await channel.call("exchange.bind", **LINK)
    for method, fields, needed in NEEDS:
        if "GetMessages" not in needed:
            assert ending(await attempt(channel.client, method, **fields)) == ("channel", 403), method


@pytest.mark.parametrize("is_direct", [False, True], ids=["server-named", "direct reply-to"])
async def test_request_reply_needs_only_the_producer_and_consumer_roles(member: Amqp, is_direct: bool) -> None:
    await with_queue(member)
    await member.api.add_user("ann", "PRODUCER")
    await member.api.add_user("bob", "CONSUMER")
    requester, responder = await member.channel("ann"), await member.channel("bob")
    queue = "amq.rabbitmq.reply-to" if is_direct else (await requester.call("queue.declare", exclusive=True))["queue"]
    await requester.call("basic.consume", queue=queue, no_ack=True)
    await responder.call("basic.consume", queue="q")
    requester.publish("q", b"ping", reply_to=queue)
    reply_to = (await responder.receive()).properties["reply_to"]
    responder.publish(reply_to, b"pong")
    assert (await requester.receive()).body == b"pong"
    assert ending(await responder.ask("basic.get", queue=reply_to)) == ("channel", 405)


async def test_an_exclusive_queue_is_locked_for_other_connections_of_its_user(member: Amqp) -> None:
    owner, other = await with_queue(member, b"1", exclusive=True), await member.connect()
    await owner.call("exchange.declare", exchange="x")
    for method, fields, _ in [*NEEDS, ("queue.declare", {"queue": "q", "passive": True}, {})]:
        if fields.get("queue") == "q":
            assert ending(await attempt(other, method, **fields)) == ("channel", 405), method
    assert (await publish(other, "q"), counts(member)) == ("basic.ack", (2, 0))


async def test_user_id_property_must_match_the_login(member: Amqp) -> None:
    channel = await with_queue(member)
    channel.publish("q", user_id=ADMIN)
    channel.publish("q", user_id="ann")
    assert (ending(await channel.receive()), counts(member)) == (("channel", 406), (1, 0))


async def test_changes_and_denied_changes_are_audited_and_messages_are_not(member: Amqp) -> None:
    await set_scene(member)
    await member.api.add_user("ann", "CONSUMER")
    channel = await member.channel()
    await channel.call("queue.declare", queue="q")
    await channel.call("basic.get", queue="q", no_ack=True)
    await channel.call("queue.unbind", **BINDING)
    await channel.call("queue.purge", queue="q")
    await channel.call("exchange.delete", exchange="x")
    await channel.call("queue.delete", queue="q")
    await attempt(await member.connect("ann"), "exchange.delete", exchange="y")
    lines = [each for each in member.logs if each["event"] == "administered"]
    assert [each["action"] for each in lines] == [
        *("DeclareQueue", "DeclareExchange", "DeclareExchange", "AddBinding", "AddBinding"),
        *("RemoveBinding", "Purge", "DeleteExchange", "DeleteQueue", "DeleteExchange"),
    ]
    assert [(each["by"], "refused" in each) for each in lines[-2:]] == [(ADMIN, False), ("ann", True)]
    assert all("127.0.0.1" in each["source"] for each in lines)


async def test_metrics_count_connections_channels_unroutable_messages_and_errors(member: Amqp) -> None:
    channel = await member.channel()
    await fill(channel, "q", b"1")
    await channel.call("confirm.select")
    channel.publish("nowhere")
    await confirms(channel, 1)
    await attempt(channel.client, "basic.get", queue="missing")
    assert ending(await (await member.dial()).log_in(password="wrong")) == ("connection", 403)
    await until(lambda: member.server.count().channels == 1)
    assert parse_metrics(render_amqp_metrics(member.server.count())) == {
        "sybline_amqp_connections": 1,
        "sybline_amqp_paused_connections": 0,
        "sybline_amqp_channels": 1,
        "sybline_amqp_unroutable_messages_total": 1,
        'sybline_amqp_errors_total{code="403"}': 1,
        'sybline_amqp_errors_total{code="404"}': 1,
    }
    assert (member.api.metrics.failed_logins, member.api.log.machine.queue("q").counters.published) == (1, 1)
