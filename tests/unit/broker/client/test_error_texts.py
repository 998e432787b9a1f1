"""The error text of a nack or reject, from the Python client to a peek."""

import asyncio
from contextlib import suppress

import pytest

import sybline
from sybline.util.error_texts import split_error
from tests.support.api_server import Api
from tests.support.checkpoints import Checkpoint
from tests.support.filter_model import call_as
from tests.support.python_client import connect, total
from tests.support.waiting import wait_for


def errors(api: Api, queue: str = "q") -> list[str]:
    return [split_error(each.error)[0] for each in api.log.machine.peek(queue, 0)]


async def receive(consumer: sybline.Consumer, count: int) -> list[sybline.Message]:
    return [await consumer.receive() for _ in range(count)]


async def test_error_stays_through_retries_dead_lettering_and_checkpoints_until_a_redrive(api: Api) -> None:
    async with connect(api) as broker, api.client() as client:
        await broker.create_queue("q", max_attempts=3, dead_letters=True)
        await broker.publish("q", b"job")
        async with broker.consume("q") as consumer:
            for error in ("first", KeyError("vat"), None):
                await (await consumer.receive()).nack(error=error)
        api.log.compact()
        api.log.machine = Checkpoint(api.log.machine).load()
        assert (errors(api), errors(api, "q-dlq")) == ([], ["KeyError: 'vat'"])
        await call_as(client, "RedriveMessages", name="q-dlq")
        assert errors(api) == [""]


async def test_neighbours_keep_their_own_errors_and_delays_also_through_an_exchange(api: Api) -> None:
    async with connect(api) as broker:
        await broker.create_exchange("failures", "fanout")
        for name in ("one", "two"):
            await broker.create_queue(name)
            await broker.bind(name, exchange="failures")
        await broker.create_queue("q", max_attempts=9, dead_letter_exchange="failures")
        await broker.publish_many("q", [b"job"] * 6)
        async with broker.consume("q", prefetch=6) as consumer:
            messages = await receive(consumer, 6)
            for message, error, delay in zip(messages, ("a", "a", "", "b"), (60, 120, 120, 120), strict=False):
                message.nack(error=error, delay=delay)
            messages[4].reject(error="ä" * 1_000)
            await messages[5].reject(error="\udcff")
    due = [each.ready_at_ms for each in api.log.machine.peek("q", 0)]
    assert (errors(api), [round((each - due[0]) / 1000) for each in due]) == (["a", "a", "", "b"], [0, 60, 60, 60])
    assert errors(api, "one") == errors(api, "two") == ["ä" * 254 + "…", "\\udcff"]


@pytest.mark.parametrize(("sends", "expected"), [(True, "ValueError: no such user"), (False, "")])
async def test_exception_of_a_block_or_a_handler_is_sent_unless_that_is_turned_off(
    api: Api, sends: bool, expected: str
) -> None:
    def fail(_: object) -> None:
        raise ValueError("no such user")

    def fail_blocking() -> None:
        with connect(api).blocking() as blocking, suppress(ValueError):
            with (
                blocking.consume("q", prefetch=1, send_exceptions=sends) as consumer,
                suppress(ValueError),
                next(consumer),
            ):
                fail(None)
            blocking.consume("q", prefetch=1, send_exceptions=sends).run(fail)

    async with connect(api) as broker:
        await broker.create_queue("q", max_attempts=1, dead_letters=True)
        for _ in range(2):
            await broker.publish("q", b"job")
        await asyncio.to_thread(fail_blocking)
        await broker.publish("q", b"job")
        async with broker.consume("q", send_exceptions=sends) as consumer:
            with suppress(ValueError):
                async with await consumer.receive():
                    fail(None)
        await broker.publish("q", b"job")
        with suppress(ValueError):
            await broker.consume("q", send_exceptions=sends).run(fail)
    await wait_for(lambda: total(api, "q-dlq") == 4, what="four dead letters")
    assert errors(api, "q-dlq") == [expected] * 4


@pytest.mark.slow
async def test_longest_errors_of_the_largest_prefetch_fit_into_one_request(api: Api) -> None:
    async with connect(api) as broker:
        await broker.create_queue("q")
        await broker.publish_many("q", [b"job"] * 10_000)
        async with broker.consume("q", prefetch=10_000) as consumer:
            nacks = [each.nack(error=f"{each.id:x<600}", delay=60) for each in await receive(consumer, 10_000)]
            await nacks[-1]
    assert all(each.error.startswith(f"{each.position}x") for each in api.log.machine.peek("q", 0))
