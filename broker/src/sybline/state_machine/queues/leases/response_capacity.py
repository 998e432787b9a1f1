"""Computes how many messages fit into the response to one lease command (Z-3)."""

from array import array
from bisect import bisect_right
from collections.abc import Iterable
from functools import lru_cache
from itertools import accumulate
from typing import Final

from sybline import limits
from sybline.state_machine.metadata.sizes import OWN_SIZES
from sybline.state_machine.queues.leases.isolation import SuspectAllowance
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.ranges import MessageRange

_ID_FIELD_BYTES: Final = 2 + limits.MESSAGE_ID_BYTES
# The most bytes that an encoded message needs besides its body.
_OVERHEAD_MAX: Final = limits.MESSAGE_ID_BYTES + 2 + 2 * (1 + 4)


@lru_cache(maxsize=4096)
def encoded_bytes(size_bytes: int) -> int:
    """Return the bytes that one message adds to an encoded MessageCollection (Z-3)."""
    body = 1 + _varint_bytes(size_bytes) + size_bytes if size_bytes else 0  # Protobuf omits an empty body.
    inner = _ID_FIELD_BYTES + body
    return 1 + _varint_bytes(inner) + inner


def _varint_bytes(value: int) -> int:
    return max(1, (value.bit_length() + 6) // 7)


class ResponseCapacity:
    """The room left in a response. A message that is larger than a whole response is sent alone."""

    __slots__ = ("bytes", "is_full", "messages", "suspects", "taken")

    def __init__(self, messages: int, response_bytes: int) -> None:
        self.messages = messages
        self.bytes = response_bytes  # It is negative after an oversized message.
        self.taken = 0
        self.suspects: SuspectAllowance | None = None
        self.is_full = messages <= 0

    def take(self, count: int, size_bytes: int) -> int:
        """Reserve room for up to `count` messages, and return how many fit. If any does not, the response is full."""
        each = encoded_bytes(size_bytes)
        fits = count if count < self.messages else self.messages
        if fits * each > self.bytes:
            fits = max(self.bytes // each, 0 if self.taken else 1)
        self.taken += fits
        self.messages -= fits
        self.bytes -= fits * each
        self.is_full = fits < count or self.messages == 0
        return fits

    def take_mixed_sizes(self, count: int, sizes: "array[int]") -> int:
        """Like `take`, for messages of different sizes. The caller has already cut `sizes` to the message limit."""
        fits, needed = len(sizes), sum(sizes) + len(sizes) * _OVERHEAD_MAX
        if needed > self.bytes:
            ends = list(accumulate((size + _OVERHEAD_MAX for size in sizes), initial=0))
            fits = max(bisect_right(ends, self.bytes) - 1, 0 if self.taken else 1)
            needed = ends[fits]
        self.taken += fits
        self.messages -= fits
        self.bytes -= needed
        self.is_full = fits < count or self.messages == 0
        return fits

    def limit_messages(self, messages: int) -> None:
        """Limit the number of further messages."""
        if messages < self.messages:
            self.messages = messages
            self.is_full = self.is_full or messages <= 0


def add_range_to_plan(
    into: list[tuple[MessageRange, int]], queue: Queue, span: MessageRange, capacity: ResponseCapacity
) -> None:
    """Add as many messages of a range to the lease plan as fit into the response."""
    suspects = capacity.suspects
    count = span.count if suspects is None else suspects.count_allowed(span)
    if not count:
        fits = 0
    elif span.size_bytes < OWN_SIZES:
        fits = capacity.take(count, span.size_bytes)
    else:
        fits = capacity.take_mixed_sizes(count, queue.own_sizes.sizes_of(span.key, min(count, capacity.messages)))
    if fits:
        into.append((span, fits))
    if suspects is not None:
        suspects.take(span, fits)
        if not suspects.count_allowed(span):
            capacity.limit_messages(0)


def add_ready_ranges_to_plan(
    into: list[tuple[MessageRange, int]],
    queue: Queue,
    spans: Iterable[MessageRange],
    capacity: ResponseCapacity,
    consumer: bytes,
    now_ms: int,
) -> None:
    """Add the ranges that `consumer` may receive to the lease plan, until the response is full."""
    for span in spans:
        if capacity.is_full:
            break
        if span.is_withheld_from(consumer, now_ms) or (capacity.suspects and capacity.suspects.try_passing(span)):
            continue
        if span.max_redelivery_batch:
            capacity.limit_messages(span.max_redelivery_batch - capacity.taken)
            if capacity.is_full:
                break
        add_range_to_plan(into, queue, span, capacity)
