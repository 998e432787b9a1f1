"""`SyblineBroker(results=…)`: results, pipelines and groups without another server."""

import asyncio
from functools import partial
from typing import Any

import dramatiq
import pytest
from dramatiq.middleware import Callbacks, GroupCallbacks
from dramatiq.rate_limits.backends import StubBackend
from dramatiq.results import ResultFailure, ResultMissing, ResultTimeout

from sybline import limits
from sybline.dramatiq import SyblineBroker
from sybline.testing.frameworks import dramatiq_at
from tests.support.amqp import serving_amqp
from tests.support.celery_apps import url_of
from tests.support.dramatiq_apps import count, peek, queue, result_of, serving, work_until, working
from tests.support.waiting import HANG_S, wait_for

pytestmark = pytest.mark.slow


def double(value):
    return 2 * value


async def test_values_and_errors_of_jobs_pipelines_and_groups_are_read() -> None:
    async with serving(results="1h") as (amqp, broker):
        actor = dramatiq.actor(double, broker=broker, max_retries=0)
        unencodable = dramatiq.actor(set, actor_name="set", broker=broker)
        send = partial(asyncio.to_thread, actor.send_with_options)
        read = partial(asyncio.to_thread, broker.get_results_backend().get_result)
        single, failing, ignored = (
            await send(args=[2]),
            await send(args=[None]),
            await send(args=[1], store_results=False),
        )
        with pytest.raises(ResultTimeout):
            await read(single, block=True, timeout=1)
        pipeline = dramatiq.pipeline([actor.message(3), actor.message()], broker=broker)
        group = await asyncio.to_thread(dramatiq.group([actor.message(1), pipeline], broker=broker).run)
        async with working(broker):
            assert await asyncio.to_thread(list, group.get_results(block=True, timeout=HANG_S * 1000)) == [2, 12]
            with pytest.raises(ResultFailure, match="not JSON serializable"):
                await result_of(broker, await asyncio.to_thread(unencodable.send))
        assert [await read(single), await read(single), queue(amqp, "default.XQ").ready] == [4, 4, 1]
        with pytest.raises(ResultFailure, match="TypeError: unsupported operand"):
            await read(failing)
        with pytest.raises(ResultMissing):
            await read(ignored)


@pytest.mark.parametrize("factor", [1, 3])
async def test_result_that_is_too_large_fails_its_job_without_a_retry(factor: int) -> None:
    async with serving(Callbacks(), results="1h") as (amqp, broker):
        size, errors = factor * limits.BODY_BYTES_DEFAULT, list[Any]()
        dramatiq.actor(lambda _, error: errors.append(error), actor_name="report", broker=broker)
        large = dramatiq.actor(lambda: "x" * size, actor_name="large", broker=broker, on_failure="report")
        pipeline = dramatiq.pipeline([large.message(), dramatiq.actor(double, broker=broker).message()], broker=broker)
        await asyncio.to_thread(pipeline.run)
        await work_until(broker, lambda: errors and queue(amqp, "default.XQ").ready and not count(amqp))
        with pytest.raises(ResultFailure, match="body_bytes_max"):
            await result_of(broker, pipeline.messages[0])
        [dead] = await peek(amqp, "default.XQ")
        assert "body_bytes_max" in dead.error
        with pytest.raises(ResultMissing):
            await asyncio.to_thread(broker.get_results_backend().get_result, pipeline.messages[1])


@pytest.mark.parametrize("size", [1, 3])
async def test_callback_of_a_group_is_sent_once_after_all_parts_although_they_repeat(size: int) -> None:
    async with serving(results="1h") as (amqp, broker):
        part = dramatiq.actor(double, broker=broker)
        last = dramatiq.actor(double, actor_name="last", queue_name="last", broker=broker)
        done = dramatiq.actor(double, actor_name="done", queue_name="done", broker=broker, unique=True)
        await asyncio.to_thread(broker.declare_queue, "done", ensure=True)
        parts = [part.message(1)] * (size - 1) + [dramatiq.pipeline([part.message(1), last.message()], broker=broker)]
        (group := dramatiq.group(parts, broker=broker)).add_completion_callback(done.message(1))
        await asyncio.to_thread(group.run)
        for each in await peek(amqp):
            await asyncio.to_thread(broker.enqueue, dramatiq.Message.decode(each.body))
        for name, callbacks in (("default", 0), ("last", 1)):
            async with working(broker, queues={name}):
                await wait_for(lambda name=name: not count(amqp, name), what="the parts")
            assert queue(amqp, "done").ready == callbacks
        assert not queue(amqp, "last.XQ").ready


def test_applications_own_group_callbacks_take_the_place_of_ours() -> None:
    own = GroupCallbacks(StubBackend())
    given, added = SyblineBroker(results="1h", middleware=[own]), SyblineBroker(results="1h")
    added.add_middleware(own)
    assert [[each for each in b.middleware if isinstance(each, GroupCallbacks)] for b in (given, added)] == [[own]] * 2


async def test_fixtures_keep_the_results_of_a_test_from_the_applications_cluster() -> None:
    async with serving(results="1h") as (_, broker), serving_amqp() as other:
        backend, message = broker.get_results_backend(), dramatiq.actor(double, broker=broker).message(1)

        def use_both() -> list[int]:
            backend.store_result(message, 1, None)
            with dramatiq_at(broker, url_of(other)):
                backend.store_result(message, 2, None)
                inside = backend.get_result(message)
            return [inside, backend.get_result(message)]

        assert await asyncio.to_thread(use_both) == [2, 1]
