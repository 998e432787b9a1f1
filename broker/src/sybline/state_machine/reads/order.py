"""Tells adapters whether a publish can see if it comes before or after an ack, nack or reject (O-6, ADR-0055)."""

from collections.abc import Iterable
from typing import Final, NamedTuple

from sybline import limits
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.names import QueueKey


class Headroom(NamedTuple):
    """The free capacity below which a queue or a virtual host may fill up before an ack is committed."""

    messages: int
    body_bytes: int


# About what all publishers can add while an ack lingers and commits.
ONE_COMMIT: Final = Headroom(10_000, 16 * limits.MIB)


class OrderReads:
    """Queries about the order of a client's operations, mixed into `StateMachine`."""

    _state: State

    def ack_affects_publishes(self, queue: QueueKey) -> bool:
        """Return whether an ack frees a unique key, or room that a publish may need.

        A full queue that skips or drops reports no error, so its limits count however far away they are.
        """
        found = self._state.queues.get(queue)
        if found is None or found.history is not None:
            return False
        options, config = found.options, found.config
        has_limit = config.size < limits.QUEUE_NUMBER_MAX or config.max_bytes > 0
        may_lose = options.overflow != "reject" and has_limit and not found.excludes_leased
        return may_lose or _ack_frees_key(found) or self._frees_needed_room(found, ONE_COMMIT)

    def ack_frees_key(self, queue: QueueKey) -> bool:
        """Return whether an ack may free a unique key."""
        found = self._state.queues.get(queue)
        return found is not None and _ack_frees_key(found)

    def ack_frees_needed_room(self, queue: QueueKey, added: Headroom) -> bool:
        """Return whether an ack frees room that is needed if each consumer of the queue publishes this much."""
        found = self._state.queues.get(queue)
        if found is None:
            return False
        return self._frees_needed_room(found, Headroom(*[each * len(found.holdings) for each in added]))

    def _frees_needed_room(self, queue: Queue, headroom: Headroom) -> bool:
        config = queue.config
        is_tight = (
            config.size < queue.total + headroom.messages or 0 < config.max_bytes < queue.bytes + headroom.body_bytes
        )
        return (is_tight and not queue.excludes_leased) or self._is_vhost_nearly_full(queue, headroom)

    def _is_vhost_nearly_full(self, queue: Queue, headroom: Headroom = ONE_COMMIT) -> bool:
        max_bytes = self._state.vhosts[queue.vhost].settings.max_bytes
        return max_bytes is not None and max_bytes < queue.shared.bytes + headroom.body_bytes

    def shares_state(self, queue: QueueKey, targets: Iterable[QueueKey], *, is_ack: bool) -> bool:
        """Return whether an ack, or else a nack or reject, can change anything that a publish to `targets` reads."""
        queues = self._state.queues
        found = queues.get(queue)
        if found is None:
            return False
        for target in map(queues.__getitem__, targets):
            may_drop_into = target.options.overflow == "drop_oldest" and _may_dead_letter(target, found)
            if target is found or may_drop_into or (not is_ack and _may_dead_letter(found, target)):
                return True
        return self._is_vhost_nearly_full(found)

    def shares_state_with_other_keys(self, queue: QueueKey) -> bool:
        """Return whether `shares_state` can hold for an ack and a routing key other than the queue's name."""
        found = self._state.queues.get(queue)
        if found is None:
            return False
        has_other_keys = len(found.keys) > (found.name in found.keys)
        return has_other_keys or found.moves.dead_letters > 0 or self._is_vhost_nearly_full(found)


def _ack_frees_key(queue: Queue) -> bool:
    return queue.options.unique_until == "ack" or (queue.unique is not None and queue.unique.has_own_until_ack)


def _may_dead_letter(source: Queue, target: Queue) -> bool:
    return source.dead_letters is target or source.options.routes_dead_letters
