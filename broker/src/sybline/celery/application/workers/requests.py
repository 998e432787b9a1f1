"""Extends the `Request` class of each task, so that a failed task is a dead letter with its error."""

import traceback
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from functools import partial
from numbers import Number
from typing import Any, Final

from billiard.einfo import ExceptionWithTraceback
from billiard.pool import MaybeEncodingError
from celery import VERSION, signals
from celery.concurrency import solo, thread
from celery.exceptions import Ignore, InvalidTaskError, Reject, Retry, Terminated, TimeLimitExceeded, WorkerLostError
from celery.utils.serialization import UnpickleableExceptionWrapper
from celery.utils.time import timezone
from celery.worker import state
from kombu.asynchronous.timer import to_timestamp

from sybline.amqp_codec.extensions import REDRIVEN_HEADER
from sybline.amqp_codec.properties import UNIQUE_EXPIRES_HEADER
from sybline.celery import patches
from sybline.celery.application.defaults import deletes_failures
from sybline.celery.application.workers import cancelled_runs, given_up, result_guards, result_keys, time_limits
from sybline.celery.channels import is_last_attempt, lease_of
from sybline.celery.exception_chains import chain_of
from sybline.celery.messages import ETA_HEADER
from sybline.celery.mixins import Extension
from sybline.celery.revocations.worker import forget_revocation
from sybline.jobs.endings import Ending
from sybline.util.error_texts import describe_error

_LOST: Final = (WorkerLostError, SystemExit, KeyboardInterrupt)
_NEVER_EXPECTED: Final = (*_LOST, TimeLimitExceeded, MemoryError, MaybeEncodingError, Reject)  # Whatever `throws` has.
# The `JobConsumer` that has received the message. Tests may run several workers in one process.
current_consumer: Final[ContextVar[Any]] = ContextVar("current_consumer")
_is_last_attempt: Final = ContextVar("is_last_attempt", default=False)


class _UnlessLastAttempt:
    """A task's `reject_on_worker_lost`. Other runs of the task may end while one waits for the result backend."""

    def __bool__(self) -> bool:
        return not _is_last_attempt.get()


def _check_late_fields(headers: dict[str, Any], payload: Any, pool: object) -> None:
    """Raise InvalidTaskError for what Celery reads only after the task has a slot, which an error would never free."""
    if isinstance(payload, list) and not isinstance(payload[2], dict | None):  # In protocol 1 it is a dict.
        raise InvalidTaskError("the body of a task must be [args, kwargs, embed], and embed a mapping")
    match headers.get("timelimit") or (None, None):
        case [None | Number(), None | Number()]:
            pass
        case [_, _] if isinstance(pool, solo.TaskPool | thread.TaskPool):  # They ignore time limits.
            pass
        case _:
            raise InvalidTaskError("timelimit must be a pair of time limits, each a number or None")
    stamped, stamps = headers.get("stamped_headers") or [], headers.get("stamps") or {}
    if not (isinstance(stamps, dict) and isinstance(stamped, list) and all(isinstance(each, str) for each in stamped)):
        raise InvalidTaskError("stamped_headers must be a list of names, and stamps a mapping")


