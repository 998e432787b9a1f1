"""One consumer of a channel, with its leased but unsent messages and its buffered acks."""

import math
from collections import deque
from collections.abc import Iterable, Sequence
from typing import Final, Literal, TypeAlias

from msgspec import structs

from sybline import limits
from sybline.amqp.intake import ITEM_OVERHEAD_BYTES
from sybline.amqp_codec.fields import encode_short_string
from sybline.delivery.consumer import Consumer
from sybline.delivery.in_flight import LARGE_BYTES
from sybline.delivery.settlements import merge_ranges
from sybline.state_machine.commands import Nack, NackWithError, PositionRange, Reject, RejectWithError
from sybline.state_machine.metadata.sizes import average_size
from sybline.state_machine.replies import Delivery
from sybline.util.error_texts import describe_error

# "unsent" requeues a message without counting a failed attempt.
Verdict: TypeAlias = Literal["ack", "requeue", "reject", "unsent"]
_SLICE_BYTES: Final = LARGE_BYTES  # Bodies are read this much at a time, so a slow reader holds little memory.
_ERROR_TEXTS_MAX: Final = 100  # Those that await their nack or reject, which normally is the next frame.
_HEADER_SLICES: Final = 8  # Their headers may take this many times as much, so that usual ones cause no further reads.


