"""The slots that a worker offers after a reconnect."""

from unittest.mock import Mock
from weakref import WeakSet

from celery.concurrency import prefork
from celery.worker import state
from kombu.common import QoS

from sybline.celery.application.workers import consuming

SERVER = {"product": "Sybline", "capabilities": {"sybline.resume": True}}


def test_running_task_keeps_its_slot_until_it_ends(monkeypatch) -> None:
    own, foreign = Mock(hostname="one", message=None), Mock(hostname="two")
    monkeypatch.setattr(state, "active_requests", WeakSet([own, foreign]))
    consumer = Mock(hostname="one", pool=Mock(spec=prefork.TaskPool), prefetch_multiplier=1, qos=QoS(Mock(), 2))
    consumer.connection_errors = consumer.channel_errors = ()
    consumer.connection.default_channel.connection.server_properties = SERVER
    declare = consumer.connection.channel().queue_declare
    consumer.app.sybline_options.queue_order = ()
    consumer.app.conf.worker_enable_prefetch_count_reduction = False
    consuming.JobConnection(consumer).start(consumer)
    consumer.task_consumer.consume()
    assert declare.call_args.kwargs["arguments"]["slots"] == 1
    state.active_requests.discard(own)
    consumer.timer.call_after.call_args.args[1]()
    assert declare.call_args.kwargs["arguments"]["slots"] == 2
