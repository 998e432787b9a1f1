"""A consumer resumes on a new RPC with its unacked messages (T-12), and a replaced reader stands by (T-13)."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from typing import Any

import grpc
import pytest

import sybline
from sybline import limits
from sybline.api.server import ApiServer
from sybline.client.connections.access import Access
from sybline.client.consuming import consume_stream, subscription
from sybline.errors import NoLeader, OutcomeUnknown
from sybline.state_machine.commands import OpenReader, PositionRange, Purge, ResetReader
from sybline.state_machine.queues.leases import deleted_messages
from sybline.v1 import streams_pb2 as pb
from sybline.v1.streams_pb2_grpc import StreamsStub
from tests.support.api_server import Api, build_server
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.python_client import WAIT_S, age_rpcs, connect, renew, total
from tests.support.waiting import wait_for
from tests.unit.broker.client.relay import Relay


@asynccontextmanager
async def other_member(api: Api) -> AsyncIterator[tuple[ApiServer, sybline.Broker]]:
    """Yield a second member, and a client that connects to it first."""
    other = build_server(api.api_context)
    await other.start()
    async with connect(api, f"127.0.0.1:{other.port}") as broker:
        broker._connection.members.current = 1
        yield other, broker


@pytest.mark.parametrize("grace_s", [0.0, WAIT_S])
async def test_single_active_consumer_stays_active_and_keeps_unacked_messages_when_its_member_stops(
    api: Api, broker: sybline.Broker, grace_s: float
) -> None:
    await broker.create_queue("jobs", single_active_consumer=True)
    await broker.publish_many("jobs", [b"1", b"2", b"3"])
    async with other_member(api) as (member, worker), worker.consume("jobs", prefetch=2) as active:
        job = await anext(active)
        async with broker.consume("jobs") as standby:
            assert await standby.receive(0.05) is None
            await member.drain(grace_s)
            await job.ack()
            rest = [await anext(active), await anext(active)]
            assert [(each.body, each.deliveries) for each in rest] == [(b"2", 1), (b"3", 1)]
    assert not job.is_lost
    assert api.server.services.gate.consumers.resumes == 1


async def test_resuming_a_consumer_does_not_count_toward_rate_or_unacked_limits(
    api: Api, broker: sybline.Broker
) -> None:
    await broker.create_queue("jobs", rate_limit="1/h", rate_burst=2, max_unacked=1, group_max_unacked=1)
    await broker.publish_many("jobs", [b"1", b"2"], group="g")
    async with broker.consume("jobs", prefetch=3) as consumer:
        job = await anext(consumer)
        for is_paused in (True, False):
            await broker.update_queue("jobs", paused=is_paused)
            await renew(api, consumer)
        assert await consumer.receive(0.05) is None
        await job.ack()
        assert (await consumer.receive(WAIT_S)).body == b"2"


async def test_resumed_consumer_keeps_its_prefetch_and_can_ack_nack_and_reject(
    api: Api, broker: sybline.Broker
) -> None:
    await broker.publish_many("q", [b"x"] * 9)
    async with broker.consume("q", prefetch=3) as consumer:
        first, second, third = [await anext(consumer) for _ in range(3)]
        for _ in range(3):
            await renew(api, consumer)
        assert await consumer.receive(0.05) is None
        await first.ack()
        await second.nack(delay=60)
        await third.reject()
        assert [(await anext(consumer)).deliveries for _ in range(3)] == [1, 1, 1]
        stats = api.log.machine.queue("q")
        assert (stats.ready, stats.leased, stats.delayed) == (3, 3, 1)


async def test_consumer_reconnect_is_retried_after_a_lost_reply_and_keeps_its_unacked_message(
    api: Api, broker: sybline.Broker
) -> None:
    await broker.publish("q", b"x")
    async with broker.consume("q") as consumer:
        job = await anext(consumer)
        api.log.lost_reply = OutcomeUnknown("the leader died")
        await renew(api, consumer)
        await job.ack()
    assert total(api) == 0


@asynccontextmanager
async def job_with_grace(broker: sybline.Broker) -> AsyncIterator[sybline.Message]:
    """Yield a message of a consumer that has asked for a grace, and has credit for one more."""
    await broker.publish("q", b"job")
    consumer = broker.consume("q", prefetch=2)
    consumer.subscription.asks_for_grace = True
    async with consumer:
        yield await anext(consumer)


async def test_consumer_with_a_grace_keeps_its_message_through_a_reset_and_takes_no_other_meanwhile(
    api: Api, broker: sybline.Broker, relay: Relay, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "RESUME_GRACE_S_DEFAULT", 10 * WAIT_S)
    async with relay.connect() as worker, job_with_grace(worker) as job:
        await relay.stop()
        await wait_for(lambda: not api.server.services.directory._streams, what="the member notices the reset")
        await broker.publish("q", b"next")
        async with broker.consume("q") as other:
            taken = await other.receive(WAIT_S)
            assert taken.body == b"next"
            await taken.ack()
        await relay.start()
        await job.ack()
    assert not job.is_lost
    assert total(api) == 0


async def test_message_returns_with_a_failed_attempt_when_the_grace_ends(
    api: Api, relay: Relay, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "RESUME_GRACE_S_DEFAULT", 0.01)
    async with relay.connect() as worker, job_with_grace(worker):
        await relay.stop()
        await wait_for(lambda: not api.log.machine.queue("q").leased, what="the lease ends")
        assert [each.failures for each in api.log.machine.peek("q", 0)] == [1]
        await relay.start()


async def test_clean_close_returns_messages_in_spite_of_a_grace(api: Api, broker: sybline.Broker) -> None:
    async with job_with_grace(broker):
        pass
    assert api.log.machine.queue("q").ready == 1


async def test_ack_lost_at_an_unresponsive_member_is_resent(
    api: Api, relay: Relay, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "STREAM_KEEPALIVE_S", 0.05)
    monkeypatch.setattr(consume_stream, "SILENT_KEEPALIVES_MAX", 10**9)
    async with relay.connect(api.address) as broker, broker.consume("q", prefetch=2) as consumer:
        await broker.publish_many("q", [b"1", b"2"])
        first, second = await anext(consumer), await anext(consumer)
        relay.flows.clear()
        monkeypatch.setattr(consume_stream, "KEEPALIVE_RESPONSE_S", 0.01)
        first.ack()
        await wait_for(first._stream.is_ending.is_set, what="the member is left")
        monkeypatch.undo()
        await first.ack()
        await second.ack()
        relay.flows.set()
    assert total(api) == 0


@pytest.mark.parametrize("is_stored", [True, False])
@pytest.mark.parametrize("verdict", ["ack", "reject", "nack"])
async def test_resume_warns_of_redeliveries_only_for_a_message_that_returns_against_its_verdict(
    api: Api, relay: Relay, caplog: pytest.LogCaptureFixture, verdict: str, is_stored: bool
) -> None:
    async with relay.connect() as broker, broker.consume("q", prefetch=1) as consumer:
        await broker.publish("q", b"job")
        job = await anext(consumer)
        relay.drops_responses = True
        if not is_stored:
            relay.flows.clear()
        getattr(job, verdict)(**({"delay": 60} if verdict == "nack" else {}))
        await wait_for(lambda: not job._stream.unsent, what="the verdict is sent")
        if is_stored:
            await wait_for(lambda: not api.log.machine.queue("q").leased, what="the verdict is stored")
        await relay.stop()
        await wait_for(lambda: not api.log.machine.queue("q").leased, what="the lease ends")
        relay.drops_responses = False
        relay.flows.set()
        await relay.start()
        await wait_for(lambda: job._stream.is_over, what="the consumer resumes")
    assert ("expect redeliveries" in caplog.text) == (not is_stored and verdict != "nack")


async def test_nack_lost_at_an_unresponsive_member_is_resent_with_its_error(
    api: Api, relay: Relay, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "STREAM_KEEPALIVE_S", 0.05)
    monkeypatch.setattr(consume_stream, "SILENT_KEEPALIVES_MAX", 10**9)
    async with relay.connect(api.address) as broker, broker.consume("q") as consumer:
        await broker.publish("q", b"job")
        job = await anext(consumer)
        relay.flows.clear()
        monkeypatch.setattr(consume_stream, "KEEPALIVE_RESPONSE_S", 0.01)
        nacked = job.nack(delay=60, error="no such user")
        await wait_for(job._stream.is_ending.is_set, what="the member is left")
        monkeypatch.undo()
        await nacked
        relay.flows.set()
    assert [each.error for each in api.log.machine.peek("q", 0)] == ["no such user"]


async def test_idle_consumers_and_readers_leave_a_silent_member_together_with_a_busy_one(
    api: Api, broker: sybline.Broker, relay: Relay, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "STREAM_KEEPALIVE_S", 0.05)
    monkeypatch.setattr(consume_stream, "SILENT_KEEPALIVES_MAX", 10**9)
    await broker.create_queue("control", auto_delete=True)
    await broker.create_queue("s", queue_type="stream")
    async with (
        relay.connect(api.address) as worker,
        worker.consume("q") as busy,
        worker.consume("control") as control,
        worker.consume("s", start="first") as reader,
        worker.consume("s", start="first", reader="r") as named,
    ):
        idle = control, reader, named
        for key in ("q", "control", "s"):
            await broker.publish(key, b"before")
        job = await anext(busy)
        for consumer in idle:
            await (await anext(consumer)).ack()
        relay.flows.clear()
        monkeypatch.setattr(consume_stream, "KEEPALIVE_RESPONSE_S", 0.01)
        await wait_for(job._stream.is_ending.is_set, what="the member is left")
        monkeypatch.undo()
        for key in ("control", "s"):
            await broker.publish(key, b"after")
        received = [await consumer.receive(5) for consumer in idle]  # An HTTP/2 ping would take longer.
        assert [each and each.body for each in received] == [b"after"] * 3
        await job.ack()
        relay.flows.set()


@pytest.mark.parametrize("is_consuming", [True, False])
async def test_client_with_one_address_opens_a_new_connection_when_its_member_has_no_leader(
    api: Api, broker: sybline.Broker, relay: Relay, is_consuming: bool
) -> None:
    await broker.publish("q", b"job")
    async with relay.connect() as worker:
        if is_consuming:
            async with worker.consume("q") as consumer:
                job = await anext(consumer)
                api.server.services.gate.consumers.drain_all()  # As a member does after some time without a leader.
                await wait_for(lambda: relay.connections > 1, what="a second connection")
                await job.ack()
        else:
            api.log.error = NoLeader("partitioned")
            asking = asyncio.create_task(worker.queue_info("q"))
            await wait_for(lambda: relay.connections > 1, what="a second connection")
            api.log.error = None
            await asking


async def test_job_that_ends_during_a_long_outage_is_acked_afterwards(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    member = build_server(api.api_context)
    await member.start()
    access = Access((f"127.0.0.1:{member.port}",), ADMIN, ADMIN_PASSWORD)
    async with sybline.Broker(access, timeout=WAIT_S) as worker, worker.consume("jobs") as consumer:
        await worker.create_queue("jobs", max_attempts=1, dead_letters=True)
        await worker.publish("jobs", b"x")
        job = await anext(consumer)
        await member.drain(0.0)
        await wait_for(lambda: consumer.subscription.is_suspended, what="the outage has begun")
        job.ack()
        loop = asyncio.get_running_loop()
        # The client's timers fire, while the cluster's time stands still.
        monkeypatch.setattr(loop, "time", lambda real=loop.time: real() + 600)
        await asyncio.sleep(0.05)
        assert not job.is_lost
        worker._connection.members.addresses = (api.address,)
        await job.ack()
    assert (total(api, "jobs"), total(api, "jobs-dlq")) == (0, 0)


@pytest.mark.parametrize("can_resume", [True, False])
async def test_consumer_crash_counts_a_failed_attempt_even_after_its_consume_rpc_reached_the_maximum_age(
    api: Api, broker: sybline.Broker, relay: Relay, monkeypatch: pytest.MonkeyPatch, can_resume: bool
) -> None:
    if not can_resume:
        monkeypatch.setattr(subscription, "RESUMABLE_KEY", "unknown")
    await broker.publish("q", b"x")
    async with relay.connect() as worker, worker.consume("q", prefetch=1) as consumer:
        job = await anext(consumer)
        age_rpcs(api)
        await wait_for(
            lambda: job._stream.successor if can_resume else job._stream.is_ending.is_set(), what="it has aged"
        )
        await relay.stop()
        async with broker.consume("q") as other:
            assert (await anext(other)).failures == 1
        await relay.start()
        await wait_for(lambda: job.is_lost, what="the worker learns of it")


async def resume_by_hand(broker: sybline.Broker, consumer: sybline.Consumer, id_: int, attempt: int) -> Any:
    session, own = await broker._connection.session(), consumer.subscription
    call = StreamsStub(session.channel).Consume(metadata=(*session.metadata, ("syb-resumable", "true")))
    resume = pb.Resume(session=own._resumable.session, attempt=attempt, held=pb.MessageRanges(ids=[id_]))
    await call.write(pb.ConsumeRequest(queue="q", subscription=own._name, resume=resume))
    return call


async def test_resuming_a_consumer_as_another_user_or_with_a_stale_reconnect_counter_takes_over_no_messages(
    api: Api, broker: sybline.Broker
) -> None:
    await api.add_user("ann", "ROOT")
    await broker.publish("q", b"x")
    async with broker.consume("q") as consumer, sybline.connect(api.address, username="ann", password="ann") as ann:
        job = await anext(consumer)
        with pytest.raises(grpc.aio.AioRpcError, match="does not belong to this user"):
            await (await resume_by_hand(ann, consumer, job.id, 1)).read()
        calls = []
        for attempt, kept in ((2, [job.id]), (1, []), (3, [job.id])):
            calls.append(await resume_by_hand(broker, consumer, job.id, attempt))
            assert (await calls[-1].read()).session.kept.ids == kept


async def fill_stream(broker: sybline.Broker, events: int) -> None:
    await broker.create_queue("s", queue_type="stream")
    await broker.publish_many("s", [b"x"] * events)


async def test_resumed_reader_keeps_out_of_order_acks_and_failure_counts(api: Api, broker: sybline.Broker) -> None:
    await fill_stream(broker, 4)
    async with broker.consume("s", start="first", reader="r", prefetch=4) as consumer:
        failing, delayed, slow, done = [await anext(consumer) for _ in range(4)]
        delayed.nack(delay=3_600)
        done.ack()
        for failures in (1, 2, 3):
            failing.nack(delay=0.02)
            await renew(api, consumer)
            failing = await anext(consumer)
            assert (failing.offset, failing.failures) == (0, failures)
        await slow.ack()
        await failing.reject()
        await broker.publish("s", b"x")
        assert (await anext(consumer)).offset == 4
    assert api.log.machine.stream(api.log.machine.queue_number("s")).reader("r").offset == 1


async def test_resuming_a_reader_does_not_undo_an_offset_reset(api: Api, broker: sybline.Broker) -> None:
    await fill_stream(broker, 1)
    async with broker.consume("s", start="first", reader="r") as consumer:
        await (await anext(consumer)).ack()
        api.log.apply(ResetReader(api.admin, "s", api.log.machine.queue_number("s"), "r", 0))
        api.log.lost_reply = OutcomeUnknown("the leader died")
        await renew(api, consumer)
        assert (await anext(consumer)).offset == 0


async def test_a_standby_takes_over_from_a_reader_whose_member_died(api: Api, broker: sybline.Broker) -> None:
    await fill_stream(broker, 1)
    async with broker.consume("s", start="first", reader="r") as consumer:
        stale = await anext(consumer)
        api.log.apply(OpenReader(api.admin, "s", api.log.machine.queue_number("s"), "r", bytes(16), 0, is_renewed=True))
        stale.ack()
        await wait_for(lambda: consumer.subscription._is_standby, what="it stands by")
        api.log.advance(16)
        assert (await anext(consumer)).offset == 0


@pytest.mark.parametrize("is_resumed", [False, True])
@pytest.mark.parametrize("how", ["by id", "all", "scattered"])
async def test_ack_nack_and_reject_of_purged_messages_succeed(
    api: Api, broker: sybline.Broker, monkeypatch: pytest.MonkeyPatch, how: str, is_resumed: bool
) -> None:
    if how == "scattered":
        monkeypatch.setattr(deleted_messages, "_RANGES_AT_ONCE_MAX", 2)
    for _ in range(3):
        await broker.publish("q", b"x")
    async with broker.consume("q", prefetch=3) as consumer:
        jobs = [await anext(consumer) for _ in range(3)]
        ids = tuple(PositionRange(each.id, 1) for each in jobs if how == "by id")
        assert api.log.apply(Purge(api.admin, "q", True, ids)).count == 3
        if is_resumed:
            await renew(api, consumer)
        await jobs[0].ack()
        await jobs[1].nack()
        await jobs[2].reject()
        await broker.publish_many("q", [b"x"] * 4)
        await wait_for(lambda: api.log.machine.queue("q").leased == 3, what="the prefetch is free again")
    assert not any(each.is_lost for each in jobs)


@pytest.mark.parametrize("cause", ["ttl before the lease", "ttl after the lease", "purge", "another consumer"])
async def test_ack_after_the_lease_expired_succeeds_only_if_the_message_was_deleted(
    api: Api, broker: sybline.Broker, cause: str
) -> None:
    await broker.publish("q", b"x", ttl={"ttl before the lease": 5, "ttl after the lease": 20}.get(cause, 3_600))
    async with broker.consume("q", prefetch=1) as consumer:
        job = await anext(consumer)
        for seconds in (6, 10, 10):
            api.log.advance(seconds)
        if cause == "purge":
            await broker.purge("q")
        elif cause == "another consumer":
            async with broker.consume("q") as other:
                await (await anext(other)).ack()
        assert total(api) == 0
        with pytest.raises(sybline.AckError) if cause == "another consumer" else nullcontext():
            await job.ack()
