"""Adds term and vote, checkpoints and cold files to the log. `Journal` extends it, and documents thread safety.

Cold files are old log segments that are kept because queues still reference their message bodies.
"""

import contextlib
import threading
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import cast

from sybline.storage.checkpoints.checkpoint import SavedState, StateCapture
from sybline.storage.checkpoints.checkpoint_store import CheckpointJob, CheckpointStore
from sybline.storage.cold.cold_store import ColdFilePlan, ColdStore, HasLive, ObsoleteDirectories
from sybline.storage.damage import DamageRegistry
from sybline.storage.data_directory import (
    CurrentGeneration,
    DataDirectory,
    VerifiedContents,
)
from sybline.storage.errors import CorruptData, LogRangeError
from sybline.storage.files import File
from sybline.storage.generation import RecoveredGeneration
from sybline.storage.identity import Identity
from sybline.storage.installation import Installation
from sybline.storage.log.log_index import EntryId
from sybline.storage.log.payload_parts import PayloadParts, StoredRecord, read_cached_parts, read_parts
from sybline.storage.log.records import Entry
from sybline.storage.log.segment_reader import Span, entry_byte_range, warm_page_cache
from sybline.storage.log.segmented_log import JournalOptions, SegmentedLog
from sybline.storage.origin import find_foreign_files
from sybline.storage.removal import set_aside
from sybline.storage.salvage.store import QuarantinedLogs
from sybline.storage.snapshot import Snapshot
from sybline.storage.state_evidence import DivergenceEvidenceStore
from sybline.storage.vote import TermAndVote, VoteFile

PAGE_FILES_PER_SEGMENT = 2  # page files are smaller than segments by this factor
TERM_ENDS_MAX = 1_024  # in a checkpoint; a member that has missed more leaders gets a full snapshot


