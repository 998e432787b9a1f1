"""The mark by which readers of results learn that a debounced call was replaced (ADR-0081).

A call that has waited since before the origin in this mark would have started first, unless it was replaced.
"""

from typing import Final

from sybline.v1.results_pb2 import NewResult

REPLACED_TEXT: Final = "replaced by a newer call of this debounced task"


def start_key(unique_key: str) -> str:
    """Return the key of the mark."""
    return f"started:{unique_key}"


def mark_start(queue: str, unique_key: str, origin: int, ttl_ms: int) -> NewResult:
    """Return what a worker stores when it starts a debounced call. The broker keeps the one with the latest origin."""
    return NewResult(queue=queue, key=start_key(unique_key), value=b"%d" % origin, origin=origin, ttl_ms=ttl_ms)
