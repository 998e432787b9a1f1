"""Why a message was dead-lettered, and its dead-letter history, like RabbitMQ's `x-death` (D-2, D-9)."""

from typing import ClassVar, Final, TypeAlias

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.versions import Stored

DELIVERY_LIMIT: Final = "delivery_limit"
DISCARDED: Final = "discarded"
EXPIRED: Final = "expired"
OVERFLOW: Final = "overflow"
RECOVERED: Final = "recovered"  # The replay after a gap in the log has kept it; see `recovered.py`.
DUE: Final = "due"  # No death: a message leaves its delayed exchange by the same rules, but gets no history.
BY_CONSUMER: Final = (DELIVERY_LIMIT, DISCARDED)
Route: TypeAlias = tuple[str, str]  # An exchange and a routing key.


class Death(Stored, frozen=True):
    """How often a queue has dead-lettered a message for one reason."""

    queue: str
    reason: str
    count: int
    at_ms: int  # The latest time, in log time.
    route: Route | None = None  # How the message first came to that queue, or None if it was published to it.


class DeadLetterInfo(Stored, frozen=True):
    """The dead-letter metadata of a message: where it came from and why (D-2).

    Encode it with `without_trailing_defaults`.
    """

    queue: str  # the queue it came from
    reason: str
    failures: int  # The failed attempts in that queue.
    first_failed_ms: int  # It is 0 if no attempt failed.
    last_failed_ms: int
    deaths: tuple[Death, ...] = ()  # It is empty for a first death, which the other fields describe.
    route: Route | None = None  # How it was last dead-lettered through an exchange, or None if it never was.
    has_copies: bool = False  # The keys in CC and BCC took part in that route.
    copied_to: tuple[str, ...] = ()  # The queues of its history that it had entered as such a dead letter.
    holder: bytes = b""  # The consumer whose lease had expired, and whose ack may still come (L-6).
    fields_since: ClassVar = {
        **dict.fromkeys(("deaths", "route"), versions.DELIVERY_FEATURES),
        **dict.fromkeys(("has_copies", "copied_to"), versions.COPIES_TRAVEL_TOGETHER),
        "holder": versions.LATE_ACKS_OF_DEAD_LETTERS,
    }

    @property
    def failed_attempts(self) -> int:
        """Return `failures`, and one for a reject, which they omit."""
        return self.failures + (self.reason == DISCARDED)

    def cc_routed_queues_including(self, queue: str) -> tuple[str, ...]:
        """Return `copied_to`, with `queue` prepended if it is missing and the last dead-lettering used CC or BCC."""
        is_new = self.has_copies and queue not in self.copied_to
        return (queue, *self.copied_to)[: limits.DEATHS_MAX] if is_new else self.copied_to

    def history(self) -> tuple[Death, ...]:
        """Return the message's dead-letter history (its `x-death` entries), newest first."""
        return self.deaths or (Death(self.queue, self.reason, 1, self.last_failed_ms),)

    def closes_cycle(self, target: str) -> bool:
        """Return whether moving to `target` would form a dead-letter cycle that involves no consumer's rejection.

        A history of the maximum length without a rejection counts as a cycle, because older entries may have been
        dropped.
        """
        history = self.history()
        for death in history:
            if death.reason in BY_CONSUMER:
                return False
            if death.queue == target:
                return True
        return len(history) >= limits.DEATHS_MAX


def add_death(earlier: DeadLetterInfo, queue: str, reason: str, at_ms: int) -> tuple[Death, ...]:
    """Return the dead-letter history with this event first, merged with an entry of the same queue and reason."""
    history = earlier.history()
    same = next((each for each in history if (each.queue, each.reason) == (queue, reason)), None)
    count, route = (0, earlier.route) if same is None else (same.count, same.route)
    others = [each for each in history if each is not same]
    return Death(queue, reason, count + 1, at_ms, route), *others[: limits.DEATHS_MAX - 1]
