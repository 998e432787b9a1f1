"""What a virtual host remembers of its cancelled jobs. Times are in log time."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from sybline.state_machine.checkpoints.pages import Capture, Paged, PageReader
from sybline.state_machine.checkpoints.rows import Expand
from sybline.state_machine.metadata.sizes import average_size
from sybline.state_machine.queues.structures.digest_table import INDEXED, DigestTable
from sybline.state_machine.queues.structures.key_table import OBJECTS, DueTimeTable, Row
from sybline.state_machine.versions import Stored
from sybline.state_machine.vhosts.names import QueueKey
from sybline.util.binary import KEYS, NUMBERS

_FLAG: Final = "B"


class Cancellation(NamedTuple):
    """The row of one id or stamp."""

    position: int  # In the log. Whatever has a lower origin was sent before it.
    at_ms: int
    user: str
    queue: str  # The one in which the job runs, or "" if no message was found.
    is_guard: bool  # A continuation may still arrive. Other rows only serve results and pages.
    is_unstarted: bool  # The job was waiting, so an earlier result of its id is that of another job.
    is_unrestricted: bool  # Its user had no limit on queues. This counts once that user is gone.
    message_id: int  # With `holder`, the lease of a job that runs on and can still be stopped. Otherwise 0.
    holder: bytes


class CancelledLeases(NamedTuple):
    """Unacked messages of one consumer that were cancelled. It is local to a member."""

    queue: QueueKey
    holder: bytes
    connection: bytes  # The session of its AMQP connection, if it has one.
    ids: list[int]
    by: str
    terminate: bool


class CancelledArrival(NamedTuple):
    """A job that was cancelled before it was sent. It is local to a member."""

    queue: QueueKey
    body: memoryview
    headers: bytes
    group: str
    by: str


class CancellationPages(Stored, frozen=True):
    """The checkpoint record of `Cancellations`."""

    vhost: int
    digests: bytes
    details: bytes
    lineages: tuple[tuple[int, tuple[int, int]], ...]
    orphans: tuple[tuple[str, bytes], ...]
    cancellers: tuple[str, ...]


def _count_bytes(orphans: Iterable[Row]) -> int:
    return sum([row[1] * average_size(row[3]) for row in orphans])


class Cancellations:
    """The rows and the orphans of one virtual host."""

    __slots__ = ("_owner", "cancellers", "details", "digests", "lineages", "orphan_bytes", "orphans")

    def __init__(self) -> None:
        self._owner = Paged()  # The root references the pages, and is always written.
        self.digests = DigestTable(self._owner)  # By position. A row is indexed until a new job has its id or stamp.
        # By position: when to check whether the rows are still needed, and the other fields of `Cancellation`.
        self.details = DueTimeTable(self._owner, KEYS + OBJECTS + OBJECTS + 3 * _FLAG + KEYS + OBJECTS)
        # By day: the lowest origin and the highest position of the continuations that have arrived.
        self.lineages: dict[int, tuple[int, int]] = {}
        # By queue and the position of the body: the expiry, the size, the end of the claim, the claims, the canceller.
        self.orphans: dict[str, DueTimeTable] = {}
        self.cancellers: dict[str, int] = {}  # Their numbers in `orphans`.
        self.orphan_bytes = 0  # Derived.

    def __len__(self) -> int:
        return self.details.messages

    @property
    def cost(self) -> int:
        """What it counts toward the table's share. The details, which neighbours share, weigh as much as two rows."""
        return len(self) + 2 * self.details.count_rows()

    def find(self, digest: bytes, *, is_superseded: bool = False) -> Iterator[Cancellation]:
        """Yield the rows of an id or stamp, newest first. Do not modify any meanwhile."""
        for position, _, _ in self.digests.find_all(digest, is_indexed=not is_superseded):
            row = self.details.at(position)
            assert row is not None
            yield Cancellation(position, *row[3:])

    def add(self, digests: Sequence[bytes], row: Cancellation, due_ms: int) -> None:
        """Add rows with consecutive positions, from that of `row` on, or from the next free one."""
        if digests:
            first = max(row.position, self.details.end)
            self.details.append(first, len(digests), due_ms, *row[1:])
            for position, digest in enumerate(digests, first):
                self.digests.append(position, digest, INDEXED)

    def ensure_orphans(self, queue: str) -> DueTimeTable:
        """Return the orphans of a queue, creating their table on first use."""
        if queue not in self.orphans:
            self.orphans[queue] = DueTimeTable(self._owner, NUMBERS + KEYS + _FLAG + NUMBERS)
        return self.orphans[queue]

    def subtract_orphans(self, rows: Iterable[Row]) -> int:
        """Stop counting the bytes of rows that leave `orphans`, and return the number of their jobs."""
        self.orphan_bytes -= _count_bytes(rows := list(rows))
        return sum([row[1] for row in rows])

    def next_due_ms(self) -> int:
        """Return when a tick has work. That is at once if it can drop an empty table."""
        tables = [*self.orphans.values(), *([self.details] if self else [])]
        return min([each.earliest_ms() or 0 for each in tables], default=0)

    # --- checkpoints ---
    def add_to_checkpoint(self, vhost: int, capture: Capture) -> CancellationPages:
        """Add everything to a checkpoint, and return the page references."""
        orphans = tuple((name, table.add_to_checkpoint(capture)) for name, table in self.orphans.items())
        pages = self.digests.add_to_checkpoint(capture), self.details.add_to_checkpoint(capture)
        return CancellationPages(vhost, *pages, tuple(self.lineages.items()), orphans, tuple(self.cancellers))

    @classmethod
    def load(cls, saved: CancellationPages, reader: PageReader) -> "Cancellations":
        """Return what a checkpoint has of one virtual host."""
        loaded = cls()
        loaded.digests.load_pages(saved.digests, reader)
        loaded.details.load_pages(saved.details, reader)
        loaded.lineages = dict(saved.lineages)
        loaded.cancellers = {name: number for number, name in enumerate(saved.cancellers)}
        for name, pages in saved.orphans:
            loaded.ensure_orphans(name).load_pages(pages, reader)
        loaded.orphan_bytes = sum(map(_count_bytes, loaded.orphans.values()))
        return loaded

    def dump(self, expand: Expand) -> tuple[object, ...]:
        """Return the contents in a canonical form, for comparing states."""
        orphans = [(name, expand(table)) for name, table in self.orphans.items()]
        return expand(self.digests), expand(self.details), list(self.lineages.items()), orphans, list(self.cancellers)

    def check_invariants(self) -> None:
        """Raise AssertionError if the tables differ."""
        self.digests.check_invariants()
        assert self.orphan_bytes == sum(map(_count_bytes, self.orphans.values()))
        positions = [position for key, count, *_ in self.details for position in range(key, key + count)]
        assert positions == [row[0] for row in self.digests.dump()]
