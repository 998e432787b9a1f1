"""The metadata of a delivered message."""

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import NamedTuple, TypeAlias

from sybline.client.headers import NO_HEADERS, Headers, decode_headers
from sybline.v1 import streams_pb2 as pb


class Death(NamedTuple):
    """How often a queue has dead-lettered a message for one reason.

    Attributes:
        queue: The queue that the message left.
        reason: As in `DeadLetter`.
        count: How often that happened.
        at: When it last happened.
    """

    queue: str
    reason: str
    count: int  # type: ignore[assignment]  # hides the method of tuple
    at: datetime


class _DeadLetterFields(NamedTuple):
    queue: str
    reason: str
    failures: int
    first_failed_at: datetime | None
    last_failed_at: datetime | None


class DeadLetter(_DeadLetterFields):
    """Why a message was dead-lettered.

    Attributes:
        queue: The source queue.
        reason: `delivery_limit` if it reached `max_attempts`, `discarded` if a consumer rejected it, `expired` if its
            TTL passed, `overflow` if a full queue dropped it, or `recovered` if `sybline recover` could not place it.
        failures: The number of failed attempts in the source queue.
        first_failed_at: When the first attempt failed, or None if none did.
        last_failed_at: When it last failed, or was rejected, expired or dropped.
        deaths: Every dead-lettering of the message, the latest first.
    """

    deaths: tuple[Death, ...] = ()  # Not a field of the tuple, because released programs may unpack that.


# Exchange, routing key, priority and group.
_Envelope: TypeAlias = tuple[str, str, int, str]
# Headers, failed attempts, deliveries, publish time in ms, dead-letter info, and envelope. These are plain tuples for
# speed, because each message may have its own.
DeliveryInfo: TypeAlias = tuple[Headers, int, int, int, DeadLetter | None, _Envelope]


class Delivered:
    """The read-only part of a delivered message.

    Attributes:
        id: Identifies the message in its queue, also across redeliveries.
        body: The bytes that were published.
    """

    __slots__ = ("_info", "body", "id")

    id: int
    body: bytes
    _info: DeliveryInfo

    def __repr__(self) -> str:
        # Body and headers are left out, because they may hold secrets.
        return f"<{type(self).__name__} id={self.id} bytes={len(self.body)} deliveries={self.deliveries}>"

    @property
    def headers(self) -> Headers:
        """The headers that the message was published with."""
        return self._info[0]

    @property
    def failures(self) -> int:
        """The number of failed attempts so far."""
        return self._info[1]

    @property
    def deliveries(self) -> int:
        """How often the message has been delivered, including this delivery."""
        return self._info[2]

    @property
    def published_at(self) -> datetime:
        """When the message was published, by the clock of the member that delivered it."""
        return datetime_from_ms(self._info[3])

    @property
    def dead_letter(self) -> DeadLetter | None:
        """Why the message was dead-lettered, or None if it was not."""
        return self._info[4]

    @property
    def exchange(self) -> str:
        """The exchange that the message was published to, or "" for the default exchange."""
        return self._info[5][0]

    @property
    def routing_key(self) -> str:
        """The routing key that the message was published with."""
        return self._info[5][1]

    @property
    def priority(self) -> int:
        """The priority that the message was published with."""
        return self._info[5][2]

    @property
    def group(self) -> str:
        """The ordering group of the message, or "" if it has none."""
        return self._info[5][3]


def decode_message_runs(response: pb.ConsumeResponse, queue: str) -> Iterator[tuple[int, int, int, DeliveryInfo]]:
    """Yield (first id, count, body size, metadata) for each run of similar messages in a ConsumeResponse."""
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
        _read_envelopes(response, queue, none),
        strict=True,
    )
    return zip(ids, response.counts, response.sizes, info, strict=True)


def _read_envelopes(response: pb.ConsumeResponse, queue: str, none: list[int]) -> list[_Envelope]:
    envelopes = [(each.exchange, each.routing_key, 0, "") for each in response.destinations] or [("", queue, 0, "")]
    numbers = response.destination_numbers
    rows = list(map(envelopes.__getitem__, numbers)) if numbers else envelopes[:1] * len(none)
    if not (response.priorities or response.groups):
        return rows
    marks = zip(rows, response.priorities or none, response.groups or [""] * len(none), strict=True)
    return [(row[0], row[1], priority, group) for row, priority, group in marks]


def _read_dead_letter(letter: pb.DeadLetter) -> DeadLetter | None:
    if not letter.queue:
        return None
    first, last = (
        datetime_from_ms(at_ms) if at_ms else None for at_ms in (letter.first_failed_ms, letter.last_failed_ms)
    )
    read = DeadLetter(letter.queue, letter.reason, letter.failures, first, last)
    read.deaths = tuple(
        Death(each.queue, each.reason, each.count, datetime_from_ms(each.at_ms)) for each in letter.deaths
    )
    return read


def datetime_from_ms(at_ms: int) -> datetime:
    """Convert a Unix time in milliseconds to a datetime."""
    return datetime.fromtimestamp(at_ms / 1000, UTC)
