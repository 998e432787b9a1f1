"""Headers exchanges, consistent-hash exchanges, CC and BCC, and consumer priorities (R-11 to R-13, T-11)."""

import asyncio
from collections import Counter
from urllib.parse import quote

import pytest

import sybline
from sybline.amqp_codec.fields import encode_table
from sybline.amqp_codec.properties import join_properties
from sybline.service.header_sets import amqp_header_set
from sybline.state_machine.commands import EnqueueFrame, EnqueueRun, Tick
from sybline.state_machine.metadata.headers import join_headers
from sybline.state_machine.queues.routing.matching import choose_by_hash
from sybline.state_machine.replies import Reason
from sybline.state_machine.vhosts.vhost import Vhost
from sybline.v1.streams_pb2 import Headers
from tests.support.api_server import ADMIN, ADMIN_PASSWORD
from tests.support.tenants import call, confirming, drain, publish
from tests.support.waiting import wait_for


async def bind_headers(channel, queue, **arguments):
    await channel.call("queue.bind", queue=queue, exchange="amq.headers", arguments=arguments)


@pytest.mark.parametrize(
    ("arguments", "headers", "copies"),
    [
        ({"a": 1, "b": "c"}, {"a": 1, "b": "c", "d": 0}, 1),
        ({"a": 1, "b": "c"}, {"a": 1}, 0),
        ({"a": 1, "b": "c", "x-match": "any"}, {"a": 1}, 1),
        ({"a": 1}, {"a": "1"}, 0),
        ({"a": 1}, {"a": True}, 0),
        ({"a": None}, {"a": "anything"}, 1),
        ({"x-a": 1}, {}, 1),
        ({"x-a": 1, "x-match": "all-with-x"}, {}, 0),
        ({"x-match": "any"}, {"a": 1}, 0),
    ],
)
async def test_headers_exchange_honours_x_match(amqp, arguments, headers, copies):
    channel = await confirming(amqp, "q")
    await bind_headers(channel, "q", **arguments)
    await publish(channel, "ignored", exchange="amq.headers", headers=headers)
    assert len(await drain(channel, "q")) == copies


async def test_messages_of_a_batch_are_routed_by_their_own_headers(amqp):
    channel = await confirming(amqp, "a", "b")
    for queue in "ab":
        await bind_headers(channel, queue, to=queue)
    for number, to in enumerate("aab?ba"):
        channel.publish("k", b"%d" % number, exchange="amq.headers", mandatory=True, headers={"to": to})
    assert (await drain(channel, "a"), await drain(channel, "b")) == ([b"0", b"1", b"5"], [b"2", b"4"])
    assert [each.body for each in channel.inbox if each.name == "basic.return"] == [b"3"]


