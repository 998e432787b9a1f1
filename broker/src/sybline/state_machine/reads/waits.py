"""Says which limits keep a queue's messages from being leased, by asking the parts that a lease command asks."""

from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from sybline.queue_options.rates import Rate
from sybline.state_machine.queues import options
from sybline.state_machine.queues.leases import isolation, subscriptions, workers
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.groups import MessageGroup
from sybline.state_machine.queues.structures.throttle import count_free_slots
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.names import QueueKey

PAUSED, MAX_RUNNING, RATE_LIMIT, SUSPECTS = "paused", "max_running", "rate_limit", "suspects"
_SLOTS_EXAMINED_MAX: Final = 100  # Of one group.
_NO_MESSAGES: Final = MessageGroup(b"")


class Hold(NamedTuple):
    """A pause or a limit that allows no further delivery."""

    kind: str
    limit: int | Rate = 0
    policy: str = ""  # The policy that sets it, if no option of the queue or the group can lift it.


class HeldGroup(NamedTuple):
    """A group, and what holds it back."""

    name: str  # The state knows it only if the group has an exception.
    messages: int  # Except scheduled ones.
    has_due: bool
    holds: list[Hold]


class WaitReads:
    """These queries are mixed into `StateMachine`; see `state.py`. Their queues must exist."""

    _state: State

    def list_holds(self, queue: QueueKey, now_ms: int) -> list[Hold]:
        """Return what holds back a whole queue. A limit counts only while messages are due."""
        found = self._state.queues[queue]
        own, holds = found.options, []
        if own.paused:
            holds.append(Hold(PAUSED, policy=_name_policy(found, "paused")))
        if not (found.ready or found.blocked):
            return holds
        if not count_free_slots(own, found.leased.messages):
            holds.append(Hold(MAX_RUNNING, own.max_unacked, _name_policy(found, "max_unacked")))
        if found.throttle is not None and own.rate is not None and found.throttle.is_exhausted(own.rate, now_ms):
            holds.append(Hold(RATE_LIMIT, own.rate, _name_policy(found, "rate_limit")))
        if found.deliverable and isolation.is_holding_back(self._state, found):
            holds.append(Hold(SUSPECTS))
        return holds

    def has_single_consumer(self, queue: QueueKey) -> bool:
        """Return whether further consumers would get nothing (F-9, F-13)."""
        return subscriptions.active_consumer(self._state.queues[queue]) is not None

    def paused_groups(self, queue: QueueKey) -> set[int]:
        """Return the hashes of the paused groups, also of those without messages."""
        own = self._state.queues[queue].group_limits
        return set() if own is None else set(own.paused)

    def select_held_groups(self, queue: QueueKey, hashes: Iterable[int], now_ms: int) -> list[int]:
        """Return those of these groups whose due messages wait for a limit of the group."""
        found = self._state.queues[queue]
        groups = found.marked.groups if found.marked is not None else dict[int, MessageGroup]()
        return [each for each in hashes if each in groups and any(_list_limits(found, each, groups[each], now_ms))]

    def explain_group(self, queue: QueueKey, number: int, now_ms: int) -> HeldGroup:
        """Return what holds back the group with this hash, apart from `list_holds`."""
        found = self._state.queues[queue]
        own, ceiling = found.group_limits, found.common_group_limits()[1]
        group = _NO_MESSAGES if found.marked is None else found.marked.groups.get(number, _NO_MESSAGES)
        holds = [Hold(PAUSED)] if own is not None and number in own.paused else []
        for hold in _list_limits(found, number, group, now_ms):
            if isinstance(rate := hold.limit, Rate):
                most = Rate.of(ceiling.rate_limit, ceiling.rate_period_ms)
                is_capped = 0 < most.limit * rate.period_ms <= rate.limit * most.period_ms
            else:
                is_capped = hold.limit == ceiling.max_unacked
            holds.append(hold._replace(policy=_name_operator_policy(found)) if is_capped else hold)
        exception = None if own is None else own.exceptions.get(number)
        has_due = group.blocked > 0 or _has_ready(found, group)
        return HeldGroup(exception.name if exception else "", group.slots + group.blocked, has_due, holds)

    def identify_worker(self, login: bytes) -> bytes | None:
        """Return what the AMQP connections of one worker share, or None if this one has closed."""
        if (session := self._state.sessions.get(login)) is None or session.connection is None:
            return None
        return subscriptions.find_worker(self._state, login) or workers.identify_by_login(self._state, login)

    def count_leased_by_worker(self, consumer: bytes, login: bytes) -> int:
        """Return the unacked messages of a consumer's worker, in all queues."""
        return sum(
            queue.holdings[session.consumer].messages
            for session in workers.list_sessions(self._state, consumer, login)
            for queue in self._state.holders.get(session.consumer, {}).values()
        )


def _list_limits(queue: Queue, number: int, group: MessageGroup, now_ms: int) -> Iterator[Hold]:
    if not group.blocked:
        return
    own = queue.group_limits
    slots = (queue.slots_per_group or 1) if own is None else own.slots_of(number)
    if group.slots >= slots and not _has_ready(queue, group):
        yield Hold(MAX_RUNNING, slots)
    if (
        own is not None
        and (rate := own.rate_of(number))
        and own.throttle_of(number, rate, now_ms).is_exhausted(rate, now_ms)
    ):
        yield Hold(RATE_LIMIT, rate)


def _has_ready(queue: Queue, group: MessageGroup) -> bool:
    """Return whether a message has one of a group's slots already, and so waits only for a consumer."""
    keys = map(group.key_at, range(min(group.slots, _SLOTS_EXAMINED_MAX) if queue.ready else 0))
    return any(queue.level_of(key).returned.at(key) is not None for key in keys)


def _name_policy(queue: Queue, option: str) -> str:
    source = options.policy_sources_by_option(queue).get(option)
    if source == "policy" and queue.policies.policy is not None:
        return f"policy {queue.policies.policy.name}"
    return _name_operator_policy(queue) if source == "operator policy" else ""


def _name_operator_policy(queue: Queue) -> str:
    return "" if queue.policies.operator_policy is None else f"operator policy {queue.policies.operator_policy.name}"
