"""Decides whether the cluster accepts publishes now, for both publish APIs."""

from typing import Final

from sybline.replication.interface import ReplicatedLog
from sybline.replication.pressure import Resource
from sybline.service.errors import CallError, call_error

_NEW_RETRY_S: Final = 1.0
_NEW_TEXT: Final = "nothing was done: this cluster is new, and takes messages once it has {} voting members"
_SHORTAGE_RETRY_S: Final = 10.0
_SHORTAGE_TEXTS: Final = {
    Resource.DISK: "disk is almost full on member {}",
    Resource.MEMORY: "memory is almost full on member {}",
}


def find_publish_blocker(log: ReplicatedLog) -> CallError | None:
    """Return the error that blocks publishes now, or None. Consumers are never blocked.

    A new cluster waits for its voters. Later, the leader or too many members may have a disk or memory alarm (Z-5).
    """
    awaited = log.voters_awaited()
    if awaited:
        return call_error("UNAVAILABLE", _NEW_TEXT, awaited, reason="TOO_FEW_VOTERS", retry_after_s=_NEW_RETRY_S)
    shortage = log.shortage()
    if shortage is None:
        return None
    return call_error(
        "RESOURCE_EXHAUSTED",
        _SHORTAGE_TEXTS[shortage.resource],
        shortage.member,
        reason=f"{shortage.resource.name}_FULL",
        retry_after_s=_SHORTAGE_RETRY_S,
        facts={"member": shortage.member},
    )
