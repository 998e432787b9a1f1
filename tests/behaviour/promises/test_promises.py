"""Each promise of the manual holds with each queue option."""

import asyncio
from contextlib import closing

import grpc
import pytest
from kombu import Queue

from sybline import BrokerError
from sybline.delivery.dead_letter_keys import supply_routing_keys
from sybline.jobs import unknown_jobs
from sybline.queue_options import FIELDS
from sybline.service import scans
from sybline.state_machine import commands as c
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.replies import Done
from sybline.v1 import queues_pb2 as pb
from tests.support.celery_apps import connected_app, url_of
from tests.support.drain import Drain
from tests.support.filter_model import call_as
from tests.support.option_rows import JOBS, OPTION_ROWS, TENANT
from tests.support.schedules import occurrence
from tests.support.waiting import wait_for


@pytest.mark.parametrize("option", FIELDS, ids=lambda each: each.name)
def test_option_has_a_row_that_sets_it(option):
    value = OPTION_ROWS.get(option.name, {}).get(option.name, option.default)
    assert value != option.default, "add a row to OPTION_ROWS"


async def test_late_ack_nack_or_reject_counts_while_nobody_else_has_the_job(scene):
    for verdict in ("ack", "nack", "reject"):
        await scene.create(verdict)
        async with scene.consume(verdict, consumer_timeout=1) as worker:
            job = await worker.receive()
            worker.set_prefetch(0)
            await scene.set_pause(True, verdict)
            scene.api.log.advance(2)
            assert (await scene.broker.queue_info(verdict)).leased == 0
            await getattr(job, verdict)()
            left = JOBS if verdict == "nack" or scene.is_stream else JOBS[1:]
            assert await scene.bodies(verdict) == left
            await scene.set_pause(False, verdict)
            scene.api.log.advance(7)
            worker.set_prefetch(1)
            assert (await worker.receive()).body == (JOBS[1] if scene.is_stream else left[0])


async def test_late_ack_of_a_purged_job_succeeds(scene):
    await scene.create()
    async with scene.consume(consumer_timeout=1) as worker:
        job = await worker.receive()
        await scene.set_pause(True)
        scene.api.log.advance(2)
        if not scene.is_stream:
            assert await scene.broker.purge("q") == len(JOBS)
        await job.ack()


@pytest.mark.parametrize("state", ["READY", "BLOCKED"])
async def test_purge_deletes_exactly_what_was_counted(scene, monkeypatch, state):
    monkeypatch.setattr(scans, "SLICE_MESSAGES", 1)  # Each deletion can change the state of the next message.
    monkeypatch.setattr(scans, "_BATCH_MESSAGES_MIN", 1)
    await scene.create()
    await scene.set_pause(True)
    selected = pb.MessageFilter(states=[f"MESSAGE_STATE_{state}"])
    if scene.is_stream:
        with pytest.raises(grpc.RpcError, match="stream"):
            await scene.call("PurgeMatching", filter=selected)
        assert await scene.bodies() == JOBS
        return
    monkeypatch.setattr(scans, "CALL_S", 60)
    seen = [each.body for each in (await scene.call("FindMessages", filter=selected)).messages]
    info = await scene.broker.queue_info("q")
    assert len(seen) == (info.blocked if state == "BLOCKED" else info.ready - info.blocked)
    assert (await scene.call("CountMessages", filter=selected)).matched == len(seen)
    assert (await scene.call("PurgeMatching", filter=selected)).purged == len(seen)
    assert await scene.bodies() == [each for each in JOBS if each not in seen]


@pytest.mark.parametrize("headers", [{}, {"x-sybline-group": TENANT}, {"x-deduplication-header": "k"}], ids=str)
async def test_countdown_waits_in_the_queue(scene, headers):
    await scene.create(jobs=(), **({"max_bytes": 10_000} if "max_bytes" in scene.row else {}))
    await scene.set_pause(True)

    def send_twice():
        with connected_app(url_of(scene.amqp)) as app:
            for _ in range(2):
                app.send_task("shop.work", queue=Queue("q", no_declare=True), countdown=8, headers=dict(headers))

    await asyncio.to_thread(send_twice)
    stored = 1 if "x-deduplication-header" in headers and any("unique" in name for name in scene.row) else 2
    assert (await scene.broker.queue_info("q")).scheduled == stored
    scene.api.log.advance(9)
    assert (len(await scene.bodies()), (await scene.broker.queue_info("q")).scheduled) == (stored, 0)


