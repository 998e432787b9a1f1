"""A time limit that fires late, as after a reconnect, does not fail a task that has ended meanwhile."""

import time
from collections.abc import Iterator
from contextvars import Context
from multiprocessing import Pipe
from types import SimpleNamespace
from unittest.mock import Mock

import gevent
import pytest
from celery import signature, uuid
from celery.app.trace import build_tracer
from kombu.utils import functional

from sybline.celery.application.workers import green, time_limits
from tests.support.celery_apps import new_app

LIMIT_S = 10


@pytest.fixture
def clock(monkeypatch) -> SimpleNamespace:
    clock = SimpleNamespace(now_s=1.0)
    monkeypatch.setattr(time_limits, "monotonic", lambda: clock.now_s)
    return clock


@pytest.fixture
def pool(tmp_path, monkeypatch, clock) -> Iterator[SimpleNamespace]:
    """A process of prefork that has accepted a job. `is_killed` has the parent handle the job's hard limit."""
    reader, writer = Pipe(duplex=False)
    process = SimpleNamespace(pid=7, index=0, outq=SimpleNamespace(_reader=reader))
    monkeypatch.setattr(time_limits, "current_process", lambda: process)
    properties = {"priority": 0, "sybline_clocks": str(tmp_path)}
    request = Mock(request_dict={"properties": properties})
    job = Mock(_worker_pid=7, _time_accepted=clock.now_s, _timeout=LIMIT_S, _timeout_callback=Mock(__self__=request))

    def is_killed() -> bool:
        time_limits._fire_if_due(SimpleNamespace(processes=[process]), fire := Mock(), False, job)
        return fire.called

    with reader, writer:
        yield SimpleNamespace(is_killed=is_killed, writer=writer, properties=properties, consumer=request.job_consumer)


def test_process_whose_report_is_unread_is_not_killed(pool, clock) -> None:
    clock.now_s += 2 * LIMIT_S
    assert pool.is_killed()
    pool.writer.send("ready")
    assert not pool.is_killed()
    pool.consumer.timer.call_after.assert_called_once()


@pytest.mark.parametrize("ending", ["success", "failure", "link", "retry"])
def test_end_of_a_task_gets_the_limit_anew_once(pool, clock, monkeypatch, ending: str) -> None:
    app, kills = new_app(backend="cache+memory://"), []

    def probe(*_, **_options) -> None:
        kills.append(pool.is_killed())
        clock.now_s += LIMIT_S

    @app.task(shared=False)
    def eager() -> None:
        pass

    @app.task(bind=True, shared=False, after_return=probe)
    def job(task) -> None:
        app.backend.mark_as_done("another", None)
        eager.apply()
        clock.now_s += 2 * LIMIT_S
        kills.append(pool.is_killed())
        if ending in ("failure", "retry"):
            raise task.retry() if ending == "retry" else LookupError()

    monkeypatch.setattr(app.backend, "on_task_call" if ending in ("link", "retry") else "set", Mock())
    monkeypatch.setattr(app.backend, "process_cleanup", probe)
    request = {"id": uuid(), "properties": dict(pool.properties), "delivery_info": {}}
    if ending == "link":
        request["callbacks"] = [signature("next", app=app)]
        monkeypatch.setattr(app.backend, "mark_as_done", Mock())
    Context().run(build_tracer(job.name, job, app=app), request["id"], (), {}, request)
    assert kills == ([True, False] if ending == "retry" else [True, False, True])  # A retry has no `after_return`.


def test_greenlet_is_interrupted_before_it_runs_on(clock) -> None:
    """A blocked hub finds both the limit and the task's wait due."""
    steps = []

    def task() -> None:
        clock.now_s += 1
        gevent.spawn(time.sleep, 0.1)
        gevent.sleep(0.05)
        steps.append("ended")
        gevent.sleep(1)

    def run() -> None:
        with pytest.raises(gevent.Timeout):
            time_limits._run_within(0.01, task)
        steps.append("interrupted")

    gevent.spawn(run).get()
    assert steps == ["interrupted"]


def test_green_worker_lets_its_tasks_run_between_its_connects(monkeypatch) -> None:
    """kombu has the blocking `sleep` of an unpatched process, and a task's limit would pass meanwhile."""
    monkeypatch.setattr(functional, "sleep", blocking := Mock())
    monkeypatch.setattr(time, "sleep", patched := Mock())
    consumer = Mock(app=new_app(), steps=[])
    green.GreenConnections(consumer).create(consumer)
    functional.retry_over_time(Mock(side_effect=[OSError, None]), OSError)
    assert (patched.called, blocking.called) == (True, False)
