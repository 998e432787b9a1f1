"""Consuming with the Python client: delivery, acks, nacks, closing and failover."""

import asyncio
import sys
import threading
from datetime import UTC, datetime
from typing import Any

import pytest

import sybline
from sybline.client.broker import Broker
from sybline.client.connections.access import Access
from sybline.client.consuming import consumer, subscription
from sybline.client.consuming import message as message_module
from sybline.client.consuming.prefetch import ADAPTIVE_PREFETCH_MAX
from sybline.delivery.consumer import LEASE_MS
from sybline.state_machine.commands import Caller, CloseSession, DeleteQueue, OpenSession
from sybline.testing.member import USER, MemoryMember
from tests.support.api_server import Api, build_server
from tests.support.python_client import WAIT_S, connect, total
from tests.support.waiting import wait_for


async def test_prefetch_may_be_as_high_as_the_broker_limit(broker: sybline.Broker) -> None:
    async with broker.publisher() as messages:
        for _ in range(5):
            await messages.send("q", b"x")
    async with broker.consume("q", prefetch=10_000) as consumer:
        for _ in range(5):
            (await anext(consumer)).ack()
        await broker.publish("q", b"last")
        assert (await anext(consumer)).body == b"last"


async def test_byte_prefetch_is_respected_and_every_message_is_delivered(api: Api, broker: sybline.Broker) -> None:
    sizes = (40, 50, 30, 500, 20, 20)
    await asyncio.gather(*(broker.publish("q", b"x" * size) for size in sizes))
    stats = api.log.machine.queue
    async with broker.consume("q", prefetch_bytes=100) as consumer:
        for at, size in enumerate(sizes):
            message = await anext(consumer)
            assert len(message.body) == size
            here = [len(message.body), *(len(each.body) for each in consumer.subscription.messages)]
            assert sum(here[:-1]) < 100, at
            message.ack()
    await wait_for(lambda: stats("q").bytes == 0, what="all are done", deadline_s=WAIT_S)


async def test_invalid_numeric_queue_option_is_named_in_the_error(broker: sybline.Broker) -> None:
    for option, number in (("max_messages", -1), ("max_messages", "5"), ("max_attempts", 2**32)):
        options: dict[str, Any] = {option: number}
        with pytest.raises(ValueError, match=f"{option} must be a whole number from . to 4294967295, not {number!r}"):
            await broker.create_queue("z", **options)


async def test_out_of_range_prefetch_is_rejected(broker: sybline.Broker) -> None:
    for prefetch in (0, 10_001):
        with pytest.raises(ValueError, match=f"prefetch must be from 1 to 10000, not {prefetch}"):
            broker.consume("q", prefetch=prefetch)


async def test_blocking_client_rejects_an_invalid_prefetch(api: Api) -> None:
    def work() -> None:
        with connect(api).blocking() as broker, broker.consume("q") as messages:
            messages.set_prefetch(-1)

    async with asyncio.timeout(2 * WAIT_S):
        with pytest.raises(ValueError, match="prefetch must be from 0 to 10000, not -1"):
            await asyncio.to_thread(work)


async def test_waiting_consumer_raises_when_its_queue_is_deleted(api: Api, broker: sybline.Broker) -> None:
    async with broker.consume("q") as consumer:
        waiting = asyncio.create_task(anext(consumer))
        await wait_for(lambda: api.waiting("q"), what="the consumer waits", deadline_s=WAIT_S)
        api.log.apply(DeleteQueue(api.admin, "q"))
        with pytest.raises(sybline.BrokerError, match="queue does not exist: 'q'"):
            await waiting
    await broker.create_queue("q")
    await broker.publish("q", b"new")
    async with broker.consume("q") as consumer:
        assert (await anext(consumer)).body == b"new"


