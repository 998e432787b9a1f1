"""Remembers the messages that were deleted while a consumer had them, so that their acks can succeed (N-9).

That a message is gone says too little: another consumer may have taken and acked it, which the first must learn.
"""

from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import Final

from sybline.state_machine import versions
from sybline.state_machine.queues.leases.late_acks import lists_with_former_holders
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.moves import COPY
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.state import State
from sybline.state_machine.table_shares import DELETED_RANGES
from sybline.state_machine.vhosts import shares
from sybline.util.ranges import join_ranges

RANGES_MAX: Final = 1_000  # Of a queue. The oldest are forgotten.
_RANGES_AT_ONCE_MAX: Final = 100  # More are remembered by their lowest and highest id.


def remember(state: State, queue: Queue, spans: Iterable[MessageRange]) -> None:
    """Remember those of the messages that a consumer may still ack (L-6). Call this before they are removed."""
    if state.version < versions.ACKS_OF_DELETED:
        return
    ids = join_ranges(
        (part.position, part.position + part.messages)
        for span in spans
        if span.holder and not span.avoid_until_ms
        for part in queue.moves.ranges_for_keys(span.key, span.count)
    )
    if len(ids) > _RANGES_AT_ONCE_MAX:  # One range over both kinds of ids would cover all future messages.
        kinds = [each for each in ids if each[0] < COPY], [each for each in ids if each[0] >= COPY]
        ids = tuple((kind[0][0], kind[-1][1]) for kind in kinds if kind)
    if ids:
        is_full = shares.check_queue_table(state, DELETED_RANGES, queue) is not None
        most = max(len(queue.deleted), _RANGES_AT_ONCE_MAX) if is_full else RANGES_MAX
        queue.mark_dirty()
        queue.deleted = (queue.deleted + ids)[-most:]


def delivered_ranges(state: State, queue: Queue, *, with_leased: bool) -> Iterator[MessageRange]:
    """Yield the ranges that may have a consumer. Those whose lease has expired are at the head of the queue."""
    requeued = islice(chain.from_iterable(lists_with_former_holders(state, queue)), RANGES_MAX)
    return chain(queue.leased if with_leased else (), requeued)
