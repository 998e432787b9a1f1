"""Consuming: deliveries, acks, prefetch, cancellation, and the leases and sessions behind them."""

import pytest

from sybline import limits
from sybline.errors import Overloaded
from sybline.state_machine.commands import (
    Ack,
    DeclareQueue,
    DeleteQueue,
    LeaseMessages,
    Purge,
    RenewSubscriptions,
)
from tests.support.amqp import Amqp, Channel
from tests.support.python_client import connect
from tests.unit.broker.amqp.steps import (
    ONE_ATTEMPT,
    counts,
    drain,
    ending,
    fill,
    pass_time,
    ping,
    proposed,
    settle,
    take,
    until,
    with_queue,
    writes,
)

THREE = (b"1", b"2", b"3")


async def consuming(member: Amqp, *bodies: bytes, **declared: object) -> Channel:
    """Return a channel whose consumer "c" holds these messages."""
    channel = await with_queue(member, *bodies, **declared)
    await channel.call("basic.consume", queue="q", consumer_tag="c")
    assert [each.body for each in await take(channel, len(bodies))] == list(bodies)
    return channel


async def test_ack_removes_nack_requeues_and_reject_dead_letters(member: Amqp) -> None:
    dead = await with_queue(member, queue="dead")
    arguments = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}
    channel = await consuming(member, *THREE, b"4", arguments=arguments)
    channel.send("basic.ack", delivery_tag=2, multiple=True)
    channel.send("basic.nack", delivery_tag=3, requeue=True)
    channel.send("basic.reject", delivery_tag=4, requeue=False)
    again = await channel.receive()
    assert (again.body, again["redelivered"], again["delivery_tag"], counts(member)) == (b"3", True, 5, (0, 1))
    letter = await dead.call("basic.get", queue="dead")
    assert (letter.body, letter.properties["headers"]["x-first-death-reason"]) == (b"4", "rejected")


async def test_double_ack_closes_the_channel_and_keeps_the_first_ack(member: Amqp) -> None:
    channel = await consuming(member, *THREE)
    for _ in range(2):
        channel.send("basic.ack", delivery_tag=1)
    assert (ending(await channel.receive()), counts(member)) == (("channel", 406), (2, 0))


async def test_basic_recover_redelivers_until_the_delivery_limit_drops_the_message(member: Amqp) -> None:
    channel = await with_queue(member, b"poison", arguments={"x-delivery-limit": 2})
    for delivery in range(3):  # As on RabbitMQ 4.2.
        assert (await channel.call("basic.get", queue="q"))["redelivered"] == (delivery > 0)
        await channel.call("basic.recover", requeue=True)
    assert counts(member) == (0, 0)


async def test_prefetch_limits_unacked_messages_and_each_ack_allows_one_more_delivery(member: Amqp) -> None:
    channel = await with_queue(member, *THREE, b"4")
    await channel.call("basic.qos", prefetch_count=2)
    await channel.call("basic.consume", queue="q")
    await take(channel, 2)
    assert counts(member) == (2, 2)
    channel.send("basic.ack", delivery_tag=1)
    assert ((await channel.receive()).body, counts(member)) == (b"3", (1, 2))


async def test_a_no_ack_consumer_ignores_the_prefetch_and_removes_its_messages(member: Amqp) -> None:
    channel = await with_queue(member, *THREE)
    await channel.call("basic.qos", prefetch_count=1, global_=True)
    await channel.call("basic.consume", queue="q", no_ack=True)
    assert [each.body for each in await take(channel, 3)] == list(THREE)
    await until(lambda: counts(member) == (0, 0))


async def sharing(member: Amqp, queues: str, prefetch: int) -> Channel:
    """Return a channel that consumes from several queues of three messages with one prefetch."""
    channel = await member.channel()
    for queue in queues:
        await fill(channel, queue, *THREE)
    await channel.call("basic.qos", prefetch_count=prefetch, global_=True)
    for queue in queues:
        await channel.call("basic.consume", queue=queue, consumer_tag=queue)
    return channel


async def test_channel_prefetch_limits_unacked_messages_across_queues_and_serves_them_round_robin(member: Amqp) -> None:
    channel, served = await sharing(member, "abc", 1), ""
    for tag in range(1, 10):
        served += (await channel.receive())["consumer_tag"]
        await ping(channel)
        assert (sum(counts(member, each)[1] for each in "abc"), list(channel.inbox)) == (1, [])
        channel.send("basic.ack", delivery_tag=tag)
    assert all(served[at] != served[at + 1] for at in range(8)), served
    assert set(served[:4]) == set("abc")


