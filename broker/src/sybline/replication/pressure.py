"""Tracks the disk and memory alarms of all members, and decides whether they block publishes (Z-5).

Members report their resource alarms to each other, and each member decides locally. This module does no I/O.
"""

import math
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field, replace
from enum import Enum

from sybline import limits
from sybline.membership import quorums
from sybline.util.memory_budget import IDLE_BYTES, MAPPED_FILES_BYTES


class Resource(Enum):
    """A resource whose alarm blocks publishes. With several alarms, the error names the first in this order."""

    DISK = "disk"
    MEMORY = "memory"


@dataclass(frozen=True, slots=True)
class ResourceAlarm:
    """The resource alarm that blocks publishes."""

    member: int
    resource: Resource
    hides_memory: bool = field(default=False, compare=False)  # The member has a memory alarm beside that of its disk.

    @property
    def includes_memory(self) -> bool:
        return self.hides_memory or self.resource is Resource.MEMORY


@dataclass(frozen=True, slots=True)
class Watermarks:
    """The disk and memory alarm thresholds. Alarms clear with hysteresis, so that they do not flap."""

    disk_low_bytes: int = limits.DISK_LOW_MARK_BYTES_DEFAULT
    disk_low_ratio: float = limits.DISK_LOW_MARK_RATIO_DEFAULT
    memory_high_bytes: int = 0  # 0 disables the memory alarm
    memory_high_ratio: float | None = None  # If set, `memory_high_bytes` follows the memory limit at this ratio.

    @property
    def counts_mapped_files(self) -> bool:
        """Return whether mapped files count as used. The kernel drops them before it enforces the memory limit."""
        return self.memory_high_ratio is None

    @property
    def memory_spare_bytes(self) -> int:
        """Return the memory between an idle member and the watermark."""
        return max(0, self.memory_high_bytes - IDLE_BYTES - (MAPPED_FILES_BYTES if self.counts_mapped_files else 0))

    def for_memory_limit(self, limit_bytes: int) -> "Watermarks":
        """Return the watermarks that apply under a memory limit."""
        ratio = self.memory_high_ratio
        return self if ratio is None else replace(self, memory_high_bytes=int(limit_bytes * ratio))

    def disk_low_mark_bytes(self, total_bytes: int) -> int:
        """Return the free-space alarm threshold for a disk: the lower of the absolute and the relative watermark."""
        return min(self.disk_low_bytes, int(total_bytes * self.disk_low_ratio))

    def is_disk_low(self, *, free_bytes: int, total_bytes: int, was_low: bool) -> bool:
        """Return whether a disk counts as almost full."""
        mark = self.disk_low_mark_bytes(total_bytes)
        return free_bytes < (int(mark * limits.DISK_RECOVERED_FACTOR) if was_low else mark)

    def is_memory_high(self, resident_bytes: int, *, was_high: bool) -> bool:
        """Return whether memory usage is above the high watermark, with hysteresis if `was_high`."""
        mark = self.memory_high_bytes
        if not mark:
            return False
        return resident_bytes > (int(mark * limits.MEMORY_RECOVERED_FACTOR) if was_high else mark)


class ClusterAlarms:
    """The resource alarms of all members, as far as this member knows."""

    __slots__ = ("_alarms", "_headrooms", "_members", "_quorum", "_reports")

    def __init__(self, members: frozenset[int]) -> None:
        self._members = members
        self._quorum = quorums.majority_of(len(members))
        self._alarms: dict[int, AbstractSet[Resource]] = {}  # only members with an active alarm
        self._reports: dict[int, AbstractSet[Resource]] = {}  # this member's and those of connected peers, learners too
        self._headrooms: dict[int, float] = {}

    def set_members(self, members: frozenset[int]) -> None:
        """Set the members whose alarms count, and forget those of all others."""
        self._members = members
        self._quorum = quorums.majority_of(len(members))
        for member in self._alarms.keys() - members:
            del self._alarms[member]
        for member in self._headrooms.keys() - members:
            del self._headrooms[member]

    def record_alarms(self, member: int, alarms: AbstractSet[Resource]) -> None:
        """Record the active alarms that a member reports."""
        self._reports[member] = alarms
        if alarms and member in self._members:
            self._alarms[member] = alarms
        else:
            self._alarms.pop(member, None)

    def on_disconnected(self, member: int) -> None:
        """Forget a peer's report, because it may return with other alarms. Its alarms count until it reports again."""
        self._reports.pop(member, None)

    def record_headroom(self, member: int, headroom: float) -> None:
        """Record a member's free disk space, as a multiple of its low watermark."""
        if member in self._members:
            self._headrooms[member] = headroom

    def disk_headroom(self, leader: int) -> float:
        """Return how far the cluster is from a blocking disk alarm, as free space divided by the low watermark.

        This is the lowest ratio among the leader and the quorum of members with the highest ratios.
        """
        headrooms = sorted((self._headrooms.get(member, math.inf) for member in self._members), reverse=True)
        return min([self._headrooms.get(leader, math.inf), *headrooms[: self._quorum]])

    def report_of(self, member: int) -> tuple[str, ...] | None:
        """Return the names of a member's alarms, or None if it has not reported since it connected."""
        alarms = self._reports.get(member)
        return None if alarms is None else tuple(each.value for each in Resource if each in alarms)

    def is_free_of_alarms(self, member: int) -> bool:
        """Return whether a member has reported that it has no alarm."""
        return self.report_of(member) == ()

    def has_alarm(self, member: int) -> bool:
        """Return whether a voter's last report had an alarm."""
        return member in self._alarms

    def resource_alarm(self, leader: int | None) -> ResourceAlarm | None:
        """Return the resource alarm that blocks publishes, or None if there is none.

        Publishes are blocked when the leader has an alarm, or when the members without one are fewer than a quorum.
        """
        if leader is not None and leader in self._alarms:
            return self._first_alarm_of(leader)
        if len(self._members) - len(self._alarms) < self._quorum and self._alarms:
            return self._first_alarm_of(min(self._alarms))
        return None

    def _first_alarm_of(self, member: int) -> ResourceAlarm:
        alarms = self._alarms[member]
        return ResourceAlarm(member, next(each for each in Resource if each in alarms), len(alarms) > 1)