async def test_drain_starts_no_job_that_can_wait_for_the_next_connection(scene, monkeypatch):
    await scene.broker.create_queue("long")
    await scene.broker.publish("long", b"running")
    worker = await scene.amqp.channel()
    await scene.create(jobs=(), channel=worker)
    await scene.amqp_consume(worker)
    await worker.call("basic.consume", queue="long")
    assert (await worker.receive()).body == b"running"
    with closing(Drain(scene.amqp, monkeypatch)) as drain:
        await drain.start()
        await scene.broker.publish("q", b"new", group=TENANT)
        await drain.pass_time(1)
        if is_deleted_with_the_worker := scene.row.keys() & {"exclusive", "auto_delete"}:
            assert (await worker.receive()).body == b"new"
        await worker.call("basic.qos", prefetch_count=1)
        assert not worker.inbox
        worker.send("basic.ack", delivery_tag=0, multiple=True)
        await drain.expect_end(worker.client)
    assert is_deleted_with_the_worker or await scene.bodies() == [b"new"]


async def test_redrive_drops_nothing_and_each_job_runs_once_more(scene):
    if scene.is_stream:  # It has no dead letters, but it can get those of a queue.
        await scene.broker.create_queue("source", dead_letter_exchange="dlx")
        await scene.broker.publish_many("source", JOBS)
        async with scene.broker.consume("source") as failing:
            for _ in JOBS:
                await (await failing.receive()).reject()
        await scene.create(jobs=())
        await scene.call("RedriveMessages", "failed", target="q")
        assert await scene.bodies() == JOBS
        return
    await scene.create(dead_letter_exchange="dlx")
    async with scene.consume() as worker:
        for _ in JOBS:
            await (await worker.receive()).reject()
        # It has the key of a dead letter, and takes the room of another one.
        is_duplicate = await scene.broker.publish("q", b"again", group=TENANT, unique_key="job 1")
        await scene.set_pause(True)
        await scene.call("RedriveMessages", "failed")
        await scene.set_pause(False)
        for body in JOBS if is_duplicate else [b"again", *JOBS]:
            job = await worker.receive()
            assert (job.body, job.group) == (body, TENANT)
            await job.ack()
            if await scene.bodies("failed"):
                await scene.call("RedriveMessages", "failed")
        assert await scene.bodies() == await scene.bodies("failed") == []


async def test_waiting_job_is_replaced_run_now_and_cancelled_and_no_other_is_touched(scene):
    await scene.create(jobs=JOBS[:2])
    await scene.set_pause(True)
    for body in (b"first", b"later", b"final"):  # The first fills a queue that has a limit.
        options = {"group": TENANT, "delay": "730d", "unique_key": "k", "replace": body != b"first"}
        assert await scene.broker.publish("q", body, **options) is None
    if scene.is_stream:
        for change in (scene.broker.run_now, scene.broker.cancel):
            with pytest.raises(BrokerError, match="stream"):
                await change("q", unique_key="k")
        return
    assert await scene.broker.run_now("q", unique_key="k") == 1
    assert (await scene.bodies(), (await scene.broker.queue_info("q")).scheduled) == ([*JOBS[:2], b"final"], 0)
    assert await scene.broker.cancel("q", unique_key="k") == 1
    assert (await scene.bodies(), await scene.bodies("failed")) == (JOBS[:2], [])


async def test_retry_of_a_framework_is_no_duplicate(scene):
    await scene.create(jobs=JOBS[:1])
    headers = scene.headers | {"task": "shop.work", "retries": "1"}
    assert await scene.broker.publish("q", b"retry", headers, group=TENANT, unique_key="job 1") is None
    assert await scene.bodies() == [JOBS[0], b"retry"]


async def test_job_that_kills_its_workers_is_the_only_dead_letter_and_says_so(scene):
    if scene.is_stream or scene.row.keys() & {"exclusive", "auto_delete"}:
        return  # It has no dead letters, or it ends with its worker.
    await scene.create(jobs=(), max_attempts=1, dead_letter_exchange="dlx")
    for body in JOBS:
        await scene.broker.publish("q", body, scene.headers, group=body.decode(), unique_key=body.decode())
    for _ in range(4):
        worker = await scene.amqp.channel()
        await worker.call("basic.consume", queue="q")
        assert (await worker.receive()).body == JOBS[0]
        await worker.client.drop()
        await wait_for(lambda: not scene.api.log.machine.queue("q").leased, what="the loss of the worker")
        scene.api.log.advance(1)
        if await scene.bodies("failed"):
            break
    assert (await scene.bodies("failed"), await scene.bodies()) == (JOBS[:1], JOBS[1:])
    assert "its worker died" in next(scene.api.log.machine.peek("failed", 0)).error


