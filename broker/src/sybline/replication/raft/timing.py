"""Raft's timeouts. They decide how soon a cluster recovers; safety never depends on them."""

from dataclasses import dataclass
from typing import Final

WRITES_AWAITED: Final = 3  # per election: the candidate stores its vote, then a voter, and one disk may be slower
WAITS_MAX: Final = 10  # slow disks extend an election by at most this many election timeouts


@dataclass(frozen=True, slots=True)
class Timing:
    """Raft's timeouts in seconds. `election_s` is the shortest time without a leader before a member campaigns."""

    election_s: float = 1.0
    heartbeat_s: float = 0.15
    # After the leader's connection closed, ask for votes this soon …
    disconnect_jitter_s: tuple[float, float] = (0.01, 0.06)
    fast_retry_s: tuple[float, float] = (0.05, 0.15)  # … and again at this interval, for one election timeout

    def __post_init__(self) -> None:
        if not 0 < 3 * self.heartbeat_s <= self.election_s:
            raise ValueError(
                f"heartbeat {self.heartbeat_s} s must be at most a third of the election timeout, {self.election_s} s"
            )

    @property
    def election_max_s(self) -> float:
        """Return the longest randomised timeout. A leader steps down after this long without a majority."""
        return 2 * self.election_s

    def election_extension_s(self, write_s: float) -> float:
        """Return the extra election time for voters to persist their votes, given a vote write latency of `write_s`."""
        return min(WRITES_AWAITED * write_s, WAITS_MAX * self.election_s)

    @property
    def retry_s(self) -> float:
        """Return how long the leader waits for a response before it probes again."""
        return max(2 * self.heartbeat_s, 0.2)
