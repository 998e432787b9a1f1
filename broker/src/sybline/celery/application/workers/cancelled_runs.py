"""Keeps a cancelled task that runs on from storing or reporting its outcome. Its orphan stores `REVOKED` (ADR-0081).

Only a worker's main process gets notices. It marks the tasks in memory that the processes of its pool have inherited,
so most tasks need not ask the broker. Those do that no mark can reach: the pool solo reads nothing while a task runs,
a spawned process inherits no memory, and a worker that does not resume has no receipts to match a notice with.
"""

import logging
import mmap
from hashlib import blake2b
from itertools import cycle
from secrets import token_hex
from typing import Any, Final

from amqp import AMQPError
from celery import states
from celery.backends.base import DisabledBackend
from celery.concurrency import solo

from sybline.amqp_codec.extensions import CANCELS_CAPABILITY
from sybline.celery.application.chords import is_in_cluster
from sybline.celery.application.workers.time_limits import stopped_clock
from sybline.celery.channels import lease_of
from sybline.celery.mixins import Extension
from sybline.jobs.cancelling import LINEAGE_HEADER
from sybline.jobs.support import UnsupportedBrokerError

_PROPERTY: Final = "sybline_marks"  # The queue, and the name of the marks.
_ASK_S: Final = 10.0  # This outlasts a failover.
_MARK_BYTES: Final = 8
_MARKS_MAX: Final = 4_096  # A further one replaces the oldest.
_marks: Final = mmap.mmap(-1, _MARKS_MAX * _MARK_BYTES)
_offsets: Final = cycle(range(0, len(_marks), _MARK_BYTES))
_MARKS_NAME: Final = token_hex(8)  # A process has the name of its worker's marks only if it shares them.
log = logging.getLogger(__name__)


def _mark_of(task_id: object, origin: object) -> bytes:
    """A later task with the same id has another origin."""
    return blake2b(f"{origin} {task_id}".encode(errors="replace"), digest_size=_MARK_BYTES).digest()


def mark_cancelled(task_id: str, origin: object) -> None:
    """Tell this process and its children that a received task is cancelled."""
    at = next(_offsets)
    _marks[at : at + _MARK_BYTES] = _mark_of(task_id, origin)


def is_marked(request: Any, task_id: str) -> bool:
    """Return whether a request is that of this task, and its worker has a notice for it."""
    if _marks[:_MARK_BYTES] == bytes(_MARK_BYTES) or getattr(request, "id", None) != task_id:
        return False
    return _marks.find(_mark_of(task_id, getattr(request, LINEAGE_HEADER, None)), 0) >= 0


def note_marks(request: Any, queue: str) -> None:
    """Tell the process that will run an unacked task which marks a notice would reach, if any."""
    message, fields = request.message, request.request_dict
    server = getattr(message.channel.connection, "server_properties", {})
    if "id" in message.headers and server.get("capabilities", {}).get(CANCELS_CAPABILITY):  # It can become an orphan.
        gets_notice = lease_of(message) is not None and not isinstance(request.job_consumer.pool, solo.TaskPool)
        fields["properties"] = {**fields["properties"], _PROPERTY: (queue, _MARKS_NAME if gets_notice else "")}


def ask_unless_noticed(app: Any, request: Any) -> bool:
    """Return whether the broker has cancelled the running task, if no notice could say so. In doubt it has not."""
    queue, marks_name = (request.properties or {}).get(_PROPERTY, ("", _MARKS_NAME))
    if marks_name == _MARKS_NAME:
        return False
    from sybline.client.amqp_workers.results import ResultStore  # These import protobuf, which is slow.
    from sybline.client.amqp_workers.tunnel import CallRejectedError

    try:
        with stopped_clock():
            found = ResultStore(app.amqp.sybline_tunnel, 0).get([request.id], queue=queue, timeout_s=_ASK_S)
    except (ConnectionError, AMQPError, CallRejectedError, UnsupportedBrokerError) as error:
        log.warning("The task %s counts as not cancelled, because the broker has not said: %s", request.id, error)
        return False
    return any(each.status == "cancelled" for each in found.values())


class CancelGuard(Extension):
    """A mixin for a result backend. That of the cluster keeps a cancelled task from its result and its chord itself."""

    app: Any

    def _is_cancelled(self, request: Any, task_id: str, *, may_ask: bool, is_end: bool = True) -> bool:
        if is_marked(request, task_id):
            return True
        running = getattr(self.app.current_worker_task, "request", None) if may_ask else None
        if running is None or request is not running or request.id != task_id:
            return False
        if (is_cancelled := vars(request).get("sybline_is_cancelled")) is None:
            is_cancelled = ask_unless_noticed(self.app, request)
            if is_cancelled or is_end:  # One read decides the links, the outcome and the chord.
                request.sybline_is_cancelled = is_cancelled
        return bool(is_cancelled)

    def store_result(self, task_id: str, result: Any, state: str, *values: Any, **options: Any) -> Any:
        request, is_foreign = options.get("request"), not (is_in_cluster(self) or isinstance(self, DisabledBackend))
        if state != states.REVOKED and self._is_cancelled(request, task_id, may_ask=is_foreign, is_end=False):
            return result
        return super().store_result(task_id, result, state, *values, **options)  # type: ignore[misc]  # see `extend`

    def mark_as_done(self, task_id: str, *values: Any, **options: Any) -> Any:
        request = values[1] if values[1:] else options.get("request")
        if getattr(request, "chord", None) and self._is_cancelled(request, task_id, may_ask=not is_in_cluster(self)):
            return None
        return super().mark_as_done(task_id, *values, **options)  # type: ignore[misc]  # see `extend`

    def mark_as_failure(self, task_id: str, *values: Any, **options: Any) -> Any:
        if self._is_cancelled(options.get("request"), task_id, may_ask=True):
            return None
        return super().mark_as_failure(task_id, *values, **options)  # type: ignore[misc]  # see `extend`
