"""A received task's calls wait for a result backend that is down, and each of its effects happens once."""

import sys
from collections.abc import Iterator
from types import SimpleNamespace
from unittest.mock import Mock, patch

import pytest
from amqp import AccessRefused, NotAllowed
from celery import Celery, uuid
from celery.app.task import Context
from celery.app.trace import build_tracer
from redis import ConnectionError as RedisDownError
from redis import Redis
from redis.connection import AbstractConnection

from sybline.celery.application import chords
from sybline.celery.application.workers import cancelled_runs, result_guards
from sybline.celery.application.workers.consuming import JobConsumer
from sybline.client.amqp_workers import outages
from tests.support.celery_apps import new_app
from tests.support.redis_server import RedisServer


@pytest.fixture(autouse=True)
def without_pauses(monkeypatch) -> None:
    monkeypatch.setattr(outages, "_FIRST_PAUSE_S", 0)
    monkeypatch.setattr("celery.app.trace.warn", Mock())  # Celery warns of an error outside the task's body.


def run(app: Celery, body, failures: list[object], **options) -> tuple[str, int]:
    """Run a task as a worker does, and return its state and the number of writes, of which the first ones fail."""
    task, task_id, write = app.task(body, name="job", shared=False, bind=True, **options), uuid(), app.backend.set

    def write_or_fail(*values):
        outcome = failures.pop(0) if failures else write(*values)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    with patch.object(app.backend, "set", side_effect=write_or_fail) as writes:
        build_tracer(task.name, task, app=app)(task_id, (), {}, {"id": task_id, "properties": {"priority": 0}})
    return app.AsyncResult(task_id).state, writes.call_count


def succeed(_):
    return "receipt"


def fail(_):
    raise LookupError("no such order")


def report_progress(task):
    task.update_state(state="PROGRESS")


@pytest.mark.parametrize("failure", [OSError("refused"), False], ids=["error", "silent Memcached"])
@pytest.mark.parametrize(
    ("body", "expected"), [(succeed, ("SUCCESS", 3)), (fail, ("FAILURE", 3)), (report_progress, ("SUCCESS", 4))]
)
def test_write_is_repeated_during_an_outage(body, expected, failure) -> None:
    assert run(new_app(backend="cache+memory://"), body, [failure] * 2) == expected


def test_task_starts_without_its_state_started() -> None:
    assert run(new_app(backend="cache+memory://"), succeed, [OSError()], track_started=True) == ("SUCCESS", 2)


def test_incurable_errors_are_not_repeated_and_do_not_leave_the_tracer() -> None:
    assert run(new_app(backend="cache+memory://"), succeed, [ValueError()]) == ("FAILURE", 2)
    assert run(new_app(backend="cache+memory://"), fail, [ValueError()] * 2) == ("PENDING", 2)


def test_check_for_an_earlier_success_waits_too() -> None:
    app, task_id = new_app(backend="cache+memory://"), uuid()
    app.conf.worker_deduplicate_successful_tasks = True
    task = app.task(succeed, shared=False, bind=True)
    request = {"id": task_id, "properties": {"priority": 0}, "delivery_info": {"redelivered": True}}
    with patch.object(app.backend, "get", side_effect=[OSError("refused"), None, None]):
        build_tracer(task.name, task, app=app)(task_id, (), {}, request)
    assert app.AsyncResult(task_id).state == "SUCCESS"


def test_call_outside_a_worker_raises() -> None:
    backend = new_app(backend="cache+memory://").backend
    with patch.object(backend, "set", side_effect=OSError("refused")), pytest.raises(OSError, match="refused"):
        backend.mark_as_done(uuid(), 1)


def test_retry_state_is_dropped_after_a_hang_in_which_the_retry_may_have_ended() -> None:
    backend, request = new_app(backend="cache+memory://").backend, Context(id=uuid(), properties={"priority": 0})
    with patch.object(result_guards, "monotonic", side_effect=[0, 60]):
        backend.mark_as_retry(request.id, LookupError(), request=request)
    assert backend.get_state(request.id) == "PENDING"
    backend.mark_as_retry(request.id, LookupError(), request=request)
    assert backend.get_state(request.id) == "RETRY"


@pytest.fixture
def redis(tmp_path) -> Iterator[RedisServer]:
    server = RedisServer(tmp_path).start()
    yield server
    server.stop()


