"""The job defaults and the extensions for plain AMQP, as docs/reference/jobs.md has them."""

import pytest

from sybline.jobs.support import explain_missing_defaults
from sybline.state_machine import commands as c
from sybline.v1 import queues_pb2 as pb
from tests.support.cluster import ADMIN
from tests.support.definitions import apply, log_in
from tests.support.python_client import connect
from tests.support.tenants import confirming, drain, publish, put_policy

ASKING = {"queue": "q", "passive": True, "arguments": {"x-sybline-job-defaults": True}}


async def ask(amqp, method: str, name: str = "q", **fields):
    return await log_in(amqp.api, ADMIN).call(f"Queues.{method}", getattr(pb, f"{method}Request")(name=name, **fields))


async def fail(channel, *, requeue: bool = False, error: str = "Boom: no"):
    got = await channel.call("basic.get", queue="q")
    arguments = {"delivery-tag": got["delivery_tag"], "error": error}
    await channel.call("queue.declare", queue="amq.sybline.error", arguments=arguments)
    channel.send("basic.reject", delivery_tag=got["delivery_tag"], requeue=requeue)
    await channel.call("queue.declare", queue="q", passive=True)
    return got.properties.get("headers") or {}


async def test_queue_with_a_backlog_gets_the_defaults_and_its_declaration_stays_valid(amqp) -> None:
    channel = await confirming(amqp, "q")
    await publish(channel, "q", b"job")
    await channel.call("queue.declare", **ASKING)
    await channel.call("queue.declare", queue="q", durable=True)
    lasts = ["x-last-attempt" in await fail(channel, requeue=True, error=f"E{n}") for n in range(5)]
    assert lasts == [False] * 4 + [True]
    assert [each.error for each in (await ask(amqp, "PeekMessages", "q-dlq")).messages] == ["E4"]
    await publish(channel, "q", b"1", b"2", headers={"x-sybline-group": "acme"})
    assert [(await channel.call("basic.get", queue="q")).body for _ in range(2)] == [b"1", b"2"]


async def test_later_policy_wins_until_it_is_changed(amqp) -> None:
    channel = await confirming(amqp, "failed")
    await channel.call("queue.declare", queue="q", durable=True, arguments={"x-queue-type": "quorum"})
    await channel.call("queue.declare", **ASKING)
    await publish(channel, "q", b"1", b"2", b"3")
    await fail(channel)
    target = {"dead-letter-exchange": "", "dead-letter-routing-key": "failed"}
    put_policy(amqp.api, {**target, "delivery-limit": 19, "group-max-unacked": 1}, "^q$")
    options = (await ask(amqp, "GetQueue")).queue.effective_options
    assert (options.max_attempts, options.group_max_unacked) == (20, 1)
    await fail(channel)
    put_policy(amqp.api, {"max-unacked": 9}, "^q$")
    await fail(channel)
    assert (await drain(channel, "failed"), await drain(channel, "q-dlq")) == ([b"2"], [b"1", b"3"])


async def test_definitions_file_neither_conflicts_with_the_defaults_nor_removes_them(amqp) -> None:
    client, file = log_in(amqp.api, ADMIN), "queues: {q: {max_messages: %d}}"
    await apply(client, file % 10)
    await ask(amqp, "ConfigureQueue", job_defaults=True)
    assert await apply(client, file % 10, delete=True) == []
    assert await apply(client, file % 20)
    queue = (await ask(amqp, "GetQueue")).queue
    assert (queue.dead_letter_queue, queue.option_sources["max_attempts"]) == ("q-dlq", "job defaults")
    assert not (await ask(amqp, "ConfigureQueue", job_defaults=False)).queue.dead_letter_queue


async def test_full_dead_letter_queue_drops_nothing(amqp) -> None:
    channel = await confirming(amqp, "q")
    await channel.call("queue.declare", **ASKING)
    await ask(amqp, "ConfigureQueue", "q-dlq", options={"max_messages": 2})
    for number in range(1, 5):
        await publish(channel, "q", b"%d" % number)
        await fail(channel)
    await ask(amqp, "ConfigureQueue", "q-dlq", options={"max_messages": 4})
    assert await drain(channel, "q-dlq") == [b"1", b"2", b"3", b"4"]


