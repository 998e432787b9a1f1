"""Measures how long this member waits for its disk, and exchanges health reports with its peers (ADR-0037).

A member whose disk is much slower than the others' withdraws: it gives up its leadership and ignores Raft's messages,
because storing a term would block its event loop. This is safe, because to Raft it looks like a network partition.
"""

import math
from collections.abc import Callable
from typing import Final

import structlog

from sybline import limits
from sybline.membership.integrity import Integrity
from sybline.membership.problems import HealthProblem, describe_problems
from sybline.replication.raft.core import RaftCore
from sybline.replication.raft.elections import Elections
from sybline.replication.raft.leadership import Leadership
from sybline.replication.raft.messages import HealthReport
from sybline.replication.raft.quirks import LEADER

log = structlog.get_logger(__name__)

FASTER_FACTOR: Final = 3  # Disks that stall together differ by less, although their probes begin at different times.
LATE_CHECKS: Final = 4  # A longer gap between two checks or reports means that the process did not run.


class DiskTimer:
    """Times the syncs of the log, and probes an idle disk."""

    def __init__(self, core: RaftCore) -> None:
        self._core = core
        self._checked_s = core.now_s()
        self._syncs_ended = 0
        self._idle_s = self._last_wait_s = 0.0
        self.current_wait_s = 0.0  # for the sync in progress

    @property
    def wait_s(self) -> float:
        """Return the duration of the current or the last sync, whichever is longer, so that health does not flap."""
        return max(self.current_wait_s, self._last_wait_s)

    def advance(self, now_s: float) -> None:
        """Update the fsync wait time, and run a test fsync if the disk is idle.

        The time added per call is capped, so that a paused process is not mistaken for a slow disk.
        """
        core = self._core
        passed_s, self._checked_s = min(now_s - self._checked_s, LATE_CHECKS * limits.HEALTH_CHECK_S), now_s
        ended, self._syncs_ended = core.syncs_ended - self._syncs_ended, core.syncs_ended
        if ended:
            self._last_wait_s = self.current_wait_s if ended == 1 else 0.0
            self.current_wait_s = self._idle_s = 0.0
        self._idle_s += passed_s
        if core.is_syncing:
            self.current_wait_s += 0.0 if ended else passed_s
        elif self._last_wait_s or self._idle_s >= limits.DISK_PROBE_S:
            core.flush(probe=True)


class MemberHealth:
    """The part of a Raft node that knows which members are unhealthy, and why."""

    def __init__(self, core: RaftCore, elections: Elections, leadership: Leadership) -> None:
        self._core = core
        self._elections = elections
        self._leadership = leadership
        self.disk = DiskTimer(core)
        self._checks: dict[HealthProblem, Callable[[], bool]] = {}
        self._connected: set[int] = set()
        self._reports: dict[int, tuple[HealthReport, float]] = {}  # by connected peer, with the time of arrival
        self._logged: tuple[str, ...] = ()
        self._stored_bytes = 0
        self.is_withdrawn = False
        self.integrity: Integrity | None = None  # this member's, as measured last
        self.add_check(HealthProblem.DISK_STALLED, lambda: self.disk.wait_s >= limits.DISK_STALLED_S)

    def add_check(self, problem: HealthProblem, is_present: Callable[[], bool]) -> None:
        """Report a problem whenever `is_present` returns True. The function must not block."""
        self._checks[problem] = is_present

    # --- the view ---
    def report_of(self, member: int) -> HealthReport:
        """Return this member's own report, or a peer's latest. It is empty if the peer has sent none."""
        if member == self._core.member:
            problems = tuple(name.value for name, check in self._checks.items() if check())
            return HealthReport(problems, self.disk.wait_s, self.integrity, self._stored_bytes)
        return self._reports[member][0] if member in self._reports else HealthReport()

    @property
    def unready_reason(self) -> str:
        """Return why clients should use another member, or "". A slow disk counts only if peers are faster."""
        is_usable = not (self.is_withdrawn or self.disk.current_wait_s >= limits.DISK_HUNG_S)
        problems = self.report_of(self._core.member).problems
        return describe_problems(each for each in problems if not (is_usable and each == HealthProblem.DISK_STALLED))

    # --- peers ---
    def on_connected(self, peer: int) -> None:
        """Send a health report to a newly connected peer, before any response can make this member look healthy."""
        self._connected.add(peer)
        self._core.post(peer, self.report_of(self._core.member))

    def on_disconnected(self, peer: int) -> None:
        """Forget a peer's report."""
        self._connected.discard(peer)
        self._reports.pop(peer, None)

    def on_report(self, peer: int, report: HealthReport) -> None:
        """Record a peer's report."""
        self._reports[peer] = report, self._core.now_s()

    # --- checking ---
    def check(self) -> None:
        """Measure the disk, report health, and withdraw from Raft or rejoin it.

        Call every HEALTH_CHECK_S; a tick must follow.
        """
        core = self._core
        self.disk.advance(core.now_s())
        self._stored_bytes = core.journal.bytes_total
        report = self.report_of(core.member)
        for peer in sorted(self._connected):
            self._core.post(peer, report)
        self._log_change(report.problems)
        successors = self._find_voters_with_faster_disks()
        was_withdrawn, self.is_withdrawn = self.is_withdrawn, bool(successors)
        if successors and not was_withdrawn:
            log.warning("member_withdrawn", disk_wait_s=round(self.disk.wait_s, 1), faster_members=successors)
            successor = min(successors, key=self._leadership.has_alarm)  # the fastest one without an alarm, if any
            if core.role_number == LEADER and self._leadership.begin_transfer(successor):
                return  # It steps down at the next check, even if the transfer fails.
        if successors:
            self._elections.become_follower(core.term, None)
            core.set_leader(None)

    def _find_voters_with_faster_disks(self) -> list[int]:
        """Return the voters with much faster disks, fastest first, if this member should withdraw in their favour."""
        core = self._core
        wait_s = self.disk.wait_s if self.is_withdrawn else self.disk.current_wait_s
        if wait_s < limits.DISK_STALLED_S:
            return []
        faster = [peer for peer in core.voting_peers if FASTER_FACTOR * self._disk_latency_of(peer) < wait_s]
        is_hung = self.disk.current_wait_s >= limits.DISK_HUNG_S
        return sorted(faster, key=self._disk_latency_of) if is_hung or core.is_quorum(faster) else []

    def _disk_latency_of(self, peer: int) -> float:
        """Return a peer's fsync latency, or inf if its report is missing, stale or shows another problem."""
        report, arrived_s = self._reports.get(peer, (HealthReport(), -math.inf))
        is_fresh = self._core.now_s() - arrived_s <= LATE_CHECKS * limits.HEALTH_CHECK_S
        return report.disk_wait_s if is_fresh and set(report.problems) <= {HealthProblem.DISK_STALLED} else math.inf

    def _log_change(self, problems: tuple[str, ...]) -> None:
        if problems != self._logged:
            self._logged = problems
            if problems:
                log.warning("member_unhealthy", problems=list(problems), reason=describe_problems(problems))
            else:
                log.info("member_healthy")
