"""Shares the messages of a queue fairly between the consumers of different members (T-8).

The member that receives a publish can lease it first, and the leader is next, so the consumers of the third member
would starve. A member whose consumers wait while others get messages therefore announces them in the log. From these
announcements each member knows its share, and leaves the messages beyond it to the others. If they do not take them in
time, it ignores their announcements until they make new ones.
"""

import math
from collections.abc import Mapping
from typing import Final

from sybline import limits

YIELD_S: Final = 0.05  # How long messages are left to other members.
ANNOUNCE_MS: Final = 1_000  # The shortest interval between two announcements for one queue.
_MEMORY_PER_CONSUMER: Final = 20  # Shares are balanced over about this many messages per consumer.


class FairShare:
    """This member's account for one queue. All times are log time."""

    __slots__ = ("_announced_ms", "_delivered", "_ignored_until_ms", "_own", "_process", "_seen", "_surplus", "leased")

    def __init__(self, process: bytes, delivered: int) -> None:
        """`delivered` is the queue's counter of leased messages, here and in the other methods."""
        self._process = process
        self.leased = 0  # The messages that this member's consumers have leased.
        self._delivered, self._own = delivered, 0  # Both counters as of the last `allowance`.
        self._surplus = 0.0  # How many messages more than its share this member has had recently.
        self._seen = delivered  # `delivered` minus `leased`, at the last announcement.
        self._announced_ms = -ANNOUNCE_MS
        self._ignored_until_ms = -1

    def should_announce(self, delivered: int, now_ms: int) -> bool:
        """Return whether other members have had messages since the last announcement, and if so, count a new one."""
        if delivered - self.leased <= self._seen or now_ms - self._announced_ms < ANNOUNCE_MS:
            return False
        self._seen, self._announced_ms = delivered - self.leased, now_ms
        return True

    def allowance(
        self, messages: int, consumers: int, delivered: int, announced: Mapping[bytes, tuple[int, int]], now_ms: int
    ) -> int:
        """Return how many of the available messages this member may lease for its `consumers`.

        `announced` has the number of consumers and the time of the last announcement of each member process.
        """
        total, own = max(0, delivered - self._delivered), self.leased - self._own
        self._delivered, self._own = delivered, self.leased
        since_ms = max(self._ignored_until_ms, now_ms - limits.ANNOUNCEMENT_MS)
        others = sum([count for each, (count, ms) in announced.items() if ms > since_ms and each != self._process])
        if not others:
            self._surplus = 0.0
            return messages
        share = consumers / (consumers + others)
        kept = max(0.0, 1 - total / (_MEMORY_PER_CONSUMER * (consumers + others)))
        self._surplus = kept * self._surplus + own - share * total
        # One message for each consumer is tolerated. Otherwise chance alone would cost many a second commit.
        return max(0, min(messages, math.floor(share * messages + consumers - self._surplus)))

    def stop_yielding(self, now_ms: int) -> None:
        """Ignore the announcements so far, because their members have not taken the messages that were left to them."""
        self._ignored_until_ms = now_ms
