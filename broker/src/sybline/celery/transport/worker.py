"""Patches Celery workers that use Sybline, for behaviour that kombu's transport interface cannot change.

Workers with another broker are not affected. The patches address these problems:

- Celery starts Mingle and Gossip only for the transports that it knows. Without Mingle, a new worker does not learn
  which tasks are revoked.
- A malformed message raises in Celery's handlers and ends the worker. Its redelivery ends the next worker too.
- Without `acks_late`, Celery acks only after the task has begun. It also starts tasks whose lease has expired.
- Celery rejects a failed task without saying why.
"""

import logging
import re
from collections import deque
from collections.abc import Callable, Mapping
from functools import cache, partial
from typing import Any, Final

from billiard.einfo import ExceptionWithTraceback
from celery import bootsteps, signals
from kombu.exceptions import ContentDisallowed, DecodeError

from sybline.celery import used_names
from sybline.celery.envelope import MALFORMED
from sybline.celery.events import EventBatching
from sybline.celery.exception_chains import chain_of, keep_chain
from sybline.celery.mixins import with_mixin
from sybline.celery.transport.channel import SyblineChannel
from sybline.celery.transport.leases import Lease
from sybline.util.error_texts import describe_error

# Pools that call `accept_callback` and then the task, in one thread of the worker's process.
_IN_PROCESS_POOLS: Final = {f"celery.concurrency.{name}" for name in ("solo", "thread", "gevent", "eventlet")}
_RESUME_WAIT_S: Final = 0.2  # How long a task that waits for a resume blocks the worker at a time.
log = logging.getLogger(__name__)


def patch_workers_on_init() -> None:
    """Patch workers on `worker_init`. A worker loads its transport, which calls this, before it sends that signal."""
    signals.worker_init.connect(_on_worker_init)


def _on_worker_init(sender: Any, **_: Any) -> None:
    with sender.app.connection_for_read() as connection:
        if connection.transport.driver_type == "sybline":
            sender.app.steps["worker"].add(SyblineWorker)
            sender.app.steps["consumer"].add(SyblineStep)
            sender.stats = partial(_mask_failover_urls, sender.stats)


class SyblineWorker(bootsteps.Step):  # type: ignore[misc]  # celery is not checked
    """Extends Celery's consumer. A pool may replace functions that its modules bind, so it imports them after that."""

    requires = ("celery.worker.components:Pool",)

    def create(self, worker: Any) -> None:
        from celery.worker.consumer import Gossip, Mingle

        used_names.check("transport's worker")
        Mingle.compatible_transports.add("sybline")
        Gossip.compatible_transports.add("sybline")
        worker.consumer_cls = with_mixin(worker.consumer_cls, EventBatching)
        if worker.app.conf.broker_transport_options.get("send_exceptions", True):
            _note_errors_of_tasks()


def _mask_failover_urls(stats: Callable[[], dict[str, Any]]) -> dict[str, Any]:
    """Return the worker's statistics without the passwords that Celery 5.6 leaves in its failover URLs."""
    shown = stats()
    broker = shown.get("broker")
    if isinstance(broker, dict):
        broker["alternates"] = [re.sub(r"(://[^:]*):.*@", r"\1:**@", url) for url in broker["alternates"]]
    return shown


class SyblineStep(bootsteps.Step):  # type: ignore[misc]  # celery is not checked
    """Makes a worker reject malformed messages and check a task's lease before starting it."""

    requires = ("celery.worker.consumer.gossip:Gossip",)

    def __init__(self, consumer: Any, **options: Any) -> None:
        super().__init__(consumer, **options)
        create_task_handler = consumer.create_task_handler
        consumer.create_task_handler = lambda: partial(
            _handle_or_reject_malformed, partial(_handle_task, create_task_handler())
        )
        consumer.on_decode_error = partial(_reject_undecodable, consumer.on_decode_error)
        gossip = consumer.gossip
        gossip.get_consumers = partial(_build_guarded_consumers, gossip.get_consumers)
        pool = consumer.pool
        if _IN_PROCESS_POOLS & {kind.__module__ for kind in type(pool).__mro__}:
            pool.on_apply = partial(_submit_with_lease_check, pool.on_apply)
        else:
            pool.on_start = partial(_start_prefork, pool, pool.on_start)


