"""Adapts the state machine to replication: applies the payloads of log entries, and passes on the replies.

An entry of an unknown format stops the member with the entry's index, and so does an exception while the state changes,
because the state cannot be trusted afterwards (C-9).
"""

from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import contextmanager

from sybline.errors import DataDamaged, FailStop
from sybline.replication.calls.codec import (
    UnknownFormat,
    compact_payload,
    decode_command,
    decode_header,
    find_messages_removed_by_compaction,
)
from sybline.replication.counters import Counters
from sybline.replication.interface import BodyRuns, ReplicatedState
from sybline.state_machine import versions
from sybline.state_machine.accounts.accounts import Accounts
from sybline.state_machine.checkpoints.checkpoint import UnreadableCheckpoint, check_readable, load_accounts
from sybline.state_machine.checkpoints.pages import PageReader, ReadPage
from sybline.state_machine.commands import ChangeBatch, RaiseVersion
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.meta import Meta
from sybline.state_machine.queues.live_bodies import LiveRuns
from sybline.state_machine.replies import AnyReply
from sybline.state_machine.streams.segments import IndexPage
from sybline.storage.checkpoints.checkpoint import SavedState, StateCapture

Replied = Callable[[int, int, AnyReply], None]  # (origin, sequence, reply)


@contextmanager
def _stop_on_unknown_format() -> Iterator[None]:
    """Stop the member if this version cannot read a checkpoint."""
    try:
        yield
    except UnreadableCheckpoint as error:
        raise FailStop(f"the checkpoint cannot be read by this version: {error}") from error


def check_checkpoint_format(root: bytes) -> None:
    """Check that this release can read a checkpoint, given its root record.

    Raises:
        FailStop: a later version of Sybline has written it.
    """
    with _stop_on_unknown_format():
        check_readable(root)


def read_accounts(saved: SavedState) -> Accounts:
    """Return the users and roles of a checkpoint, without loading the rest of the state.

    Raises:
        CorruptData: one of their pages is damaged.
        FailStop: a later version of Sybline has written the state.
    """
    with _stop_on_unknown_format():
        return load_accounts(saved.root, PageReader(saved.page, is_kept=False))


def verify_checkpoint_loads(saved: SavedState) -> None:
    """Verify the pages that startup will read, by loading the checkpoint into a throwaway state machine.

    Raises:
        CorruptData: one of them is damaged.
        FailStop: a later version of Sybline has written the state.
    """
    state = MachineState(factory=StateMachine, replied=lambda *_: None, counters=Counters(), read_page=saved.page)
    state.restore(saved)


