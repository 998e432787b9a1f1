"""A worker with one task for each slot gets no further task until its ack is sent."""

from functools import partial
from unittest.mock import Mock

import pytest
from kombu.asynchronous import Hub

from sybline.celery.application.workers.acks import AckQueue, Keepalive


@pytest.mark.parametrize("origin", ["callback", "timer"])
def test_ack_from_within_the_loop_is_sent_before_that_sleeps(origin: str, monkeypatch) -> None:
    """A solo worker runs its first task in a callback, and time limits are timers."""
    hub, events = Hub(), []
    (acks := AckQueue(hub)).register()
    monkeypatch.setattr(hub.poller, "poll", lambda _: events.append("sleep"))
    schedule = hub.call_soon if origin == "callback" else partial(hub.call_later, 0)
    schedule(acks.submit, events.append, "ack")
    next(hub.create_loop())
    hub.close()
    acks.close()
    assert events == ["ack", "sleep"]


@pytest.mark.parametrize("resumes", [False, True])
def test_lost_connection_for_events_warns_of_repeated_tasks_only_in_a_worker_that_cannot_resume(resumes, caplog):
    events = Mock(on_lost=None, connection_errors=(OSError,), heartbeat_tick=Mock(side_effect=BrokenPipeError))
    keepalive = Keepalive(Mock())
    keepalive.pulse, keepalive.resumes_tasks = Mock(), resumes
    keepalive.watch(events)
    keepalive._tick(is_blocked=True)
    assert ("may run again" in caplog.text) is not resumes
