"""`run` acks only for a handler that has run, and a message that always fails does not block its queue."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial
from typing import Any

import pytest

import sybline
import sybline.testing
from sybline.client.consuming.handlers import retry_delay_s


async def coroutine(*_: object) -> None:
    pytest.fail("it cannot have run")


def generator(*_: object) -> Iterator[None]:
    yield


async def async_generator(*_: object) -> AsyncIterator[None]:
    yield


class AsyncCallable:
    async def __call__(self, _: object) -> None:
        pytest.fail("it cannot have run")


async def forgets_await(message: object) -> object:
    return coroutine(message)


def fail_on_poison(message: Any) -> None:
    if message.body == b"poison":
        raise ZeroDivisionError


@pytest.fixture
def blocking() -> Iterator[sybline.BlockingBroker]:
    with sybline.testing.broker().blocking() as broker:
        yield broker


NEVER_RUN = [generator, async_generator, lambda message: generator(message), "no function"]


@pytest.mark.parametrize(
    "handle", [coroutine, partial(coroutine, 1), AsyncCallable(), lambda message: coroutine(message), *NEVER_RUN]
)
def test_blocking_consumer_run_raises_type_error_for_an_unusable_handler_and_requeues_the_message(
    blocking: sybline.BlockingBroker, handle: Callable[[Any], object]
) -> None:
    blocking.create_queue("q", max_attempts=1)  # a nack would delete the message
    blocking.publish("q", b"x")
    with pytest.raises(TypeError, match="handle"), blocking.consume("q") as consumer:
        consumer.run(handle, on_error=lambda *_: None)
    assert next(blocking.consume("q")).failures == 0


@pytest.mark.parametrize("handle", [forgets_await, *NEVER_RUN])
async def test_async_consumer_run_raises_type_error_for_an_unusable_handler_and_requeues_the_message(
    handle: Callable[[Any], object],
) -> None:
    async with sybline.testing.broker() as broker:
        await broker.create_queue("q", max_attempts=1)
        await broker.publish("q", b"x")
        with pytest.raises(TypeError, match="handle"):
            await broker.consume("q").run(handle, on_error=lambda *_: None)
        assert (await anext(broker.consume("q"))).failures == 0


def test_blocking_consumer_run_reports_handler_errors_and_continues_until_it_is_stopped(
    blocking: sybline.BlockingBroker,
) -> None:
    blocking.create_queue("q")
    blocking.publish_many("q", [b"poison", b"last"])
    consumer, errors = blocking.consume("q", prefetch=1), []

    def handle(message: sybline.BlockingMessage) -> None:
        fail_on_poison(message)
        consumer.stop()

    consumer.run(handle, on_error=lambda message, error: errors.append((message.failures, type(error))))
    assert errors == [(0, ZeroDivisionError), (1, ZeroDivisionError)]
    info = blocking.queue_info("q")
    assert info.ready + info.delayed == 1


async def test_on_error_callback_can_reject_the_message_and_stopping_waits_for_running_handlers() -> None:
    async with sybline.testing.broker() as broker:
        await broker.create_queue("q", max_attempts=9, dead_letters=True)
        await broker.publish_many("q", [b"slow", b"poison"])
        consumer, is_stopped = broker.consume("q"), asyncio.Event()

        async def handle(message: sybline.Message) -> None:
            fail_on_poison(message)
            await is_stopped.wait()

        async def on_error(message: sybline.Message, _: Exception) -> None:
            await message.reject()
            consumer.stop()
            is_stopped.set()

        await consumer.run(handle, workers=2, on_error=on_error)
        assert [(await broker.queue_info(queue)).ready for queue in ("q", "q-dlq")] == [0, 1]


def test_failing_on_error_callback_ends_the_run(blocking: sybline.BlockingBroker) -> None:
    for queue, on_error, error in (("q", lambda *_: [][0], IndexError), ("r", lambda *_: coroutine(), TypeError)):
        blocking.create_queue(queue)
        blocking.publish(queue, b"poison")
        with pytest.raises(error):
            blocking.consume(queue).run(fail_on_poison, on_error=on_error)
        assert next(blocking.consume(queue)).failures == 1


async def test_poison_message_is_delayed_after_its_second_failure(broker: sybline.Broker) -> None:
    await broker.publish_many("q", [b"poison", b"good"])
    for _ in range(2):
        with pytest.raises(ZeroDivisionError):
            await broker.consume("q").run(fail_on_poison)
    assert (await anext(broker.consume("q"))).body == b"good"
    assert [retry_delay_s(failures) for failures in (0, 1, 2, 3, 10**6)] == [0, 5, 10, 20, 600]