async def test_busy_queue_does_not_starve_another_queue_under_a_shared_channel_prefetch(member: Amqp) -> None:
    channel, served = await sharing(member, "ab", 1), ""
    for tag in range(1, 7):
        served += (await channel.receive())["consumer_tag"]
        channel.send("basic.ack", delivery_tag=tag)
        channel.publish("a", b"more")
    assert served == "ababab"


async def test_unused_channel_prefetch_goes_to_the_other_consumers(member: Amqp) -> None:
    channel = await member.channel()
    await channel.call("basic.qos", prefetch_count=1, global_=True)
    await fill(channel, "b")
    await fill(channel, "a", arguments={"x-max-length-bytes": 1, "x-overflow": "reject-publish"})
    for queue in "ab":
        await channel.call("basic.consume", queue=queue, consumer_tag=queue)
    channel.publish("a", b"too long")  # The member expects it, and asks for it in vain.
    channel.publish("b", b"1")
    assert (await channel.receive())["consumer_tag"] == "b"


async def test_deleting_a_queue_frees_its_slots_of_the_channel_prefetch(member: Amqp) -> None:
    channel = await sharing(member, "ab", 1)
    assert (await channel.receive())["consumer_tag"] == "a"
    member.api.log.apply(DeleteQueue(member.api.admin, "a"))
    assert [(each.name, each["consumer_tag"]) for each in await take(channel, 2)] == [
        ("basic.cancel", "a"),
        ("basic.deliver", "b"),
    ]


async def test_py_amqp_changes_the_prefetch_of_a_running_consumer(member: Amqp) -> None:
    await with_queue(member, *THREE, b"4")
    channel = await member.channel(properties={"product": "py-amqp"})
    await channel.call("basic.qos", prefetch_count=1)
    await channel.call("basic.consume", queue="q")
    await take(channel, 1)
    await channel.call("basic.qos", prefetch_count=2)
    await take(channel, 1)
    await channel.call("basic.qos", prefetch_count=1)
    channel.send("basic.ack", delivery_tag=1)
    await settle(channel)
    assert counts(member) == (2, 1)
    await channel.call("basic.qos", prefetch_count=0)
    assert [each.body for each in await take(channel, 2)] == [b"3", b"4"]


async def test_a_cancelled_consumer_keeps_its_unacked_messages(member: Amqp) -> None:
    channel = await consuming(member, b"1", b"2")
    await channel.call("basic.cancel", consumer_tag="c")
    channel.publish("q", b"3")
    channel.send("basic.ack", delivery_tag=1)
    await pass_time(member, 60)
    assert (await channel.call("queue.declare", queue="q"))["consumer_count"] == 0
    assert (counts(member), list(channel.inbox)) == ((1, 1), [])
    channel.send("basic.ack", delivery_tag=2)
    await until(lambda: not member.context.queue_watchers)
    assert counts(member) == (1, 0)


async def test_basic_cancel_requeues_a_message_about_to_be_delivered_without_counting_a_failed_attempt(
    member: Amqp,
) -> None:
    channel = await consuming(member, arguments=ONE_ATTEMPT)
    other = await member.channel()
    member.api.log.released.clear()
    other.publish("q", b"1")
    await until(lambda: proposed(member, LeaseMessages))
    channel.send("basic.cancel", consumer_tag="c")
    await ping(channel)
    member.api.log.released.set()
    assert ((await channel.receive()).name, counts(member)) == ("basic.cancelok", (1, 0))


async def test_cancel_during_a_disk_read_requeues_the_message_without_delivering_it(member: Amqp) -> None:
    channel = await with_queue(member, b"1")
    member.api.log.disk_answers.clear()
    await channel.call("basic.consume", queue="q", consumer_tag="c")
    await until(lambda: counts(member) == (0, 1))
    await channel.call("basic.cancel", consumer_tag="c")
    member.api.log.disk_answers.set()
    await until(lambda: counts(member) == (1, 0))
    await ping(channel)
    assert list(channel.inbox) == []


async def test_message_purged_during_its_disk_read_frees_its_prefetch_slot(member: Amqp) -> None:
    channel = await with_queue(member, b"1")
    index = member.api.log.machine.applied_index
    await channel.call("basic.qos", prefetch_count=1, global_=True)
    member.api.log.disk_answers.clear()
    await channel.call("basic.consume", queue="q")
    await until(lambda: counts(member) == (0, 1))
    member.api.log.apply(Purge(member.api.admin, "q", include_leased=True))
    member.api.log.drop(index)
    member.api.log.disk_answers.set()
    channel.publish("q", b"2")
    assert (await channel.receive()).body == b"2"


