"""Keeps a cancelled task that runs on from storing or reporting its outcome. Its orphan stores `REVOKED` (ADR-0081).

Only a worker's main process gets notices. It marks the tasks in memory that the processes of its pool have inherited,
so no task has to ask the broker.
"""

import mmap
from hashlib import blake2b
from itertools import cycle
from typing import Any, Final

from celery import states

from sybline.celery.mixins import Extension
from sybline.jobs.cancelling import LINEAGE_HEADER

_MARK_BYTES: Final = 8
_MARKS_MAX: Final = 4_096  # A further one replaces the oldest.
_marks: Final = mmap.mmap(-1, _MARKS_MAX * _MARK_BYTES)
_offsets: Final = cycle(range(0, len(_marks), _MARK_BYTES))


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


class CancelGuard(Extension):
    """A mixin for a result backend."""

    def store_result(self, task_id: str, result: Any, state: str, *values: Any, **options: Any) -> Any:
        if state != states.REVOKED and is_marked(options.get("request"), task_id):
            return result
        return super().store_result(task_id, result, state, *values, **options)  # type: ignore[misc]  # see `extend`

    def mark_as_done(self, task_id: str, *values: Any, **options: Any) -> Any:
        if is_marked(values[1] if values[1:] else options.get("request"), task_id):
            return None
        return super().mark_as_done(task_id, *values, **options)  # type: ignore[misc]  # see `extend`

    def mark_as_failure(self, task_id: str, *values: Any, **options: Any) -> Any:
        if is_marked(options.get("request"), task_id):
            return None
        return super().mark_as_failure(task_id, *values, **options)  # type: ignore[misc]  # see `extend`
