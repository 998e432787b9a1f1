"""The consumers of all members, as the leader knows them.

The address and prefetch of a consumer are not in the replicated state: only the member that serves it knows them. So
each member reports its consumers to the leader periodically, and any member can ask the leader. Reports and queries are
notes: payloads piggybacked on a read-index request (`ReplicatedLog.barrier`).
"""

from collections import OrderedDict
from collections.abc import Iterable, Iterator
from typing import Final

from msgspec import DecodeError, Struct, msgpack

from sybline.clock import Clock
from sybline.state_machine.vhosts.names import QueueKey

REPORT_INTERVAL_S: Final = 5.0
EXPIRY_S: Final = 3 * REPORT_INTERVAL_S  # The consumers of a dead member disappear after this time.
_REPORTED_MAX: Final = 50_000  # consumers; those with the oldest reports are dropped first
_REPORT: Final = b"C"
_QUERY: Final = b"L"
_COUNT: Final = b"N"
_COUNT_ALL: Final = b"M"
_BATCH_BYTES_MAX: Final = 4_000  # A note has at most 4 KiB, including its kind and the header of the list.


class ConsumeOptions(Struct, array_like=True, frozen=True):
    """The options of an AMQP consumer. It is sent between members as an array, so only append fields."""

    tag: str = ""
    channel: int = 0
    no_ack: bool = False
    is_exclusive: bool = False
    ack_timeout_ms: int = 0  # It is 0 if there is none.
    arguments: dict[str, int] = {}  # Those that have an effect.


class ConsumerInfo(Struct, array_like=True):
    """A member's report on one consumer. It is sent between members as an array, so only append fields."""

    queue: QueueKey
    consumer: bytes
    user: str
    address: str
    member: int
    is_stream: bool
    prefetch: int
    is_closed: bool = False
    protocol: str = ""  # That of its connection, if it has one (S-13).
    is_subscribed: bool = False  # The state knows it exactly (T-9), so its report, which may be stale, is not counted.
    options: ConsumeOptions | None = None
    rate: float | None = None  # The messages per second that the reader of a stream receives.
    reader: str = ""  # The name of a named reader.
    timeout_ms: int = 0  # Its consumer timeout, or 0 if it has none.
    client_name: str = ""  # The name that a gRPC client has given itself. That of a connection is in the state.
    login: bytes = b""  # The session of its client. Members before 0.12.0 do not report it.
    cannot_stop: str | None = None  # See `Consumer`.

    @property
    def adds_to_consumer_count(self) -> bool:
        """Return whether this report counts toward the queue's number of consumers."""
        return self.is_stream and not self.is_subscribed


_consumers: Final = msgpack.Decoder(list[ConsumerInfo])
_counts: Final = msgpack.Decoder(tuple[str, int])
_all_counts: Final = msgpack.Decoder(list[tuple[str, int]])
_queries: Final = msgpack.Decoder(tuple[str, bytes])


def encode_report_notes(consumers: Iterable[ConsumerInfo]) -> Iterator[bytes]:
    """Yield the notes that report these consumers to the leader."""
    for batch in encode_batches(consumers):
        yield _REPORT + batch


def encode_query_note(queue: str, after: bytes) -> bytes:
    """Encode a query for the next page of a queue's consumers, whose ids are greater than `after`."""
    return _QUERY + msgpack.encode((queue, after))


def encode_count_note(queue: str, member: int) -> bytes:
    """Return the note that asks the leader how many consumers the other members have on a queue."""
    return _COUNT + msgpack.encode((queue, member))


def encode_count_all_note(after: str, member: int) -> bytes:
    """Like `encode_count_note`, for the next page of queues with consumers, in name order after `after`."""
    return _COUNT_ALL + msgpack.encode((after, member))


def decode_count_response(note: bytes) -> list[tuple[str, int]]:
    """Return the queues and counts in the response to `encode_count_all_note`. An empty list means no more."""
    return _all_counts.decode(note) if note else []


def decode_query_response(note: bytes) -> list[ConsumerInfo]:
    """Return the consumers in the response to a query. The list is empty if there are no more."""
    return _consumers.decode(note) if note else []


def may_have_next_page(note: bytes) -> bool:
    """Return whether a response was too full for another consumer, which takes less than half of it."""
    return len(note) > _BATCH_BYTES_MAX // 2


def encode_batches[T](items: Iterable[T]) -> Iterator[bytes]:
    """Split the items into MessagePack-encoded lists that each fit into one note."""
    batch: list[T] = []
    size = 0
    for item in items:
        own_size = len(msgpack.encode(item))
        if size + own_size > _BATCH_BYTES_MAX:
            yield msgpack.encode(batch)
            batch, size = [], 0
        batch.append(item)
        size += own_size
    if batch:
        yield msgpack.encode(batch)


class ReportedConsumers:
    """The reports that this member has received as the leader."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        # By queue and consumer id, with the time at which the report expires. The oldest report is first.
        self._reports: OrderedDict[tuple[str, bytes], tuple[float, ConsumerInfo]] = OrderedDict()
        self._by_queue: dict[str, dict[bytes, ConsumerInfo]] = {}

    def on_note(self, note: bytes) -> bytes:
        """Handle a report or a query, and return the response. The response to any other note is empty."""
        kind, body = note[:1], note[1:]
        try:
            if kind == _REPORT:
                self._store(_consumers.decode(body))
            elif kind == _QUERY:
                return self._query(*_queries.decode(body))
            elif kind == _COUNT:
                return self._count_on_other_members(*_counts.decode(body)).to_bytes(4)
            elif kind == _COUNT_ALL:
                return self._encode_consumer_counts_page(*_counts.decode(body))
        except DecodeError, UnicodeDecodeError:
            pass  # An exception in this hook would stop the leader.
        return b""

    def _store(self, consumers: Iterable[ConsumerInfo]) -> None:
        expires_s = self._clock.monotonic_s() + EXPIRY_S
        for each in consumers:
            self._remove(each.queue, each.consumer)
            if not each.is_closed:
                self._reports[each.queue, each.consumer] = (expires_s, each)
                self._by_queue.setdefault(each.queue, {})[each.consumer] = each
        self._expire()

    def _query(self, queue: str, after: bytes) -> bytes:
        self._expire()
        known = self._by_queue.get(queue, {})
        return next(encode_batches(known[consumer] for consumer in sorted(known) if consumer > after), b"")

    def _count_on_other_members(self, queue: str, member: int) -> int:
        self._expire()
        return sum(
            [each.adds_to_consumer_count and each.member != member for each in self._by_queue.get(queue, {}).values()]
        )

    def _encode_consumer_counts_page(self, after: str, member: int) -> bytes:
        counts = (
            (queue, self._count_on_other_members(queue, member)) for queue in sorted(self._by_queue) if queue > after
        )
        return next(encode_batches(each for each in counts if each[1]), b"")

    def _remove(self, queue: str, consumer: bytes) -> None:
        if self._reports.pop((queue, consumer), None) is not None:
            del self._by_queue[queue][consumer]
            if not self._by_queue[queue]:
                del self._by_queue[queue]

    def _expire(self) -> None:
        reports, now_s = self._reports, self._clock.monotonic_s()
        while reports and (len(reports) > _REPORTED_MAX or next(iter(reports.values()))[0] <= now_s):
            self._remove(*next(iter(reports)))
