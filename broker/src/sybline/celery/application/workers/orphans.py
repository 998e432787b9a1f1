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
from sybline.client.amqp_workers.orphan_claims import HeldOrphans
from sybline.jobs import orphans


class Orphans(bootsteps.StartStopStep):  # type: ignore[misc]  # celery is not checked
    """Polls for the orphans of one `JobConsumer`. The loop waits neither for the broker nor for the result backend."""

    requires = (JobConnection,)  # That step moves the consumers to another channel.
    _timer: Any = None

    def include_if(self, consumer: Any) -> bool:
        return bool(consumer.uses_amqp)

    def start(self, consumer: Any) -> None:
        self.stop(consumer)
        tasks = consumer.task_consumer
        held = HeldOrphans(
            consumer.resumer.leases, consumer.endings.submit, partial(consumer.acks.submit, ignore_errors, consumer)
        )

        def on_orphan(message: Any, end_claim: Callable[..., None]) -> None:
            message.accept = tasks.accept
            held.take(message.headers, partial(store, message), end_claim)

        def store(message: Any, keep_claim: Callable[[], bool]) -> bool:
            unwrap_envelope(message)
            return end_orphan(consumer.app, message, keep_claim, consumer.event_dispatcher)

        self._timer = consumer.timer.call_repeatedly(
            orphans.POLL_S, held.tick, (watch_orphans(tasks.channel, on_orphan),)
        )

    def stop(self, consumer: Any) -> None:
        if self._timer is not None:
            getattr(self._timer, "entry", self._timer).cancel()  # A green pool returns the greenlet of the first call.

    def shutdown(self, consumer: Any) -> None:
        self.stop(consumer)
