"""The facts that a delivery has about a message, besides its body."""

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import NamedTuple, TypeAlias

from sybline.client.compat import MessageAliases
from sybline.client.headers import NO_HEADERS, Headers, decode_headers
from sybline.v1 import streams_pb2 as pb


class DeadLetter(NamedTuple):
    """Why a message is in a dead-letter queue."""

    queue: str  # where it came from
    reason: str  # delivery_limit, or discarded: a consumer rejected it
    failures: int  # failed attempts there
    first_failed_at: datetime | None  # None: no attempt failed
    last_failed_at: datetime | None  # when it failed or was rejected last


# Headers, failed attempts, deliveries, time of publishing in ms, facts of a dead letter. A plain tuple, because each
# message may have one of its own.
Facts: TypeAlias = tuple[Headers, int, int, int, DeadLetter | None]


class Delivered(MessageAliases):
    """A message that was delivered, as far as a program only reads it."""

    __slots__ = ("_facts", "body", "id")

    id: int  # names the message in its queue, also when it is delivered again
    body: bytes
    _facts: Facts

    def __repr__(self) -> str:
        # Body and headers are left out, because they may hold secrets.
        return f"<{type(self).__name__} id={self.id} bytes={len(self.body)} deliveries={self.deliveries}>"

    @property
    def headers(self) -> Headers:
        """Return the headers that the message was published with."""
        return self._facts[0]

    @property
    def failures(self) -> int:
        """Return how many attempts failed so far."""
        return self._facts[1]

    @property
    def deliveries(self) -> int:
        """Return how often the message was delivered, this time included."""
        return self._facts[2]

    @property
    def published_at(self) -> datetime:
        """Return when the message was published, by the clock of the member that delivered it."""
        return time_of(self._facts[3])

    @property
    def dead_letter(self) -> DeadLetter | None:
        """Return why the message is in a dead-letter queue; None: it is in another one, or was published there."""
        return self._facts[4]


def read_rows(response: pb.ConsumeResponse) -> Iterator[tuple[int, int, int, Facts]]:
    """Yield the rows of a response: id of the first message, messages, bytes of each, and their facts."""
    ids = response.ids
    none = [0] * len(ids)
    sets = [decode_headers(headers) for headers in response.headers] or [NO_HEADERS]
    letters = [_read_dead_letter(letter) for letter in response.dead_letters] or [None]
    facts = zip(
        map(sets.__getitem__, response.header_numbers or none),
        response.failures or none,
        response.deliveries or [1] * len(ids),
        response.published_ms or none,
        map(letters.__getitem__, response.dead_letter_numbers or none),
        strict=True,
    )
    return zip(ids, response.counts, response.sizes, facts, strict=True)


def _read_dead_letter(letter: pb.DeadLetter) -> DeadLetter | None:
    if not letter.queue:
        return None
    first, last = (time_of(at_ms) if at_ms else None for at_ms in (letter.first_failed_ms, letter.last_failed_ms))
    return DeadLetter(letter.queue, letter.reason, letter.failures, first, last)


def time_of(at_ms: int) -> datetime:
    """Return milliseconds since 1970 as a time."""
    return datetime.fromtimestamp(at_ms / 1000, UTC)
