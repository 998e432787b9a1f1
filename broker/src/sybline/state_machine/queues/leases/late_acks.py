"""Finds the messages whose lease has expired, and which their former holder may still ack, nack or reject (L-6)."""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import islice
from typing import Final, NamedTuple

from sybline.state_machine import versions
from sybline.state_machine.accounts import lineage
from sybline.state_machine.commands import PositionRange
from sybline.state_machine.permissions.sources import list_bound_queues
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.ranges import MessageRange, RangeSet, range_or_gap_in
from sybline.state_machine.queues.structures.states import LATE_ACK_STATES, READY
from sybline.state_machine.state import State

_TARGETS_MAX: Final = 100  # A late ack looks for its dead letters in this many queues.
_SEARCHES_MAX: Final = 50_000  # The most ranges times queues. Each search takes about 2 us.


class DeadLetter(NamedTuple):
    """A dead letter that an expired lease has made."""

    position: int
    queue: Queue  # It is the source queue while the message is parked.
    key: int


def lists_with_former_holders(state: State, queue: Queue) -> list[RangeSet]:
    """Return the lists in which a late ack counts."""
    return queue.range_sets_in(LATE_ACK_STATES if state.version >= versions.LATE_ACKS_WHILE_WAITING else (READY,))


def find_formerly_held(
    state: State, queue: Queue, consumer: bytes, key: int, end: int
) -> tuple[int, MessageRange | None]:
    """Return where the range or the gap at `key` stops, and the range if this consumer is its former holder."""
    stop, span = range_or_gap_in(lists_with_former_holders(state, queue), key, end)
    return stop, span if span is not None and span.holder == consumer and not span.avoid_until_ms else None


def find_resuming_worker(state: State, consumer: bytes) -> bytes:
    """Return the AMQP worker of a consumer or a connection, or b"". It holds the dead letters of its lost leases."""
    if state.version < versions.LATE_ACKS_OF_DEAD_LETTERS or (session := state.sessions.get(consumer)) is None:
        return b""
    return lineage.find_worker((state.sessions.get(session.parent) or session).tokens)


def find_dead_letters(state: State, queue: Queue, consumer: bytes, ranges: Sequence[PositionRange]) -> list[DeadLetter]:
    """Return what the expired leases of a consumer have made of these messages, also before it resumed.

    A dead letter that another consumer is handling is left out.
    """
    if not ranges or state.version < versions.LATE_ACKS_OF_DEAD_LETTERS:
        return []
    is_own = partial(_is_own, consumer, find_resuming_worker(state, consumer))
    found = [each for ids in ranges if queue.parked.messages for each in _find_parked(queue, is_own, ids)]
    for target in _list_targets(state, queue)[: 1 + _SEARCHES_MAX // len(ranges)]:
        for ids in ranges:
            for position, key in target.moves.positions_with_keys(ids.position, ids.position + ids.count):
                info = target.moves.dead_letter_info_of(position)
                if (
                    info is not None
                    and info.queue == queue.name
                    and is_own(info.holder)
                    and target.leased.at(key) is None
                ):
                    found.append(DeadLetter(position, target, key))
    return list(dict.fromkeys(found))  # One that has returned to its queue and is parked there is found twice.


def _is_own(consumer: bytes, worker: bytes, holder: bytes) -> bool:
    return bool(holder) and (holder in (consumer, worker) or lineage.is_older_id_of_same_consumer(holder, consumer))


def _find_parked(queue: Queue, is_own: Callable[[bytes], bool], ids: PositionRange) -> Iterator[DeadLetter]:
    for first, position, messages in queue.moves.ranges_for_positions(ids.position, ids.count):
        for span in queue.parked.spans.overlapping(first, first + messages):
            if is_own(span.holder) and not span.avoid_until_ms:
                keys = range(max(first, span.key), min(first + messages, span.end))
                yield from (DeadLetter(position + key - first, queue, key) for key in keys)


def _list_targets(state: State, queue: Queue) -> list[Queue]:
    """Return the queues that can have a queue's dead letters, whatever routing keys those had."""
    if not queue.options.routes_dead_letters:
        return [] if queue.dead_letters is None else [queue.dead_letters]
    vhost, options = state.vhosts[queue.vhost], queue.options
    exchange, key = options.dead_letter_exchange, options.dead_letter_routing_key
    names = {key, *(each.name for each in vhost.route(exchange, key) or ()), *list_bound_queues(vhost, exchange)}
    found = filter(None, map(vhost.queues.get, sorted(names)))
    return list(islice((each for each in found if each.moves.dead_letters), _TARGETS_MAX))
