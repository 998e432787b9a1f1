"""Resource limits for authenticated clients that are idle, do not read, or send incomplete messages."""

import socket
from collections.abc import AsyncIterator

import pytest

from sybline import limits
from sybline.amqp import connection, intake, wire
from sybline.amqp.connection import AmqpConnection
from sybline.amqp_codec.fields import encode_table
from sybline.amqp_codec.properties import join_properties
from sybline.replication.pressure import Resource, ResourceAlarm
from sybline.util.memory_budget import MemoryBudget
from tests.support.amqp import END, HEARTBEAT, Amqp, Channel, body_frames, header_frame, method_frame, serving_amqp
from tests.support.waiting import wait_for

KIB, MIB = limits.KIB, limits.MIB
SHARE = limits.MESSAGE_BYTES_MAX
READ = 256 * KIB + limits.AMQP_FRAME_BYTES_MAX


@pytest.fixture
async def amqp(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Amqp]:
    """A listener with the smallest budget, which has two shares for each user, and with the queue `q`."""
    monkeypatch.setattr(connection, "_TICK_S_MAX", 0.01)
    monkeypatch.setattr(intake, "RETRY_S", 0.01)
    async with serving_amqp(budget=MemoryBudget(spare_bytes=0)) as serving:
        await (await serving.channel()).call("queue.declare", queue="q")
        yield serving
    assert serving.api.api_context.in_flight.receiving._held == {}
    assert serving.api.api_context.in_flight.sending._held == {}


def member_side(amqp: Amqp, channel: Channel) -> AmqpConnection:
    return amqp.connection_of(channel.client)


def begin_message(channel: Channel, size: int, *, sent: int) -> None:
    channel.send("basic.publish", routing_key="q")
    channel.client.write(header_frame(channel.number, size) + body_frames(channel.number, bytes(sent)))


def stop_reading(amqp: Amqp, channel: Channel) -> AmqpConnection:
    """Stop a client's reading and shrink the server's socket buffer. Return the server side of the connection."""
    channel.client.writer.transport.pause_reading()
    served = member_side(amqp, channel)
    served.wire._transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 64 * KIB)
    return served


def unread_bytes(served: AmqpConnection) -> int:
    return served.wire._transport.get_write_buffer_size()


def ready(amqp: Amqp) -> int:
    return amqp.api.log.machine.ready_messages("q") or 0


async def fill(amqp: Amqp, count: int, size: int) -> Channel:
    channel = await amqp.channel()
    for _ in range(count):
        channel.publish("q", bytes(size))
    await channel.call("queue.declare", queue="q")
    return channel


async def let_others_run(amqp: Amqp) -> None:
    """Run the event loop long enough for any pending read or write to happen."""
    channel = await amqp.channel()
    for _ in range(30):
        await channel.call("basic.qos")


# --- heartbeats ---
def pass_ticks(served: AmqpConnection, seconds: float) -> None:
    for _ in range(round(seconds / served._tick_s)):
        assert served._timer is not None
        served._timer.cancel()
        served._tick()


async def test_idle_connection_gets_two_heartbeats_in_each_timeout(amqp: Amqp, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "_TICK_S_MAX", 100.0)
    channel = await amqp.channel(heartbeat=400)
    pass_ticks(member_side(amqp, channel), 100 + 400)  # The first tick follows the handshake.
    await channel.call("basic.qos")
    assert channel.client.heartbeats == 2


async def test_client_is_disconnected_after_two_missed_heartbeats(amqp: Amqp, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "_TICK_S_MAX", 100.0)  # Only the test lets ticks pass.
    channel = await amqp.channel(heartbeat=400)
    await channel.call("queue.declare", queue="own", exclusive=True)
    served = member_side(amqp, channel)
    for _ in range(3):
        pass_ticks(served, 800)
        channel.client.write(HEARTBEAT)
        await wait_for(lambda: served.wire.has_read, what="the heartbeat arrives", deadline_s=10)
    pass_ticks(served, 900)
    assert (await channel.client.wait_for_end()).name == END
    assert channel.client.heartbeats >= 3_200 // 200
    assert "amqp_heartbeats_missed" in [each["event"] for each in amqp.logs]
    await wait_for(lambda: not amqp.api.log.machine.queue_number("own"), what="its queue is deleted")


