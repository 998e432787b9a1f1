"""A frame: the batch of messages in one request of a publish stream, and the callers that await their confirms."""

import asyncio
import math
from collections.abc import Container
from itertools import repeat
from typing import Final

from sybline.client.errors import BrokerError, PublishError
from sybline.client.headers import EncodedHeaders
from sybline.util.large_field import LargeField
from sybline.v1 import streams_pb2 as pb

MESSAGE_COST: Final = 16
_BODIES: Final = LargeField(pb.PublishRequest, "bodies")


class Frame:
    """A batch of messages that is sent as one request."""

    __slots__ = (
        "bodies",
        "deadline_s",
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
        self.waiting: list[tuple[int, asyncio.Future[None], float]] = []  # index in the frame, outcome, deadline
        self._clear()

    def _clear(self) -> None:
        self.size = 0
        self.bodies: list[bytes] = []
        self.runs: list[tuple[int, int, int]] = []  # first message, number of the key, number of the headers
        self.key: str | None = None  # The last message's key, if it has no headers. This enables the fast path.
        self.keys: dict[str, int] = {}
        self.headers: list[EncodedHeaders] = []  # Each distinct set once. The number 0 means no headers.
        self.header_numbers: dict[object, int] = {}  # by the items of the set

    @property
    def has_unawaited(self) -> bool:
        """Return whether it has messages for which no caller waits."""
        return len(self.waiting) < len(self.bodies)

    def add(self, key: str, body: bytes, headers: EncodedHeaders | None) -> None:
        """Append a message."""
        key_number = self.keys.setdefault(key, len(self.keys))
        header_number = 0 if headers is None else self._number_of(headers)
        if not self.runs or self.runs[-1][1:] != (key_number, header_number):
            self.runs.append((len(self.bodies), key_number, header_number))
        self.key = None if header_number else key
        self.bodies.append(body)
        self.size += len(body) + MESSAGE_COST

    def _number_of(self, headers: EncodedHeaders) -> int:
        number = self.header_numbers.get(headers.items)
        if number is None:
            self.headers.append(headers)
            number = self.header_numbers[headers.items] = len(self.headers)
            self.size += headers.size
        return number

    def request(self, producer: bytes) -> bytes:
        """Encode the frame. Adjacent messages share a row only if their whole run has the same size."""
        sizes = list(map(len, self.bodies))
        counts: list[int] = []
        row_sizes: list[int] = []
        key_numbers: list[int] = []
        header_numbers: list[int] = []
        ends = [*(start for start, _, _ in self.runs[1:]), len(sizes)]
        for (start, key_number, header_number), end in zip(self.runs, ends, strict=True):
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
        request = pb.PublishRequest(
            producer=producer,
            sequence=self.sequence,
            routing_keys=self.keys,
            counts=counts,
            sizes=row_sizes,
        )
        if len(self.keys) > 1:
            request.key_numbers.extend(key_numbers)
        if self.headers:
            request.header_numbers.extend(header_numbers)
            request.headers.extend((pb.Headers(), *(each.message for each in self.headers)))
        return _BODIES.encode(request, self.bodies)

    def settle(self, refusals: list[pb.PublishRefusal]) -> PublishError | None:
        """Resolve the callers' futures, and return the first error of a message that no caller awaits."""
        self.is_done = True
        errors = {
            index: PublishError(refusal.text, refusal.reason, retryable=refusal.retry_after_ms > 0)
            for refusal in refusals
            for index in range(refusal.sequence - self.sequence, refusal.sequence - self.sequence + refusal.count)
        }
        for index, future, _ in self.waiting:
            error = errors.pop(index, None) if errors else None
            if future.done():
                continue
            if error is None:
                future.set_result(None)
            else:
                future.set_exception(error)
        return next(iter(errors.values()), None)

    def fail(self, error: BrokerError) -> bool:
        """Fail all messages. Return whether that concerns one for which no caller waits."""
        for _, future, _ in self.waiting:
            if not future.done():
                future.set_exception(error)
        was_done, self.is_done = self.is_done, True
        return self.has_unawaited and not was_done

    def expire(self, now_s: float, error: BrokerError, *, is_sent: bool) -> bool:
        """Fail the messages whose deadline has passed. Return whether one for which no caller waits is among them.

        Messages that are not sent yet are removed, so that they are certainly not stored.
        """
        expired = set()
        for index, future, deadline_s in self.waiting:
            if deadline_s <= now_s:
                expired.add(index)
                if not future.done():
                    future.set_exception(error)
        has_lost_unawaited = self.deadline_s <= now_s and self.has_unawaited and not self.is_done
        if has_lost_unawaited:
            expired |= set(range(len(self.bodies))) - {index for index, _, _ in self.waiting}
        if expired and not is_sent:
            self._remove(expired)
        self.is_done = self.next_deadline_s(now_s) is None
        return has_lost_unawaited

    def next_deadline_s(self, now_s: float) -> float | None:
        """Return the earliest deadline that has not passed, or None if there is none."""
        deadlines = [deadline_s for _, _, deadline_s in self.waiting if deadline_s > now_s]
        if self.has_unawaited and self.deadline_s > now_s:
            deadlines.append(self.deadline_s)
        return min(deadlines, default=None)

    def _remove(self, indexes: Container[int]) -> None:
        bodies, runs, keys, headers = self.bodies, self.runs, list(self.keys), [None, *self.headers]
        ends = [*(start for start, _, _ in runs[1:]), len(bodies)]
        self._clear()
        moved = {}
        for (start, key_number, header_number), end in zip(runs, ends, strict=True):
            for index in range(start, end):
                if index not in indexes:
                    moved[index] = len(self.bodies)
                    self.add(keys[key_number], bodies[index], headers[header_number])
        self.waiting = [(moved[index], future, ends_s) for index, future, ends_s in self.waiting if index in moved]
