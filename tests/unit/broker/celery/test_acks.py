"""A worker with one task for each slot gets no further task until its ack is sent."""

from functools import partial

import pytest
from kombu.asynchronous import Hub

from sybline.celery.application.workers.acks import AckQueue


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
