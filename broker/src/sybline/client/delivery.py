"""The metadata of a delivered message."""

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import NamedTuple, TypeAlias

from sybline.client.compat import MessageAliases
from sybline.client.headers import NO_HEADERS, Headers, decode_headers
from sybline.v1 import streams_pb2 as pb


class DeadLetter(NamedTuple):
    """Why a message is in a dead-letter queue.

    Attributes:
        queue: The source queue.
        reason: `delivery_limit` if it reached `max_attempts`, or `discarded` if a consumer rejected it.
        failures: The number of failed attempts in the source queue.
        first_failed_at: When the first attempt failed, or None if none did.
        last_failed_at: When it last failed or was rejected.
    """

    queue: str
    reason: str
    failures: int
    first_failed_at: datetime | None
    last_failed_at: datetime | None


# Headers, failed attempts, deliveries, publish time in ms, and dead-letter info. This is a plain tuple for speed,
# because each message may have its own.
DeliveryInfo: TypeAlias = tuple[Headers, int, int, int, DeadLetter | None]


class Delivered(MessageAliases):
    """The read-only part of a delivered message.

    Attributes:
        id: Identifies the message in its queue, also across redeliveries.
        body: The bytes that were published.
    """

    __slots__ = ("_facts", "body", "id")

    id: int
    body: bytes
    _facts: DeliveryInfo

    def __repr__(self) -> str:
        # Body and headers are left out, because they may hold secrets.
        return f"<{type(self).__name__} id={self.id} bytes={len(self.body)} deliveries={self.deliveries}>"

    @property
    def headers(self) -> Headers:
        """The headers that the message was published with."""
        return self._facts[0]

    @property
    def failures(self) -> int:
        """The number of failed attempts so far."""
        return self._facts[1]

    @property
    def deliveries(self) -> int:
        """How often the message has been delivered, including this delivery."""
        return self._facts[2]

    @property
    def published_at(self) -> datetime:
        """When the message was published, by the clock of the member that delivered it."""
        return time_of(self._facts[3])

    @property
    def dead_letter(self) -> DeadLetter | None:
        """Why the message was dead-lettered, or None if it was not."""
        return self._facts[4]


def read_rows(response: pb.ConsumeResponse) -> Iterator[tuple[int, int, int, DeliveryInfo]]:
    """Yield the rows of a response: first message id, number of messages, size of each, and their metadata."""
    ids = response.ids
    none = [0] * len(ids)
    sets = [decode_headers(headers) for headers in response.headers] or [NO_HEADERS]
    letters = [_read_dead_letter(letter) for letter in response.dead_letters] or [None]
    info = zip(
        map(sets.__getitem__, response.header_numbers or none),
        response.failures or none,
        response.deliveries or [1] * len(ids),
        response.published_ms or none,
        map(letters.__getitem__, response.dead_letter_numbers or none),
        strict=True,
    )
    return zip(ids, response.counts, response.sizes, info, strict=True)


def _read_dead_letter(letter: pb.DeadLetter) -> DeadLetter | None:
    if not letter.queue:
        return None
    first, last = (time_of(at_ms) if at_ms else None for at_ms in (letter.first_failed_ms, letter.last_failed_ms))
    return DeadLetter(letter.queue, letter.reason, letter.failures, first, last)


def time_of(at_ms: int) -> datetime:
    """Convert a Unix time in milliseconds to a datetime."""
    return datetime.fromtimestamp(at_ms / 1000, UTC)
