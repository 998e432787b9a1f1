"""Tracks the wall clocks of this member's peers (L-10).

Every member reports its wall clock to each peer, as the first message of a connection and then once a second. A new
leader therefore knows the clocks of the majority that elected it before it appends a command.
"""

import math
from collections.abc import Callable, Iterable
from typing import Final

from sybline import limits
from sybline.clock import Clock
from sybline.membership import quorums
from sybline.replication.interface import Membership, MemberView
from sybline.replication.raft.messages import ClockReport

REPORT_INTERVAL_S: Final = 1.0


class PeerClocks:
    """Sends and receives clock reports."""

    def __init__(self, *, clock: Clock, send: Callable[[int, ClockReport], object]) -> None:
        self._clock = clock
        self._send = send
        # Each peer's wall clock minus the local monotonic clock, so that a step of the local wall clock shows at once.
        self._bases_ms: dict[int, int] = {}
        self._next_report_s = -math.inf

    def report_to(self, peer: int) -> None:
        """Send this member's wall clock to a peer."""
        self._send(peer, ClockReport(self._clock.wall_ms()))

    def report_if_due(self, now_s: float, peers: Iterable[int]) -> None:
        """Send this member's wall clock to the peers if due. Heartbeats trigger this often enough without a timer."""
        if now_s >= self._next_report_s:
            self._next_report_s = now_s + REPORT_INTERVAL_S
            for peer in peers:
                self.report_to(peer)

    def on_report(self, peer: int, report: ClockReport) -> None:
        """Record a peer's wall clock."""
        self._bases_ms[peer] = report.wall_ms - self._monotonic_ms()

    def forget(self, peer: int) -> None:
        """Forget the clock of a peer that has disconnected."""
        self._bases_ms.pop(peer, None)

    def skews_ms(self) -> dict[int, int]:
        """Return how far each peer's wall clock is ahead of this member's, minus the report's network delay."""
        own_base_ms = self._clock.wall_ms() - self._monotonic_ms()
        return {peer: base_ms - own_base_ms for peer, base_ms in self._bases_ms.items()}

    def _monotonic_ms(self) -> int:
        return int(self._clock.monotonic_s() * 1000)


def is_skew_tolerable(skew_ms: int | None) -> bool:
    """Return whether a peer's clock skew is known and within the tolerance."""
    return skew_ms is not None and abs(skew_ms) <= limits.CLOCK_SKEW_MS_MAX


def describe_skew(view: Membership) -> str:
    """Return a warning about members whose clocks differ from that of `view.member`, or "" if none do."""
    skewed = [
        _describe_member_skew(each, each.clock_skew_ms)
        for each in view.members
        if each.clock_skew_ms is not None and not is_skew_tolerable(each.clock_skew_ms)
    ]
    if not skewed:
        return ""
    voters = [each for each in view.members if each.info.voter]
    is_confirmed = sum(is_skew_tolerable(each.clock_skew_ms) for each in voters) >= quorums.majority_of(len(voters))
    effect = (
        "" if is_confirmed or view.member != view.leader else ", so the leader does not correct the cluster's clock"
    )
    return f"compared with member {view.member}, {', '.join(skewed)}{effect}; synchronise the clocks with NTP"


def _describe_member_skew(member: MemberView, skew_ms: int) -> str:
    name = f" ({member.info.name})" if member.info.name else ""
    return f"member {member.info.id}{name} is {abs(skew_ms) / 1000:,.0f} s {'ahead' if skew_ms > 0 else 'behind'}"