# --- malformed messages ---
def _handle_or_reject_malformed(handle: Callable[[Any], object], message: Any) -> None:
    try:
        handle(message)
    except MALFORMED as error:
        _reject_malformed(message, error)


def _reject_malformed(message: Any, error: BaseException) -> None:
    origin = message.delivery_info.get("routing_key")
    log.error("Rejecting a malformed message (routing key %.100r): %.300r", origin, error, exc_info=error)
    message.channel.basic_reject(message.delivery_tag)


def _build_guarded_consumers(get_consumers: Callable[[Any], list[Any]], channel: Any) -> list[Any]:
    consumers = get_consumers(channel)
    for consumer in consumers:
        consumer.on_message = partial(_handle_or_reject_malformed, consumer.on_message)
        consumer.on_decode_error = _reject_malformed
    return consumers


def _reject_undecodable(log_and_ack: Callable[[Any, Exception], None], message: Any, error: Exception) -> None:
    """Reject an undecodable message so that it can be dead-lettered, before Celery's handler logs and acks it."""
    transport = message.channel.connection
    if transport.client.transport_options.get("send_exceptions", True):
        transport.link.set_error_text(message, describe_error(error))
    message.channel.basic_reject(message.delivery_tag)
    _handle_or_reject_malformed(lambda _: log_and_ack(message, error), message)


def _handle_task(handle: Callable[[Any], object], message: Any) -> None:
    try:
        payload = message.payload
    except ContentDisallowed, DecodeError:
        pass  # Celery's handler reports these
    else:
        _check_task(message.headers, payload)
    handle(message)


def _check_task(headers: Mapping[str, Any], payload: Any) -> None:
    """Raise ValueError for invalid fields that Celery would read only later, where an error would end the worker."""
    fields = {**payload, **headers} if isinstance(payload, Mapping) else headers  # protocol 1 has them in the body
    if "task" not in fields:
        return  # Celery rejects it
    is_protocol_1 = isinstance(payload, Mapping) and ("args" in payload or "task" not in headers)
    match payload:
        case [_, _, Mapping() | None]:
            pass
        case _ if not is_protocol_1:
            raise ValueError("the body of a task must be [args, kwargs, embed]")
    match fields.get("timelimit"):
        case None | [None | int() | float(), None | int() | float()]:
            pass
        case _:
            raise ValueError("timelimit must be a pair of time limits, each a number or None")
    stamped, stamps = fields.get("stamped_headers") or [], fields.get("stamps") or {}
    if not (isinstance(stamps, Mapping) and all(isinstance(name, str) for name in stamped)):
        raise ValueError("stamped_headers must be a list of names, and stamps a mapping")


# --- the failure of a task ---
@cache  # The class is patched once.
def _note_errors_of_tasks() -> None:
    """Note a failed task's exception on its lease, for the reject that `Request.on_failure` may send."""
    from celery.worker.request import Request

    on_failure = Request.on_failure

    def note_and_fail(request: Any, exc_info: Any, *args: Any, **options: Any) -> Any:
        if (lease := _lease_of(request)) is not None:
            error = exc_info.exception
            error = error.exc if isinstance(error, ExceptionWithTraceback) else error
            lease.error = (
                describe_error(error, exc_info.tb, chain_of(exc_info)) if isinstance(error, BaseException) else ""
            )
        return on_failure(request, exc_info, *args, **options)

    Request.on_failure = note_and_fail
    signals.task_failure.connect(keep_chain)


# --- the start of a task ---
def _lease_of(request: Any) -> Lease | None:
    """Return the lease of a task, or None if it is acked already, as in a queue with `no_ack`."""
    channel = request.message.channel
    lease = channel.unacked.get(request.message.delivery_tag) if isinstance(channel, SyblineChannel) else None
    return lease if isinstance(lease, Lease) else None


