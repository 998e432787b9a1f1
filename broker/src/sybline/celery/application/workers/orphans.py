"""Has a worker store the failure of the tasks whose own worker died at their last attempt (ADR-0070)."""

from collections.abc import Callable
from functools import cache, partial
from time import monotonic
from typing import Any, Final

from celery import bootsteps
from kombu.common import ignore_errors

from sybline.celery.application.workers.consuming import JobConnection
from sybline.celery.application.workers.given_up import end_orphan
from sybline.celery.channels import watch_orphans
from sybline.celery.envelope import unwrap_envelope
from sybline.jobs import orphans

_RELEASE_AFTER_S: Final = 15.0  # A claim lasts 30 s, and an orphan is forgotten once five have expired.


class Orphans(bootsteps.StartStopStep):  # type: ignore[misc]  # celery is not checked
    """Polls for the orphans of one `JobConsumer`. The loop waits neither for the broker nor for the result backend."""

    requires = (JobConnection,)  # That step moves the consumers to another channel.
    _timer: Any = None

    def include_if(self, consumer: Any) -> bool:
        return bool(consumer.uses_amqp)

    def start(self, consumer: Any) -> None:
        self.stop(consumer)
        tasks = consumer.task_consumer
        unread: dict[Callable[..., None], float] = {}  # The claims for which the backend has not responded yet.

        def on_orphan(message: Any, on_done: Callable[..., None]) -> None:
            unread[on_done] = monotonic()
            consumer.endings.submit(partial(end, message, on_done))

        def end(message: Any, on_done: Callable[..., None]) -> None:
            message.accept = tasks.accept
            unwrap_envelope(message)
            keep_claim = cache(lambda: unread.pop(on_done, None) is not None)
            store = partial(end_orphan, consumer.app, message, keep_claim)
            is_stored = consumer.resumer.leases.end_orphan(message.headers, store)
            if keep_claim():
                send(partial(on_done, is_stored=is_stored))

        def send(operation: Callable[[], None]) -> None:
            consumer.acks.submit(ignore_errors, consumer, operation)

        def tick() -> None:
            for on_done, claimed_s in tuple(unread.items()):
                if monotonic() - claimed_s > _RELEASE_AFTER_S and unread.pop(on_done, None) is not None:
                    send(partial(on_done, is_stored=False))
            if not consumer.endings.is_stalled:
                send(poll)

        poll = watch_orphans(tasks.channel, on_orphan)
        self._timer = consumer.timer.call_repeatedly(orphans.POLL_S, tick)

    def stop(self, consumer: Any) -> None:
        if self._timer is not None:
            getattr(self._timer, "entry", self._timer).cancel()  # A green pool returns the greenlet of the first call.

    def shutdown(self, consumer: Any) -> None:
        self.stop(consumer)
