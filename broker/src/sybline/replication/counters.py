"""The measurements of replication: counters that telemetry reads, and an observer that replication calls.

`telemetry/member_metrics.py` exports them as metrics.
"""

from dataclasses import dataclass
from typing import Protocol


class Observer(Protocol):
    """Receives replication latencies in seconds, on the event loop."""

    def fsync_seconds(self, seconds: float) -> None:
        """Record the duration of one log write and its fsync."""

    def proposal_seconds(self, seconds: float) -> None:
        """Record a command's latency from `propose` to its reply."""

    def checkpoint_seconds(self, seconds: float) -> None:
        """Record the time taken to write a checkpoint."""


class NoObserver:
    """An `Observer` that discards all measurements."""

    def fsync_seconds(self, seconds: float) -> None: ...

    def proposal_seconds(self, seconds: float) -> None: ...

    def checkpoint_seconds(self, seconds: float) -> None: ...


@dataclass(frozen=True, slots=True)
class StorageUse:
    """A member's disk usage, and the progress of an incoming snapshot."""

    log_segments: int = 0
    cold_files: int = 0
    cold_bytes: int = 0
    # Files that were rewritten without their dead messages, since the start or the last snapshot.
    cold_rewrites: int = 0
    checkpoint_bytes: int = 0
    snapshot_received_bytes: int = 0
    snapshot_bytes: int = 0  # 0 if no snapshot is being received
    damaged_files: int = 0  # Files that wait for their repair.
    repairs: int = 0  # Completed repairs since the start.
    repair_bytes: int = 0  # What peers have sent for them.
    lost_messages: int = 0  # Messages of which no member has a good copy, until they are discarded.
    scrub_age_s: float = 0.0  # The time since the last full pass of the scrubber, or since the first one began.


class Counters:
    """Totals since the start of this process."""

    __slots__ = (
        "apply_errors",
        "entries_applied",
        "forwarded_in",
        "forwarded_out",
        "handshakes_rejected",
        "leader_changes",
        "peer_accept_errors",
        "peer_connections_lost",
        "peer_frames_rejected",
        "peer_stalled",
        "proposals_rejected",
        "snapshots_installed",
        "state_checks",
        "state_divergences",
        "ticks_proposed",
    )

    def __init__(self) -> None:
        self.apply_errors = 0  # commands that hit a bug, and got the reply INTERNAL (C-9)
        self.entries_applied = 0
        self.forwarded_in = 0  # proposals that other members forwarded to this leader
        self.forwarded_out = 0  # own proposals sent to the leader
        self.handshakes_rejected = 0  # in either direction
        self.leader_changes = 0
        self.peer_accept_errors = 0
        self.peer_connections_lost = 0
        self.peer_frames_rejected = 0  # connections closed for a frame that does not parse
        self.peer_stalled = 0  # connections closed because the peer left too much unread
        self.proposals_rejected = 0  # proposals that were definitely not appended here
        self.snapshots_installed = 0
        self.state_checks = 0  # slices that were compared with at least one peer
        self.state_divergences = 0
        self.ticks_proposed = 0