async def test_idle_client_stays_connected_if_heartbeats_are_disabled(amqp: Amqp) -> None:
    channel = await amqp.channel(heartbeat=0)
    pass_ticks(member_side(amqp, channel), 10)
    await channel.call("basic.qos")
    assert channel.client.heartbeats == 0


async def test_heartbeat_timeout_is_suspended_while_reading_is_paused(amqp: Amqp) -> None:
    channel = await amqp.channel(heartbeat=60)
    await channel.call("confirm.select")
    served = member_side(amqp, channel)
    amqp.api.log.released.clear()
    channel.publish("q", bytes(3 * MIB))
    await wait_for(lambda: served.intake.waiting_bytes, what="the message waits for its commit")
    pass_ticks(served, 130)
    amqp.api.log.released.set()
    assert (await channel.receive()).name == "basic.ack"
    assert channel.client.heartbeats > 0


# --- clients that do not read ---
@pytest.mark.slow
async def test_reading_pauses_for_a_client_that_floods_requests_without_reading_replies(amqp: Amqp) -> None:
    channel, requests = await amqp.channel(), 12_000
    served = stop_reading(amqp, channel)
    channel.client.write(method_frame(1, "basic.cancel", consumer_tag="t" * 255) * requests)
    await wait_for(lambda: served.wire in served.wire._pauses, what="reading stops")
    await wait_for(lambda: not served.intake.waiting_bytes, what="what was read is answered")
    await let_others_run(amqp)
    assert unread_bytes(served) < wire._WRITE_BUFFER_BYTES + wire._REPLY_BYTES_MAX + SHARE // 2
    assert served.wire in served.wire._pauses
    channel.client.writer.transport.resume_reading()
    await channel.client.read_until(lambda: len(channel.inbox) == requests)
    await channel.client.close()


async def test_reading_pauses_when_too_many_requests_wait_for_a_slow_commit(amqp: Amqp) -> None:
    channel = await amqp.channel()
    served = member_side(amqp, channel)
    amqp.api.log.released.clear()
    channel.send("queue.declare", queue="new")
    channel.client.write(method_frame(1, "basic.cancel", consumer_tag="t" * 255) * 40_000)
    await wait_for(lambda: served.wire.is_reading_paused_by_broker, what="reading stops")
    assert served.intake.waiting_bytes < SHARE // 2 + 2 * READ
    served.client.fail(connection.no_leader_error())  # Answering them all would only take time.


@pytest.mark.parametrize("size", [10 * KIB, 500 * KIB])
async def test_stalled_consumer_has_a_bounded_write_buffer_and_does_not_block_other_clients(
    amqp: Amqp, size: int
) -> None:
    count = 6 * MIB // size
    other, stuck = await fill(amqp, count, size), await amqp.channel()
    served = stop_reading(amqp, stuck)
    stuck.send("basic.consume", queue="q")
    await wait_for(lambda: not served.wire.writable.is_set(), what="its socket is full")
    await other.call("queue.declare", queue="other")
    other.publish("other", bytes(size))
    assert len((await other.call("basic.get", queue="other", no_ack=True)).body) == size
    await let_others_run(amqp)
    assert unread_bytes(served) <= wire._WRITE_BUFFER_BYTES + max(size, limits.LARGE_ANSWER_BYTES) + KIB
    await stuck.client.drop()
    await wait_for(lambda: ready(amqp) == count, what="its messages are requeued")


async def test_half_closed_client_that_does_not_read_is_disconnected(amqp: Amqp) -> None:
    await fill(amqp, 30, 100 * KIB)
    stuck = await amqp.channel()
    served = stop_reading(amqp, stuck)
    stuck.send("basic.consume", queue="q")
    await wait_for(lambda: not served.wire.writable.is_set(), what="its socket is full")
    stuck.client.writer.write_eof()
    await wait_for(lambda: ready(amqp) == 30, what="its messages are requeued", deadline_s=10)


