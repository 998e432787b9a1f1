"""The API, the Python client and the command line cancel jobs in the same way (F-27)."""

import asyncio
import json

import pytest

from sybline.replication.pressure import Resource, ResourceAlarm
from sybline.service import job_index
from sybline.v1 import queues_pb2 as pb
from tests.support.python_client import connect
from tests.support.waiting import HANG_S, wait_for, wait_until


@pytest.fixture
async def broker(api):
    async with connect(api) as opened:
        await opened.create_queue("q", job_figures="always", job_history_ms=3_600_000, dead_letters=True)
        yield opened


async def send(broker, id_, headers=None, **options):
    await broker.publish("q", b"[[7], {}, {}]", {"task": "shop.invoice", "id": id_} | (headers or {}), **options)


async def list_ids(broker):
    return "".join([each.id async for each in broker.jobs("q")])


async def test_cancelled_job_shows_on_its_page_in_the_history_and_as_its_result(broker, typed):
    for each in "abc":
        await send(broker, each, delay="1d")
    waiting = asyncio.create_task(broker.wait_for_result("b"))
    assert (await broker.cancel_jobs("b", "unknown")).cancelled == 1
    assert (await list_ids(broker), (await waiting).status, (await waiting).cancelled_by) == (
        "ac",
        "cancelled",
        "sybline",
    )
    shown = " ".join((await typed("jobs show b"))[1].split())
    assert all(each in shown for each in ("state cancelled", "cancelled by sybline"))

    async def list_runs():
        return (await broker.job_history("q", outcomes=["cancelled"])).runs

    [run] = await wait_until(list_runs, what="the history has the job")
    assert (run.name, run.id, run.error) == ("shop.invoice", "b", "Cancelled by sybline")
    await send(broker, "b")
    assert (await broker.job_info("q", "b")).state == "waiting"
    assert await broker.get_result("b") is None
    assert (await broker.cancel_jobs("b")).cancelled == 1


async def test_search_continues_over_several_calls(broker, monkeypatch):
    add_queue, attempts = job_index.JobIndex._add_queue, []

    async def add_late(*arguments):
        attempts.append(await add_queue(*arguments))
        if len(attempts) == 1:
            raise TimeoutError

    monkeypatch.setattr(job_index.JobIndex, "_add_queue", add_late)
    await send(broker, "a")
    assert (await broker.cancel_jobs("a")).cancelled == 1


async def test_job_that_moves_during_each_of_two_searches_is_cancelled(broker, monkeypatch):
    catch_up, moves = job_index.JobIndex.catch_up, []
    await broker.create_queue("next")
    await send(broker, "a")

    async def discard():
        async with broker.consume("q") as consumer:
            await (await consumer.receive()).reject()

    async def index_and_move(*arguments):
        index = await catch_up(*arguments)
        if moves:
            await moves.pop(0)()
        return index

    moves += discard, lambda: broker.redrive_jobs("q-dlq", to="next", job="shop.invoice")
    monkeypatch.setattr(job_index.JobIndex, "catch_up", index_and_move)
    assert ((await broker.cancel_jobs("a")).cancelled, moves) == (1, [])


async def test_dry_run_and_count_change_no_more_than_they_say(broker, typed):
    for each in "abc":
        await send(broker, each)
    assert (await typed("jobs cancel --all --count 2 --dry-run"))[1].startswith("2 jobs would be cancelled (2 in q).")
    assert await typed("jobs cancel --all --count 1 --yes") == (0, "1 job cancelled (1 in q)")
    async with broker.consume("q") as consumer:
        for _ in "bc":
            await (await consumer.receive()).reject()
    assert json.loads((await typed("jobs retry --all --dry-run --output json"))[1])["matched"] == 2
    assert "gets one attempt" in (await typed("jobs retry --all --count 1 --yes"))[1]
    assert await list_ids(broker) == "b"


async def test_terminate_interrupts_a_handler_and_no_prefetched_or_retried_job_starts(broker, typed):
    started = asyncio.Queue()

    async def handle(message):
        started.put_nowait(message.headers["id"])
        await asyncio.Event().wait()

    for each in "abc":
        await send(broker, each)
    running = asyncio.create_task(broker.consume("q", prefetch=3).run(handle))
    async with asyncio.timeout(HANG_S):
        assert await started.get() == "a"
        await send(broker, "a", {"retries": "1"}, delay="1d")
        assert (await broker.cancel_jobs("b")).running == 1
        status, said = await typed("jobs cancel --state running --job-id a --terminate --yes")
        assert (status, said) == (0, "1 job cancelled (1 in q)\nWorkers are stopping 1 job.")
        assert (await started.get(), await list_ids(broker)) == ("c", "c")
    running.cancel()
    await asyncio.wait([running])


@pytest.mark.parametrize("is_typed", [False, True])
async def test_terminate_stops_a_job_that_has_run_on_since_its_cancellation(broker, typed, is_typed):
    events = asyncio.Queue()

    async def handle(_message):
        events.put_nowait("started")
        try:
            await asyncio.Event().wait()
        finally:
            events.put_nowait("stopped")

    await send(broker, "a")
    running = asyncio.create_task(broker.consume("q").run(handle))
    async with asyncio.timeout(HANG_S):
        assert (await events.get(), (await broker.cancel_jobs("a")).running) == ("started", 1)
        if is_typed:
            assert "Workers are stopping 1 job." in (await typed("jobs cancel --job-id a --terminate --yes"))[1]
        else:
            assert (await broker.cancel_jobs("a", terminate=True)).stopped == 1
        assert await events.get() == "stopped"
    running.cancel()
    await asyncio.wait([running])


async def test_backlog_of_many_commands_is_cancelled_during_a_memory_alarm(api, broker, typed):
    async with broker.publisher() as publisher:
        for number in range(2_000):
            await publisher.send("q", b"[[7], {}, {}]", {"task": "shop.invoice", "id": str(number)})
    api.log.short = ResourceAlarm(1, Resource.MEMORY)
    assert (await broker.cancel_jobs("7")).cancelled == 1
    assert await typed("jobs cancel --all --yes") == (0, "1,999 jobs cancelled (1,999 in q)")
    assert (await list_ids(broker), (await broker.get_result("1999")).status) == ("", "cancelled")


async def test_terminate_says_why_a_job_may_run_on(broker, typed):
    await send(broker, "a")
    async with broker.consume("q") as consumer:
        message = await consumer.receive()
        status, said = await typed("jobs cancel --job-id a --terminate --yes")
        assert (status, "Job a may run on: only the asyncio client's" in said) == (1, True)
        await wait_for(lambda: message.is_cancelled, what="the consumer has the notice")
        await message.ack()


async def test_cancel_by_key_ends_the_job_too(broker):
    await send(broker, "a", unique_key="k", unique_until="ack")
    assert await broker.cancel("q", unique_key="k") == 1
    assert (await broker.job_info("q", "a")).state == "cancelled"
    claimed = await broker._call("Queues.ClaimOrphan", pb.ClaimOrphanRequest(name="q"), None)
    assert claimed.unstored == "TaskRevokedError: cancelled by sybline"