async def test_a_message_reports_when_it_was_published_and_how_it_became_a_dead_letter(
    api: Api, broker: sybline.Broker
) -> None:
    await broker.create_queue("work", max_attempts=2, dead_letters=True)
    began = api.clock.wall_ms() / 1000
    for body in (b"fails", b"is rejected"):
        await broker.publish("work", body, {"type": "order"})
    seen = []
    async with broker.consume("work", prefetch=1) as consumer:
        for answer in (sybline.Message.nack, sybline.Message.nack, sybline.Message.reject):
            message = await anext(consumer)
            seen.append((message.body, message.failures, message.deliveries))
            assert message.dead_letter is None
            api.log.advance(10)
            answer(message)
    assert seen == [(b"fails", 0, 1), (b"fails", 1, 2), (b"is rejected", 0, 1)]
    async with broker.consume("work-dlq") as consumer:
        failed, rejected = await anext(consumer), await anext(consumer)
    for message in (failed, rejected):
        assert (message.headers, message.published_at.timestamp()) == ({"type": "order"}, began)
    times = [datetime.fromtimestamp(began + seconds, UTC) for seconds in (10, 20, 30)]
    assert failed.dead_letter == ("work", "delivery_limit", 2, *times[:2])
    assert rejected.dead_letter == ("work", "discarded", 0, None, times[2])


async def test_message_nacked_with_a_delay_is_redelivered_after_the_delay_without_blocking_others(
    api: Api, broker: sybline.Broker
) -> None:
    for body in (b"1", b"2", b"3"):
        await broker.publish("q", body)
    async with broker.consume("q", prefetch=4) as consumer:
        first, second, third = [await anext(consumer) for _ in range(3)]
        with pytest.raises(ValueError, match="delay must be from 0 to 604800 seconds"):
            first.nack(delay=-1)
        for message, delay_s in ((third, 3), (first, 3), (second, 5)):
            message.nack(delay=delay_s)
        await wait_for(lambda: api.log.machine.queue("q").delayed == 3, what="three messages wait")
        await broker.publish("q", b"4")
        seen = []
        for messages, later_s in ((1, 3), (2, 3), (1, 0)):
            for _ in range(messages):
                async with await anext(consumer) as message:
                    seen.append((message.body, message.failures))
            api.log.advance(later_s)
    assert seen == [(b"4", 0), (b"1", 1), (b"3", 1), (b"2", 1)]


async def test_handlers_run_concurrently_and_an_exception_fails_only_its_message(broker: sybline.Broker) -> None:
    for body in (b"good", b"good", b"bad"):
        await broker.publish("q", body)
    all_in_work = asyncio.Barrier(3)

    async def handle(message: sybline.Message) -> None:
        await all_in_work.wait()
        if message.body == b"bad":
            raise ZeroDivisionError
        await asyncio.Event().wait()

    with pytest.raises(ZeroDivisionError):
        await broker.consume("q").run(handle, workers=3)
    again = broker.consume("q")
    assert sorted([((message := await anext(again)).body, message.failures) for _ in range(3)]) == [
        (b"bad", 1),
        (b"good", 0),
        (b"good", 0),
    ]


async def test_handler_threads_run_concurrently_and_the_others_still_ack_when_one_raises(api: Api) -> None:
    failed = threading.Event()
    all_in_work = threading.Barrier(3, timeout=WAIT_S)

    def handle(message: Any) -> None:
        all_in_work.wait()
        if message.body == b"bad":
            failed.set()
            raise ZeroDivisionError
        failed.wait(WAIT_S)

    def program() -> list[tuple[bytes, int]]:
        with connect(api).blocking() as broker:
            broker.create_queue("q")
            for body in (b"good", b"good", b"bad"):
                broker.publish("q", body)
            with pytest.raises(ZeroDivisionError):
                broker.consume("q").run(handle, workers=3)
            message = next(broker.consume("q"))
            return [(message.body, message.failures)]

    assert await asyncio.to_thread(program) == [(b"bad", 1)]
    assert total(api) == 1


async def test_closed_consumer_yields_no_messages(broker: sybline.Broker) -> None:
    await broker.publish("q", b"x")
    consumer = broker.consume("q")
    await consumer.close()
    assert [message async for message in consumer] == []