async def test_consumer_needs_a_permission_only_while_the_defaults_are_missing(amqp) -> None:
    await confirming(amqp, "q")
    amqp.api.log.apply(c.CreateRole(amqp.api.admin, "reader", "{}", (c.Permission("GetMessages", ("q",), ()),)))
    await amqp.api.add_user("worker", "reader")
    assert (await (await amqp.channel("worker")).ask("queue.declare", **ASKING))["reply_code"] == 403
    await ask(amqp, "ConfigureQueue", job_defaults=True)
    await (await amqp.channel("worker")).call("queue.declare", **ASKING)


async def test_queue_with_the_name_of_the_dead_letter_queue_is_not_taken_over(amqp) -> None:
    reply = await (await confirming(amqp, "q", "q-dlq")).ask("queue.declare", **ASKING)
    advice = explain_missing_defaults("q", "shop", OSError(reply["reply_text"]))
    assert advice.endswith("sybline queues update q --dead-letter-routing-key q-dlq --vhost shop")


async def test_added_dead_letter_queue_keeps_both_declarations_valid(amqp) -> None:
    async with connect(amqp.api) as broker:
        await broker.create_queue("q")
        await broker.publish("q", b"job")
        await ask(amqp, "ConfigureQueue", dead_letters=True)
        await broker.update_queue("q", max_attempts=3)
        await broker.create_queue("q")
        await broker.create_queue("q", dead_letters=True, max_attempts=3)
    await fail(channel := await amqp.channel())
    assert await drain(channel, "q-dlq") == [b"job"]


@pytest.mark.parametrize("addition", ["dead_letters", "job_defaults"])
async def test_added_dead_letter_queue_gets_the_parked_dead_letters_that_name_it(amqp, addition) -> None:
    async with connect(amqp.api) as broker:
        await broker.create_queue("other")
        await broker.create_queue("q", dead_letter_routing_key="other-dlq")
        await broker.publish("q", b"job")
    await fail(channel := await amqp.channel())
    amqp.api.log.advance(1)
    assert amqp.api.log.machine.queue("q").parked == 1
    await ask(amqp, "ConfigureQueue", "other", **{addition: True})
    amqp.api.log.advance(1)
    assert await drain(channel, "other-dlq") == [b"job"]


@pytest.mark.parametrize("arguments", [{}, {"delivery-tag": 7, "error": "E"}, {"delivery-tag": 1, "error": 1}])
async def test_invalid_error_text_closes_the_channel(amqp, arguments) -> None:
    reply = await (await amqp.channel()).ask("queue.declare", queue="amq.sybline.error", arguments=arguments)
    assert reply["reply_code"] == 406


async def test_duplicate_is_returned_only_on_request_and_a_retry_is_none(amqp) -> None:
    channel, key = await confirming(amqp, "q"), {"x-deduplication-header": "k", "x-unique-until": "ack"}
    asking = key | {"x-return-duplicate": True}
    for body, headers in ((b"first", asking), (b"silent", key), (b"retry", asking | {"x-unique-retry": True})):
        assert await publish(channel, "q", body, headers=headers, mandatory=True) == "basic.ack"
    channel.publish("q", b"returned", headers=asking)
    assert ((await channel.receive())["reply_text"], (await channel.receive()).name) == ("DUPLICATE", "basic.ack")
    assert await drain(channel, "q") == [b"first", b"retry"]


async def test_only_a_redriven_job_is_marked_as_such(amqp) -> None:
    channel = await amqp.channel()
    await channel.call("queue.declare", queue="q", durable=True)
    await channel.call("queue.declare", **ASKING)
    async with connect(amqp.api) as broker:
        await broker.publish("q", b"job")
    assert "x-sybline-redriven" not in await fail(channel)
    await ask(amqp, "RedriveMessages", "q-dlq")
    assert (await fail(channel))["x-sybline-redriven"] is True


@pytest.mark.parametrize(("rule", "stored"), [({}, 1), ({"unique_for": 600}, 0)])
async def test_worker_frees_only_the_key_of_an_unacked_job(amqp, rule: dict, stored: int) -> None:
    async with connect(amqp.api) as broker:
        channel, other = await amqp.channel(), await amqp.channel()
        await channel.call("queue.declare", queue="q", durable=True)
        await broker.publish("q", b"job", unique_key="k", unique_until="ack", **rule)
        await channel.call("basic.get", queue="q")
        for _ in range(2):
            await other.call("queue.declare", queue="q", passive=True, arguments={"x-sybline-free-key": "k"})
            await broker.publish("q", b"job", unique_key="k", unique_until="ack", **rule)
        assert (await broker.queue_info("q")).ready == stored
