"""One queue: its messages by state, its counters, and the transitions between states.

A message is ready, leased, delayed or parked. A ready message is in `fresh` if it was never leased, and otherwise in
`returned` (requeued). Messages enter `fresh` at its tail and leave at its head, so every message with a history has a
lower key than every fresh one. The transitions contain no rules and cannot fail.

A queue has its own page. Call `changes` before modifying one of its fields directly.
"""

from array import array
from collections.abc import Iterator
from typing import ClassVar, TypeAlias

from msgspec import Struct, msgpack, structs

from sybline import limits
from sybline.state_machine.pages import NUMBERS as PAGE_NUMBERS
from sybline.state_machine.pages import Capture, Paged, PageReader
from sybline.state_machine.queues.moves import MoveRecords
from sybline.state_machine.queues.parking import Parking, ParkingPages
from sybline.state_machine.queues.ranges import MessageRange, RangeSet
from sybline.state_machine.queues.runs import Runs, RunsPages
from sybline.state_machine.sizes import OWN_SIZES, OwnSizes
from sybline.state_machine.versions import Stored, trimmed
from sybline.util.binary import column_from

_SECOND_MAX = (1 << 32) - 1
_PageNumbers: TypeAlias = bytes  # a column


class QueueConfig(Stored, frozen=True):
    """The settings of a queue, from DeclareQueue or ConfigureQueue."""

    size: int  # messages, in every state
    retry_limit: int  # -1 means no limit and 0 means unset; see `dead_letters.delivery_limit`
    dead_letter: bool
    max_bytes: int  # 0 means no limit


class QueueCounters(Struct, array_like=True, forbid_unknown_fields=True):
    """The counts of a queue since it was created. They are exact, and the same on every member."""

    published: int = 0
    moved_in: int = 0  # by dead-lettering or redrive
    merged: int = 0  # Moved here although the message was here already (P-6).
    delivered: int = 0  # leases granted; renewals do not count
    redelivered: int = 0  # leases granted of messages that were leased before
    settled: int = 0
    returned: int = 0  # Leases that ended without an ack, reject or purge.
    over_limit: int = 0  # Requeued at the attempt limit, because there is no dead-letter queue (N-3).
    redriven: int = 0  # moved out by redrive
    dead_lettered: dict[str, int] = {}  # moved to the dead-letter queue, by reason; parked ones do not count yet
    removed: dict[str, int] = {}  # removed without an ack, by reason
    refused: dict[str, int] = {}  # Messages of rejected publishes, by reason.

    def copied(self) -> "QueueCounters":
        """Return a copy that no later command changes."""
        return structs.replace(
            self, dead_lettered=dict(self.dead_lettered), removed=dict(self.removed), refused=dict(self.refused)
        )


def count(counters: dict[str, int], reason: str, messages: int) -> None:
    """Add to a counter by reason."""
    counters[reason] = counters.get(reason, 0) + messages


class Holding:
    """The messages that one consumer leases in one queue. An empty holding stays until a tick checks it at `due_ms`."""

    __slots__ = ("deadlines", "due_ms", "ends", "messages")

    def __init__(self, due_ms: int) -> None:
        self.due_ms = due_ms  # at or before the earliest deadline of its ranges
        self.messages = 0
        self.deadlines: dict[int, int] = {}  # Maps each range's key to its lease deadline, unordered.
        # Maps a deadline to its message count. Those messages came in one response, as the next has a later deadline.
        self.ends: dict[int, int] = {}

    def add(self, span: MessageRange) -> None:
        """Add a leased range."""
        self.deadlines[span.key] = span.deadline_ms
        self.ends[span.deadline_ms] = self.ends.get(span.deadline_ms, 0) + span.count
        self.messages += span.count

    def remove(self, part: MessageRange, *, is_rest_left: bool) -> None:
        """Remove messages of one leased range. `is_rest_left` means that later messages of it stay leased."""
        self.deadlines.pop(part.key, None)  # there is none if the leased range begins before the part
        if is_rest_left:
            self.deadlines[part.end] = part.deadline_ms
        self.ends[part.deadline_ms] -= part.count
        if not self.ends[part.deadline_ms]:
            del self.ends[part.deadline_ms]
        self.messages -= part.count

    def sorted_keys(self) -> list[int]:
        """Return the keys of its ranges."""
        return sorted(self.deadlines)


