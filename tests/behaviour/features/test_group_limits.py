"""The rate of each group and its overrides, as docs/flow-control.md has them.

tests/frameworks/flow_control has the details.
"""

import pytest

from sybline import Broker, BrokerError, limits
from sybline.state_machine.commands import ChangeQueue
from tests.support.examples import receive, take
from tests.support.python_client import connect
from tests.support.tenants import call, confirming, drain, publish, put_policy


async def send(channel, **counts: int) -> None:
    for group, count in counts.items():
        await publish(channel, "q", *[group.encode()] * count, headers={"x-sybline-group": group})


async def test_waiting_consumer_gets_a_group_s_next_message_with_its_token(broker: Broker) -> None:
    await broker.create_queue("q", group_rate_limit="20/s", group_rate_burst=1)
    await broker.update_group("q", "slow", rate_limit="1/h", rate_burst=1)
    for group in ("slow", "fast"):
        await broker.publish_many("q", [b"job"] * 3, group=group)
    assert [each.group for each in await take(broker, "q", 4)] == ["slow", "fast", "fast", "fast"]
    assert (await broker.queue_info("q")).held_by == "group_rate_limit"


async def test_group_gains_no_tokens_by_emptying_and_refilling(amqp) -> None:
    channel = await confirming(amqp)
    await channel.call("queue.declare", queue="q", arguments={"x-group-rate-limit": "1/h", "x-group-rate-burst": 1})
    await send(channel, a=1)
    assert await drain(channel, "q") == [b"a"]
    await send(channel, a=1, b=1)
    assert await drain(channel, "q") == [b"b"]


async def test_group_can_be_paused_before_it_has_messages_and_its_requeued_ones_wait_too(broker: Broker) -> None:
    await broker.create_queue("q")
    await broker.update_group("q", "early", paused=True)
    for group in ("early", "late"):
        await broker.publish("q", b"job", group=group)
    async with broker.consume("q", prefetch=10) as consumer:
        running = await receive(consumer)
        await broker.update_group("q", "late", paused=True)
        await running.nack()
        info = await broker.queue_info("q")
        assert (running.group, info.blocked, info.leased, info.held_by) == ("late", 2, 0, "group_paused")
        await broker.update_group("q", "late", paused=False)
        assert ((again := await receive(consumer)).group, again.deliveries) == ("late", 2)
    assert list(await broker.group_overrides("q")) == ["early"]


async def test_group_is_named_by_a_text_or_an_integer(broker: Broker) -> None:
    await broker.create_queue("q")
    await broker.update_group("q", 42, paused=True)
    assert list(await broker.group_overrides("q")) == ["42"]
    with pytest.raises(TypeError, match="group must be a string or an integer, not bytes"):
        await broker.update_group("q", b"42", paused=True)


async def test_messages_of_a_group_are_counted_only_for_users_who_may_peek(amqp) -> None:
    await send(await confirming(amqp, "q"), a=2)
    await amqp.api.add_user("worker", "CONSUMER")
    async with amqp.api.client() as admin, amqp.api.client("worker") as worker:
        await call(admin, "", "ConfigureGroups", name="q", groups=[{"group": "a", "options": {"paused": True}}])
        lists = [(await call(each, "", "ListGroupExceptions", name="q")).groups for each in (admin, worker)]
    assert [(each.group, each.messages) for [each] in lists] == [("a", 2), ("a", 0)]


async def test_exception_overrides_a_policy_but_not_an_operator_policy(amqp) -> None:
    channel = await confirming(amqp, "q")
    put_policy(amqp.api, {"group-rate-limit": "1/h", "group-rate-burst": 1})
    async with connect(amqp.api) as broker:
        await broker.update_group("q", "vip", rate_limit="1/h", rate_burst=10)
    await send(channel, vip=9, other=2)
    put_policy(amqp.api, {"group-rate-limit": "1/h", "group-rate-burst": 3}, is_operator=True)
    amqp.api.log.advance(1)
    assert sorted(await drain(channel, "q")) == [b"other", b"vip", b"vip", b"vip"]


async def test_backlog_for_autoscaling_leaves_out_what_a_group_may_not_deliver(amqp) -> None:
    async def read_backlog() -> int:
        return (await call(client, "", "GetQueue", name="q")).queue.flow.backlog

    channel = await confirming(amqp, "q")
    async with connect(amqp.api) as broker, amqp.api.client() as client:
        await broker.update_queue("q", group_max_unacked=50)
        await broker.update_group("q", "a", paused=True)
        await send(channel, a=20)
        assert await read_backlog() == 0
        await broker.update_group("q", "a", paused=False, rate_limit="3/m", rate_burst=1)
        assert await read_backlog() == 3
        assert await drain(channel, "q") == [b"a"]
        assert await read_backlog() == 3


async def test_exception_beyond_the_limit_is_rejected_until_another_is_removed(broker: Broker, monkeypatch) -> None:
    monkeypatch.setattr(limits, "GROUP_EXCEPTIONS_MAX", 1)
    await broker.create_queue("q")
    await broker.update_group("q", "a", rate_limit="5/m", rate_burst=3)
    with pytest.raises(BrokerError, match="paused or have own limits"):
        await broker.update_group("q", "b", paused=True)
    await broker.update_group("q", "a", rate_limit=0)
    await broker.update_group("q", "b", paused=True)


@pytest.mark.parametrize(
    ("queue", "group", "options", "text"),
    [
        ("q", "a", {"message_ttl_ms": 1_000}, "message_ttl_ms cannot be set on a group"),
        ("q", "a", {}, "at least one of paused"),
        ("q", "", {"paused": True}, "name of a group must have 1 to 255 bytes"),
        ("s", "a", {"paused": True}, "limits for groups"),
        ("q-dlq", "a", {"paused": True}, "dead-letter queue.*limits for groups"),
        ("missing", "a", {"paused": True}, "missing"),
    ],
)
async def test_invalid_exception_is_rejected_with_its_cause(broker: Broker, queue, group, options, text) -> None:
    await broker.create_queue("q", dead_letters=True)
    await broker.create_queue("s", queue_type="stream")
    with pytest.raises(BrokerError, match=text):
        await broker.update_group(queue, group, **options)


@pytest.mark.parametrize(
    "arguments",
    [{"x-group-rate-limit": "5/week"}, {"x-group-rate-burst": 3}, {"x-group-rate-limit": 5, "x-queue-type": "stream"}],
    ids=str,
)
async def test_invalid_argument_is_named_in_the_error(amqp, arguments: dict) -> None:
    reply = await (await amqp.channel()).ask("queue.declare", queue="q", durable=True, arguments=arguments)
    assert f"invalid arg '{next(iter(arguments))}'" in reply["reply_text"]


async def test_pause_proposes_only_its_change(amqp, monkeypatch) -> None:
    proposed, apply = [], amqp.api.log.machine.apply
    async with connect(amqp.api) as broker:
        await broker.create_queue("q", message_ttl_ms=5_000)
        monkeypatch.setattr(
            amqp.api.log.machine, "apply", lambda meta, each: proposed.append(each) or apply(meta, each)
        )
        await broker.update_queue("q", paused=True)
    assert [each.changes for each in proposed if isinstance(each, ChangeQueue)] == [(("paused", True),)]
