"""The batch of a thread or greenlet: which tasks join it, and what becomes of each (ADR-0059)."""

import os
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from contextvars import ContextVar
from typing import Any

from celery.utils.threads import get_ident
from kombu.exceptions import OperationalError

from sybline.celery.application.connections import as_kombu_error, close_in_time, new_send
from sybline.celery.application.senders.outgoing import OutgoingTask
from sybline.celery.application.senders.pipeline import Pipeline, can_pipeline, needs_own_channel, serialize
from sybline.celery.application.workers.time_limits import stopped_clock
from sybline.celery.batch_report import BatchReport, BatchTask
from sybline.celery.channels import uses_amqp

_batches: ContextVar[tuple["OpenBatch", ...]] = ContextVar("batches", default=())


class OpenBatch:
    """Sends tasks with one producer. After its first error it sends nothing more, which bounds its report."""

    def __init__(self, app: Any, producer: Any, timeout_s: float | None, *, is_group: bool) -> None:
        self.app, self.producer, self._is_group = app, producer, is_group
        self.report = BatchReport()
        self.dropped_from_groups: set[str] = set()  # Task ids, until their group has marked its results.
        self.owner: object = _caller()
        self.required_header = ""  # If it is set, tasks without this header are sent singly.
        self._pipeline = Pipeline(producer, app.amqp.sybline_producers, timeout_s)
        self._process = os.getpid()
        self._open: dict[int, OutgoingTask] = {}
        self._unrevoked: deque[OutgoingTask] = deque()
        self._is_pipelined = can_pipeline(producer.connection)
        self._has_confirms = self._is_pipelined or not uses_amqp(producer.connection)
        self.error: BaseException | None = None

    def add(self, task: OutgoingTask, send_alone: Callable[[], None]) -> None:
        """Publish a task. `send_alone` does that with the producer that Celery has chosen, and waits."""
        # For a callback, Celery 5.7 turns kombu's retries off, and would itself repeat only the latest task.
        if not task.options.get("retry"):
            task.options["retry"] = task.call.get("retry", self.app.conf.task_publish_retry)
        if is_pipelined := self._can_pipeline(task):
            serialize(task)
        with self.sending():
            task.position, self._open[self.report.sent] = self.report.sent, task
            self.report.sent += 1
            if is_pipelined:
                self._pipeline.add(task)
            else:
                self._pipeline.flush()
                send_alone()
                self._count(task)
        if not self._is_group:  # A group may hold the pool's only producer, which `rpc://` needs for this.
            self.revoke_duplicates()

    def _can_pipeline(self, task: OutgoingTask) -> bool:
        if any(task.call.get(name) not in (None, self.producer) for name in ("producer", "publisher", "connection")):
            return False
        return self._is_pipelined and not needs_own_channel(task)

    def flush(self) -> None:
        """Wait for all confirms, or raise the error of the batch."""
        connection = self.producer.connection
        if self._process != os.getpid():  # A forked child is leaving the block. The tasks are its parent's.
            return
        continues_job = any(each.waits_for_room for each in self._open.values())
        clock = stopped_clock() if continues_job else nullcontext()
        with new_send(connection.transport_options, continues_job=continues_job), clock, self.sending():
            try:
                self._pipeline.flush()
            except (*connection.recoverable_connection_errors, *connection.recoverable_channel_errors) as error:
                raise OperationalError(str(error)) from error  # As Celery does for a single call.

    def revoke_duplicates(self) -> None:
        while self._unrevoked:
            self._unrevoked.popleft().revoke(self.app)

    @contextmanager
    def sending(self) -> Iterator[None]:
        """Count the confirms that arrive during a block. If it raises, give up the batch without waiting."""
        if self.error is not None:
            raise self.error.with_traceback(None)
        try:
            with as_kombu_error():
                yield
                while self._pipeline.confirmed:
                    self._count(task := self._pipeline.confirmed.popleft())
                    if task.send_event is not None and task.state == "stored":
                        task.send_event(self.producer)
        except BaseException as error:  # After Ctrl-C too, the connection may be in the middle of a frame.
            self._fail(error)
            raise

    def _count(self, task: OutgoingTask) -> None:
        del self._open[task.position]
        if task.state == "stored":
            self.report.stored += self._has_confirms
            return
        self.report.duplicates += 1
        self._unrevoked.append(task)
        if task.result is not None and (result := task.result()) is not None:
            result.is_duplicate = True
        if task.call.get("group_id"):
            self.dropped_from_groups.add(task.id)

    def _fail(self, error: BaseException) -> None:
        self.error = error
        for task in list(self._open.values()):
            if task.state in ("stored", "duplicate"):
                self._count(task)
            else:
                listed = self.report.unconfirmed if task.state == "unconfirmed" else self.report.rejected
                listed.append(BatchTask(task.position, task.id, task.name))
        self._pipeline.abort()

    @contextmanager
    def block(self) -> Iterator[None]:
        """Wait for all confirms at the end of a block, even if it raises."""
        try:
            yield
        except BaseException as error:  # Whatever ends the block, its earlier tasks need their confirms.
            if self.error is None or self.error not in (error, error.__cause__):
                self.flush()  # Its error wins: after Celery's `Retry`, a worker would ack a task whose retry is lost.
            raise
        self.flush()


def _caller() -> object:
    """Identify the thread or greenlet. Another one, or a forked process, may have a copy of its context."""
    return os.getpid(), get_ident()


def _own_batches() -> list[OpenBatch]:
    return [each for each in _batches.get() if each.owner == _caller()]


def find_batch(app: Any) -> OpenBatch | None:
    """Return the caller's open batch for an application, or for a proxy of it."""
    return next((each for each in _own_batches() if each.app.amqp is app.amqp), None)


def batch_of(app: Any, task: OutgoingTask) -> OpenBatch | None:
    """Return the batch that a task joins."""
    batch = find_batch(app) if _batches.get() else None
    return batch if batch and (not batch.required_header or batch.required_header in task.options["headers"]) else None


def flush_batches() -> None:
    """Make sure that each task of the caller's batches will get a result, or raise."""
    for each in _own_batches():
        each.flush()
        each.revoke_duplicates()


@contextmanager
def open_batch(
    app: Any, *, is_group: bool = False, producer: Any = None, timeout_s: float | None = None
) -> Iterator[OpenBatch]:
    """Join the caller's batch, or begin one."""
    if (outer := find_batch(app)) is not None:
        with outer.block():
            yield outer
        return
    with ExitStack() as last, app.producer_or_acquire(producer) if is_group else _own_producer(app) as acquired:
        batch = OpenBatch(app, acquired, timeout_s, is_group=is_group)
        token = _batches.set((*_batches.get(), batch))
        try:
            with batch.block():
                yield batch
        except BaseException as error:  # Any error gets the report, so that the caller knows what was stored.
            vars(error)["batch_report"] = batch.report
            raise
        finally:
            batch.owner = None
            _batches.reset(token)
            if not batch.report.unconfirmed:  # Otherwise `rpc://` would wait for the same broker.
                last.callback(batch.revoke_duplicates)


@contextmanager
def _own_producer(app: Any) -> Iterator[Any]:
    """Yield a producer outside the pool. Code in the block may wait for the pool, or for a thread that does."""
    with app.connection_for_write() as connection:
        try:
            yield app.amqp.Producer(connection, auto_declare=False)
        finally:
            close_in_time(connection)
