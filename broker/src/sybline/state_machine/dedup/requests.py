"""The reply cache, which ensures that a command that is proposed again is applied once (P-9, ADR-0003).

For each proposing process (*origin*), it holds the replies that the process may still wait for, up to REPLY_WEIGHT_MAX,
and for up to REQUEST_ORIGINS_MAX processes. A process expires after REQUEST_ORIGIN_IDLE_MS of log time without a
command. Beyond their share of the memory, the process with the most replies loses its oldest. Its floor rises past
them, so no command is applied twice (Z-9).
"""

from collections.abc import Iterator
from typing import Final

from msgspec import msgpack

from sybline import limits
from sybline.state_machine import table_shares
from sybline.state_machine.checkpoints.pages import Table
from sybline.state_machine.checkpoints.rows import Expand, expand_rows
from sybline.state_machine.dedup.expiring_table import ExpiringTable
from sybline.state_machine.meta import Meta
from sybline.state_machine.replies import (
    AckResult,
    AnyReply,
    Leased,
    PartEnqueued,
    PartlyEnqueued,
    Reason,
    Rejected,
    Replies,
    Resent,
)
from sybline.state_machine.versions import Stored

# Each command moves its process to the end of the table. That costs nothing if the process has a page for itself.
_PROCESSES_PER_PAGE: Final = 1
_FORGOTTEN = Rejected(Reason.REPLY_FORGOTTEN)


class ProcessRow(Stored, frozen=True):
    """The stored replies of one proposing process, in log order."""

    origin: int
    floor: int
    last_ms: int
    replies: list[tuple[int, AnyReply]]


class _ProcessReplies:
    """The cached replies of one proposing process. Those with a sequence number below `floor` were evicted."""

    __slots__ = ("cost", "floor", "last_ms", "replies", "weight")

    def __init__(self, floor: int) -> None:
        self.floor = floor  # replies to smaller sequences are not kept
        self.last_ms = 0
        self.replies: dict[int, AnyReply] = {}
        self.weight = 0
        self.cost = 0  # The weight, plus the rejections of publishes.

    def cache_reply(self, sequence: int, reply: AnyReply) -> None:
        if sequence < self.floor:
            return  # the caller no longer waits
        self.replies[sequence] = reply
        self.count(reply, 1)
        while self.weight > limits.REPLY_WEIGHT_MAX:
            self.evict_lowest_sequence()

    def count(self, reply: AnyReply, sign: int) -> None:
        weight, rejections = _weigh(reply)
        self.weight += sign * weight
        self.cost += sign * (weight + rejections)

    def evict_below(self, floor: int) -> None:
        if floor - self.floor > len(self.replies):
            for sequence in [sequence for sequence in self.replies if sequence < floor]:
                self._drop(sequence)
        else:
            for sequence in range(self.floor, floor):
                self._drop(sequence)
        self.floor = max(self.floor, floor)

    def evict_lowest_sequence(self) -> None:
        if self.floor not in self.replies:
            self.floor = min(self.replies)
        self._drop(self.floor)
        self.floor += 1

    def _drop(self, sequence: int) -> None:
        reply = self.replies.pop(sequence, None)
        if reply is not None:
            self.count(reply, -1)


def _weigh(reply: AnyReply) -> tuple[int, int]:
    """Return the weight of a reply, and its rejections of publishes, which count only toward the share."""
    replies = reply.replies if type(reply) is Replies else (reply,)
    weight, rejections = len(replies), 0
    for each in replies:
        if type(each) is Leased:
            weight += len(each.deliveries)
        elif type(each) is AckResult:
            weight += len(each.failed)
        elif type(each) is Resent:
            weight += len(each.outcomes)
        elif type(each) is PartlyEnqueued:
            rejections += len(each.keys)
        elif type(each) is PartEnqueued:
            rejections += sum([len(part.keys) for part in each.rejected])
    return weight, rejections


_decoder = msgpack.Decoder(list[ProcessRow])


def _encode(rows: dict[int, _ProcessReplies]) -> bytes:
    return msgpack.encode(
        [ProcessRow(origin, known.floor, known.last_ms, list(known.replies.items())) for origin, known in rows.items()]
    )


def _decode(page: bytes) -> Iterator[tuple[int, _ProcessReplies]]:
    for stored in _decoder.decode(page):
        known = _ProcessReplies(stored.floor)
        known.last_ms = stored.last_ms
        known.replies = dict(stored.replies)
        for reply in known.replies.values():
            known.count(reply, 1)
        yield stored.origin, known


def _due_ms(known: _ProcessReplies) -> int:
    return known.last_ms + limits.REQUEST_ORIGIN_IDLE_MS + 1


class ReplyCache(ExpiringTable[int, _ProcessReplies]):
    """The cached replies of all processes, least recently used first."""

    __slots__ = ("spare_bytes",)

    def __init__(self) -> None:
        super().__init__(Table(_PROCESSES_PER_PAGE, _encode), _decode, _due_ms)
        self.spare_bytes: int | None = None  # See `State.spare_bytes`.

    @property
    def cost(self) -> int:
        """The replies of all processes, and the items in them."""
        return sum([known.cost for known in self.rows.values()])

    def replies_of(self, origin: int) -> dict[int, AnyReply]:
        """Return the cached replies to the proposals of the process `origin`, by sequence number, in log order."""
        known = self.rows.get(origin)
        return {} if known is None else dict(known.replies)

    def reply_if_duplicate(self, meta: Meta) -> AnyReply | None:
        """Return the reply to a duplicate command, or None if the command is new.

        If the sequence number is below `floor`, the cached reply was evicted, and the reply reports an unknown outcome.
        """
        known = self.rows.get(meta.origin)
        if known is None:
            return None
        if meta.sequence < known.floor:
            return _FORGOTTEN
        return known.replies.get(meta.sequence)

    def remember(self, meta: Meta, reply: AnyReply, now_ms: int) -> None:
        """Cache the reply to a command."""
        if (known := self.rows.get(meta.origin)) is not None:
            self.rows.replace_and_move_to_end(meta.origin, known)
        else:
            self.rows.put(meta.origin, known := _ProcessReplies(meta.answered_below))
            if len(self.rows) > limits.REQUEST_ORIGINS_MAX:
                self.rows.remove(next(iter(self.rows)))
        if meta.answered_below > known.floor:
            known.evict_below(meta.answered_below)
        known.last_ms = now_ms
        known.cache_reply(meta.sequence, reply)
        while self.cost > table_shares.CACHED_REPLIES.rows_max(self.spare_bytes):
            largest = max(self.rows, key=lambda origin: self.rows[origin].cost)
            self.rows.get_for_update(largest).evict_lowest_sequence()

    def dump(self, expand: Expand = expand_rows) -> object:
        """Dump the cache for comparison.

        Digests for replica comparison cover only the row count, because cached error texts vary between Python
        versions.
        """
        return super().dump() if expand is expand_rows else len(self.rows)

    def check_invariants(self) -> None:
        """Raise AssertionError if the table is inconsistent."""
        assert len(self.rows) <= limits.REQUEST_ORIGINS_MAX
        for known in self.rows.values():
            assert known.weight == sum(_weigh(reply)[0] for reply in known.replies.values())
            assert known.weight <= limits.REPLY_WEIGHT_MAX
            assert all(sequence >= known.floor for sequence in known.replies)