class JobRequest(Extension):
    """A mixin for a task's `Request` class, which rejects the message where Celery would ack a failure."""

    _error_text = ""  # Set while Celery handles a failure.
    _is_ack_due = False
    _ack_error = ""  # Why the task has not succeeded, if Celery acks it now.
    _is_ending = False  # Its handlers run in the background.
    _is_killed = False  # Its greenlet was cancelled, and then reports a success. An ack would lose the task.
    id: str
    task: Any
    message: Any
    expires: Any
    acknowledged: bool
    time_start: float | None
    store_errors: bool
    request_dict: dict[str, Any]

    def __init__(self, *values: Any, **options: Any) -> None:
        super().__init__(*values, **options)
        if ETA_HEADER in self.request_dict and not self.request_dict.get("eta"):
            self.request_dict["eta"] = self.request_dict[ETA_HEADER]  # Only the task sees it.
        self.job_consumer = current_consumer.get()
        _check_late_fields(self.request_dict, self.message.payload, self.job_consumer.pool)
        if self._inherited.eta:  # Celery would store the failure of one that is out of range in its loop.
            to_timestamp(timezone.to_system(self._inherited.eta))
        self._job_queue = self.job_consumer.job_queue_of(self.message)
        if (lease := lease_of(self.message)) is not None:
            lease.job = self
        elif self._job_queue and not self.request_dict.get("parent_id"):  # Without a lease, a link has no origin.
            forget_revocation(self)
        result_keys.note_queue(self, self._job_queue)
        if self._job_queue and self.task.acks_late:
            result_keys.note_key(self, self._job_queue)
            cancelled_runs.note_marks(self, self._job_queue)
        time_limits.share_clock(self, self.job_consumer.pool)

    @property
    def has_begun(self) -> bool:
        """Whether the task has started or ended, so that it gets a verdict whatever becomes of its connection."""
        return bool(self.time_start or self._is_ending)

    def revoked(self) -> Any:
        if self._is_ending:  # Celery notes that only after the wait for the result backend.
            return True
        consumer, lease = self.job_consumer, lease_of(self.message)
        if (lease and consumer.resumer.leases.cancellation_of(lease)) or (
            self._job_queue and consumer.revocations.covers(self)
        ):
            state.revoked.add(self.id)
        elif self._job_queue and lease and ("id" in self.message.headers or self.message.properties.get("message_id")):
            # The broker can find this task, and would have sent a notice.
            forget_revocation(self)
        return self._inherited.revoked()

    def _kind_kept_at_expiry(self) -> str:
        """Return what makes this task a dead letter if it has expired, or "" if Celery may delete it."""
        if self.message.headers.get(REDRIVEN_HEADER):
            return "redriven"
        return "unique" if UNIQUE_EXPIRES_HEADER in self.message.headers and not self._inherited.chord else ""

    def _end(self, handle: Callable[[], object], *, stores_result: bool = True) -> Any:
        """Call a handler. If it may wait for the result backend, it and all later ones leave the loop."""
        endings = self.job_consumer.endings
        needs_backend = stores_result and (self.store_errors or given_up.read_dependents(self.message))
        if endings.is_current or not (self._is_ending or needs_backend):
            return handle()
        self._is_ending = True
        state.task_ready(self)  # Otherwise a revocation could end it again, and kill its process's next task.
        endings.submit(partial(self._end_in_background, handle), self.message, has_started=bool(self.time_start))
        return None

    def _end_in_background(self, handle: Callable[[], object]) -> None:
        with ExitStack() as on_error, result_guards.waiting():
            on_error.callback(self.reject, requeue=True)  # The task would keep its slot.
            result_guards.outlast(lambda: self.task.backend, self.id)  # It may connect when it is created.
            handle()
            on_error.pop_all()

    def _announce_revoked(self, *values: Any, **options: Any) -> Any:  # See `patches.REVOKED`.
        return self._end(partial(self._end_as_revoked, *values, **options))

    def _end_as_revoked(self, reason: str, terminated: bool, signum: Any, expired: bool) -> Any:
        if expired and (kind := self._kind_kept_at_expiry()):
            handling = self._holding_ack(
                f"{given_up.REVOKED_TEXT}the {kind} task expired at {self.expires.isoformat()}"
            )
        else:
            handling = self._explaining_ack(f"{given_up.REVOKED_TEXT}{reason}")
        with handling:
            return self._inherited._announce_revoked(reason, terminated, signum, expired)

    def cancel(self, pool: Any, *values: Any, **options: Any) -> Any:
        self._is_killed = bool(pool.is_green and self.time_start)
        return self._inherited.cancel(pool, *values, **options)

    def _announce_cancelled(self, *values: Any, **options: Any) -> Any:  # See `patches.CANCELLED`.
        return self._end(partial(self._inherited._announce_cancelled, *values, **options))

    def on_timeout(self, soft: bool, timeout: float) -> Any:
        if soft:
            return self._inherited.on_timeout(soft, timeout)
        return self._end(partial(self._end_as_overdue, timeout))

    def _end_as_overdue(self, timeout: float) -> Any:
        handling = self._explaining_ack if deletes_failures(self.task, "acks_on_timeout") else self._holding_ack
        with handling(describe_error(TimeLimitExceeded(timeout))):
            return self._inherited.on_timeout(False, timeout)

    def on_failure(self, exc_info: Any, *values: Any, **options: Any) -> Any:
        error = exc_info.exception
        error = error.exc if isinstance(error, ExceptionWithTraceback) else error
        handle = partial(self._end_as_failed, error, exc_info, *values, **options)
        is_stored = options.get("return_ok") and not isinstance(error, (Reject, *_LOST))  # The task has raised it.
        return self._end(handle, stores_result=not (is_stored or isinstance(error, MemoryError)))

    def _end_as_failed(self, error: BaseException, exc_info: Any, *values: Any, **options: Any) -> Any:
        has_succeeded = ", in mark_as_done\n" in chain_of(exc_info) and not options.get("return_ok")
        throws = (not has_succeeded and self.task.throws) or ()  # Celery also takes one class, or None.
        expected = (Ignore, Retry, Terminated, *([throws] if isinstance(throws, type) else throws))
        if isinstance(error, expected) and not isinstance(error, _NEVER_EXPECTED):
            text = "" if isinstance(error, Ignore | Retry) else _describe_failure(error, exc_info)
            with self._explaining_ack(text):
                return self._inherited.on_failure(exc_info, *values, **options)
        setting = "acks_on_timeout" if isinstance(error, TimeLimitExceeded) else "acks_on_failure"
        with self._holding_ack(_describe_failure(error, exc_info)):
            if isinstance(error, MemoryError):  # Celery stops the worker. A requeue would stop the next one too.
                self.reject(requeue=False)
            if isinstance(error, Reject) and self._ends_without_result(error):
                given_up.fail_request(self, error, exc_info)
            if isinstance(error, _LOST):
                has_failed = self._on_process_lost(exc_info, *values, **options)
            else:
                self._inherited.on_failure(exc_info, *values, **options)
                has_failed = True
            if self._is_ack_due and (not has_failed or deletes_failures(self.task, setting)):
                self._send_ack(self._error_text if has_failed else "")
        return None

    def _ends_without_result(self, error: Reject) -> bool:
        """Return whether a `Reject` makes this task a dead letter, and Celery stores nothing."""
        if self.acknowledged or not self._job_queue:
            return False
        if error.requeue:
            return is_last_attempt(self.message)
        return VERSION[:2] < (5, 7) and given_up.stays_pending(self, self._job_queue)

    def _on_process_lost(self, *values: Any, **options: Any) -> bool:
        """Return whether the task has failed for good. Celery may instead find its result, or send a retry."""
        failed = set[str]()

        def on_task_failure(task_id: str, **_: Any) -> None:
            failed.add(task_id)

        with ExitStack() as stack:
            # A temporary queue has no attempt limit, so a requeue could repeat forever.
            is_last = self.job_consumer.uses_amqp and (not self._job_queue or is_last_attempt(self.message))
            if is_last and self.task.reject_on_worker_lost:  # Celery then stores the failure, and calls the errbacks.
                patches.REJECT_ON_WORKER_LOST.apply(self.task, _UnlessLastAttempt())
                stack.callback(_is_last_attempt.reset, _is_last_attempt.set(True))
            signals.task_failure.connect(on_task_failure, weak=False)
            stack.callback(signals.task_failure.disconnect, on_task_failure)
            self._inherited.on_failure(*values, **options)
        if self._is_ack_due and self.id not in failed and self._inherited.chord:  # No later run will count this part.
            given_up.pass_on_success(self.task.app, self.message)
        return self.id in failed

    @contextmanager
    def _holding_ack(self, error_text: str) -> Iterator[None]:
        """Hold back Celery's ack, and reject the message in its place at the end, unless the block has acked it."""
        self._error_text = error_text
        try:
            yield
        finally:
            if self._is_ack_due:
                self.reject(requeue=False)
            self._error_text, self._is_ack_due = "", False

    @contextmanager
    def _explaining_ack(self, error_text: str) -> Iterator[None]:
        """Send an error text with Celery's ack, so that the job history does not show the task as done."""
        self._ack_error = error_text
        try:
            yield
        finally:
            self._ack_error = ""

    def acknowledge(self) -> None:
        if not self._is_killed:
            self._end(self._acknowledge_unless_held, stores_result=False)  # A terminated greenlet reports a success.

    def _acknowledge_unless_held(self) -> None:
        if self._error_text:
            self._is_ack_due = True
        else:
            self._send_ack(self._ack_error)

    def _send_ack(self, error_text: str) -> None:
        if error_text and self._job_queue and not self.acknowledged:
            self.job_consumer.acks.submit(self.job_consumer.mark_failed, self.message, error_text, self._ending)
        self._inherited.acknowledge()

    @property
    def _ending(self) -> Ending:
        return Ending.USUAL if self.time_start else Ending.UNSTARTED

    def send_event(self, type: str, **fields: Any) -> Any:  # noqa: A002 - Celery's name
        if type == "task-rejected" and self._is_ack_due:  # It stands for an ack, and a monitor has counted the failure.
            return None
        return self._inherited.send_event(type, **fields)

    def reject(self, requeue: bool = False) -> None:
        if self._error_text and not self.acknowledged:
            consumer = self.job_consumer
            consumer.acks.submit(consumer.set_error_text, self.message, self._error_text, self._ending)
        self._inherited.reject(requeue=requeue)


def _describe_failure(error: BaseException, exc_info: Any) -> str:
    frames, chain = exc_info.tb, chain_of(exc_info)
    if isinstance(error, Reject) and isinstance(error.reason, BaseException):
        error, chain = error.reason, ""
        if [frame.f_code.co_name for frame, _ in traceback.walk_tb(frames)][-1:] == ["retry"]:
            error = RuntimeError(f"the task's retry could not be sent: {error!r}")
    return describe_error(error.restore() if isinstance(error, UnpickleableExceptionWrapper) else error, frames, chain)