def _is_lease_known(request: Any) -> bool:
    """Wait briefly for a consumer that has lost its member, and return whether it knows if it still has the task."""
    lease = _lease_of(request)
    return lease is None or lease.wait_until_known(_RESUME_WAIT_S)


def _may_start(request: Any, *, may_ack: bool = True) -> bool:
    """Return whether a task may start. If not, its message is redelivered.

    The message is acked first. With `acks_late`, or without `may_ack`, only its lease is checked.
    """
    from celery.worker import state

    if (lease := _lease_of(request)) is None:
        return True
    while not _is_lease_known(request):
        if state.should_stop is not None or state.should_terminate is not None:  # An exit status may be 0.
            state.task_ready(request)
            return False
    if request.task.acks_late or not may_ack:
        # A rate-limited task would wait for its next turn just as long, and never run.
        may_start = lease.check_before_start(may_requeue=not request.task.rate_limit)
    else:
        may_start = lease.ack_before_start()
    if not may_start:
        request.message.channel.unacked.pop(request.message.delivery_tag, None)
        text = "Task %s[%s] lost its lease or waited too long in this worker, and is delivered again"
        log.warning(text, request.name, request.id)
        state.task_ready(request)
    return may_start


def _task_request_of(accept_callback: Any) -> Any:
    """Return the request that a job of the pool belongs to, or None if the job is not a task."""
    request = getattr(accept_callback, "__self__", None)
    return request if hasattr(request, "message") else None


def _submit_with_lease_check(apply: Callable[..., Any], target: Callable[..., Any], *args: Any, **options: Any) -> Any:
    """Submit a task to an in-process pool, wrapped so that it runs only if `_may_start` allows it at that time."""
    request = _task_request_of(options.get("accept_callback"))
    if request is None:
        return apply(target, *args, **options)
    on_accepted, on_done = options["accept_callback"], options["callback"]
    is_started = False

    def accept(*values: Any) -> None:
        nonlocal is_started
        is_started = _may_start(request)
        if is_started:
            on_accepted(*values)

    def run(*values: Any, **named: Any) -> Any:
        return target(*values, **named) if is_started else None

    def finish(result: Any) -> None:
        if is_started:
            on_done(result)

    return apply(run, *args, **{**options, "accept_callback": accept, "callback": finish})


def _start_prefork(pool: Any, start: Callable[[], None]) -> None:
    start()
    if hasattr(pool._pool, "outbound_buffer"):
        pool._pool.outbound_buffer = _OutboundJobs(pool._pool)
    else:
        log.warning("This pool may start a task before its ack is stored, or after its lease has expired")


class _OutboundJobs(deque[Any]):
    """A prefork pool's job buffer, which calls `_may_start` just before a job is sent to a child process.

    Acking any earlier would lose tasks, because a worker that shuts down discards this buffer.
    """

    def __init__(self, pool: Any) -> None:
        super().__init__()
        self._pool = pool

    def popleft(self) -> Any:
        while True:
            job = super().popleft()
            request = _task_request_of(job._accept_callback)
            if request is None or job._accepted or hasattr(job, "passed_lease_check"):  # back from a child that died
                return job
            if not _is_lease_known(request):  # The pool asks again, and meanwhile enforces time limits.
                self.appendleft(job)
                raise IndexError("no job may start yet")
            may_ack = not (request.task.acks_late or self._may_child_be_exiting())
            if _may_start(request, may_ack=may_ack):
                job.passed_lease_check = True
                if may_ack:
                    # A shutdown discards jobs that no child has accepted yet. This one runs anyway, and its child
                    # would wait for 30 s for the pool to read the result.
                    job.discard = lambda: None
                return job
            job.discard()
            self._pool._putlock.release()

    def _may_child_be_exiting(self) -> bool:
        """Return whether a child may be exiting at its task or memory limit, so a job sent to it might not run."""
        pool = self._pool
        tasks_max = 1 if pool._max_memory_per_child else pool._maxtasksperchild
        return bool(tasks_max) and any(done.value >= tasks_max for done in pool._on_ready_counters.values())
