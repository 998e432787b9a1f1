"""One queue of the model: its limits, unique keys, parked dead letters and subscriptions."""

from collections import Counter
from dataclasses import dataclass, field, replace

from sybline import limits
from tests.simulation.queue_model.flow import Flow
from tests.simulation.queue_model.message import HELD, LEASED, PARKED, READY, SCHEDULED, Message
from tests.simulation.queue_model.schedules import Schedule


@dataclass
class Subscription:
    consumer: bytes
    user: str
    name: str
    ends_ms: int = 0  # It is set once the consumer has gone, and waits for another one of its name.


@dataclass(eq=False)
class Queue(Flow):
    name: str
    max_messages: int
    max_bytes: int
    max_attempts: int  # -1 means no limit.
    user: str
    own_dlq: "Queue | None" = None
    declared: tuple[int, int, bool] = (0, 0, False)  # The limits that a redeclaration repeats.
    has_job_defaults: bool = False
    is_dlq_added: bool = False  # A command, a file or a resource has asked for it later.
    published_ms: dict[str, int] = field(default_factory=dict)  # Of the keys that `unique_for_ms` takes.
    taken_until_ms: dict[str, int] = field(default_factory=dict)  # Of those whose messages had their own time.
    duplicates: int = 0
    acked_suspects: int = 0  # Since the last loss (N-14).
    schedule: Schedule | None = None
    settled_ms: dict[tuple[bytes, type, int | None], int] = field(default_factory=dict)  # For retries (G-4).
    lease_checks_ms: dict[bytes, int] = field(default_factory=dict)  # When a tick looks at each consumer's leases.
    removed: Counter[str] = field(default_factory=Counter)  # Without an ack and without a target, by reason (G-3).
    is_tracked: bool = False
    is_stuck: bool = False  # A parked message lacked a route or room when that was last checked (D-4).
    keys_kept_from: int = 0
    subscriptions: list[Subscription] = field(default_factory=list)
    idle_until_ms: int = 0
    checked: tuple[int, int] = (0, 0)  # Its messages and bytes after the previous log entry.
    has_entered: bool = False  # Whether this log entry has added a message.
    parked: list[Message] = field(default_factory=list)  # In the order in which they move.

    @property
    def has_target(self) -> bool:
        return self.own_dlq is not None or self.options.routes_dead_letters

    @property
    def isolates(self) -> bool:
        return self.has_target and self.max_attempts > 0

    @property
    def tracks_consumers(self) -> bool:
        return self.options.single_active_consumer or self.options.is_temporary

    def letter_key(self, message: Message | None) -> str | None:
        """Return the routing key of a dead letter, or None until the leader has read it from the log (D-8)."""
        if self.options.dead_letter_routing_key or self.options.empty_dead_letter_routing_key:
            return self.options.dead_letter_routing_key
        if message is None:
            return self.name
        return (
            message.key if message.is_key_known or message.was_routed or message.body >= self.keys_kept_from else None
        )

    def line(self, lane: str | None = None) -> list[Message]:
        """Return the parked messages of a lane, or those that are in none."""
        return [message for message in self.parked if message.lane == lane]

    def firsts(self) -> list[Message]:
        """Return the first parked message of each lane and of the line, the oldest first."""
        firsts = {(each.lane, *(each.owed or ())): each for each in reversed(self.parked)}
        return [message for message in self.parked if message in firsts.values()]

    def counted(self) -> list[Message]:
        """Return the messages that count toward the limits (Q-2)."""
        excluded = self.in_state(LEASED) if self.options.limits_exclude_unacked else []
        leaving = self.parked if self.options.overflow == "drop_oldest" and not self.is_stuck else []
        return [message for message in self.messages if message not in excluded and message not in leaving]

    def is_above_limits(self) -> bool:
        sizes = [message.size for message in self.counted()]
        return len(sizes) > self.max_messages or 0 < self.max_bytes < sum(sizes)

    def has_room_without_dropping(self, size: int) -> bool:
        kept = [each.size for each in self.messages if each.state != LEASED or not self.options.limits_exclude_unacked]
        return len(kept) < self.max_messages and (not self.max_bytes or sum(kept) + size <= self.max_bytes)

    def excess(self, sizes: list[int]) -> tuple[int, int]:
        """Return how many of these new messages, and how many of their bytes, do not fit."""
        kept = [message.size for message in self.counted()]
        over_bytes = sum(sizes) - max(0, self.max_bytes - sum(kept)) if self.max_bytes else 0
        return len(sizes) - max(0, self.max_messages - len(kept)), over_bytes

    def has_room(self, sizes: list[int]) -> bool:
        return max(self.excess(sizes)) <= 0

    def enter(self, message: Message, timer_ms: int) -> None:
        """Append a message. It is scheduled until it is due (F-1), and its TTL starts then (F-3)."""
        features = self.options
        message.is_key_known &= features.keeps_routing_keys and message.key != self.name
        if not (features.max_priority or features.routes_dead_letters or self.is_dlq):
            message.priority = 0
        self.messages.append(message)
        self.has_entered = True
        message.state = SCHEDULED if message.due_ms > timer_ms else READY
        ttls = [ttl_ms for ttl_ms in (message.own_ttl_ms, features.message_ttl_ms) if ttl_ms]
        if ttls and message.state == READY:
            message.expires_ms = timer_ms + max(min(ttls), limits.TTL_MS_MIN)
        self.place(message.group)

    def leave(self, message: Message) -> None:
        self.messages.remove(message)
        if message in self.parked:
            self.parked.remove(message)
        self.place(message.group)

    def free_expired_keys(self, timer_ms: int) -> None:
        since_ms = timer_ms - self.options.unique_for_ms
        self.published_ms = {key: at_ms for key, at_ms in self.published_ms.items() if at_ms > since_ms}

    def until(self, message: Message) -> str:
        default = message.targets_until if self.name == HELD else self.options.unique_until
        return default if message.rule.until is None else message.rule.until

    def is_unique(self, message: Message) -> bool:
        for_ms = self.options.unique_for_ms if message.rule.for_ms is None else message.rule.for_ms
        return bool(message.unique_key and (for_ms or message.rule.replaces or self.until(message)))

    def holders(self, key: str) -> list[Message]:
        return [each for each in self.messages if each.takes_key and each.unique_key == key]

    def waiting_with(self, key: str, routing_key: str | None = None) -> list[Message]:
        waiting = [m for m in reversed(self.messages) if m.unique_key == key and m.state not in (LEASED, PARKED)]
        return [each for each in waiting if self.name != HELD or routing_key in (None, each.key)]

    def is_taken(self, key: str, timer_ms: int) -> bool:
        is_timed = key in self.published_ms or self.taken_until_ms.get(key, 0) > timer_ms
        return is_timed or any(map(self.until, self.holders(key)))

    def is_duplicate(self, message: Message, timer_ms: int) -> bool:
        may_drop = self.is_unique(message) and not (message.rule.is_retry or message.rule.replaces)
        if self.name == HELD:
            return may_drop and any(each.takes_key for each in self.waiting_with(message.unique_key, message.key))
        return may_drop and self.is_taken(message.unique_key, timer_ms)

    def fits_instead(self, message: Message) -> bool:
        """Return whether a replacement fits in place of the messages that it deletes (F-23)."""
        if not (message.rule.replaces and (waiting := self.waiting_with(message.unique_key))):
            return False
        used = sum(m.size for m in self.messages if m.state != LEASED or not self.options.limits_exclude_unacked)
        return not self.max_bytes or message.size <= sum(m.size for m in waiting) + max(0, self.max_bytes - used)

    def end_time(self, key: str) -> None:
        self.published_ms.pop(key, None)
        self.taken_until_ms.pop(key, None)

    def take_time(self, message: Message, timer_ms: int) -> None:
        if message.rule.for_ms:
            self.taken_until_ms[message.unique_key] = timer_ms + message.rule.for_ms
        elif message.rule.for_ms is None and self.options.unique_for_ms:
            self.published_ms[message.unique_key] = timer_ms

    def delete_waiting(self, key: str, reason: str, routing_key: str | None = None) -> None:
        for message in self.waiting_with(key, routing_key):
            self.leave(message)
            self.removed[reason] += 1
        self.end_time(key)

    def copy_published(self, message: Message, timer_ms: int) -> Message:
        """Return this queue's copy of a new message, which takes its unique key (F-19, F-22, F-23)."""
        copy, rule, carries = replace(message), message.rule, self.options.routes_dead_letters
        if not message.unique_key:
            return copy
        if rule.replaces:
            self.delete_waiting(message.unique_key, "replaced", message.key)
            copy.rule = rule if rule.until or self.options.unique_until else rule._replace(until="delivery")
        if not rule.is_retry and self.name != HELD:
            self.take_time(message, timer_ms)
        copy.takes_key, copy.is_unchecked = bool(self.until(copy)), carries and not (rule.is_retry or rule.replaces)
        return copy if copy.takes_key or carries else replace(copy, rule=rule._replace(until=""))

    def droppable(self) -> list[Message]:
        """Return the ready messages in the order of overflow, including blocked ones (F-7)."""
        return sorted(self.in_state(READY), key=self.level)

    def backoff_ms(self, failures: int) -> tuple[int, int]:
        """Return the shortest and the longest delay after this many failed attempts (F-5)."""
        features = self.options
        delay_ms = features.retry_delay_ms * features.retry_factor ** (failures - 1)
        longest_ms = delay_ms * (100 + features.retry_jitter_percent) // 100
        return min(delay_ms, features.retry_delay_max_ms), min(longest_ms, features.retry_delay_max_ms)