@pytest.mark.parametrize("is_recreated", [False, True])
async def test_a_deleted_queue_cancels_its_consumer_whose_acks_are_then_ignored(
    member: Amqp, is_recreated: bool
) -> None:
    channel, log = await consuming(member, b"old"), member.api.log
    log.commit_elsewhere(DeleteQueue(member.api.admin, "q"))
    name = "q" if is_recreated else "other"
    log.apply(DeclareQueue(member.api.admin, name, name, 10, 0, dead_letter=False))
    cancel = await channel.receive()
    assert (cancel.name, cancel["consumer_tag"]) == ("basic.cancel", "c")
    channel.send("basic.ack", delivery_tag=1)
    channel.publish(name, b"new")
    assert (await drain(channel, name), list(channel.inbox)) == ([b"new"], [])


async def test_a_consumer_whose_queue_is_recreated_while_it_starts_is_cancelled_at_once(
    member: Amqp, monkeypatch: pytest.MonkeyPatch
) -> None:
    channel, log, consumers = await with_queue(member), member.api.log, member.context.gate.consumers
    await fill(channel, "other")
    open_consumer = consumers.open

    async def recreate_and_open(*arguments: object, **options: object) -> object:
        log.apply(DeleteQueue(member.api.admin, "q"))
        log.apply(DeclareQueue(member.api.admin, "q", "q", 10, 0, dead_letter=False))
        return await open_consumer(*arguments, **options)

    monkeypatch.setattr(consumers, "open", recreate_and_open)
    await channel.call("basic.consume", queue="q")
    channel.publish("q", b"new")
    assert (await channel.receive()).name == "basic.cancel"


async def test_get_works_on_a_recreated_queue(member: Amqp) -> None:
    channel = await with_queue(member, b"old")
    await channel.call("basic.get", queue="q")
    await channel.call("queue.delete", queue="q")
    await fill(channel, "q", b"new")
    assert (await channel.call("basic.get", queue="q")).body == b"new"
    channel.send("basic.ack", delivery_tag=2, multiple=True)
    await settle(channel)
    assert counts(member) == (0, 0)


async def test_basic_get_on_many_queues_uses_a_bounded_number_of_sessions(member: Amqp) -> None:
    channel = await with_queue(member, b"held")
    await channel.call("basic.get", queue="q")
    for number in range(20):
        await fill(channel, f"q{number}", b"x")
        assert await drain(channel, f"q{number}") == [b"x"]
    await until(lambda: member.api.log.machine.session_count() < 20)
    assert counts(member) == (0, 1)


async def test_basic_get_on_many_channels_respects_socket_backpressure(member: Amqp) -> None:
    client = (await with_queue(member, *THREE)).client
    channels, wire = [await client.channel() for _ in THREE], member.connection_of(client).wire
    member.api.log.released.clear()
    for channel in channels:
        channel.send("basic.get", queue="q")
    await until(lambda: len(proposed(member, LeaseMessages)) == 3)
    wire.pause_writing()
    member.api.log.released.set()
    await until(lambda: counts(member) == (0, 3))
    await ping(channels[0])
    assert not any(each.inbox for each in channels)
    wire.resume_writing()
    assert sorted([(await each.receive()).body for each in channels]) == list(THREE)


async def test_redeclaring_and_reading_an_empty_queue_write_no_log_entries(member: Amqp) -> None:
    async def start(channel: Channel) -> None:
        await channel.call("exchange.declare", exchange="x", exchange_type="topic")
        await channel.call("queue.declare", queue="q", arguments={"x-message-ttl": 1000})
        await channel.call("queue.bind", queue="q", exchange="x", routing_key="a.#")
        await channel.call("queue.bind", queue="q", exchange="sybline", routing_key="key")
        await channel.call("exchange.bind", destination="x", source="amq.fanout")
        assert (await channel.call("basic.get", queue="q")).name == "basic.getempty"
        await channel.call("basic.consume", queue="q")
        await channel.close()

    client = await member.connect()
    await start(await client.channel())
    before = writes(member)
    await start(await client.channel())
    assert writes(member) == before


async def test_basic_get_finds_a_queue_just_declared_at_another_member(member: Amqp) -> None:
    channel = await member.channel()
    member.api.log.commit_elsewhere(DeclareQueue(member.api.admin, "q", "q", 10, 0, dead_letter=False))
    assert (await channel.call("basic.get", queue="q")).name == "basic.getempty"


async def test_ack_is_retried_after_the_raft_log_rejects_it_as_overloaded(member: Amqp) -> None:
    channel = await consuming(member, b"1")
    member.api.log.error = Overloaded("pending proposals")
    channel.send("basic.ack", delivery_tag=1)
    await until(lambda: len(proposed(member, Ack)) > 1)
    member.api.log.error = None
    await settle(channel)
    assert counts(member) == (0, 0)


