"""Closing channels and connections: what is committed, requeued and deleted, and when the broker closes them."""

import asyncio

import pytest

from sybline import limits
from sybline.amqp import connection
from sybline.delivery import consumer
from sybline.delivery.in_flight import LARGE_BYTES
from sybline.errors import DeadlinePassed, MembersTooOld, NoLeader, Overloaded
from sybline.replication.pressure import Resource, ResourceAlarm
from sybline.state_machine import commands
from sybline.state_machine.commands import Ack, CloseSession, EnqueueFrame, LeaseMessages, OpenSession, Subscribe
from tests.support.amqp import CLOSE_FIELDS, Amqp, Channel, header_frame, method_frame
from tests.support.waiting import HANG_S
from tests.unit.broker.amqp.steps import (
    ONE_ATTEMPT,
    confirms,
    counts,
    ending,
    fill,
    pass_time,
    ping,
    proposed,
    renew,
    take,
    until,
    with_queue,
)

LEVELS = pytest.mark.parametrize("level", ["channel", "connection"])


async def holding(member: Amqp, *bodies: bytes, **declared: object) -> Channel:
    channel = await with_queue(member, *bodies, **declared)
    await channel.call("basic.consume", queue="q")
    await take(channel, len(bodies))
    return channel


def begin_close(channel: Channel, level: str) -> Channel:
    """Close a channel or its connection, and return where the reply arrives."""
    closing = channel if level == "channel" else channel.client.control
    closing.send(f"{level}.close", **CLOSE_FIELDS)
    return closing


@LEVELS
async def test_close_commits_publishes_and_acks_and_requeues_without_counting_an_attempt(
    member: Amqp, level: str
) -> None:
    channel = await holding(member, b"1", b"2", arguments=ONE_ATTEMPT)
    await fill(channel, "out")
    channel.send("queue.declare", queue="out", nowait=True)  # What follows waits in the backlog.
    channel.send("basic.ack", delivery_tag=1)
    channel.publish("out", b"result")
    assert (await begin_close(channel, level).receive()).name == f"{level}.closeok"
    assert (counts(member), counts(member, "out")) == ((1, 0), (1, 0))


@LEVELS
async def test_a_close_waits_for_an_ack_that_is_being_retried(
    member: Amqp, monkeypatch: pytest.MonkeyPatch, level: str
) -> None:
    monkeypatch.setattr(consumer, "RETRY_S", 0.05)
    channel = await holding(member, b"1")
    member.api.log.error = Overloaded("pending proposals")
    channel.send("basic.ack", delivery_tag=1)
    await until(lambda: proposed(member, Ack))
    member.api.log.error = None
    assert (await begin_close(channel, level).receive()).name == f"{level}.closeok"
    assert counts(member) == (0, 0)


@LEVELS
async def test_close_gets_error_320_instead_of_close_ok_if_committing_an_ack_times_out(
    member: Amqp, level: str
) -> None:
    channel = await holding(member, b"1")
    member.api.log.error = DeadlinePassed("not applied in time")
    channel.send("basic.ack", delivery_tag=1)
    assert ending(await begin_close(channel, level).receive()) == ("connection", 320)


async def test_dropped_connection_commits_its_publishes_and_counts_a_failed_delivery_for_unacked_messages(
    member: Amqp,
) -> None:
    channel = await holding(member, b"1", b"poison", arguments=ONE_ATTEMPT)
    await fill(channel, "out")
    channel.send("queue.declare", queue="out", nowait=True)
    channel.send("basic.ack", delivery_tag=1)
    channel.publish("out", b"result")
    channel.client.writer.close()
    await until(lambda: not member.server.count().connections)
    assert (counts(member), counts(member, "out")) == ((0, 0), (1, 0))
    assert sum(each.count for ack in proposed(member, Ack) for each in ack.ranges) == 1


async def test_dropped_connection_requeues_its_unacked_messages_even_while_blocked_by_a_resource_alarm(
    member: Amqp,
) -> None:
    channel = await holding(member, b"1")
    member.api.log.short = ResourceAlarm(1, Resource.DISK)
    channel.publish("q", b"2")
    assert (await channel.client.control.receive()).name == "connection.blocked"
    await channel.client.drop()
    await until(lambda: counts(member) == (1, 0))
    member.api.log.short = None
    await until(lambda: counts(member) == (2, 0))


