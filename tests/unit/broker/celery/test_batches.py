"""The rules of docs/celery-batches.md, without a worker."""

import asyncio
import gc
import socket
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from typing import Any
from unittest.mock import patch

import pytest
from amqp.exceptions import MessageNacked, NotFound
from celery import Celery, chord, group
from celery.app.task import Context
from celery.exceptions import TaskRevokedError
from celery.result import AsyncResult, ResultSet
from greenlet import greenlet
from kombu import Exchange, Queue
from kombu.exceptions import InconsistencyError, OperationalError

from sybline.celery import batch
from sybline.celery.application.senders import pipeline
from sybline.celery.application.senders.outgoing import OutgoingTask
from sybline.replication.pressure import Resource, ResourceAlarm
from tests.support.amqp import serving_amqp
from tests.support.celery_apps import connected_app, new_app, take_all, url_of
from tests.support.python_client import connect
from tests.support.waiting import HANG_S

pytestmark = pytest.mark.slow
UNCONFIRMED_MAX = 200
NACKED = MessageNacked, OperationalError  # The latter from kombu 5.7 on.


def job(number): ...


async def run(program: Callable[..., None], *, room: int = 10_000, **settings: Any) -> None:
    def in_thread() -> None:
        with connected_app(url_of(amqp), **settings) as app:
            program(app, amqp.api.log)

    async with serving_amqp() as amqp:
        async with connect(amqp.api) as broker:
            await broker.create_queue("celery", max_messages=room)
        await asyncio.to_thread(in_thread)


def stored_numbers(app: Any) -> list[int]:
    return [int(each["argsrepr"].strip("([,])")) for each in take_all(app)]


async def test_group_keeps_order_tenants_keys_and_countdowns() -> None:
    def program(app, log) -> None:
        task = app.task(job, shared=False, unique=True, tenant=lambda number: "acme")
        results = group(*map(task.s, (3, 1, 3, 2)), task.s(9).set(countdown=600)).delay().results
        assert [each.is_duplicate for each in results] == [False, False, True, False, False]
        assert (results[2].state, log.machine.queue("celery").scheduled) == ("REVOKED", 1)
        assert [(each["id"], each["x-sybline-group"]) for each in take_all(app)] == [
            (results[at].id, "acme") for at in (0, 1, 3)
        ]

    await run(program, backend="cache+memory://")


@pytest.mark.parametrize(
    "build",
    [
        lambda task: group(map(task.s, range(300))),
        lambda task: chord(list(map(task.s, range(300))), task.s()),
        lambda task: task.chunks(zip(range(600)), 2),
    ],
    ids=["group", "chord", "chunks"],
)
async def test_alarm_finds_a_full_window_of_tasks_unconfirmed(build) -> None:
    def program(app, log) -> None:
        (task := app.task(job, shared=False)).delay(0)
        log.short = ResourceAlarm(1, Resource.DISK)
        with pytest.raises(OperationalError, match="confirmed no task") as raised:
            build(task).apply_async(confirm_timeout=0.2)
        report = raised.value.batch_report
        assert (report.stored, report.rejected) == (0, [])
        assert [each.position for each in report.unconfirmed] == list(range(UNCONFIRMED_MAX))
        log.short = None

    await run(program, backend="cache+memory://", broker_transport_options={"confirm_publish": True})


