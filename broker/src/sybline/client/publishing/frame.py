"""A frame: the batch of messages in one request of the publish RPC, and the callers that await their confirms."""

import asyncio
import math
from collections.abc import Container, Iterable, Iterator, Sequence
from itertools import repeat
from operator import itemgetter, mul
from typing import Final, Self, TypeAlias

from sybline.client.errors import BrokerError, PublishError
from sybline.client.headers import EncodedHeaders
from sybline.client.order import IsOver
from sybline.client.publishing.publish_options import DEFAULT_OPTIONS, PublishOptions
from sybline.util.large_field import LargeField
from sybline.v1 import streams_pb2 as pb

MESSAGE_COST: Final = 16
_BODIES: Final = LargeField(pb.PublishRequest, "bodies")
NO_ROUTE: Final = ("KEY_NOT_FOUND", "UNROUTABLE")  # The rejections that `mandatory=False` ignores.
_first_message = itemgetter(0)  # of a run
_OPTION_COLUMNS: Final = {
    "delays_ms": "delay_ms",
    "deliver_at_ms": "deliver_at_ms",
    "ttls_ms": "ttl_ms",
    "priorities": "priority",
    "groups": "group",
}


class Skipped(tuple[str, ...]):
    """The names of the queues that did not store a confirmed message. The other queues of its route have it.

    Attributes:
        full: Those that had no room for it.
        duplicate_in: Those that dropped it, because its unique key was taken.
    """

    full: tuple[str, ...]
    duplicate_in: tuple[str, ...]

    def __new__(cls, full: Iterable[str] = (), duplicate_in: Iterable[str] = ()) -> Self:
        duplicate_in = tuple(duplicate_in)
        full = tuple([name for name in full if name not in duplicate_in])
        skipped = super().__new__(cls, full + duplicate_in)
        skipped.full, skipped.duplicate_in = full, duplicate_in
        return skipped

    def describe(self, message: str) -> str:
        """Return in words what has happened to the message with this description."""
        causes = ((f"full queues skipped {message}", self.full), (f"{message} is a duplicate in", self.duplicate_in))
        return "; ".join(f"{text}: {', '.join(queues)}" for text, queues in causes if queues)


Confirm: TypeAlias = "asyncio.Future[Skipped | None]"


def _to_error(refusal: pb.PublishRefusal) -> PublishError:
    error = PublishError(refusal.text, refusal.reason, retryable=refusal.retry_after_ms > 0)
    error.metadata = dict(refusal.metadata)
    return error