async def test_basic_consume_pipelined_with_connection_close_takes_no_message_from_the_queue(member: Amqp) -> None:
    channel = await with_queue(member, b"1")
    channel.send("basic.consume", queue="q", nowait=True)
    channel.send("queue.declare", queue="other", nowait=True)
    await channel.client.close()
    assert (proposed(member, LeaseMessages), counts(member, "other")) == ([], (0, 0))


async def test_exclusive_queues_are_locked_and_gone_before_the_close_is_confirmed(member: Amqp) -> None:
    owner, other = await holding(member, b"1", exclusive=True), await member.channel()
    assert ending(await other.ask("basic.consume", queue="q")) == ("channel", 405)
    await owner.close()
    assert counts(member) == (1, 0)
    await owner.client.close()
    assert counts(member) is None


async def test_auto_delete_queue_is_deleted_with_its_last_consumer(member: Amqp) -> None:
    first, second = await holding(member, auto_delete=True), await holding(member, auto_delete=True)
    await first.close()
    assert counts(member) == (0, 0)
    await second.client.drop()
    await until(lambda: counts(member) is None)


async def test_a_channel_number_can_be_reused_without_waiting_for_the_close(member: Amqp) -> None:
    channel = await with_queue(member)
    channel.publish("q", b"1")
    channel.send("channel.close", **CLOSE_FIELDS)
    channel.send("channel.open")
    channel.send("basic.get", queue="q")
    assert [each.name for each in await take(channel, 3)] == ["channel.closeok", "channel.openok", "basic.getok"]


async def test_channel_close_reports_the_error_of_a_preceding_failed_publish(member: Amqp) -> None:
    channel = await member.channel()
    channel.publish("q", b"1", exchange="missing")
    assert ending(await channel.ask("channel.close", **CLOSE_FIELDS)) == ("channel", 404)
    assert (await channel.receive()).name == "channel.closeok"
    await channel.client.channel(channel.number)


@pytest.mark.parametrize("how", ["drop", "protocol error"])
async def test_connection_that_closes_under_load_leaks_nothing(
    member: Amqp, monkeypatch: pytest.MonkeyPatch, how: str
) -> None:
    """The fixture checks for leftovers."""
    monkeypatch.setattr(connection, "CLOSE_S", 0.02)
    log, channel = member.api.log, await with_queue(member, bytes(2 * LARGE_BYTES), b"2")
    await fill(channel, "single", arguments={"x-single-active-consumer": True})
    reading, getting, subscribing, uploading = [await channel.client.channel() for _ in range(4)]
    log.disk_answers.clear()
    await reading.call("basic.qos", prefetch_count=1)
    await reading.call("basic.consume", queue="q")
    await until(lambda: counts(member) == (1, 1))
    log.released.clear()
    getting.send("basic.get", queue="q")
    subscribing.send("basic.consume", queue="single")
    await until(lambda: proposed(member, Subscribe) and len(proposed(member, LeaseMessages)) == 2)
    channel.publish("q", bytes(2 * LARGE_BYTES))
    uploading.send("basic.publish", routing_key="q")
    channel.client.write(header_frame(uploading.number, 100))
    await until(lambda: proposed(member, EnqueueFrame)[-1].runs[0].count == 1)
    monkeypatch.setattr(limits, "CALL_DEADLINE_S_MAX", 0.02)
    if how == "drop":
        await channel.client.drop()
    else:
        channel.client.write(method_frame(99, "tx.select"))
        assert ending(await channel.client.wait_for_end()) == ("connection", 504)
    await until(lambda: not member.server.count().connections)
    log.released.set()
    await until(lambda: counts(member)[1] == 0 and counts(member)[0] >= 2)


async def test_session_is_closed_if_its_client_disconnected_before_the_login_was_committed(member: Amqp) -> None:
    log, client = member.api.log, await member.dial()
    log.released.clear()
    logging_in = asyncio.create_task(client.log_in())
    await until(lambda: proposed(member, OpenSession))
    await client.drop()
    await logging_in
    await until(lambda: not member.server.count().connections)
    log.released.set()
    log.advance(0)
    assert log.machine.session_count() == 2
    renew(member)
    await until(lambda: log.machine.session_count() == 1)