class AmqpConsumer:
    """A consumer started by basic.consume, or the internal consumer that serves basic.get on one queue."""

    consumer: Consumer  # It exists once `Consumers` has opened it.
    settling: "dict[AmqpConsumer, None]"  # Its channel's consumers whose acks may not be committed yet.

    def __init__(self, tag: str, queue_number: int, *, no_ack: bool, prefetch: int, counts_deliveries: bool) -> None:
        self.tag = tag
        self.encoded_tag = encode_short_string(tag)
        self.queue_number = queue_number
        self.no_ack = no_ack
        self.set_prefetch(prefetch)
        self.counts_deliveries = counts_deliveries  # Redeliveries get the header x-delivery-count.
        self.is_cancelled = False  # It gets no more messages, and may still ack those that it has.
        self.is_closed = False  # Its acks have no effect any more.
        self.is_fetching = False  # A basic.get is leasing a message.
        self.has_failed = False  # Its failure is closing the channel, so nothing waits for its acks.
        self._unsent: deque[Delivery] = deque()
        self._verdicts: dict[Verdict, list[list[int]]] = {}  # The first id and the end of each range.
        self._error_texts: dict[int, str] = {}  # By id.
        self._explained: list[Nack | Reject] = []  # The buffered nacks and rejects that have one.
        self.settlements = 0
        self._last_nack = 0  # The number of the last settlement with a nack or reject.
        self.repair_waits = 0  # How often in a row its next message was found damaged.
        self.is_waiting_for_repair = False
        # A lease knows only the sizes of bodies, so the headers are assumed to be like those of the last messages.
        self.header_bytes = limits.HEADERS_BYTES_MAX

    @property
    def ack_timeout_s(self) -> float:
        """Return how long it may hold a message (L-11)."""
        return self.consumer.timeout_ms / 1000 or math.inf

    @property
    def timeout_source(self) -> str:
        """Return what a user must raise to lengthen `ack_timeout_s`."""
        if self.consumer.own_timeout_ms:
            return "x-consumer-timeout of basic.consume"
        if self.consumer.queue_timeout_ms:  # A redeclaration with another argument has no effect.
            return "it with `sybline queues update --consumer-timeout`, or in the queue's policy"
        return "amqp.consumer_timeout_s, or set a consumer timeout on the queue"

    @property
    def has_unsent(self) -> bool:
        return bool(self._unsent) or self.consumer.has_pending_deliveries

    @property
    def holds_messages(self) -> bool:
        """Return whether it has unacked messages, or has asked for some."""
        return bool(self.consumer.used_credit) or self.is_fetching

    @property
    def has_uncommitted_nack(self) -> bool:
        """Return whether a nack or reject is buffered or in flight."""
        return self._last_nack > self.consumer.settlements.committed_tag

    def set_prefetch(self, messages: int) -> None:
        """Set the prefetch count for the next `refill_credit`. With 0, or in no-ack mode, the maximum applies."""
        self.prefetch = messages if messages and not self.no_ack else limits.AMQP_PREFETCH_MAX

    def refill_credit(self) -> None:
        """Grant credit up to the prefetch count."""
        consumer = self.consumer
        if added := self.prefetch - consumer.unacked - consumer.credit:
            consumer.add_credit(added)

    def take_unsent_batch(self) -> list[Delivery]:
        """Remove and return the next bounded batch of unsent messages, which is empty only if none are unsent."""
        unsent, room = self._unsent, _SLICE_BYTES
        if not unsent:
            unsent += self.consumer.take_pending_deliveries()
        taken: list[Delivery] = []
        while unsent:
            first = unsent[0]
            size = average_size(first.size_bytes) + ITEM_OVERHEAD_BYTES + self.header_bytes // _HEADER_SLICES
            count = min(first.count, room // size if taken else max(1, room // size))
            if count <= 0:
                break
            if count == first.count:
                taken.append(unsent.popleft())
            else:
                taken.append(structs.replace(first, count=count))
                unsent[0] = structs.replace(first, position=first.position + count, count=first.count - count)
            room -= count * size
        return taken

    def mark_unsent(self, taken: Sequence[Delivery], *, after: int | None) -> Sequence[Delivery]:
        """Mark the messages in `taken` that follow the id `after` as unsent again, and return the earlier ones.

        If `after` is None, all of them are marked unsent.
        """
        kept, rest = [], list(taken)
        while after is not None:
            first = rest.pop(0)
            if 0 < (count := after + 1 - first.position) <= first.count:
                if count < first.count:
                    rest.insert(0, structs.replace(first, position=after + 1, count=first.count - count))
                first, after = structs.replace(first, count=count), None
            kept.append(first)
        self._unsent.extendleft(reversed(rest))
        return kept

    def buffer_settlement(self, verdict: Verdict, position: int, messages: int = 1) -> None:
        """Buffer an ack, nack or reject until `settle` is called."""
        if self._error_texts and self._buffer_with_error_text(verdict, position):
            return
        ranges = self._verdicts.get(verdict)
        if ranges is None:
            self._verdicts[verdict] = [[position, position + messages]]
            if verdict != "ack":
                self._last_nack = self.settlements + 1
        elif ranges[-1][1] == position and position % limits.BATCH_MESSAGES_MAX:  # Most clients ack in order.
            ranges[-1][1] += messages
        else:
            ranges.append([position, position + messages])

    def set_error_text(self, position: int, error: str) -> None:
        """Keep the error text for a message's ack, nack or reject."""
        if len(self._error_texts) >= _ERROR_TEXTS_MAX:
            del self._error_texts[next(iter(self._error_texts))]
        self._error_texts[position] = describe_error(error)

    def _buffer_with_error_text(self, verdict: Verdict, position: int) -> bool:
        """Buffer a nack or reject with its error text. Return False if it has none."""
        error = self._error_texts.pop(position, "")
        if error and verdict == "ack":
            self.consumer.note_ack_error(position, error)
        if not error or verdict not in ("requeue", "reject") or not self.consumer.uses_leases:
            return False
        holder, queue, ranges = self.consumer.holder, self.consumer.queue, (PositionRange(position, 1),)
        if verdict == "reject":
            self._explained.append(RejectWithError(holder, queue, ranges, error))
        else:
            self._explained.append(NackWithError(holder, queue, ranges, batch=True, error=error))
        self._last_nack = self.settlements + 1
        return True

    def requeue_unsent(self, taken: Iterable[Delivery] = ()) -> None:
        """Requeue a cancelled consumer's unsent messages, and the batch `taken` from `take_unsent_batch`."""
        while self.consumer.has_pending_deliveries:
            self._unsent += self.consumer.take_pending_deliveries()
        for each in (*taken, *self._unsent):
            self.buffer_settlement("unsent", each.position, each.count)
        self._unsent.clear()
        self.settle()

    def settle(self) -> None:
        """Propose the buffered acks, nacks and rejects."""
        noted, self._verdicts = self._verdicts, {}
        explained, self._explained = self._explained, []
        if not (noted or explained) or self.is_closed:
            return
        verdicts = {name: [PositionRange(first, end - first) for first, end in each] for name, each in noted.items()}
        acked: Sequence[PositionRange] = verdicts.pop("ack", ())
        self.settlements += 1
        self.settling[self] = None
        others = [self._build_command(*each) for each in verdicts.items()]
        self.consumer.settle(self.settlements, acked, others + explained)

    def _build_command(self, verdict: Verdict, ranges: list[PositionRange]) -> Nack | Reject:
        holder, queue = self.consumer.holder, self.consumer.queue
        if verdict == "reject":
            return Reject(holder, queue, merge_ranges(ranges))
        return Nack(holder, queue, merge_ranges(ranges), batch=True, undelivered=verdict == "unsent")
