"""A worker's task events: how many messages they take."""

from collections.abc import Callable
from types import SimpleNamespace

import pytest
from celery import Celery
from celery.concurrency import solo
from celery.worker.consumer import Consumer
from kombu import Connection

from sybline.celery import events


class Worker(events.EventBatching, Consumer):
    """Celery's dispatcher on an event loop that the test turns."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, pool: object = None) -> None:
        self.now_s = 0.0
        self.messages: list[list[str]] = []
        self.due: list[tuple[float, Callable[[], None]]] = []
        self.hub, self.pool = self, pool
        self.controller, self.task_buckets, self._flush_events_promise = None, {}, self._flush_events
        self.connection_errors = self.channel_errors = ()
        self._ready = SimpleNamespace(add=self.call_soon)  # Older releases of Celery use this.
        monkeypatch.setattr(events, "monotonic", lambda: self.now_s)
        self.event_dispatcher = Celery(set_as_current=False).events.Dispatcher(
            Connection("memory://"), buffer_group=["task"], on_send_buffered=self.on_send_event_buffered
        )
        self.event_dispatcher.producer.publish = lambda body, **_: self.messages.append([each["uuid"] for each in body])
        self.on_ready()

    def call_soon(self, function: Callable[[], None]) -> None:
        self.call_later(0.0, function)

    def call_later(self, delay_s: float, function: Callable[[], None]) -> None:
        self.due.append((self.now_s + delay_s, function))

    def turn(self, now_s: float, task: str = "") -> list[list[str]]:
        """Send a task's event, run what is due, and return all messages so far."""
        self.now_s = now_s
        if task:
            self.event_dispatcher.send("task-started", uuid=task)
        for entry in [each for each in self.due if each[0] <= now_s]:
            self.due.remove(entry)
            entry[1]()
        return self.messages


def test_first_event_is_sent_at_once_and_those_of_the_next_50_ms_together(monkeypatch: pytest.MonkeyPatch) -> None:
    worker = Worker(monkeypatch)
    assert worker.turn(1.0, "a") == [["a"]]
    worker.turn(1.01, "b")
    assert worker.turn(1.04, "c") == [["a"]]
    assert worker.turn(1.051) == [["a"], ["b", "c"]]
    assert worker.turn(2.0, "d") == [["a"], ["b", "c"], ["d"]]


def test_stopping_worker_holds_back_no_event(monkeypatch: pytest.MonkeyPatch) -> None:
    worker = Worker(monkeypatch)
    worker.turn(1.0, "a")
    worker.turn(1.01, "b")
    worker.on_close()
    assert worker.messages == [["a"], ["b"]]
    assert worker.turn(1.02, "c") == [["a"], ["b"], ["c"]]


def test_solo_worker_flushes_its_events_as_celery_does(monkeypatch: pytest.MonkeyPatch) -> None:
    worker = Worker(monkeypatch, object.__new__(solo.TaskPool))
    worker.turn(1.0, "a")
    assert worker.turn(1.01, "b") == [["a"], ["b"]]