async def test_a_stopping_member_confirms_what_is_in_flight_and_closes_with_320(member: Amqp) -> None:
    channel = await holding(member, b"held", arguments=ONE_ATTEMPT)
    await channel.call("confirm.select")
    member.api.log.released.clear()
    channel.publish("q", b"1")
    await ping(channel)
    draining = asyncio.create_task(member.server.drain(HANG_S))
    await until(lambda: member.server.count().errors)
    member.api.log.released.set()
    assert await confirms(channel, 1) == ["ack"]
    assert (ending(await channel.receive()), counts(member)) == (("connection", 320), (2, 0))
    await draining


@pytest.mark.parametrize("change", ["EndSessions", "SetPassword", "DeleteUser"])
async def test_ending_a_session_closes_its_connection_and_releases_its_resources(member: Amqp, change: str) -> None:
    api = member.api
    await with_queue(member, b"1")
    await api.add_user("ann", "ROOT")
    channel = await member.channel("ann")
    await channel.call("queue.declare", queue="own", exclusive=True)
    await channel.call("basic.get", queue="q")
    password = [await api.hasher.hash("new", deadline_s=HANG_S)] if change == "SetPassword" else []
    api.log.apply(getattr(commands, change)(api.admin, "ann", *password))
    close = await channel.receive()
    assert (ending(close), counts(member), counts(member, "own")) == (("connection", 320), (1, 0), None)
    cause = {"EndSessions": "by an administrator", "SetPassword": "by a password change"}.get(change)
    assert close["reply_text"] == f"CONNECTION_FORCED - the session was ended {cause or 'because its user was deleted'}"


async def test_connection_session_stays_alive_while_its_member_renews_it(member: Amqp) -> None:
    channel = await member.channel(properties={"connection_name": "billing"})
    await channel.call("queue.declare", queue="q", exclusive=True)
    await pass_time(member, 60)
    [info] = [each.connection.info for each in member.api.log.machine.sessions() if each.connection]
    address = "{}:{}".format(*channel.client.writer.get_extra_info("sockname"))
    assert (info.protocol, info.client, info.address, counts(member)) == ("amqp", "billing", address, (0, 0))
    member.api.log.advance(limits.SUBSCRIPTION_MS / 1000)
    assert (ending(await channel.receive()), counts(member)) == (("connection", 320), None)


async def test_close_session_command_is_retried_after_overload(member: Amqp) -> None:
    channel = await with_queue(member, exclusive=True)
    member.api.log.error = Overloaded("pending proposals")
    await channel.client.drop()
    await until(lambda: proposed(member, CloseSession))
    member.api.log.error = None
    renew(member)
    await until(lambda: counts(member) is None)


async def test_member_without_a_leader_closes_connections_after_a_grace_period(
    member: Amqp, monkeypatch: pytest.MonkeyPatch
) -> None:
    channel = await member.channel()
    member.api.log.has_leader = False
    await until(lambda: member.server._leaderless_s > 0.02)
    await ping(channel)
    monkeypatch.setattr(limits, "AMQP_LEADERLESS_S_MAX", 0.02)
    close = await channel.receive()
    assert (ending(close), "no leader" in close["reply_text"]) == (("connection", 320), True)


async def test_leader_loss_closes_a_consumers_connection_without_basic_cancel(member: Amqp) -> None:
    channel = await holding(member)
    member.api.log.has_leader = False
    renew(member)
    await ping(channel)
    renew(member)
    assert ending(await channel.receive()) == ("connection", 320)


@pytest.mark.parametrize("method", ["queue.declare", "basic.get", "basic.consume", "queue.purge", "queue.delete"])
async def test_a_method_that_finds_no_leader_closes_the_connection(member: Amqp, method: str) -> None:
    channel = await with_queue(member)
    member.api.log.error = NoLeader()
    assert ending(await channel.ask(method, queue="q")) == ("connection", 320)


async def test_login_is_rejected_while_a_member_runs_too_old_a_release(member: Amqp) -> None:
    member.api.log.error = MembersTooOld("member 3 runs an earlier release")
    close = await (await member.dial()).log_in()
    assert (ending(close), "member 3 runs an earlier release" in close["reply_text"]) == (("connection", 320), True)