async def test_server_closes_the_socket_after_a_protocol_error_even_if_the_client_reads_nothing(
    amqp: Amqp, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection, "CLOSE_S", 0.02)
    await fill(amqp, 30, 100 * KIB)
    stuck = await amqp.channel()
    served = stop_reading(amqp, stuck)
    stuck.send("basic.consume", queue="q")
    await wait_for(lambda: not served.wire.writable.is_set(), what="its socket is full")
    stuck.send("channel.open")
    await wait_for(served.wire.lost.is_set, what="the socket is closed")


# --- large messages ---
async def test_oversized_message_is_rejected_without_buffering_its_body(amqp: Amqp) -> None:
    channel = await amqp.channel()
    begin_message(channel, 2**64 - 1, sent=MIB)
    close = await channel.receive()
    assert close["reply_code"] == 406
    assert "larger than configured max size" in close["reply_text"]
    await channel.client.channel()
    assert member_side(amqp, channel).intake.incomplete_bytes == 0


async def test_incomplete_large_message_loses_its_memory_reservation_at_the_deadline(amqp: Amqp) -> None:
    stalled = [await amqp.channel(), await amqp.channel()]
    for channel in stalled:
        begin_message(channel, 2 * MIB, sent=MIB)
    await wait_for(lambda: all(member_side(amqp, each).intake.incomplete_bytes == MIB for each in stalled), what="read")
    waiting, small = await amqp.channel(), await amqp.channel()
    waiting.publish("q", bytes(2 * MIB))
    await wait_for(lambda: member_side(amqp, waiting).wire.is_reading_paused_by_broker, what="the third has no share")
    small.publish("q", b"small")
    assert (await small.call("basic.get", queue="q", no_ack=True)).body == b"small"
    assert member_side(amqp, waiting).intake.incomplete_bytes <= limits.LARGE_ANSWER_BYTES + READ
    amqp.api.clock.now_s += limits.AMQP_UPLOAD_S_MAX + 1
    for channel in stalled:
        close = await channel.client.wait_for_end()
        assert close["reply_code"] == 506
        assert "not completed within 60 s" in close["reply_text"]
    assert len((await waiting.call("basic.get", queue="q", no_ack=True)).body) == 2 * MIB


async def test_partly_received_message_keeps_its_memory_reservation_when_another_publish_commits(amqp: Amqp) -> None:
    """Otherwise every waiting connection could hold such a message, beyond the member's budget."""
    channels = [await amqp.channel() for _ in range(5)]
    for channel in channels:
        small = await channel.client.channel()
        begin_message(channel, 2 * MIB, sent=MIB)
        small.publish("q", b"small")
    await wait_for(lambda: ready(amqp) >= 2, what="two connections have had a commit")
    await let_others_run(amqp)
    assert sum(member_side(amqp, each).intake.incomplete_bytes == MIB for each in channels) == 2
    for channel in channels:
        channel.client.write(body_frames(channel.number, bytes(MIB)))
    await wait_for(lambda: ready(amqp) == 10, what="all have had their turn")


async def test_client_with_continuous_partial_uploads_does_not_starve_others(amqp: Amqp) -> None:
    holders = [await amqp.channel(), await amqp.channel()]
    for channel in holders:
        begin_message(channel, 2 * MIB, sent=MIB)
    beside = [await each.client.channel() for each in holders]
    waiting = await amqp.channel()
    waiting.publish("q", bytes(2 * MIB))
    await wait_for(lambda: member_side(amqp, waiting).wire.is_reading_paused_by_broker, what="the third has no share")
    amqp.api.clock.now_s += limits.AMQP_UPLOAD_S_MAX - 1
    beside[0].publish("q", b"small")
    await wait_for(lambda: ready(amqp) == 2, what="the third has had its turn", deadline_s=10)