class MachineState(ReplicatedState):
    """This member's replicated state, backed by a `StateMachine`."""

    def __init__(
        self,
        *,
        factory: type[StateMachine],
        replied: Replied,
        counters: Counters,
        read_page: ReadPage | None = None,
        collect_garbage: Callable[[], None] = lambda: None,
    ) -> None:
        """`replied`, which is `Engine._on_reply`, is called for every applied entry, in the order of the log.

        Without `read_page`, the indexes of streams stay in memory. `collect_garbage` frees a replaced state, which has
        reference cycles.
        """
        self._collect_garbage = collect_garbage
        self._read_page = read_page
        self._stored_pages: Container[int] | None = None
        self._factory = factory
        self._replied = replied
        self._counters = counters
        self.machine = factory()  # Installing a snapshot replaces the object, so do not keep it.
        self._saved_version = self.machine.version  # as of the last checkpoint
        # The index of the entry that is being applied, for the log line of a fatal error.
        self.applying_index: int | None = None
        self.is_mid_entry = False
        self._slices: Iterator[None] = iter(())  # The rest of that entry.

    def apply(self, index: int, term: int, payload: bytes) -> None:
        """Apply a whole entry."""
        self.apply_slice(index, term, payload)
        while self.is_mid_entry:
            self.apply_slice(index, term, payload)

    def apply_slice(self, index: int, term: int, payload: bytes) -> None:
        """Apply one committed entry and pass on its reply. For a large entry, call again while `is_mid_entry` is set.

        Raises:
            FailStop: this version does not know the format of the entry.
            Exception: an error while the state changed; the member must stop.
        """
        if self.is_mid_entry:
            next(self._slices, None)
            return
        self.applying_index = index
        try:
            header = decode_header(payload)
            command = decode_command(payload)
        except UnknownFormat as error:
            raise FailStop(f"entry {index} cannot be read by this version: {error}") from error
        if isinstance(command, RaiseVersion) and command.version > versions.KNOWN:
            raise FailStop(
                f"entry {index} cannot be read by this version: {versions.unsupported_version_message(command.version)}"
            )
        origin, sequence = header.origin, header.sequence
        meta = Meta(index, term, header.now_ms, origin, sequence, header.answered_below)
        if type(command) is ChangeBatch:
            self._slices = self._apply_in_slices(meta, command)
            next(self._slices, None)
            return
        errors = self.machine.internal_errors
        reply = self.machine.apply(meta, command)
        self._counters.entries_applied += 1
        self._counters.apply_errors += self.machine.internal_errors - errors  # A batch may have several.
        self._replied(origin, sequence, reply)
        self.applying_index = None

    def _apply_in_slices(self, meta: Meta, batch: ChangeBatch) -> Iterator[None]:
        self.is_mid_entry, errors = True, self.machine.internal_errors
        reply = yield from self.machine.apply_in_slices(meta, batch)
        self._counters.entries_applied += 1
        self._counters.apply_errors += self.machine.internal_errors - errors
        self._replied(meta.origin, meta.sequence, reply)
        self.is_mid_entry, self.applying_index = False, None

    @property
    def version(self) -> int:
        """Return the state version, which also decides the disk format."""
        return self.machine.version

    @property
    def wants_checkpoint(self) -> bool:
        """Return whether the state's version is newer than that of the last checkpoint.

        A checkpoint is then due, so that an older release fails at startup instead of while replaying the log.
        """
        return self.machine.version > self._saved_version

    def begin_checkpoint(self, first_page: int) -> StateCapture:
        """Start an incremental checkpoint at the last applied entry. New pages are numbered from `first_page`."""
        self._saved_version = self.machine.version
        stored, self._stored_pages = self._stored_pages, None
        return self.machine.begin_checkpoint(first_page, self._read_page, stored)

    def restore(self, saved: SavedState) -> None:
        """Replace the state by the one in a checkpoint.

        Raises:
            FailStop: this version does not know the format of the checkpoint.
        """
        self.is_mid_entry, self.applying_index, self._slices = False, None, iter(())
        if self.machine.applied_index:  # Two states may not fit into memory. If the load fails, the member stops.
            self.machine = self._factory()
            self._collect_garbage()
        with _stop_on_unknown_format():
            reader = PageReader(saved.page, is_kept=saved.is_kept, read_later=self._read_page)
            self.machine = self._factory.load_checkpoint(saved.root, reader)
            self._saved_version = self.machine.version

    def live_bodies(self, start: int, end: int, runs_max: int) -> LiveRuns:
        """Return the referenced messages at log positions [start, end); see `ReplicatedState.live_bodies`."""
        return self.machine.live_bodies(start, end, runs_max)

    def needs_body(self, start: int, end: int) -> bool:
        """Return whether any queue still references a message at positions [start, end)."""
        return self.machine.needs_body(start, end)

    @staticmethod
    def compact_payload(payload: bytes, live: Iterable[tuple[int, int]]) -> bytes | None:
        """Return an entry's payload with only the message ranges in `live`; see `codec.compact_payload`."""
        return compact_payload(payload, live)

    def find_messages_removed_by_compaction(self, payload: bytes, live: BodyRuns) -> BodyRuns:
        return find_messages_removed_by_compaction(payload, live)

    def invalidate_saved_pages(self, *, but: Container[int]) -> None:
        self._stored_pages = but

    def missing_pages(self, stored: Container[int]) -> list[IndexPage]:
        return self.machine.missing_index_pages(stored)

    def export_page(self, page: IndexPage) -> bytes:
        segment = self.machine.index_segment(page)
        try:
            return b"" if segment is None else segment.dump()
        except DataDamaged:
            return b""

    def import_page(self, page: IndexPage, data: bytes) -> None:
        self.machine.restore_index_page(page, data)