class CheckpointedLog(SegmentedLog):
    """The log, the vote, the checkpoints and the cold files of one member."""

    def __init__(
        self,
        directory: DataDirectory,
        vote: VoteFile,
        contents: VerifiedContents,
        tail: File,
        options: JournalOptions,
        *,
        salvage: QuarantinedLogs,
    ) -> None:
        """Take over the verified contents of a directory. Callers use `Journal.open`."""
        recovered = contents.recovered
        self._directory = directory
        self._vote = vote
        self.salvage = salvage
        self._generation = contents.current.generation
        self._newest_generation = self._generation  # the newest one that was begun; its name is never used again
        self._leftovers = ObsoleteDirectories(directory.files)
        self.first_configuration = contents.first  # effective until the log or a checkpoint has a configuration
        # Indexes of the configurations in the log, as it was opened or installed.
        self.configuration_indexes = recovered.configurations
        self._options = options
        self.damage = DamageRegistry(recovered.damage)
        self.checkpoints = self._open_checkpoint_store(recovered)
        self._checkpoint_job: CheckpointJob | None = None
        self._plan: ColdFilePlan | None = None  # of the checkpoint that is being written
        self._checkpoint_lock = threading.Lock()  # `run_checkpoint` locks it; a switch of generation waits
        self._snapshots: set[Snapshot] = set()
        self.cold = self._open_cold_store(recovered)
        self._installation: Installation | None = None
        # Wraps each sync that runs on the event loop. A running member sets it to enforce a timeout.
        self.limit_sync: Callable[[], AbstractContextManager[None]] = contextlib.nullcontext
        super().__init__(
            directory.files,
            directory.owner,
            options,
            path=directory.generation(self._generation),
            index=recovered.index,
            terms=recovered.terms,
            # Until the cluster has formed, an emptied member may rejoin, so even committed entries can be replaced.
            committed=recovered.committed if vote.vote.cluster_uid else 0,
            tail=tail,
        )

    # ------------------------------------------------------------------ term and vote

    @property
    def current_term(self) -> int:
        """Return the current term of this member."""
        return self._vote.vote.term

    @property
    def voted_for(self) -> int | None:
        """Return the member that got this member's vote in the current term."""
        return self._vote.vote.voted_for

    def set_vote(self, term: int, voted_for: int | None) -> None:
        """Make term and vote durable before returning.

        Raises:
            LogRangeError: the new term is smaller, or this term already has another vote.
            OSError: the vote may not be durable; the member must stop.
        """
        self._check_usable()
        now = self._vote.vote
        if term < now.term or (term == now.term and now.voted_for not in (None, voted_for)):
            raise LogRangeError(
                f"cannot store term {term}, vote {voted_for}: the term must not decrease, "
                f"nor a vote change within a term (stored: {now})"
            )
        self._save_vote(TermAndVote(term, voted_for, now.cluster_uid))

    @property
    def cluster_uid(self) -> int:
        """Return the UID of this member's cluster, or 0 if the member has not learned it yet."""
        return self._vote.vote.cluster_uid

    def set_cluster_uid(self, uid: int) -> None:
        """Store durably which cluster this member belongs to. This happens once.

        Raises:
            LogRangeError: the member already belongs to another cluster.
            OSError: as `set_vote`.
        """
        self._check_usable()
        now = self._vote.vote
        if now.cluster_uid not in (0, uid):
            raise LogRangeError(f"cannot change the cluster UID from {now.cluster_uid:x} to {uid:x}")
        self._save_vote(TermAndVote(now.term, now.voted_for, uid))

    def switch_to_new_cluster(self, uid: int) -> None:
        """Leave this member's cluster for a new one with this UID, in a new term. Only forced recovery does this.

        Raises:
            OSError: as `set_vote`.
        """
        self._check_usable()
        rejected = set(self.cold.doubts.misplaced)
        for directory in (self._path, *(each.path for each in self.salvage.generations.values())):
            rejected.update(find_foreign_files(self._files, directory, self._owner))
        for path in sorted(rejected):  # Without ORIGIN, the next start would accept them.
            set_aside(self._files, path, "it was rejected at the start")
        self._directory.remove_origin()
        self._save_vote(TermAndVote(self.current_term + 1, None, uid))

    def _save_vote(self, vote: TermAndVote) -> None:
        saved = False
        try:
            with self.limit_sync():
                self._vote.save(vote)
            saved = True
        finally:
            self._failed = self._failed or not saved

    def lift_voting_restriction(self) -> None:
        """Durably allow this member to vote normally again, after its damaged log has been recovered."""
        with self.limit_sync():
            self.salvage.clear_vote_floor(self._path)

    def schedule_removal_of_damaged_logs(self) -> None:
        """Schedule the removal of the damaged log directories that were kept for recovery."""
        with self.limit_sync():
            for path in self.salvage.release():
                self._leftovers.add(path)

    # ------------------------------------------------------------------ properties

    @property
    def identity(self) -> Identity:
        """Return the member and the cluster that this log belongs to."""
        return self._directory.identity

    @property
    def is_blank(self) -> bool:
        """Return whether this member has never voted and has no entries."""
        return self.current_term == 0 and self.last == 0

    @property
    def checkpoint_configuration(self) -> bytes:
        """Return the encoded configuration in the newest checkpoint, or b"" if there is no checkpoint."""
        return self.checkpoints.newest.configuration

    @property
    def checkpoint_index(self) -> int:
        """Return the index of the newest checkpoint, or 0 if there is none."""
        return self.checkpoints.newest.index

    @property
    def checkpoint_term(self) -> int:
        """Return the term of the newest checkpoint."""
        return self.checkpoints.newest.term

    @property
    def checkpoint_bytes(self) -> int:
        """Return the size of the newest checkpoint: its root file and all its page files."""
        return self.checkpoints.newest.total_bytes

    @property
    def bytes_total(self) -> int:
        """Return the size of the log, the cold files and the newest checkpoint."""
        return self.stored_bytes + self.checkpoints.newest.total_bytes

    @property
    def stored_bytes(self) -> int:
        """Return the size of the log and the cold files."""
        return self.log_bytes + self.cold.tier.total_bytes

    def read_stored_entry(self, index: int) -> Entry | None:
        """Return an entry from the log or the cold files, for its message bodies, or None if there is no good copy.

        The record is verified, and damage is reported. In an older entry, bodies that no queue needs may be missing.
        """
        try:
            if self.first <= index <= self.last:
                return self.entry(index)
            if (cold := self.cold.tier.find(index)) is not None:
                return self._reader.entry(cold, index)
        except CorruptData as error:
            self.damage.report(error)
            return self._recent.get(index)
        return None

    def disk_range_of(self, index: int) -> Span | None:
        """Return the file range that `read_stored_entry` would read for an entry, or None if it needs no disk read."""
        record = None if self._recent.get(index) else self.locate_record(index)
        return None if record is None else Span(record.path, record.start, record.end)

    def locate_record(self, index: int) -> StoredRecord | None:
        """Return where an entry is on disk, or None if it is not there, or not durable yet."""
        try:
            file = self._index.locate(index) if self.first <= index <= self.durable else self.cold.tier.find(index)
            if file is None or index > self.durable:
                return None
            path, start, end = entry_byte_range(file, index)
        except CorruptData, OSError:
            return None  # the sidecar is unreadable; `read_stored_entry` reports that
        return StoredRecord(path, file.seed, start, end)

    def read_cached_parts(self, parts: PayloadParts) -> list[bytes] | None:
        """Return unverified parts of a record that was just located, or None if they are not in the page cache."""
        try:
            return read_cached_parts(cast("File", self._reader.open_file(parts.record.path)), parts)
        except OSError:
            return None  # `read_stored_entry` reports that

    def read_parts(self, wanted: Sequence[PayloadParts]) -> list[list[bytes]]:
        """Return unverified parts of payloads. Any thread may call this."""
        return read_parts(self._files, wanted)

    def warm_page_cache(self, spans: Sequence[Span]) -> None:
        """Read these parts of files into the page cache, so that the loop does not wait for them later.

        Any thread may call this.
        """
        warm_page_cache(self._files, spans)

    def log_and_checkpoint_files(self) -> dict[Path, int]:
        """Map each file of the log, the checkpoint and its mirrors to its length, excluding any write in progress."""
        found = {self._path / name: size for name, size in self.checkpoints.newest.names()}
        found |= {segment.path: segment.length for segment in self._index.segments}
        found |= self.checkpoints.mirrors.sizes(self.checkpoints.newest)
        if (batch := self._batch) is not None:
            found[batch.segment.path] = batch.offset
            if batch.starts_segment:
                del found[batch.segment.path]
        return found

    def divergence_evidence_store(self) -> DivergenceEvidenceStore:
        """Return the store for the divergence marker and for dumps of state that differs from the peers'."""
        return DivergenceEvidenceStore(self._files, self._directory.group)

    def free_bytes(self) -> int:
        """Return the free space of the disk in bytes."""
        return self._files.free_bytes(self._directory.root)

    def copy_on_write_file_system(self) -> str:
        """Return the file system's name if it is copy-on-write, else "". On such a disk, ENOSPC stops the member."""
        return self._files.copy_on_write_file_system(self._directory.vote_path)

    # ------------------------------------------------------------------ checkpoints

    def begin_checkpoint(
        self,
        index: int,
        capture: StateCapture,
        *,
        live: HasLive,
        configuration: bytes = b"",
        keep_from: int | None = None,
    ) -> CheckpointJob:
        """Begin a checkpoint of the state as of an entry.

        Then alternate `job.collect` and `run_checkpoint` until the job is done.

        The entry must be durable on this disk. A leader may have committed it through a quorum of followers before its
        own fsync, but a checkpoint must never be ahead of the log, which has the message bodies.

        `live(first, end)` says whether the state, as of the entry, needs a body from the entries `first` to `end - 1`.
        The log is kept from the entry `keep_from` on. The default is a fixed margin before the checkpoint. Damaged
        segments are never kept. A repair may write the newest checkpoint again.

        Raises:
            LogRangeError: the entry is not durable or not newer than the last checkpoint, or another checkpoint is
                being written.
        """
        self._check_usable()
        earliest = self.checkpoint_index if self.damage.count else self.checkpoint_index + 1
        if not earliest <= index <= self.durable or self._checkpoint_job is not None:
            raise LogRangeError(
                f"cannot start a checkpoint at index {index}: it must be from {earliest} to the durable index "
                f"{self.durable}, and only one may run at a time (running: {self._checkpoint_job is not None})"
            )
        if index == self.checkpoint_index:
            self._close_snapshots()  # They read the root file that is replaced.
        floor = self.first_index_to_retain(index) if keep_from is None else keep_from
        leading = self._segments_before(max(floor, min(index, self.first_intact_index)))
        first_of_log = self._index.segments[len(leading)].header.sequence
        self._plan = self.cold.plan(leading, first_of_log, live)
        self._checkpoint_job = self.checkpoints.begin(
            index,
            self._terms.term(index),
            capture,
            configuration=configuration,
            needed=self._plan.needed,
            term_ends=self._last_entries_of_terms(index),
        )
        return self._checkpoint_job

    def _last_entries_of_terms(self, index: int) -> tuple[EntryId, ...]:
        """Return the last entry of each recent term up to a committed index, including compacted terms."""
        ends = dict((*self.checkpoints.newest.term_ends, *self._terms.last_entries_of_terms(index)))
        return tuple(EntryId(*end) for end in sorted(ends.items())[-TERM_ENDS_MAX:])

    @property
    def retains_extra_log(self) -> bool:
        """Return whether the newest checkpoint retains more log than is normally kept for lagging followers."""
        return self.bytes_before(self.checkpoint_index) > self._options.margin_bytes

    def run_checkpoint(self, job: CheckpointJob) -> None:
        """Write the job's collected pages, and finish the checkpoint after the last ones. Any thread may call this.

        On a full disk nothing is changed, and `end_checkpoint` returns False.

        Raises:
            OSError, CorruptData: the member must stop.
        """
        with self._checkpoint_lock:
            if job is self._checkpoint_job:
                self.checkpoints.run(job)

    def end_checkpoint(self, job: CheckpointJob) -> bool:
        """Make the checkpoint the newest, and remove what it no longer needs; return whether it was written."""
        plan = self._plan
        if job is not self._checkpoint_job or plan is None:
            return False
        self._checkpoint_job = self._plan = None
        if not self.checkpoints.end(job):
            return False
        self._drop_first_segments(plan.leaving)
        self.cold.apply_plan(plan)
        return True

    def load_checkpoint(self) -> SavedState | None:
        """Return the state in the newest checkpoint, or None if there is none.

        Raises:
            CorruptData: the checkpoint was damaged after it was written.
        """
        return self.checkpoints.load()

    def _open_checkpoint_store(self, recovered: RecoveredGeneration) -> CheckpointStore:
        return CheckpointStore(
            self._directory.files,
            self._directory.generation(self._generation),
            self._directory.owner,
            recovered.checkpoint,
            file_bytes=self._options.segment_bytes // PAGE_FILES_PER_SEGMENT,
            damage=self.damage,
        )

    def _open_cold_store(self, recovered: RecoveredGeneration) -> ColdStore:
        return ColdStore(
            self._directory.files,
            self._directory.generation(self._generation),
            self._directory.owner,
            recovered.cold,
            segment_bytes=self._options.segment_bytes,
            compress=self._options.compress_cold,
            is_pinned=lambda name: any(name in snapshot.names for snapshot in self._snapshots),
            forget=lambda path: self._reader.close_file(path),
            leftovers=self._leftovers,
            damage=self.damage,
            doubts=recovered.doubts,
        )

    def run_cold_file_job(self, store: ColdStore, run: Callable[[], None]) -> None:
        """Run a cold-file maintenance job, such as a compaction, unless a snapshot install has replaced `store`.

        Any thread may call this, one at a time.

        Raises:
            OSError, CorruptData: the member must stop.
        """
        with self._checkpoint_lock:
            if store is self.cold and not self._closed:
                run()

    def _drop_checkpoint_job(self) -> None:
        if self._checkpoint_job is not None:
            self.checkpoints.cancel(self._checkpoint_job)
            self._checkpoint_job = self._plan = None

    @property
    def first_intact_index(self) -> int:
        """Return the first entry after the damaged segments of the log, or 0 if there are none."""
        return max((each.next_index for each in self._index.segments if each.path in self.damage.files), default=0)

    def _close_snapshots(self) -> None:
        for snapshot in list(self._snapshots):
            snapshot.close()

    # ------------------------------------------------------------------ hooks of the log

    def _stage_next_segment_number(self, sequence: int) -> None:
        self._directory.stage_current_file(CurrentGeneration(self._generation, sequence))

    def _persist_segment_number(self) -> None:
        self._directory.commit_current_file()

    def _truncation_floor(self) -> int:
        job = self._checkpoint_job.index if self._checkpoint_job is not None else 0
        return max(self.checkpoint_index, job, self.first - 1, self.committed)
