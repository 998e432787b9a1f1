"""The slots that a worker offers after a reconnect."""

from unittest.mock import Mock
from weakref import WeakSet

import pytest
from celery.concurrency import prefork, thread
from celery.worker import state
from kombu.common import QoS

from sybline.celery.application import consuming


@pytest.mark.parametrize(
    ("version", "pool", "slots"), [((5, 4), prefork, 2), ((5, 6), prefork, 1), ((5, 4), thread, 1)]
)
def test_running_task_keeps_its_slot_only_if_the_pool_will_report_its_end(monkeypatch, version, pool, slots) -> None:
    own, foreign = Mock(hostname="one"), Mock(hostname="two")
    monkeypatch.setattr(state, "active_requests", WeakSet([own, foreign]))
    monkeypatch.setattr(consuming, "VERSION", version)
    consumer = Mock(hostname="one", pool=Mock(spec=pool.TaskPool), prefetch_multiplier=1, qos=QoS(Mock(), 2))
    consumer.connection_errors = consumer.channel_errors = ()
    consumer.connection.transport.driver_name = "memory"
    consumer.app.conf = {"worker_enable_prefetch_count_reduction": False}
    consuming.JobConnection(consumer).start(consumer)
    consumer.task_consumer.consume()
    assert consumer.link.set_slots.call_args.args[1] == slots
    assert foreign in state.active_requests