async def test_batch_of_large_tasks_stops_at_4_mib_and_at_its_timeout() -> None:
    def program(app, _log) -> None:
        with pytest.raises(OperationalError, match="confirmed no task for 3 seconds"), batch(app, timeout=3) as report:
            _ = [app.send_task("job", ["x" * 100_000]) for _ in range(UNCONFIRMED_MAX)]
        assert (report.stored, len(report.unconfirmed)) == (0, (4 << 20) // 100_000 + 1)

    with patch.object(pipeline._ConfirmChannel, "_on_confirm"):  # In an alarm, the socket would fill up first.
        await run(program)


async def test_report_names_what_a_full_queue_has_rejected() -> None:
    def program(app, _log) -> None:
        with pytest.raises(NACKED), batch(app) as report:
            _ = [app.send_task("job", [number]) for number in range(1000)]
        assert stored_numbers(app) == list(range(5))
        assert (report.stored, report.unconfirmed) == (5, [])
        assert [each.position for each in report.rejected] == list(range(5, report.sent))
        assert 5 < report.sent <= 5 + UNCONFIRMED_MAX

    await run(program, room=5)


async def test_single_call_says_why_it_was_rejected() -> None:
    def program(app, _log) -> None:
        app.send_task("job")
        with pytest.raises(NACKED, match="rejected the task job; its queue may be full"):
            app.send_task("job")

    await run(program, room=1)


async def test_tasks_before_an_exception_are_stored_and_few_stay_in_memory() -> None:
    def send_and_fail(app) -> None:
        for number in range(500):
            app.send_task("counted", [number])
        gc.collect()
        kept = [each for each in gc.get_objects() if type(each) is OutgoingTask and each.name == "counted"]
        raise LookupError(len(kept))

    def program(app, log) -> None:
        with pytest.raises(LookupError) as raised, batch(app) as report:
            send_and_fail(app)
        assert report.stored == log.machine.queue("celery").ready == 500
        assert raised.value.args[0] <= UNCONFIRMED_MAX

    await run(program)


@pytest.mark.parametrize("backend", ["rpc://", "cache+memory://"])
async def test_waiting_inside_a_batch_ends_for_a_duplicate_and_for_a_rejected_task(backend: str) -> None:
    def program(app, _log) -> None:
        task = app.task(job, shared=False, unique=True)
        with batch(app):
            assert [task.delay(1).is_duplicate for _ in range(2)] == [False, True]
            for wrap in (lambda each: AsyncResult(each.id, app=app), lambda each: ResultSet([each], app=app)):
                with pytest.raises(TaskRevokedError):
                    wrap(task.delay(1)).get(timeout=HANG_S)
        with pytest.raises(NACKED) as raised, batch(app):
            task.delay(2).get(timeout=HANG_S)
        assert "get" in [each.name for each in raised.traceback]

    await run(program, room=1, backend=backend)


async def test_threads_and_greenlets_do_not_join_even_with_a_copy_of_the_context() -> None:
    def program(app, log) -> None:
        with batch(app) as report, ThreadPoolExecutor() as threads:
            threads.submit(copy_context().run, app.send_task, "job").result()
            greenlet(copy_context().run).switch(app.send_task, "job")
            assert (report.sent, log.machine.queue("celery").ready) == (0, 2)

    await run(program)


@pytest.mark.parametrize("is_chord", [False, True])
async def test_lost_confirms_repeat_no_task(is_chord: bool, monkeypatch) -> None:
    on_confirm, lost = pipeline._ConfirmChannel._on_confirm, list[int]()

    def lose_connection(channel: Any, is_acked: bool, tag: int, multiple: bool) -> None:
        if tag > 20 and not lost:
            lost.extend(number - 1 for number in channel.unconfirmed)
            channel.connection.sock.shutdown(socket.SHUT_RDWR)
            raise ConnectionResetError
        on_confirm(channel, is_acked, tag, multiple)

    def program(app, _log) -> None:
        header = group(list(map((task := app.task(job, shared=False)).s, range(40))))
        (chord(header, task.s()) if is_chord else header).delay()
        stored = take_all(app)
        numbers = [each["group_index"] for each in stored]
        assert lost
        assert numbers == list(range(40))
        assert "x-deduplication-header" not in (Context(stored[0]).headers or {})

    monkeypatch.setattr(pipeline._ConfirmChannel, "_on_confirm", lose_connection)
    monkeypatch.setattr(pipeline, "UNCONFIRMED_MAX", 8)
    await run(program, backend="cache+memory://")


async def test_group_recreates_a_deleted_queue_and_works_after_routing_errors() -> None:
    def program(app, _log) -> None:
        tasks = group(list(map(app.task(job, shared=False).s, range(20))))
        with pytest.raises(NotFound):
            tasks.apply_async(exchange="missing", routing_key="key")
        with pytest.raises(InconsistencyError):
            tasks.apply_async(exchange="amq.direct", routing_key="unbound")
        tasks.delay()
        with app.connection() as connection:
            connection.default_channel.queue_delete("celery")
        tasks.delay()
        assert stored_numbers(app) == list(range(20))

    await run(program)


async def test_monitor_sees_the_eta_and_no_duplicate() -> None:
    def program(app, _log) -> None:
        call = app.task(job, shared=False, unique=True).s(1).set(countdown=600)
        with app.connection() as connection:
            (events := Queue("events", Exchange("celeryev", "topic"), "#")(connection)).declare()
            first = group(call, call).delay().results[0]
            call.delay()
            app.send_task("last")  # Its confirm follows the earlier events.
            sent = [each.payload for each in iter(lambda: events.get(no_ack=True), None)]
        assert [(each["uuid"], bool(each["eta"])) for each in sent if each["name"] != "last"] == [(first.id, True)]

    await run(program, task_send_sent_event=True)


def test_batch_works_in_eager_mode_and_checks_its_arguments() -> None:
    with batch(app := new_app(task_always_eager=True)):
        assert app.task(job, shared=False).delay(1).successful()
    with pytest.raises(TypeError, match="setup"), batch(Celery(set_as_current=False)):
        pass
    with pytest.raises(ValueError, match="timeout"), batch(app, timeout=0):
        pass
