"""One message of the model, and its states."""

from dataclasses import dataclass
from typing import NamedTuple

SCHEDULED, READY, LEASED, DELAYED, PARKED = "scheduled", "ready", "leased", "delayed", "parked"
BLOCKED = "blocked"  # A ready message is listed so while it waits for its group.
LATER, HELD = "later", "amq.delayed.later"  # The delayed exchange and its holding queue.


class Rule(NamedTuple):
    """A message's own rule of uniqueness (F-22). None follows the queue."""

    until: str | None = None
    for_ms: int | None = None
    is_retry: bool = False
    replaces: bool = False


NO_RULE = Rule()


@dataclass(eq=False)
class Message:
    """One message of one queue. Due and expiry times are timer time, and the lease has log time (L-10)."""

    id: int | None  # None: a second dead letter of the same message, whose id the state machine chooses (D-10).
    body: int  # The log position of its body.
    size: int
    key: str  # The routing key with which it was published, or last dead-lettered through an exchange.
    priority: int = 0
    group: str = ""
    own_ttl_ms: int = 0
    unique_key: str = ""
    rule: Rule = NO_RULE
    is_unchecked: bool = False  # If it expires, it counts as a publish to its next queue (F-22).
    deaths: tuple[tuple[str, str, int], ...] = ()  # The queue, reason and count, latest first.
    state: str = READY
    expires_ms: int | None = None
    is_overdue: bool = False  # It expired while it was leased (F-4).
    due_ms: int = 0  # When a scheduled or delayed message is ready.
    latest_due_ms: int = 0  # The state machine chooses the jitter, which may move `due_ms` up to this (F-5).
    is_key_known: bool = True  # Otherwise only its log entry has the key (D-8).
    was_routed: bool = False  # It has passed a dead-letter exchange since it was published or redriven.
    published_key: str = ""
    failures: int = 0
    leases: int = 0
    holder: bytes = b""  # It stays set after the lease has expired (L-6).
    avoids_until_ms: int = 0  # If it is set, the holder has nacked the message (N-6).
    late_holder: bytes = b""  # For a dead letter, the consumer whose ack still deletes it (L-6).
    has_slot: bool = False
    takes_key: bool = False
    targets_until: str = ""  # For a held message, a `unique_until` if all its targets had one.
    leased_ms: int = 0
    deadline_ms: int = 0
    batch_max: int = 0  # The most messages in a response with this one, or 0 for any number (N-5).
    lost_ms: int | None = None  # When it last lost its worker (N-11).
    probation_ms: int = 10_000
    suspects_max: int | None = None  # How many suspects its worker may have. With 0, it must have nothing else.
    owed: list | None = None  # The queues that are still to get it, once another one has (D-12).
    reason: str = ""  # Why it is parked.
    lane: str | None = None  # The routing key under which it was set aside, so that others pass it (D-11).
    awaited: frozenset[str] = frozenset()  # The queues that lacked room for it.


class UnspecifiedError(Exception):
    """The rules allow several outcomes here, and the one of the state machine depends on how it has cut its ranges."""