async def test_batched_publishes_with_1200_distinct_header_values_are_each_routed_by_a_headers_exchange(amqp):
    channel = await confirming(amqp, "even")
    await bind_headers(channel, "even", odd="0")
    async with sybline.connect(f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{amqp.api.address}") as broker:
        sets = ({"odd": str(n % 2), "n": str(n)} for n in range(1_200))
        published = (broker.publish("k", b"1", each, exchange="amq.headers") for each in sets)
        outcomes = await asyncio.gather(*published, return_exceptions=True)
        assert [each and each.reason for each in outcomes] == [None, "UNROUTABLE"] * 600
        assert (await broker.queue_info("even")).ready == 600


async def test_publish_batch_not_grouped_by_header_values_is_rejected_by_a_headers_exchange(amqp):
    channel = await confirming(amqp, "q")
    await bind_headers(channel, "q", to="q")
    headers = join_headers((1, Headers(texts={"to": to}).SerializeToString()) for to in "q?")
    runs = (EnqueueRun(0, 2, 1),)
    frame = EnqueueFrame(amqp.api.admin, ("k",), runs, b"12", headers=headers, exchanges=("amq.headers",))
    assert [each.refused.reason for each in amqp.api.log.apply(frame).keys] == [Reason.ROUTES_CHANGED]
    assert await drain(channel, "q") == []


async def test_a_dead_letter_is_routed_by_its_headers(amqp):
    channel = await confirming(amqp, "a", "b")
    for queue in "ab":
        await bind_headers(channel, queue, to=queue)
    await channel.call("queue.declare", queue="q", arguments={"x-dead-letter-exchange": "amq.headers"})
    for to in "ab":
        await publish(channel, "q", to.encode(), headers={"to": to})
        tag = (await channel.call("basic.get", queue="q"))["delivery_tag"]
        channel.send("basic.reject", delivery_tag=tag, requeue=False)

    def have_moved():
        amqp.api.log.apply(Tick())
        return amqp.api.log.machine.ready_messages("b")

    await wait_for(have_moved, what="the dead letters")
    assert (await drain(channel, "a"), await drain(channel, "b")) == ([b"a"], [b"b"])


@pytest.mark.parametrize(
    ("kind", "fields", "text"),
    [
        ("headers", {"arguments": {"x-match": "some"}}, "x-match must be one of all, any"),
        ("headers", {"arguments": {"a": "b" * 3_000}}, "its arguments exceed 2048 bytes"),
        ("x-consistent-hash", {"routing_key": "heavy"}, "its routing key must be a weight from 1 to 1000"),
    ],
)
async def test_an_invalid_binding_closes_the_channel_with_the_cause(amqp, kind, fields, text):
    channel = await confirming(amqp, "q")
    await channel.call("exchange.declare", exchange="x", exchange_type=kind)
    reply = await channel.ask("queue.bind", queue="q", exchange="x", **fields)
    assert (reply["reply_code"], text in reply["reply_text"]) == (406, True)


# --- consistent hashing ---
def owners(weights):
    return [choose_by_hash(str(key), [(n, w, n) for n, w in weights.items()])[0][0] for key in range(3_000)]


def test_consistent_hash_distributes_keys_by_weight_and_is_stable_when_a_binding_is_added():
    before, after = owners({"a": 1, "b": 3}), owners({"c": 2, "b": 3, "a": 1})
    assert {name: round(count / 500) for name, count in Counter(after).items()} == {"a": 1, "b": 3, "c": 2}
    assert {new for old, new in zip(before, after, strict=True) if new != old} == {"c"}


@pytest.mark.parametrize(
    ("arguments", "options"),
    [
        ({}, lambda value: {"key": value}),
        ({"hash-header": "user"}, lambda value: {"key": "k", "headers": {"user": value}}),
        ({"hash-property": "message_id"}, lambda value: {"key": "k", "message_id": value}),
    ],
)
async def test_a_consistent_hash_exchange_sends_each_value_to_one_queue(amqp, arguments, options):
    channel = await confirming(amqp, "a", "b")
    await channel.call("exchange.declare", exchange="x", exchange_type="x-consistent-hash", arguments=arguments)
    for queue in "ab":
        await channel.call("queue.bind", queue=queue, exchange="x", routing_key="1")
    for value in [*"0123456789"] * 2:
        channel.publish(body=value.encode(), exchange="x", **options(value))
    first, second = await drain(channel, "a"), await drain(channel, "b")
    assert (len(first + second), bool(first and second), set(first) & set(second)) == (20, True, set())


# --- CC and BCC ---
async def test_cc_header_that_is_neither_an_array_nor_empty_closes_the_channel(amqp):
    for value in (0, False, "q"):
        assert await publish(await confirming(amqp, "q"), "q", headers={"CC": value}) == "channel.close"
    for value in (None, "", []):
        assert await publish(await confirming(amqp, "q"), "q", headers={"CC": value}) == "basic.ack"


async def test_cc_and_bcc_add_routing_keys_and_consumers_never_see_bcc(amqp):
    channel = await confirming(amqp, "a", "b", "c")
    await publish(channel, "a", headers={"CC": ["b", "a", "missing"], "BCC": ["c"]})
    async with amqp.api.client() as client:
        (message,) = (await call(client, "", "FetchMessages", queue="c")).messages
    assert (message.routing_key, list(message.headers.texts)) == ("a", ["CC"])
    got = await channel.call("basic.get", queue="b")
    assert (got["routing_key"], got.properties["headers"]) == ("a", {"CC": ["b", "a", "missing"]})
    assert await drain(channel, "a") == [b"1"]


COPIES = {"CC": ["b"], "BCC": ["c"]}  # The outcomes below are those of RabbitMQ 4.2.


async def bound_by_name(amqp):
    channel = await confirming(amqp, *"abc")
    for name in "abc":
        await channel.call("queue.bind", queue=name, exchange="amq.direct", routing_key=name)
    return channel


async def test_exchange_to_exchange_binding_matched_by_a_cc_key_forwards_all_routing_keys(amqp):
    channel = await bound_by_name(amqp)
    await channel.call("exchange.bind", destination="amq.direct", source="amq.topic", routing_key="b")
    await publish(channel, "a", exchange="amq.topic", headers=COPIES)
    assert [name for name in "abc" if await drain(channel, name)] == [*"abc"]


async def test_alternate_exchange_is_not_used_if_a_cc_key_matches(amqp):
    channel = await bound_by_name(amqp)
    await channel.call("exchange.declare", exchange="x", arguments={"alternate-exchange": "amq.direct"})
    await channel.call("queue.bind", queue="b", exchange="x", routing_key="b")
    await publish(channel, "a", exchange="x", headers=COPIES)
    assert [name for name in "abc" if await drain(channel, name)] == ["b"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("replaced", "others", "history"),
    [({}, ["b", "c"], [["a", "b"], ["a", "b"]]), ({"x-dead-letter-routing-key": "a"}, [], [["a"], ["a", "b"]])],
)
async def test_dead_letter_is_routed_by_cc_and_bcc_unless_a_dead_letter_routing_key_is_set(
    amqp, replaced, others, history
):
    channel = await bound_by_name(amqp)
    for queue, source, target, more in (
        ("1", "amq.fanout", "amq.topic", replaced),
        ("2", "amq.topic", "amq.direct", {}),
    ):
        await channel.call(
            "queue.declare", queue=queue, arguments={"x-dead-letter-exchange": target, "x-max-length": 0, **more}
        )
        await channel.call("queue.bind", queue=queue, exchange=source, routing_key="#")
    await publish(channel, "a", exchange="amq.fanout", headers=COPIES)
    log = amqp.api.log
    await wait_for(lambda: log.apply(Tick()) and log.machine.ready_messages("a"), what="the dead letter arrives")
    headers = (await channel.call("basic.get", queue="a")).properties["headers"]
    assert ([each["routing-keys"] for each in headers["x-death"]], "BCC" in headers) == (history, False)
    assert [name for name in "bc" if await drain(channel, name)] == others


async def test_cc_route_lookup_is_cached(amqp, monkeypatch):
    channel = await confirming(amqp, "q")
    searches, route = [], Vhost.route
    monkeypatch.setattr(Vhost, "route", lambda *arguments: searches.append(1) or route(*arguments))
    stored = amqp_header_set(join_properties({"headers": encode_table({"CC": ["q"]})}), has_copies=True)
    runs, headers = (EnqueueRun(0, 1, 1),) * 20, join_headers([(20, stored)])
    amqp.api.log.apply(EnqueueFrame(amqp.api.admin, ("k",), runs, bytes(20), headers=headers))
    assert len(searches) < 10
    assert len(await drain(channel, "q")) == 20


async def test_bcc_routing_key_needs_its_own_publish_permission(amqp):
    admin = await confirming(amqp, "own", "foreign")
    async with amqp.api.client() as client:
        await call(client, "", "PutRole", name="own", rights=[{"action": "SubmitBatchedMessages", "allow": ["own"]}])
    await amqp.api.add_user("ann", "own")
    assert await publish(await confirming(amqp, user="ann"), "own", headers={"BCC": ["foreign"]}) == "channel.close"
    assert (await drain(admin, "own"), await drain(admin, "foreign")) == ([], [])


# --- consumer priorities ---
async def test_a_consumer_gets_messages_only_while_those_of_a_higher_priority_have_no_credit(amqp):
    publisher, channel = await confirming(amqp, "q"), await amqp.channel()
    await channel.call("basic.qos", prefetch_count=2)
    for tag, priority in (("low", -1), ("high", 5), ("usual", 0)):
        await channel.call("basic.consume", queue="q", consumer_tag=tag, arguments={"x-priority": priority})
    tags = []
    for _ in range(5):
        await publish(publisher, "q")
        tags.append((await channel.receive())["consumer_tag"])
    assert tags == ["high", "high", "usual", "usual", "low"]
