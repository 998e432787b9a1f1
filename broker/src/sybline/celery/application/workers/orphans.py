"""Has a worker store the failure of the tasks whose own worker died at their last attempt (ADR-0070)."""

from collections.abc import Callable
from functools import partial
from typing import Any

from celery import bootsteps
from kombu.common import ignore_errors

from sybline.celery.application.workers.consuming import JobConnection
from sybline.celery.application.workers.given_up import end_orphan
from sybline.celery.channels import watch_orphans
from sybline.celery.envelope import unwrap_envelope
from sybline.jobs import orphans


class Orphans(bootsteps.StartStopStep):  # type: ignore[misc]  # celery is not checked
    """Polls for the orphans of one `JobConsumer`. The loop never waits for the broker's response."""

    requires = (JobConnection,)  # That step moves the consumers to another channel.
    _timer: Any = None

    def include_if(self, consumer: Any) -> bool:
        return bool(consumer.uses_amqp)

    def start(self, consumer: Any) -> None:
        self.stop(consumer)
        tasks = consumer.task_consumer

        def end(message: Any, on_done: Callable[..., None]) -> None:
            message.accept = tasks.accept
            unwrap_envelope(message)
            is_stored = consumer.resumer.leases.end_orphan(message.headers, partial(end_orphan, consumer.app, message))
            send(partial(on_done, is_stored=is_stored))

        def send(operation: Callable[[], None]) -> None:
            consumer.acks.submit(ignore_errors, consumer, operation)

        poll = watch_orphans(tasks.channel, partial(consumer.call_soon, end))
        self._timer = consumer.timer.call_repeatedly(orphans.POLL_S, send, (poll,))

    def stop(self, consumer: Any) -> None:
        if self._timer is not None:
            getattr(self._timer, "entry", self._timer).cancel()  # A green pool returns the greenlet of the first call.

    def shutdown(self, consumer: Any) -> None:
        self.stop(consumer)