@pytest.mark.parametrize("is_applied", [False, True], ids=["request lost", "response lost"])
def test_chord_sends_its_body_once_wherever_redis_fails(redis, monkeypatch, is_applied: bool) -> None:
    app, sent = new_app(backend=f"redis://127.0.0.1:{redis.port}"), []
    body = app.task(succeed, name="body", shared=False)
    body.apply_async = lambda *_, task_id, **__: sent.append(task_id)
    send, left = AbstractConnection.send_packed_command, [-1]

    def send_or_fail(connection, *values, **options):
        left[0] -= 1
        if left[0] != -1:
            return send(connection, *values, **options)
        if is_applied:
            send(connection, *values, **options)
        connection.disconnect()
        raise RedisDownError("reset")

    def expire_leases(_seconds):
        for key in (*client.keys("*.lease.*"), *(each for each in client.keys("*.c") if client.get(each) != b"done")):
            client.delete(key)

    monkeypatch.setattr(AbstractConnection, "send_packed_command", send_or_fail)
    monkeypatch.setattr(chords.time, "sleep", expire_leases)
    with Redis(port=redis.port) as client:
        for at in range(100):
            left[0], name = -1, f"chord-{at}"
            app.backend.set_chord_size(name, 1)
            request = Context(id=uuid(), group=name, group_index=0, chord=dict(body.s().set(task_id=name)))
            left[0] = at
            with result_guards.waiting():
                app.backend.mark_as_done(request.id, 1, request)
            was_interrupted, left[0] = left[0] < 0, -1
            assert (sent.count(name), app.backend.get_state(name)) == (1, "PENDING"), at
            if not was_interrupted:
                break
    assert at > 5


def test_database_that_cannot_be_checked_keeps_no_other_from_its_renewal(monkeypatch) -> None:
    class Connections(dict[str, Mock]):
        def all(self):
            return self.values()

    unchecked, dropped = Mock(in_atomic_block=False), Mock(in_atomic_block=False)
    unchecked.is_usable.side_effect, dropped.is_usable.return_value = NotImplementedError, False
    monkeypatch.setitem(sys.modules, "django.db", SimpleNamespace(connections=Connections(a=unchecked, b=dropped)))
    monkeypatch.setitem(sys.modules, "django.conf", Mock())
    result_guards.renew_django_connections()
    assert (unchecked.close.called, dropped.close.called) == (False, True)


def test_worker_starts_if_a_tasks_backend_needs_a_request() -> None:
    app = Celery(broker="memory://", set_as_current=False)
    base = type("PerTenant", (app.Task,), {"backend": property(lambda task: task.request.args[0])})
    app.task(new_app, name="own", shared=False, base=base)
    JobConsumer.update_strategies(consumer := Mock(app=app))
    consumer._inherited.update_strategies.assert_called_once()


@pytest.mark.parametrize(
    ("options", "marks", "reads"),
    [({}, "", 1), ({"ignore_result": True}, "", 0), ({}, cancelled_runs._MARKS_NAME, 0)],
    ids=["no notice", "no result", "shared marks"],
)
def test_task_asks_whether_it_is_cancelled_only_if_it_must_and_keeps_its_result_in_doubt(options, marks, reads):
    app, task_id = new_app(result_backend="cache+memory://"), uuid()
    task = app.task(succeed, name="job", shared=False, bind=True, **options)
    request = {"id": task_id, "properties": {cancelled_runs._PROPERTY: ("jobs", marks)}}
    with patch.object(app.amqp.sybline_tunnel, "call", side_effect=ConnectionError("down")) as call:
        build_tracer(task.name, task, app=app)(task_id, (), {}, request)
    assert (call.call_count, app.AsyncResult(task_id).successful()) == (reads, not options)


@pytest.mark.parametrize("error", [NotAllowed, AccessRefused])
def test_task_keeps_its_result_if_the_broker_refuses_the_connection_to_ask_on(error):
    app, task_id = new_app(result_backend="cache+memory://"), uuid()
    task = app.task(succeed, name="job", shared=False, bind=True)
    request = {"id": task_id, "properties": {cancelled_runs._PROPERTY: ("jobs", "")}}
    with patch.object(app.amqp.sybline_tunnel, "_connect", side_effect=error("refused")):
        build_tracer(task.name, task, app=app)(task_id, (), {}, request)
    assert app.AsyncResult(task_id).state == "SUCCESS"
