"""Keeps a cancelled job that a worker holds from starting, and interrupts a running one (ADR-0081)."""

import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

from dramatiq.middleware import SkipMessage
from dramatiq.threading import Interrupt, is_gevent_active, raise_thread_exception

from sybline.amqp_codec.extensions import CANCELS_CAPABILITY, CANCELS_QUEUE
from sybline.client.amqp_workers.leases import WorkerLeases
from sybline.jobs.cancelling import CancelNotice

_lock: Final = threading.Lock()  # No interrupt is raised once its job has ended.


class JobCancelled(Interrupt):  # type: ignore[misc]  # dramatiq is not checked
    """Raised in an actor that is cancelled with `terminate`. It is also the error in a cancelled job's result."""


def watch_cancels(channel: Any, leases: WorkerLeases, on_notice: Callable[[], object] = bool) -> None:
    """Ask for the notices of a channel's cancelled jobs. A member of 0.11.0 has none."""

    def on_return(_channel: Any, method: Any, _properties: Any, body: bytes) -> None:
        if method.exchange == CANCELS_QUEUE:
            for lease in leases.note_cancelled(body):
                if (job := lease.job) is not None and (notice := leases.cancellation_of(lease)) is not None:
                    _cancel(job.message, notice)
            on_notice()

    if channel.connection._impl.server_capabilities.get(CANCELS_CAPABILITY):
        channel._impl.add_on_return_callback(on_return)  # The blocking one calls back only while it has nothing to do.
        channel._impl.queue_declare(CANCELS_QUEUE, passive=True, arguments={"cannot_stop": ""})


def _cancel(message: Any, notice: CancelNotice) -> None:
    with _lock:
        message.sybline_is_cancelled = True
        if notice.terminate and (stop := vars(message).pop("sybline_stop", None)) is not None:
            stop()


def is_cancelled(message: Any) -> bool:
    """Return whether this worker has a notice for a delivery."""
    return "sybline_is_cancelled" in vars(message)


def start_run(message: Any) -> None:
    """Let a notice interrupt this thread, or raise SkipMessage if one has come already."""
    with _lock:
        if is_cancelled(message):
            raise SkipMessage("it was cancelled")
        message.sybline_is_running, message.sybline_stop = True, _create_stop(message)


def end_run(message: Any) -> None:
    """Let no notice interrupt this thread any more."""
    while vars(message).get("sybline_is_running"):
        with suppress(JobCancelled), _lock:  # One may be on its way.
            vars(message).pop("sybline_stop", None)
            message.sybline_is_running = False


def _create_stop(message: Any) -> Callable[[], object]:
    if not is_gevent_active():
        return partial(raise_thread_exception, threading.get_ident(), JobCancelled)
    import gevent  # type: ignore[import-untyped]  # it has no stubs

    def throw() -> None:
        if message.sybline_is_running:  # Unlike `kill`, this spares the greenlet's next job.
            greenlet.throw(JobCancelled)

    greenlet = gevent.getcurrent()
    return partial(gevent.get_hub().loop.run_callback, throw)