async def test_job_that_its_worker_does_not_know_returns_later_without_a_slot_or_a_failed_attempt(scene):
    if scene.is_stream:
        return  # No framework consumes one.
    await scene.create(jobs=JOBS[:2])
    channel, headers = await scene.amqp.channel(), {"x-deduplication-header": "job 1", **scene.headers}
    await channel.call("confirm.select")
    async with scene.consume() as worker:
        unknown = await worker.receive()
        copied = unknown_jobs.headers_of_copy(headers | {unknown_jobs.WAITED_HEADER: 60_000}, "NotRegistered: new")
        channel.publish("q", unknown.body, headers=copied)
        assert (await channel.receive()).name == "basic.ack"
        await unknown.ack()
        await (await worker.receive()).ack()
        [waiting] = (await scene.call("PeekMessages")).messages
        assert (waiting.state, "NotRegistered: new" in str(waiting)) == (pb.MESSAGE_STATE_SCHEDULED, True)
        assert await scene.broker.run_now("q", unique_key="job 1") == 1
        assert (await worker.receive()).body == JOBS[0]
        assert [each.failures for each in scene.api.log.machine.peek("q", 0)] == [0]


async def test_workers_and_administrators_share_one_dead_letter_queue_that_is_as_private_as_its_source(scene):
    log, admin = scene.api.log, scene.api.admin
    peek = c.Permission(Action.PEEK_QUEUE, ("*",), ("first", "second"))
    assert log.apply(c.CreateRole(admin, "most", "{}", (peek,))) == Done()
    await scene.api.add_user("reader", "most")
    for name, order in (("first", 1), ("second", -1)):
        await scene.create(name, jobs=JOBS[:1])
        earlier, later = (c.SetJobDefaults(admin, name, True), c.AddDeadLetterQueue(admin, name))[::order]
        reply, letters = log.apply(earlier), f"{name}-dlq"
        if scene.is_stream or log.machine.queue_options(name).routes_dead_letters:
            assert log.machine.queue(letters) is None
            continue
        await scene.broker.update_queue(letters, max_messages=7)
        async with scene.consume(name) as worker, scene.api.client("reader") as reader:
            await (await worker.receive()).reject()
            assert reply == log.apply(later) == Done()
            assert (await scene.bodies(letters), log.machine.queue(letters).size) == (JOBS[:1], 7)
            with pytest.raises(grpc.RpcError, match=f"has messages of '{name}'"):
                await call_as(reader, "PeekMessages", name=letters)


async def test_occurrence_and_message_of_a_delayed_exchange_each_arrive_once_beside_a_full_queue(scene):
    await scene.create(jobs=())
    await scene.set_pause(True)
    channel, arguments = await scene.amqp.channel(), {"x-delayed-type": "fanout"}
    await channel.call("exchange.declare", exchange="later", exchange_type="x-delayed-message", arguments=arguments)
    await scene.broker.create_queue("full", max_messages=1)
    await scene.broker.publish("full", b"stays")
    await scene.broker.bind("full", exchange="later")
    await scene.broker.publish("q", JOBS[1], exchange="later", delay=1, group=TENANT, unique_key="delayed")
    await scene.broker.bind("q", exchange="later")
    headers = occurrence(scene.api.log.now_ms())
    for scheduler in "ab":
        await scene.broker.publish("q", JOBS[0], headers=headers, group=TENANT, unique_key=scheduler)
    assert await scene.bodies() == JOBS[:1]
    (log := scene.api.log).advance(2)
    if "retention_bytes" in scene.row:  # The leader must read the size of the headers.
        reading = asyncio.create_task(supply_routing_keys(log, lambda: log.machine))
        await wait_for(lambda: not log.machine.has_dead_letters_awaiting_routing_keys(), what="the headers")
        reading.cancel()
        log.advance(0)
    assert await scene.bodies() == JOBS[:2]