async def test_busy_consumer_leaves_further_messages_to_others(broker: sybline.Broker) -> None:
    async with broker.consume("q") as busy, broker.consume("q") as idle:
        await broker.publish("q", b"long")
        long = await anext(busy)
        for body in (b"1", b"2", b"3"):
            await broker.publish("q", body)
            async with asyncio.timeout(WAIT_S), await anext(idle) as message:
                assert message.body == body
        long.ack()


async def test_default_prefetch_grows_to_the_adaptive_maximum_without_acks(api: Api) -> None:
    def work() -> int:
        with connect(api).blocking() as broker, broker.consume("q") as messages:
            return len({next(messages).id for _ in range(ADAPTIVE_PREFETCH_MAX)})

    async with asyncio.timeout(4 * WAIT_S), connect(api) as broker:
        await broker.create_queue("q")
        await broker.publish_many("q", [b"x"] * ADAPTIVE_PREFETCH_MAX)
        async with broker.consume("q") as messages:
            assert len({(await anext(messages)).id for _ in range(ADAPTIVE_PREFETCH_MAX)}) == ADAPTIVE_PREFETCH_MAX
        assert await asyncio.to_thread(work) == ADAPTIVE_PREFETCH_MAX


async def test_garbage_collected_consumer_requeues_its_messages(broker: sybline.Broker) -> None:
    await broker.publish_many("q", [b"1", b"2", b"3"])
    async for message in broker.consume("q"):
        message.ack()
        break
    message = await anext(broker.consume("q"))
    assert message.body == b"2"
    message.ack()  # it is held as long as that takes
    assert (await anext(broker.consume("q"))).body == b"3"


async def test_breaking_out_of_a_blocking_consumer_iterator_requeues_prefetched_messages(api: Api) -> None:
    def work() -> list[bytes]:
        with connect(api).blocking() as broker:
            broker.create_queue("q")
            broker.publish_many("q", [b"1", b"2", b"3"])
            bodies = []
            for _ in range(3):
                for message in broker.consume("q"):
                    with message:
                        bodies.append(message.body)
                    break
            return bodies

    bodies = await asyncio.wait_for(asyncio.to_thread(work), 2 * WAIT_S)
    assert sorted(bodies) == [b"1", b"2", b"3"]  # a consumer may have got the next one before it was dropped


async def work_forever(message: consumer.Message, begun: asyncio.Event) -> None:
    async with message:
        begun.set()
        await asyncio.Event().wait()


async def cancel_work(messages: consumer.Consumer) -> None:
    begun = asyncio.Event()
    working = asyncio.create_task(work_forever(await anext(messages), begun))
    await begun.wait()
    working.cancel()
    await asyncio.wait((working,))


async def test_client_exit_while_handling_a_message_requeues_it_without_counting_a_failed_attempt(api: Api) -> None:
    def exit_at_once() -> None:
        with connect(api).blocking() as broker:
            for message in broker.consume("q"):
                with message:
                    sys.exit()

    async with asyncio.timeout(4 * WAIT_S), connect(api) as broker:
        await broker.create_queue("q", max_attempts=5)
        await broker.publish("q", b"x")
        async with connect(api) as ending:
            await cancel_work(ending.consume("q"))
        with pytest.raises(SystemExit):
            await asyncio.to_thread(exit_at_once)
        message = await anext(broker.consume("q"))
        assert (message.deliveries, message.failures) == (3, 0)


