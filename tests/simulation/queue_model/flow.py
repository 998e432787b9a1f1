"""Which message is next: pauses, rates, slots and turns, as in docs/reference/flow-control.md (F-14 to F-21)."""

from collections.abc import Callable
from dataclasses import dataclass, field
from fractions import Fraction
from math import ceil

from msgspec.structs import replace

from sybline.state_machine.declared.stored_options import DEFAULT_FEATURES, QueueFeatures
from tests.simulation.queue_model.message import BLOCKED, DELAYED, LEASED, READY, Message

UNGROUPED, WHOLE_QUEUE = "", "*"


def _per_ms(limits: QueueFeatures) -> Fraction:
    return Fraction(limits.rate_limit, limits.rate_period_ms or 1_000)


def _burst(limits: QueueFeatures) -> int:
    return limits.rate_burst or max(2, int(_per_ms(limits) * 1_000))


@dataclass(eq=False, kw_only=True)
class Flow:
    options: QueueFeatures
    is_dlq: bool = False
    messages: list[Message] = field(default_factory=list)  # In the order in which they entered.
    exceptions: dict[str, QueueFeatures] = field(default_factory=dict)
    lines: dict[int, list[str]] = field(default_factory=dict)  # The groups that await a turn, by priority.
    used_tokens: dict[str, Fraction] = field(default_factory=dict)  # By group, in the order of their last deliveries.
    token_waits_ms: dict[str, int] = field(default_factory=dict)  # A group stays here until a tick wakes it.

    def in_state(self, *states: str) -> list[Message]:
        return [message for message in self.messages if message.state in states]

    def level(self, message: Message) -> int:
        return min(message.priority, self.options.max_priority)

    def _members(self, group: str) -> list[Message]:
        return [each for each in self.in_state(READY, LEASED, DELAYED) if each.group == group]

    @property
    def takes_turns(self) -> bool:
        return bool(self.options.group_max_unacked or self.options.group_rate_limit or self.exceptions)

    def _limits(self, group: str) -> QueueFeatures:
        """Return a group's limits, under the names of a queue's."""
        common, own = self.options, self.exceptions.get(group, DEFAULT_FEATURES)
        if group == WHOLE_QUEUE:
            return common
        own = replace(own, max_unacked=own.max_unacked or common.group_max_unacked or int(self.takes_turns))
        if own.rate_limit or group == UNGROUPED:
            return own
        own = replace(own, rate_burst=own.rate_burst or common.group_rate_burst)
        return replace(own, rate_limit=common.group_rate_limit, rate_period_ms=common.group_rate_period_ms)

    # --- tokens ---
    def _check_tokens(self, group: str) -> None:
        own = self._limits(group)
        self.token_waits_ms.pop(group, None)
        if not own.rate_limit:
            self.used_tokens.pop(group, None)
        elif group in self.used_tokens:
            period_ms = own.rate_period_ms or 1_000  # A changed rate rounds up to whole milliseconds.
            used = Fraction(ceil(min(self.used_tokens[group], _burst(own)) * period_ms), period_ms)
            self.used_tokens[group] = used
            if used + 1 > _burst(own):
                self.token_waits_ms[group] = ceil((used + 1 - _burst(own)) / _per_ms(own))

    def refill(self, milliseconds: int) -> None:
        for group, used in self.used_tokens.items():
            self.used_tokens[group] = max(Fraction(0), used - milliseconds * _per_ms(self._limits(group)))
        self.token_waits_ms = {group: wait_ms - milliseconds for group, wait_ms in self.token_waits_ms.items()}

    def wake_groups(self) -> None:
        woken = [group for group in self.used_tokens if self.token_waits_ms.get(group, 1) <= 0]
        for group in sorted(woken, key=self.token_waits_ms.__getitem__):
            del self.token_waits_ms[group]
            self.place(group)

    # --- slots and turns ---
    def _startable(self, group: str) -> list[Message]:
        """Return the messages that a group may start at once."""
        own = self._limits(group)
        return self._within_slots(group)[: _burst(own) if own.rate_limit else None]

    def _within_slots(self, group: str) -> list[Message]:
        own, members = self._limits(group), self._members(group)
        if own.paused or group in self.token_waits_ms:
            return []
        free = max(0, own.max_unacked - sum(each.has_slot for each in members))
        if own.max_unacked > 1:
            members.sort(key=self.level, reverse=True)
        return [each for each in members if not each.has_slot][:free]

    def place(self, group: str) -> None:
        """Put a group where it belongs after a change. Without turns, its first message has the only slot (F-8)."""
        if group == UNGROUPED:
            return
        members = self._members(group)
        if members and not self.takes_turns and not any(each.has_slot for each in members):
            members[0].has_slot = True
        wanted = next(map(self.level, self._startable(group)), None)
        for level in range(self.options.max_priority + 1):
            line = self.lines.setdefault(level, [UNGROUPED])
            if level != wanted and group in line:
                line.remove(group)
            elif level == wanted and group not in line:
                line.append(group)

    def await_turn(self, message: Message) -> None:
        """A ready message of a group with a pause or a rate needs a turn, also if it has had one."""
        own = self._limits(message.group)
        if message.state == READY and (own.paused or own.rate_limit or not message.has_slot):
            message.has_slot = False
            self.place(message.group)

    def apply_limits(self, groups: list[str] | None = None) -> None:
        """Apply changed limits to some groups, or to all."""
        for group in groups or list(self.used_tokens):
            self._check_tokens(group)
        for message in self.messages:
            if not groups or message.group in groups:
                self.await_turn(message)
        if not self.takes_turns:
            self.lines = {}

    def listed_state(self, message: Message) -> str:
        is_waiting = message.state == READY and message.group and not (message.has_slot or self.is_dlq)
        return BLOCKED if is_waiting and message not in self._startable(message.group) else message.state

    # --- deliveries ---
    def next_for(
        self, consumer: bytes, now_ms: int, passes: Callable[[Message], bool] = lambda _: False
    ) -> Message | None:
        """Return the message that a consumer would get (F-6, N-6, O-2)."""
        is_full = 0 < self.options.max_unacked <= len(self.in_state(LEASED))
        if self.options.paused or is_full or self.token_waits_ms.get(WHOLE_QUEUE, 0) > 0:
            return None
        ready = filter(self._is_offered, self.in_state(READY))
        wanted = [each for each in ready if each.holder != consumer or each.avoids_until_ms <= now_ms]
        return min((each for each in wanted if not passes(each)), key=self._rank, default=None)

    def held_by(self, consumer: bytes) -> list[Message]:
        return [message for message in self.in_state(LEASED) if message.holder == consumer]

    def _is_offered(self, message: Message) -> bool:
        """A group offers more than its first message, because a consumer may pass that (N-11)."""
        if not (message.group and self._needs_turn(message)):
            return self.listed_state(message) == READY
        offered = self._within_slots(message.group)
        return message in offered and self.level(message) == self.level(offered[0])

    def _needs_turn(self, message: Message) -> bool:
        return self.takes_turns and not (message.has_slot if message.group else message.leases)

    def _rank(self, message: Message) -> tuple[int, int]:
        line = self.lines.setdefault(self.level(message), [UNGROUPED])
        return -self.level(message), line.index(message.group) if self._needs_turn(message) else -1

    def deliver(self, message: Message) -> None:
        if self._needs_turn(message):
            self.lines[self.level(message)].remove(message.group)
            self.lines[self.level(message)].append(message.group)
        message.state, message.has_slot, message.leases = LEASED, True, message.leases + 1
        for group in (WHOLE_QUEUE, message.group):
            self.used_tokens[group] = self.used_tokens.pop(group, Fraction(0)) + 1
            self._check_tokens(group)
        self.place(message.group)
