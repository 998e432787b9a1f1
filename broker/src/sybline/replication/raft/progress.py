"""What the leader knows about one follower: what it has on disk, and what is in flight to it."""

import math
from collections import deque
from dataclasses import dataclass
from enum import Enum

import structlog

from sybline import limits
from sybline.replication.raft.snapshot_transfer import SnapshotTransfer

log = structlog.get_logger(__name__)


class Mode(Enum):
    """The replication mode for a follower: probe, replicate or snapshot (rule 8)."""

    PROBE = "probe"  # one message in flight, and only its response counts
    REPLICATE = "replicate"  # a window of messages in flight
    INSTALL = "install"  # a snapshot; without a transfer, the leader is asking for its base


@dataclass(frozen=True, slots=True)
class PeerProgress:
    """The leader's view of one follower."""

    member: int
    match_index: int
    heard_age_s: float
    snapshot_sent_bytes: int
    snapshot_bytes: int  # 0 if no snapshot is being sent to it


class Progress:
    """A follower's replication progress. The match index decreases only if the follower's disk was rolled back."""

    __slots__ = (
        "acked_s",
        "commit_sent",
        "demand_heard_s",
        "demand_served_s",
        "demanded_index",
        "due_s",
        "had_snapshot",
        "heard_s",
        "in_flight",
        "in_flight_bytes",
        "is_reported",
        "large_until_s",
        "match",
        "mode",
        "next",
        "notice_can_wait",
        "paused_until_s",
        "resume_until_s",
        "round",
        "sent_s",
        "transfer",
    )

    def __init__(self, next_index: int, now_s: float) -> None:
        self.match = 0
        self.next = next_index
        self.mode = Mode.PROBE
        self.due_s = 0.0  # when the next message is sent at the latest
        self.sent_s = now_s  # when the oldest unacknowledged message was sent
        self.acked_s = now_s  # when `match` last advanced
        self.heard_s = now_s  # when the newest acknowledged heartbeat round began
        self.round = 0  # newest acknowledged heartbeat round
        self.commit_sent = 0
        self.notice_can_wait = False  # no caller at that member waits for a commit, as of its last response
        self.transfer: SnapshotTransfer | None = None
        self.had_snapshot = False  # whether this leader has begun a transfer to it
        self.demanded_index = 0  # while its `FullSnapshotRequest` is served: the last entry that it was sent
        self.demand_heard_s = self.demand_served_s = -math.inf
        self.resume_until_s = 0.0  # without a connection, the transfer is kept until then
        self.paused_until_s = 0.0  # no snapshot data until then
        self.in_flight: deque[tuple[int, int]] = deque()  # last index, bytes
        self.in_flight_bytes = 0
        self.large_until_s = 0.0  # a large entry may be on its way until then
        self.is_reported = False  # whether `follower_diverged` was already logged for this follower

    def has_room(self, window_bytes: int) -> bool:
        """Return whether the limits on in-flight entries and bytes allow another append in REPLICATE mode."""
        return self.next - 1 - self.match < limits.WINDOW_ENTRIES_MAX and self.in_flight_bytes < window_bytes

    def heard_age_s(self, now_s: float) -> float:
        """Return the age of the newest acknowledged heartbeat round, or inf if it has not responded yet."""
        return now_s - self.heard_s if self.round else math.inf

    @property
    def is_idle(self) -> bool:
        return self.next - 1 == self.match

    @property
    def snapshot_bytes(self) -> int:
        """Return the size of the snapshot that is being sent, or 0 if there is none."""
        return 0 if self.transfer is None else self.transfer.snapshot.total_bytes

    @property
    def snapshot_sent_bytes(self) -> int:
        """Return how many bytes of the snapshot in transfer the follower has."""
        return 0 if self.transfer is None else self.transfer.acked

    @property
    def first_needed_index(self) -> int:
        """Return the first entry that the follower needs from the log. This is a guess until its first response."""
        if self.transfer is not None:
            return self.transfer.snapshot.index + 1
        return self.match + 1 if self.match else self.next

    def record_sent(self, last: int, size_bytes: int, now_s: float) -> None:
        """Note that a message with entries up to `last` was sent."""
        if self.is_idle:
            self.sent_s = now_s
        self.next = last + 1
        self.in_flight.append((last, size_bytes))
        self.in_flight_bytes += size_bytes

    def record_match(self, index: int, now_s: float) -> None:
        """Note that the follower has the leader's log up to `index` on its disk."""
        if index > self.match:
            self.match = index
            self.acked_s = now_s
        while self.in_flight and self.in_flight[0][0] <= self.match:
            self.in_flight_bytes -= self.in_flight.popleft()[1]

    def record_large_send(self, size_bytes: int, now_s: float) -> None:
        """Suppress retransmission for the estimated transfer time of a large entry, to avoid congestion."""
        self.large_until_s = now_s + size_bytes / limits.LARGE_ENTRY_BYTES_PER_S

    def enter_probe_mode(self, now_s: float, *, at: int | None = None) -> None:
        """Switch to probe mode (one message in flight), starting at `at` or after the match index."""
        self.close_snapshot()
        self.large_until_s = 0.0
        self.demanded_index = 0
        self.mode = Mode.PROBE
        self.next = self.match + 1 if at is None else at
        self.due_s = now_s
        self.in_flight.clear()
        self.in_flight_bytes = 0

    def abort_snapshot_request(self, now_s: float, reason: str) -> None:
        """Resume sending entries, because the snapshot that the follower requested cannot be installed now."""
        log.warning("demanded_snapshot_failed", reason=reason)
        self.demand_served_s = now_s
        self.enter_probe_mode(now_s)

    def enter_replicate_mode(self, now_s: float) -> None:
        """Switch to replicate mode, in which several messages may be in flight."""
        self.mode = Mode.REPLICATE
        self.next = self.match + 1
        self.sent_s = now_s
        self.in_flight.clear()
        self.in_flight_bytes = 0

    def enter_snapshot_mode(self, transfer: SnapshotTransfer | None, now_s: float) -> None:
        """Switch to snapshot mode.

        If `transfer` is None, the follower is first asked for its last committed entry, for an incremental snapshot.
        """
        if self.mode is Mode.INSTALL and self.transfer is transfer:
            return  # The next heartbeat asks again.
        self.close_snapshot()
        self.mode = Mode.INSTALL
        self.transfer = transfer
        self.had_snapshot = True
        self.due_s = now_s

    def close_snapshot(self) -> None:
        """Unpin the snapshot's files."""
        if self.transfer is not None:
            self.transfer.snapshot.close()
            self.transfer = None