async def test_cancelled_handler_counts_a_failed_attempt_if_its_consumer_stays_open(
    broker: sybline.Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(message_module, "INTERRUPTED_S", 0.0)
    await broker.publish("q", b"x")
    messages = broker.consume("q")
    await cancel_work(messages)
    assert (await anext(messages)).failures == 1


async def test_buffered_messages_are_requeued_when_a_consumer_closes(api: Api, broker: sybline.Broker) -> None:
    for _ in range(3):
        await broker.publish("q", b"x")
    async with broker.consume("q") as consumer:
        done, unacked = await anext(consumer), await anext(consumer)
        done.ack()
    assert (done.is_lost, unacked.is_lost) == (False, True)
    assert [message async for message in consumer] == []
    stats = api.log.machine.queue("q")
    assert stats is not None
    assert (stats.ready, stats.leased) == (2, 0)


async def test_consume_rpc_failure_reports_a_lost_lease_only_for_unacked_messages(
    api: Api, broker: sybline.Broker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(subscription, "RESUMABLE_KEY", "unknown")
    for _ in range(2):
        await broker.publish("q", b"x")
    async with broker.consume("q") as consumer:
        done, unacked = await anext(consumer), await anext(consumer)
        done.ack()
        await wait_for(done._is_ack_stored, what="the client hears that the answer is stored", deadline_s=WAIT_S)
        await api.server.drain(0.0)
        await wait_for(lambda: unacked.is_lost, what="the stream is over", deadline_s=WAIT_S)
        assert not done.is_lost


async def test_ack_after_redelivery_to_another_consumer_reports_a_lost_lease(api: Api, broker: sybline.Broker) -> None:
    for _ in range(2):
        await broker.publish("q", b"x")
    async with broker.consume("q", prefetch=1) as consumer:
        late = await anext(consumer)
        api.log.advance(LEASE_MS / 1000 + 1)
        async with broker.consume("q", prefetch=1) as other:
            assert (await anext(other)).id == late.id
            late.ack()
            in_time = await anext(consumer)
            in_time.ack()
            await wait_for(in_time._is_ack_stored, what="the client hears of both answers", deadline_s=WAIT_S)
            assert (late.is_lost, in_time.is_lost) == (True, False)


async def test_consumer_reconnects_on_member_shutdown_even_without_server_support_for_resuming(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(subscription, "RESUMABLE_KEY", "unknown")
    other = build_server(api.api_context)
    await other.start()
    async with asyncio.timeout(2 * WAIT_S), connect(api, f"127.0.0.1:{other.port}") as broker:
        await broker.create_queue("q")
        broker._connection.members.current = 1
        async with broker.consume("q", prefetch=1) as consumer:
            await broker.publish("q", b"1")
            first = await anext(consumer)
            stopping = asyncio.create_task(other.drain(WAIT_S))
            await broker.publish("q", b"2")
            await wait_for(lambda: len(consumer.subscription._streams) == 2, what="the next stream")
            assert [stream.granted for stream in consumer.subscription._streams] == [1, 0]  # they share the prefetch
            first.ack()
            second = await anext(consumer)
            second.ack()
            await stopping
            assert (first.body, second.body) == (b"1", b"2")
        assert total(api) == 0


async def test_reconnect_backoff_resets_after_a_working_consume_rpc(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(subscription, "PAUSE_S", (0.001, 3_600.0))  # twice as long after each of 30 streams: for ever
    member = MemoryMember()
    broker = Broker(Access(("memory:0",), USER, "", token=USER), open_channel=lambda *_: member)
    async with asyncio.timeout(2 * WAIT_S), broker:
        await broker.create_queue("q")
        await broker.publish("q", b"x")
        orders = broker.consume("q")
        for delivery in range(1, 31):
            assert (await anext(orders)).deliveries == delivery
            for call in member._calls:
                call.cancel()


async def test_unacked_message_can_still_be_acked_after_the_login_session_ends(
    api: Api, broker: sybline.Broker
) -> None:
    for body in (b"1", b"2"):
        await broker.publish("q", body)
    async with broker.consume("q", prefetch=1) as consumer:
        first = await anext(consumer)
        (opened, *_) = [command for command in api.log.proposed if isinstance(command, OpenSession)]
        api.log.apply(CloseSession(Caller(opened.username, opened.consumer)))
        first.ack()
        second = await anext(consumer)
        second.ack()
        assert (first.body, second.body, second.failures) == (b"1", b"2", 0)
    assert total(api) == 0