async def test_no_large_message_is_read_during_a_resource_alarm(amqp: Amqp) -> None:
    channels = [await amqp.channel() for _ in range(4)]
    amqp.api.log.short = ResourceAlarm(1, Resource.MEMORY)
    for channel in channels:
        channel.publish("q", bytes(2 * MIB))
    for channel in channels:
        assert (await channel.client.control.receive()).name == "connection.blocked"
        held = member_side(amqp, channel).intake
        assert held.waiting_bytes + held.incomplete_bytes <= limits.LARGE_ANSWER_BYTES + READ
    amqp.api.clock.now_s += limits.AMQP_UPLOAD_S_MAX + 1
    await let_others_run(amqp)
    amqp.api.log.short = None
    await wait_for(lambda: ready(amqp) == 4, what="all are stored")
    for channel in channels:
        await channel.call("basic.qos")
        assert [each.name for each in channel.client.control.inbox] == ["connection.unblocked"]


async def test_slowly_processed_request_backlog_does_not_time_out_the_connection(
    amqp: Amqp, monkeypatch: pytest.MonkeyPatch
) -> None:
    channel = await amqp.channel()
    served, barrier = member_side(amqp, channel), amqp.api.log.barrier

    async def take_a_second(*, deadline_s: float, note: bytes = b"") -> bytes:
        amqp.api.clock.now_s += 1
        served.intake.check_progress()
        return await barrier(deadline_s=deadline_s, note=note)

    monkeypatch.setattr(amqp.api.log, "barrier", take_a_second)
    channel.client.write(method_frame(1, "queue.declare", queue="q", nowait=True, arguments={"a": "x" * KIB}) * 150)
    await channel.call("basic.qos")


async def test_bodies_that_are_interleaved_on_many_channels_arrive_whole(amqp: Amqp) -> None:
    client = await amqp.connect()
    channels = [await client.channel() for _ in range(50)]
    for channel in channels:
        begin_message(channel, 30 * KIB, sent=0)
    for _ in range(3):
        for channel in channels:
            client.write(body_frames(channel.number, bytes((channel.number,)) * 10 * KIB))
    await wait_for(lambda: ready(amqp) == 50, what="all are stored")
    for channel in channels:
        assert (await channel.call("basic.get", queue="q", no_ack=True)).body == bytes((channel.number,)) * 30 * KIB


async def test_incomplete_bodies_are_bounded_over_all_channels(amqp: Amqp) -> None:
    client = await amqp.connect()
    for channel in [await client.channel() for _ in range(2 * SHARE // MIB + 1)]:
        begin_message(channel, 2 * MIB, sent=MIB)
    close = await client.wait_for_end()
    assert close["reply_code"] == 506
    assert f"exceed {2 * SHARE} bytes" in close["reply_text"]


async def test_properties_of_incomplete_messages_count_toward_the_memory_bound(amqp: Amqp) -> None:
    client = await amqp.connect()
    properties = join_properties({"headers": encode_table({"large": "x" * 60 * KIB})})
    for channel in [await client.channel() for _ in range(2 * SHARE // len(properties) + 1)]:
        channel.send("basic.publish", routing_key="q")
        client.write(header_frame(channel.number, 1, properties))
    assert (await client.wait_for_end())["reply_code"] == 506


async def test_an_oversized_transaction_stores_nothing(amqp: Amqp) -> None:
    channel = await amqp.channel()
    await channel.call("tx.select")
    for _ in range(2 * SHARE // MIB + 1):
        channel.publish("q", bytes(MIB))
    close = await channel.ask("tx.commit")
    assert close["reply_code"] == 506
    assert "commit more often" in close["reply_text"]
    assert ready(amqp) == 0


async def test_finished_transaction_releases_its_memory(amqp: Amqp) -> None:
    channel = await amqp.channel()
    await channel.call("tx.select")
    for end in ("tx.rollback", "tx.commit", "tx.commit"):
        for _ in range(5):
            channel.publish("q", bytes(MIB))
        await channel.call(end)
    assert ready(amqp) == 10
    await channel.client.close()
