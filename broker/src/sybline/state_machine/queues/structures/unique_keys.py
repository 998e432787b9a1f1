"""The unique keys that are taken in a queue: by its messages, or for a time after their publish (F-19, ADR-0049)."""

from collections.abc import Iterable
from itertools import islice
from typing import Final

from sybline.state_machine.checkpoints.pages import Capture, Paged, PageReader
from sybline.state_machine.checkpoints.rows import Expand
from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.queues.structures.digest_table import DigestTable
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.versions import Stored

_SLOTS: Final = 1 << 20  # Each millisecond has this many row numbers in `recent`. A row takes the first free one.
_LINGER_MS: Final = 1_000  # Expired keys are ignored at once, and deleted in batches.


class UniqueKeysPages(Stored, frozen=True):
    """The checkpoint record of `UniqueKeys`."""

    of_messages: bytes
    recent: bytes
    next_number: int
    live_from: int
    shift_ms: int


class UniqueKeys:
    """The digests of a queue's unique keys. All times are timer time."""

    __slots__ = ("_live_from", "_next_number", "_shift_ms", "of_messages", "recent")

    def __init__(self, owner: Paged) -> None:
        """Start empty. `owner` is the parent object, whose checkpoint page references this object's pages."""
        # By sort key. A row is indexed while its message takes the key. It stays after that, for a redrive.
        self.of_messages = DigestTable(owner)
        self.recent = DigestTable(owner)  # The publishes within `unique_for_ms`, by time.
        self._next_number = 0
        self._live_from = 0  # The rows of `recent` below this had expired when `unique_for_ms` last changed.
        self._shift_ms = 0  # The steps back of the clock, which the times in `recent` do not follow.

    @property
    def count(self) -> int:
        """The number of keys that count toward the limit."""
        return max(self.of_messages.indexed, self.recent.indexed)

    def is_taken(self, digest: bytes, options: QueueFeatures, timer_ms: int) -> bool:
        """Return whether a publish with this key is a duplicate."""
        if options.unique_until and self.of_messages.find(digest) is not None:
            return True
        number = self.recent.find(digest) if options.unique_for_ms else None
        return number is not None and number >= self._first_live(options.unique_for_ms, timer_ms)

    def free(self, spans: Iterable[MessageRange]) -> None:
        """Free the keys of messages that stay in the queue."""
        for span in spans:
            self.of_messages.remove(span.key, span.end, keeps_rows=True)

    def _first_live(self, for_ms: int, timer_ms: int) -> int:
        """Return the number from which the rows of `recent` have not expired."""
        if not for_ms:
            return self._next_number
        return max(self._live_from, (timer_ms + self._shift_ms - for_ms + 1) * _SLOTS)

    def record_publish(self, digest: bytes, timer_ms: int) -> None:
        """Take a key for `unique_for_ms` from now."""
        self.recent.owner.mark_dirty()
        self._shift_ms = max(self._shift_ms, self._next_number // _SLOTS - timer_ms)
        number = max(self._next_number, (timer_ms + self._shift_ms) * _SLOTS)
        self.recent.append(number, digest, True)
        self._next_number = number + 1

    def end_expired(self, for_ms: int, timer_ms: int) -> None:
        """Make the keys that have expired under `for_ms` stay free under any later value of the option."""
        self._live_from = min(self._next_number, self._first_live(for_ms, timer_ms))

    def deletion_due_ms(self, for_ms: int) -> int | None:
        """Return when to delete expired keys next, or None."""
        if (first := self.recent.first_number()) is None:
            return None
        return first // _SLOTS - self._shift_ms + (0 if first < self._live_from else for_ms) + _LINGER_MS

    def delete_expired(self, for_ms: int, timer_ms: int, budget: int) -> int:
        """Delete up to `budget` expired keys, and return how many."""
        expired = list(islice(self.recent.between(0, self._first_live(for_ms, timer_ms)), budget))
        self.recent.remove(0, expired[-1][0] + 1 if expired else 0)
        return len(expired)

    # --- checkpoints ---
    def add_to_checkpoint(self, capture: Capture) -> UniqueKeysPages:
        """Add the keys to a checkpoint, and return their page references."""
        pages = self.of_messages.add_to_checkpoint(capture), self.recent.add_to_checkpoint(capture)
        return UniqueKeysPages(*pages, self._next_number, self._live_from, self._shift_ms)

    def load_pages(self, saved: UniqueKeysPages, reader: PageReader) -> None:
        """Fill the empty tables from checkpoint pages."""
        self.of_messages.load_pages(saved.of_messages, reader)
        self.recent.load_pages(saved.recent, reader)
        self._next_number, self._live_from, self._shift_ms = saved.next_number, saved.live_from, saved.shift_ms

    def dump(self, expand: Expand) -> tuple[object, ...]:
        """Return the contents in a canonical form, for comparing states."""
        return expand(self.of_messages), expand(self.recent), self._next_number, self._live_from, self._shift_ms
