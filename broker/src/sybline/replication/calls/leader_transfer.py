"""Transfers leadership from this member to another.

This happens on an administrator's request (`Administration`), on shutdown, and when the leader's disk is too slow or
too full for the log.
"""

import math
from collections.abc import Callable

import structlog

from sybline import limits
from sybline.replication.calls.leader_route import PeerSender
from sybline.replication.interface import PeerStatus
from sybline.replication.pressure import ClusterAlarms
from sybline.replication.raft.node import RaftNode

log = structlog.get_logger(__name__)


class LeaderTransfer:
    """Chooses the next leader, and starts the transfer."""

    def __init__(self, *, node: RaftNode, wire: PeerSender, pressure: ClusterAlarms, wake: Callable[[], None]) -> None:
        """`pressure` knows which members have a resource alarm. `wake` schedules an engine run."""
        self._node = node
        self._wire = wire
        self._pressure = pressure
        self._wake = wake
        self._next_transfer_s = -math.inf  # earliest time of the next transfer because of the disk

    def followers(self) -> tuple[PeerStatus, ...]:
        """Return this leader's view of its followers; empty on a follower."""
        last = self._node.journal.last
        return tuple(
            PeerStatus(
                member=peer.member,
                match_index=peer.match_index,
                lag_entries=last - peer.match_index,
                last_response_age_s=peer.heard_age_s,
                connected=self._wire.is_connected(peer.member),
                snapshot_sent_bytes=peer.snapshot_sent_bytes,
                snapshot_bytes=peer.snapshot_bytes,
            )
            for peer in self._node.peers()
        )

    def begin(self, target: int | None) -> bool:
        """Start or continue a transfer to `target`, or to the most up-to-date voter. Return False if there is none."""
        if self._node.is_transferring:
            return True
        if target is None:
            connected = self._connected_voters()
            if not connected:
                return False
            target = max(connected, key=lambda peer: (self._is_healthy(peer), peer.match_index)).member
        self._wake()
        return self._node.transfer_leadership(target)

    def transfer_to_better_disk(self) -> None:
        """Transfer leadership to a healthy voter with little lag, preferably one without a resource alarm."""
        now_s = self._node.now_s()
        healthy = filter(self._is_healthy, self._connected_voters())
        fit = [peer for peer in healthy if peer.lag_entries <= limits.CAUGHT_UP_LAG_ENTRIES_MAX]
        if fit and not self._node.is_transferring and now_s >= self._next_transfer_s:
            self._next_transfer_s = now_s + limits.TRANSFER_COOLDOWN_S
            target = max(fit, key=lambda peer: (not self._pressure.alarms_of(peer.member), peer.match_index)).member
            log.warning("leadership_left_to_a_better_disk", target=target)
            self.begin(target)

    def _is_healthy(self, peer: PeerStatus) -> bool:
        return not self._node.health.report_of(peer.member).problems

    def _connected_voters(self) -> list[PeerStatus]:
        voters = self._node.configuration.voters
        return [peer for peer in self.followers() if peer.connected and peer.member in voters]