class Frame:
    """A batch of messages that is sent as one request.

    If a message has publish options or an empty body, the frame `has_options`. Its request then has a column for each
    option, and its routing keys are in `destinations`.
    """

    __slots__ = (
        "bodies",
        "deadline_s",
        "earlier_acks",
        "has_options",
        "header_numbers",
        "headers",
        "is_done",
        "key",
        "keys",
        "runs",
        "sequence",
        "size",
        "waiting",
    )

    def __init__(self) -> None:
        self.sequence = 0  # The sequence number of the first message, once the frame is sent.
        self.is_done = False  # Every message has an outcome, which may be a timeout.
        self.deadline_s = math.inf  # Applies to the messages that no caller awaits.
        self.waiting: list[tuple[int, Confirm, float]] = []  # index in the frame, outcome, deadline
        self.earlier_acks: Sequence[IsOver] = ()  # It is not sent before they are over.
        self._clear()

    def _clear(self) -> None:
        self.size = 0
        self.bodies: list[bytes] = []
        self.has_options = False
        # The first message, the number of the key, the number of the headers, and the options.
        self.runs: list[tuple[int, int, int, PublishOptions]] = []
        self.key: str | None = None  # The key for which the next plain message may take the fast path.
        self.keys: dict[str | tuple[str, str], int] = {}  # A routing key, or an exchange and a routing key.
        self.headers: list[EncodedHeaders] = []  # Each distinct set once. The number 0 means no headers.
        self.header_numbers: dict[object, int] = {}  # by the items of the set

    @property
    def has_unawaited_messages(self) -> bool:
        """Return whether the frame has messages whose confirm no caller awaits."""
        return len(self.waiting) < len(self.bodies)

    def add(self, key: str, body: bytes, headers: EncodedHeaders | None, options: PublishOptions) -> None:
        """Append a message."""
        is_plain = options is DEFAULT_OPTIONS
        if not body or (not is_plain and options.has_options):
            self.has_options = True
        key_number = self.keys.setdefault((options.exchange, key) if options.exchange else key, len(self.keys))
        header_number = 0 if headers is None else self._header_set_index(headers)
        if not self.runs or self.runs[-1][1:] != (key_number, header_number, options):
            self.runs.append((len(self.bodies), key_number, header_number, options))
        self.key = key if is_plain and not (header_number or self.has_options) else None
        self.bodies.append(body)
        self.size += len(body) + MESSAGE_COST

    def _header_set_index(self, headers: EncodedHeaders) -> int:
        number = self.header_numbers.get(headers.items)
        if number is None:
            self.headers.append(headers)
            number = self.header_numbers[headers.items] = len(self.headers)
            self.size += headers.size
        return number

    def request(self, producer: bytes) -> bytes:
        """Encode the frame as a PublishRequest.

        The metadata is run-length encoded: consecutive messages with the same key, headers and options share one entry
        if all their bodies have the same size. Otherwise each message gets its own entry.
        """
        sizes = list(map(len, self.bodies))
        counts: list[int] = []
        row_sizes: list[int] = []
        key_numbers: list[int] = []
        header_numbers: list[int] = []
        row_options: list[PublishOptions] = []
        for (start, key_number, header_number, options), end in zip(self.runs, self._run_end_indexes(), strict=True):
            of_run, rows = sizes[start:end], 1
            if of_run.count(of_run[0]) == len(of_run):
                counts.append(len(of_run))
                row_sizes.append(of_run[0])
            else:
                rows = len(of_run)
                counts += repeat(1, rows)
                row_sizes += of_run
            key_numbers += repeat(key_number, rows)
            header_numbers += repeat(header_number, rows)
            if self.has_options:
                row_options += repeat(options, rows)
        request = pb.PublishRequest(producer=producer, sequence=self.sequence, counts=counts, sizes=row_sizes)
        if self.has_options:
            self._add_option_columns(request, row_options)
        else:
            request.routing_keys.extend(self.keys)  # type: ignore[arg-type]  # an exchange is an option
        if len(self.keys) > 1:
            request.key_numbers.extend(key_numbers)
        if self.headers:
            request.header_numbers.extend(header_numbers)
            request.headers.extend((pb.Headers(), *(each.message for each in self.headers)))
        return _BODIES.encode(request, self.bodies, sum(map(mul, counts, row_sizes)))

    def _run_end_indexes(self) -> list[int]:
        return [*map(_first_message, self.runs[1:]), len(self.bodies)]

    def _add_option_columns(self, request: pb.PublishRequest, row_options: Sequence[PublishOptions]) -> None:
        for exchange, key in self._destinations():
            request.destinations.add(exchange=exchange, routing_key=key)
        columns = dict(zip(PublishOptions._fields, zip(*row_options, strict=True), strict=True))
        for column, option in _OPTION_COLUMNS.items():
            if any(columns[option]):
                getattr(request, column).extend(columns[option])

    def _destinations(self) -> list[tuple[str, str]]:
        return [("", key) if isinstance(key, str) else key for key in self.keys]

    def settle(self, response: pb.PublishResponse) -> tuple[PublishError | None, Iterable[Skipped]]:
        """Resolve the callers' futures from the response that confirms this frame.

        Returns:
            For messages that no caller awaits: the first error, and the queues that did not store them.
        """
        self.is_done = True
        errors = self._read_errors(response.refusals) if response.refusals else {}
        skipped = self._read_skips(response) if response.skips or response.duplicates else {}
        for index, future, _ in self.waiting:
            error = errors.pop(index, None) if errors else None
            queues = skipped.pop(index, None) if skipped else None
            if future.done():
                continue
            if error is None:
                future.set_result(queues)
            else:
                future.set_exception(error)
        return next(iter(errors.values()), None), skipped.values()

    def _to_message_indexes(self, messages: pb.PublishRefusal | pb.PublishSkip) -> range:
        """Convert a range of sequence numbers to message indexes, clipped to this frame."""
        first = messages.sequence - self.sequence
        return range(max(0, first), min(first + messages.count, len(self.bodies)))

    def _read_skips(self, response: pb.PublishResponse) -> dict[int, Skipped]:
        full, duplicates = self._queues_by_message(response.skips), self._queues_by_message(response.duplicates)
        return {index: Skipped(full.get(index, ()), duplicates.get(index, ())) for index in full | duplicates}

    def _queues_by_message(self, skips: Sequence[pb.PublishSkip]) -> dict[int, tuple[str, ...]]:
        skipped: dict[int, tuple[str, ...]] = {}
        for skip in skips:
            for index in self._to_message_indexes(skip):
                skipped[index] = (*skipped.get(index, ()), skip.queue)
        return skipped

    def _read_errors(self, refusals: Sequence[pb.PublishRefusal]) -> dict[int, PublishError]:
        optional = set(self._non_mandatory_indexes())
        return {
            index: _to_error(refusal)
            for refusal in refusals
            for index in self._to_message_indexes(refusal)
            if not (index in optional and refusal.reason in NO_ROUTE)
        }

    def _non_mandatory_indexes(self) -> Iterator[int]:
        for (start, _, _, options), end in zip(self.runs, self._run_end_indexes(), strict=True):
            if not options.mandatory:
                yield from range(start, end)

    def fail(self, error: BrokerError) -> bool:
        """Fail all messages with `error`. Return whether some have no waiting caller to receive it."""
        for _, future, _ in self.waiting:
            if not future.done():
                future.set_exception(error)
        was_done, self.is_done = self.is_done, True
        return self.has_unawaited_messages and not was_done

    def expire(self, now_s: float, error: BrokerError, *, is_sent: bool) -> bool:
        """Fail the messages whose deadline has passed. Return whether any of them has no waiting caller.

        Messages that are not sent yet are removed, so that they are certainly not stored.
        """
        expired = set()
        for index, future, deadline_s in self.waiting:
            if deadline_s <= now_s:
                expired.add(index)
                if not future.done():
                    future.set_exception(error)
        has_lost_unawaited = self.deadline_s <= now_s and self.has_unawaited_messages and not self.is_done
        if has_lost_unawaited:
            expired |= set(range(len(self.bodies))) - {index for index, _, _ in self.waiting}
        if expired and not is_sent:
            self._remove(expired)
        self.is_done = self.next_deadline_s(now_s) is None
        return has_lost_unawaited

    def next_deadline_s(self, now_s: float) -> float | None:
        """Return the earliest deadline that has not passed, or None if there is none."""
        deadlines = [deadline_s for _, _, deadline_s in self.waiting if deadline_s > now_s]
        if self.has_unawaited_messages and self.deadline_s > now_s:
            deadlines.append(self.deadline_s)
        return min(deadlines, default=None)

    def _remove(self, indexes: Container[int]) -> None:
        bodies, runs, keys, headers = self.bodies, self.runs, self._destinations(), [None, *self.headers]
        ends = self._run_end_indexes()
        self._clear()
        moved = {}
        for (start, key_number, header_number, options), end in zip(runs, ends, strict=True):
            for index in range(start, end):
                if index not in indexes:
                    moved[index] = len(self.bodies)
                    self.add(keys[key_number][1], bodies[index], headers[header_number], options)
        self.waiting = [(moved[index], future, ends_s) for index, future, ends_s in self.waiting if index in moved]
