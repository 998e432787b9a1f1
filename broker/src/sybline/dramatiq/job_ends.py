"""Holds back a job's ack until its result is stored, and the messages of its hooks are confirmed (ADR-0072)."""

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any, Final

from dramatiq import ActorNotFound, Message
from dramatiq.middleware import Callbacks, GroupCallbacks, Pipelines, Retries, ShutdownNotifications, TimeLimit
from dramatiq.results import Results

from sybline.client.amqp_workers.outages import outlast_outage
from sybline.dramatiq.cancelling import JobCancelled, is_cancelled
from sybline.dramatiq.headers import running_message
from sybline.dramatiq.unsent_links import wrap_link

_WITH_BACKEND: Final = (Results, GroupCallbacks)
_SENDING: Final = (Callbacks, GroupCallbacks, Pipelines, Retries)
_AFTER_CANCEL: Final = (Results, *_SENDING)  # Nothing follows the job, and its orphan gets its result.
log = logging.getLogger(__name__)


class FollowUpError(Exception):
    """The error of a dead letter whose actor has succeeded, but whose callback or successor was not sent."""


class ResultRejectedError(ValueError):
    """The cluster does not take a result, as when it is too large. That fails its job without a retry."""


class JobEnd:
    """Lasts from an actor's end to the hooks after its ack. dramatiq only logs a hook's error, and acks the job."""

    def __init__(self, broker: Any, message: Any, *, has_raised: bool) -> None:
        self.message = message
        self.send_verdict: Callable[[], object] | None = None  # The consumer sets it, instead of sending at once.
        self._broker = broker
        self._has_outcome = not has_raised  # Its result is stored, or that of its retry will be.
        self._keeps_result = False
        self._skipped: tuple[type, ...] = _AFTER_CANCEL if is_cancelled(message) else ()  # Their hooks do not run.
        self._send_error: BaseException | None = None
        # Their hooks come last, so they would interrupt the waits of the others, and fail a job that has succeeded.
        for kind in (TimeLimit, ShutdownNotifications):
            for each in broker.middleware:
                if isinstance(each, kind):
                    kind.after_process_message(each, broker, message)

    def run_hooks(self, signal: str, **kwargs: Any) -> None:
        """Do what `emit_after` does, but wait for a failing backend."""
        for each in reversed(self._broker.middleware):
            keeps_result = signal == "nack" and self._keeps_result and isinstance(each, Results)
            if keeps_result or isinstance(each, self._skipped):
                continue
            hook = partial(self._call, getattr(each, f"after_{signal}"), kwargs)
            try:
                if isinstance(each, _WITH_BACKEND):
                    outlast_outage(hook, self.message.message_id)
                else:
                    hook()
            except JobCancelled:  # The cluster has known it before this worker.
                self._skipped = _AFTER_CANCEL
            except ResultRejectedError as error:
                log.error("The job %s fails: %s", self.message.message_id, error)  # noqa: TRY400 - it has no cause
                self.message.fail()
                self.message.stuff_exception(error)
                self._skipped, kwargs = (Retries,), {"exception": error} if kwargs else {}
            except Exception as error:  # A hook may raise anything.
                log.critical("Unexpected failure in after_%s of %r.", signal, each, exc_info=True)
                if isinstance(each, _SENDING):
                    self._fail(error)

    def _call(self, hook: Callable[..., object], kwargs: dict[str, Any]) -> None:
        try:
            hook(self._broker, self.message, **kwargs)
        except ActorNotFound as error:
            if not isinstance(getattr(hook, "__self__", None), Callbacks) or kwargs.get("exception") is not None:
                raise
            link = Message("", error.message, (self.message.asdict(), kwargs.get("result")), {}, {})
            self._broker.enqueue(wrap_link(self.message, link, None))
        except Exception as error:  # A send may have failed with any error.
            if error is not self._send_error:  # That has failed the job, and is no error of a backend.
                raise

    @contextmanager
    def sending(self, message: Any) -> Iterator[None]:
        """Fail the job if a block cannot send this message, even if its hook catches the error."""
        try:
            yield
        except BaseException as error:  # A time limit or a shutdown also leaves the message unsent.
            log.exception("The job %s could not send %s, so it fails", self.message.message_id, message.actor_name)
            self._send_error = error
            self._fail(error)
            raise
        self._has_outcome |= message.message_id == self.message.message_id

    def finish(self, signal: str) -> None:
        """Run the hooks that follow an ack or a nack, and only then send that."""
        try:
            self.run_hooks(signal)
        finally:
            job_end.set(None)
            running_message.set(None)
            if self.send_verdict is not None:
                self.send_verdict()

    def _fail(self, error: BaseException) -> None:
        message = self.message
        if not message.failed:
            self._keeps_result = self._has_outcome
            message.fail()
        if message._exception is None:
            message.stuff_exception(FollowUpError(f"the actor has succeeded, but a message was not sent: {error!r}"))


job_end: Final[ContextVar[JobEnd | None]] = ContextVar("job_end", default=None)  # Of this thread's job.