async def test_ack_of_a_purged_message_leaves_the_channel_open(member: Amqp) -> None:
    channel = await consuming(member, b"1")
    assert member.api.log.apply(Purge(member.api.admin, "q", True)).count == 1
    channel.send("basic.ack", delivery_tag=1)
    await until(lambda: proposed(member, Ack))
    await settle(channel)
    channel.publish("q", b"2")
    assert len(await take(channel, 1)) == 1


async def test_the_consumer_timeout_closes_the_channel_and_counts_an_attempt(member: Amqp) -> None:
    arguments = {"x-consumer-timeout": 60_000, **ONE_ATTEMPT}
    channel = await consuming(member, b"1", arguments=arguments)
    await until(lambda: _has_seen_delivery(member))
    await pass_time(member, 59)
    await settle(channel)
    await pass_time(member, 2)
    close = await channel.receive()
    assert (ending(close), counts(member)) == (("channel", 406), (0, 0))
    assert "timed out after 60 s; raise it with `sybline queues update --consumer-timeout`" in close["reply_text"]


async def test_changed_timeout_of_a_queue_applies_to_its_running_consumer(member: Amqp) -> None:
    channel = await consuming(member, b"1", arguments={"x-consumer-timeout": 60_000})
    await until(lambda: _has_seen_delivery(member))
    async with connect(member.api) as broker:
        await broker.update_queue("q", consumer_timeout_ms="2m")
    await pass_time(member, 100)
    await settle(channel)
    assert member.api.server.services.gate.consumers.count_near_timeout() == {"q": 1}
    await pass_time(member, 21)
    assert "timed out after 120 s" in (await channel.receive())["reply_text"]


async def test_message_can_be_acked_until_the_configured_ack_timeout_closes_the_channel(member: Amqp) -> None:
    member.context.ack_timeout_s = 3_700
    channel = await consuming(member, b"1", b"2")
    await until(lambda: _has_seen_delivery(member))
    await pass_time(member, 3_699)
    channel.send("basic.ack", delivery_tag=1)
    await settle(channel)
    assert counts(member) == (0, 1)
    await pass_time(member, 2)
    close = await channel.receive()
    assert (ending(close), counts(member)) == (("channel", 406), (1, 0))
    assert "raise amqp.consumer_timeout_s" in close["reply_text"]


async def test_each_consumer_has_its_own_timeout_which_may_exceed_that_of_the_member(member: Amqp) -> None:
    member.context.ack_timeout_s = 30
    channel = await with_queue(member, b"1", arguments={"x-consumer-timeout": 2 * 3_600_000})
    await channel.call("basic.consume", queue="q")
    await take(channel, 1)
    await until(lambda: _has_seen_delivery(member))
    await channel.call("queue.declare", queue="other")
    await channel.call("basic.consume", queue="other", arguments={"x-consumer-timeout": 60_000})
    await pass_time(member, 100)
    channel.publish("other", b"2")
    await take(channel, 1)
    consumers = member.connection_of(channel.client).channels[channel.number].consumers
    consumers.check_timeout(member.api.clock.monotonic_s())
    await pass_time(member, 59)
    consumers.check_timeout(member.api.clock.monotonic_s())
    await settle(channel)
    await pass_time(member, 2)
    assert "after 60 s; raise x-consumer-timeout of basic.consume" in (await channel.receive())["reply_text"]


def _has_seen_delivery(member: Amqp) -> bool:
    """Return whether a tick has started the ack timeout."""
    return any(each.consumers.tags._ticks for one in member.server._connections for each in one.channels.values())


async def test_ack_after_lease_expiry_and_redelivery_closes_the_channel(member: Amqp) -> None:
    channel, other = await with_queue(member, b"1"), await member.channel()
    await channel.call("basic.get", queue="q")
    for _ in range(2):  # The connections are renewed, and the lease is not.
        member.api.log.apply(RenewSubscriptions(member.context.gate.multiplexer.scheduler.process))
        member.api.log.advance(10)
    assert (await other.call("basic.get", queue="q"))["redelivered"]
    channel.send("basic.ack", delivery_tag=1)
    close = await channel.receive()
    assert (ending(close), counts(member)) == (("channel", 406), (0, 1))
    assert "after its lease had expired" in close["reply_text"]


async def test_amqp_consumer_still_gets_messages_after_the_grpc_consumer_session_timeout(member: Amqp) -> None:
    channel, session_s = await consuming(member, b"1"), limits.STREAM_SESSION_MS / 1000
    channel.send("basic.ack", delivery_tag=1)
    await settle(channel)
    await pass_time(member, session_s + 30)
    channel.publish("q", b"2")
    assert (await channel.receive()).body == b"2"
