"""With gevent or eventlet, remote control and events use greenlets that Celery does not restart. Its loop does here."""

import time
from typing import Any

from celery import bootsteps
from celery.worker.consumer import Control
from kombu.utils import functional

from sybline.celery import patches
from sybline.celery.mixins import Extension, extend, with_mixin


class GreenConnections(bootsteps.Step):  # type: ignore[misc]  # celery is not checked
    """Has a `JobConsumer` reconnect when either of those has lost its connection."""

    requires = (Control,)

    def include_if(self, consumer: Any) -> bool:
        return bool(consumer.uses_amqp and consumer.pool.is_green)

    def create(self, consumer: Any) -> None:
        patches.RETRY_SLEEP.apply(functional, time.sleep)
        consumer.app.events.Dispatcher = with_mixin(consumer.app.events.Dispatcher, _Dispatcher)
        for step in consumer.steps:
            if isinstance(step, Control):
                extend(step.box, _ControlLoop)


class _ControlLoop(Extension):
    def loop(self, c: Any) -> None:
        restart_count = c.restart_count
        try:
            self._inherited.loop(c)
        except (*c.connection_errors, *c.channel_errors) as error:
            if c.restart_count == restart_count and c.connection is not None:  # Otherwise it is reconnecting.
                c.fail_loop(error)


class _Dispatcher(Extension):
    """The loop reads this connection. A greenlet that waited on it too could keep the dispatcher's lock for ever."""

    def __init__(self, connection: Any = None, *values: Any, **options: Any) -> None:
        if connection is not None and connection.connected:
            connection.connection.confirm_publish = False
        self._inherited.__init__(connection, *values, **options)

    def send(self, type: str, *values: Any, **fields: Any) -> Any:  # noqa: A002 - Celery's name
        if "retry" in fields:  # The event stays in the buffer until the loop has reconnected.
            fields["retry"] = False
        return super().send(type, *values, **fields)  # type: ignore[misc]  # `with_mixin` adds the base