class QueuePage(Stored, frozen=True):
    """A queue without its messages, which it references by columns of page numbers."""

    number: int
    name: str
    config: QueueConfig
    dead_letter_of: str
    owner: str  # It is empty if there is none.
    producers: list[str] | None  # sorted
    consumers: list[str] | None
    fresh: RunsPages
    returned: bytes
    leased: bytes
    parked: ParkingPages
    moves: bytes
    holdings: list[tuple[bytes, int]]  # consumer, due_ms; sorted
    body_bytes: int  # not `bytes`: from Python 3.14 on, that name would replace the type in this class
    last_key: int
    counters: QueueCounters
    declared: QueueConfig | None = None
    delayed: _PageNumbers = b""
    own_sizes: _PageNumbers = b""
    fields_since: ClassVar = {"declared": 2, "delayed": 2, "own_sizes": 2}


def sorted_names(names: frozenset[str] | None) -> list[str] | None:
    """Return an access list as it is stored."""
    return None if names is None else sorted(names)


class Queue(Paged):
    """A queue with all its messages."""

    __slots__ = (
        "_counters",
        "_pages",
        "announced",
        "bytes",
        "config",
        "consumers",
        "dead_letter_of",
        "dead_letters",
        "declared",
        "delayed",
        "fresh",
        "holdings",
        "keys",
        "last_key",
        "last_rejected_ms",
        "leased",
        "moves",
        "name",
        "number",
        "own_sizes",
        "owner",
        "parked",
        "producers",
        "returned",
    )

    def __init__(self, number: int, name: str, config: QueueConfig, dead_letter_of: str) -> None:
        super().__init__()
        self.number = number  # A queue that is recreated with this name gets a new number.
        self.name = name
        self.config = config
        self.declared: QueueConfig | None = None  # the first settings, if they were changed since
        self.dead_letter_of = dead_letter_of  # The name of the queue it was created for, or "" for an ordinary queue.
        self.owner: Queue | None = None  # For a dead-letter queue, its source queue while that exists.
        self.dead_letters: Queue | None = None  # its dead-letter queue
        self.keys: dict[str, None] = {}  # routing keys bound to it
        self.producers: frozenset[str] | None = None  # None means no restriction
        self.consumers: frozenset[str] | None = None
        self.fresh = Runs(self)
        self.returned = RangeSet(self)
        self.leased = RangeSet(self)
        self.delayed = RangeSet(self)  # Nacked with a delay; see `delays.py`.
        self.parked = Parking(self)
        self.own_sizes = OwnSizes()  # The sizes of messages in runs with mixed sizes.
        self.moves = MoveRecords(self)
        self.holdings: dict[bytes, Holding] = {}
        self.bytes = 0  # of the bodies of all messages
        self.last_key = -1  # largest key ever given
        # The log time of the last publish rejected for lack of room. It is for display only, and is not checkpointed.
        self.last_rejected_ms: int | None = None
        # The consumers and the time of each member process's last `AnnounceConsumers`. It is not checkpointed either.
        self.announced: dict[bytes, tuple[int, int]] = {}
        self._counters = QueueCounters()
        self._pages = array(PAGE_NUMBERS)  # The pages that its own page references.

    @property
    def counters(self) -> QueueCounters:
        """Return the counters, for changing them."""
        self.changes()
        return self._counters

    @property
    def counted(self) -> QueueCounters:
        """Return the counters, for reading them only."""
        return self._counters

    # --- queries ---
    @property
    def with_history(self) -> tuple[RangeSet, ...]:
        """All messages but the fresh ones."""
        return self.returned, self.leased, self.delayed, self.parked.spans

    def with_own_sizes(self) -> Iterator[tuple[int, int]]:
        """Yield key and number of all messages that have their sizes in `own_sizes`."""
        for key, messages, size_bytes, _ in self.fresh.iterate():
            if size_bytes >= OWN_SIZES:
                yield key, messages
        for spans in self.with_history:
            for span in spans:
                if span.size_bytes >= OWN_SIZES:
                    yield span.key, span.count

    @property
    def ready(self) -> int:
        """Messages that a consumer may be given."""
        return self.fresh.messages + self.returned.messages

    @property
    def total(self) -> int:
        """Messages in every state (Q-2)."""
        total = self.fresh.messages
        for spans in self.with_history:
            total += spans.messages
        return total

    def room(self, size_bytes: int, more_messages: int = 0, more_bytes: int = 0) -> int:
        """Return how many messages of this size fit, after so many more messages and bytes."""
        config = self.config
        room = config.size - self.total - more_messages
        if config.max_bytes and size_bytes:
            room = min(room, (config.max_bytes - self.bytes - more_bytes) // size_bytes)
        return max(0, room)

    def has_room(self, size_bytes: int) -> bool:
        """Return whether one more message fits."""
        config = self.config
        return self.total < config.size and (config.max_bytes == 0 or self.bytes + size_bytes <= config.max_bytes)

    def holds_position(self, position: int) -> bool:
        """Return whether the message is here in any state (P-6)."""
        key = self.moves.key_of(position)
        if key != position:
            return key >= 0
        if len(self.moves) == self.total:
            return False
        return self.holds_key(key)

    def holds_key(self, key: int) -> bool:
        """Return whether a message with this key is here in any state."""
        return self.fresh.holds(key) or any(spans.at(key) is not None for spans in self.with_history)

    def body_bytes(self, key: int, messages: int, size_bytes: int) -> int:
        """Return the bytes of messages of one run, which has this size."""
        return sum(self.own_sizes.of(key, messages)) if size_bytes >= OWN_SIZES else messages * size_bytes

    # --- in ---
    def enter(
        self, key: int, messages: int, size_bytes: int, now_ms: int, own_sizes: "array[int] | None" = None
    ) -> None:
        """Append fresh messages. `own_sizes` has their sizes if `size_bytes` has the OWN_SIZES bit."""
        self.fresh.append(key, messages, size_bytes, min(now_ms // 1000, _SECOND_MAX))
        if own_sizes is not None:
            self.own_sizes.add(key, own_sizes)
        self.bytes += self.body_bytes(key, messages, size_bytes)
        self.last_key = key + messages - 1

    def count_rejected(self, reason: str, messages: int, now_ms: int) -> None:
        """Count messages of a publish that found no room."""
        count(self.counters.refused, reason, messages)
        self.last_rejected_ms = now_ms

    def next_key(self, index: int) -> int | None:
        """Return the key for a message that this log entry moves in, or None if the entry has no keys left."""
        key = max(self.last_key + 1, index * limits.BATCH_MESSAGES_MAX)
        return key if key < (index + 1) * limits.BATCH_MESSAGES_MAX else None

    # --- leased ---
    def lease(self, holding: Holding, span: MessageRange) -> None:
        """Add a range that is leased from now on."""
        self.leased.add(span)
        holding.add(span)

    def leased_ranges(self, holding: Holding) -> Iterator[MessageRange]:
        """Yield the ranges of a holding in key order. A range may be changed once it was yielded."""
        for key in holding.sorted_keys():
            span = self.leased.at(key)
            assert span is not None
            yield span

    def renew(self, span: MessageRange, messages: int, deadline_ms: int) -> None:
        """Renew the lease of the first messages of a range, and shorten `span` to those messages."""
        holding = self.holdings[span.holder]
        if messages < span.count:
            span.count = messages
            self.end_lease(span)
            span.deadline_ms = deadline_ms
            self.lease(holding, span)
        else:
            holding.remove(span, is_rest_left=False)
            span.deadline_ms = deadline_ms
            holding.add(span)
            self.leased.replace(span)

    def end_lease(self, part: MessageRange) -> None:
        """Remove messages from a leased range. The caller must move them to another state or out of the queue."""
        self.holdings[part.holder].remove(part, is_rest_left=self.leased.remove(part))

    # --- out ---
    def leave(self, key: int, messages: int, size_bytes: int) -> None:
        """Remove messages that were taken out of their state."""
        self.changes()
        self.bytes -= self.body_bytes(key, messages, size_bytes)
        if size_bytes >= OWN_SIZES:
            self.own_sizes.leave(key, messages)
        self.moves.forget(key, messages)

    # --- checkpoints ---
    def include_in(self, capture: Capture) -> int:
        """Include the queue with all its messages and return the number of its page."""
        if self.page:
            capture.include_known(self._pages)
        return capture.include(self)

    def encode(self, capture: Capture) -> bytes:
        below = len(capture.pages())
        page = QueuePage(
            number=self.number,
            name=self.name,
            config=self.config,
            dead_letter_of=self.dead_letter_of,
            owner=self.owner.name if self.owner is not None else "",
            producers=sorted_names(self.producers),
            consumers=sorted_names(self.consumers),
            fresh=self.fresh.capture(capture),
            returned=self.returned.capture(capture),
            leased=self.leased.capture(capture),
            parked=self.parked.capture(capture),
            moves=self.moves.capture(capture),
            holdings=sorted((consumer, holding.due_ms) for consumer, holding in self.holdings.items()),
            body_bytes=self.bytes,
            last_key=self.last_key,
            counters=self._counters,
            declared=self.declared,
            delayed=self.delayed.capture(capture),
            own_sizes=self.own_sizes.capture(capture),
        )
        self._pages = capture.pages()[below:]
        return _encoder.encode(trimmed(page))

    def dump(self) -> tuple[object, ...]:
        """Return everything as values to compare."""
        return (
            (self.number, self.name, self.config, self.dead_letter_of, self.last_key, self.bytes),
            self.owner.name if self.owner is not None else "",
            (sorted_names(self.producers), sorted_names(self.consumers)),
            (list(self.fresh.iterate()), list(self.returned), list(self.leased), list(self.parked)),
            [(key, self.moves.get(key)) for key in self.moves],
            sorted((consumer, holding.due_ms) for consumer, holding in self.holdings.items()),
            self._counters,
            # Omitted when unused, so that release 0.1.0 dumps the same bytes.
            *(() if self.declared is None else (self.declared,)),
            *((list(self.delayed),) if self.delayed.messages else ()),
            *filter(None, (self.own_sizes.dump(),)),
        )

    @classmethod
    def decode(cls, page: bytes, reader: PageReader) -> tuple["Queue", str]:
        """Return the queue of a page, and the name of its owner if it is a dead-letter queue."""
        saved = _page_decoder.decode(page)
        queue = cls(saved.number, saved.name, saved.config, saved.dead_letter_of)
        queue.declared = saved.declared
        queue.producers = None if saved.producers is None else frozenset(saved.producers)
        queue.consumers = None if saved.consumers is None else frozenset(saved.consumers)
        queue.fresh.load_pages(saved.fresh, reader)
        queue.returned.load_pages(saved.returned, reader)
        queue.leased.load_pages(saved.leased, reader)
        queue.delayed.load_pages(saved.delayed, reader)
        queue.parked.load_pages(saved.parked, reader)
        if saved.own_sizes:  # Skip the scan of all runs if there are no sizes.
            queue.own_sizes.load(saved.own_sizes, reader)
            queue.own_sizes.keep_only(queue.with_own_sizes())
        queue.moves.load_pages(saved.moves, reader)
        queue.holdings = {consumer: Holding(due_ms) for consumer, due_ms in saved.holdings}
        for span in queue.leased:
            queue.holdings[span.holder].add(span)
        queue.bytes = saved.body_bytes
        queue.last_key = saved.last_key
        queue._counters = saved.counters
        for column in (
            saved.fresh.pages,
            saved.returned,
            saved.leased,
            saved.delayed,
            saved.own_sizes,
            saved.parked.order,
            saved.parked.spans,
            saved.moves,
        ):
            queue._pages.extend(column_from(PAGE_NUMBERS, column))
        return queue, saved.owner


_encoder = msgpack.Encoder(order="deterministic")
_page_decoder = msgpack.Decoder(QueuePage)
