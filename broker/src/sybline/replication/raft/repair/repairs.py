"""Repairs the damage recorded in `Journal.damage`, retrying in rounds until none is left.

A round first rewrites damaged files from memory or from their mirrors, which leaves only missing entries (holes). Then
it fetches those from the peers. Progress is kept, so a later round repairs only what remains.
"""

import contextlib
import math
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

import structlog

from sybline import limits
from sybline.errors import DataDamaged, FailStop
from sybline.replication.body_check import find_missing_bodies, list_cold_body_batches
from sybline.replication.interface import LostData, ReplicatedState
from sybline.replication.raft.checkpointing import Checkpointing
from sybline.replication.raft.core import RaftCore
from sybline.replication.raft.messages import RepairReply, RepairRequest
from sybline.replication.raft.repair.holes import MissingEntryRepair
from sybline.replication.raft.repair.mirroring import restore_from_other_copy, write_missing_mirrors
from sybline.replication.raft.repair.origins import record_origin
from sybline.replication.raft.repair.peer_copies import PeerCopies
from sybline.replication.raft.repair.routine import BackgroundRoutine, Steps, in_thread, wait, yield_to_loop
from sybline.replication.raft.repair.scrubber import Scrubber
from sybline.state_machine.streams.segments import IndexPage
from sybline.storage.checkpoints.checkpoint import checkpoint_name
from sybline.storage.errors import CorruptData
from sybline.storage.files import NO_SPACE
from sybline.util.ranges import join_ranges

log = structlog.get_logger(__name__)

POLL_S: Final = 0.02  # So that a busy member does not pay for idle routines in every tick.
RETRY_S_MIN: Final = 0.25
RETRY_S_MAX: Final = 60.0  # A round reads the damaged files. New findings and new connections end the pause early.
CHECKPOINT_WAIT_S: Final = 60.0
TIDY_WAIT_S: Final = 5.0  # A backup may pin a replaced file for longer.
DEADLOCK_ELECTIONS: Final = 15  # election timeouts
CATCH_UP_WAIT_S: Final = 1.0
PAGES_PER_CHECKPOINT: Final = 256  # Fetched pages stay in memory until a checkpoint has them.


class Repairs:
    """The part of a Raft node that finds and repairs damage."""

    def __init__(
        self,
        core: RaftCore,
        state: ReplicatedState,
        checkpointing: Checkpointing,
        *,
        scrub_interval_s: float,
    ) -> None:
        self._core = core
        self._state = state
        self._journal = core.journal
        self._checkpointing = checkpointing
        self.copies = PeerCopies(core, state)
        self.scrubber = Scrubber(core, state, scrub_interval_s)
        routines = (
            self._run,
            self.scrubber.run,
            partial(write_missing_mirrors, core, state),
            partial(record_origin, core, state, checkpointing),
        )
        self._routines = [BackgroundRoutine(core, each, self._wake) for each in routines]
        self.due_s = -math.inf  # `step` has nothing to do before this time.
        self.completed = len(core.journal.directory.restored)
        self.lost = LostData()
        self._unfilled = LostData()  # What the last round could not fetch, although a copy may exist.

    def step(self, now_s: float) -> None:
        """Take the next step of the repair and of the scrub."""
        self.due_s = now_s + POLL_S
        for routine in self._routines:
            routine.step()

    def _wake(self) -> None:
        self.due_s = -math.inf

    def on_message(self, peer: int, message: RepairRequest | RepairReply) -> None:
        """Handle a peer's message; a tick must follow."""
        self.copies.on_message(peer, message)
        self._wake()

    def _run(self) -> Steps[None]:
        damage, store, pause_s = self._journal.damage, self._journal.cold, RETRY_S_MIN
        self.lost = LostData()
        self._journal.cache_last_entry()
        with self._defer_on_failure():
            yield from self._scan_indexes_for_missing_data()
        while True:
            while not damage.count and damage.is_audited:
                pause_s = RETRY_S_MIN
                if store.doubts.kept:
                    store.end_doubts()
                yield None
            reports, peers, store.is_repairing = damage.reports, set(self.copies.connected), True
            yield from self.scrubber.save_progress()
            while store.is_compacting:  # Otherwise both could replace the same file.
                yield None
            yield from self._run_round()
            damage.examined, store.is_repairing = reports, False
            yield from self.scrubber.save_progress()
            if damage.count or not damage.is_audited:
                yield from self._wait_before_retry(pause_s, reports, peers)
                pause_s = min(2 * pause_s, RETRY_S_MAX)

    def _wait_before_retry(self, seconds: float, reports: int, peers: set[int]) -> Steps[None]:
        """Wait until another repair round could make progress."""
        damage, core = self._journal.damage, self._core
        log.warning(
            "repair_incomplete",
            files=[path.name for path in damage.files][:10],
            lost_messages=self.lost.messages,
            awaited_members=sorted(self.copies.undecided),
            retry_s=seconds,
        )
        deadline_s = core.now_s() + seconds
        while core.now_s() < deadline_s:
            yield from wait(core, RETRY_S_MIN)
            peers &= self.copies.connected
            if damage.reports != reports or self.copies.connected != peers or self._were_lost_messages_removed():
                return

    def _were_lost_messages_removed(self) -> bool:
        """Return whether any unrecoverable messages were acked, purged or discarded since the last repair round."""
        bodies, pages, *_ = self._unfilled
        if pages:
            return len(self._missing_pages()) < len(pages)
        with self._defer_on_failure():
            return bool(bodies) and not self._state.live_bodies(*bodies[0], 1).positions
        return False

    @contextlib.contextmanager
    def _defer_on_failure(self) -> Iterator[None]:
        """Run a repair step. If it hits further damage or a full disk, defer it to the next round."""
        try:
            yield
        except CorruptData as error:
            if error.is_failed_write:
                raise
            self._journal.damage.report(error)
            log.warning("repair_step_failed", reason=error.reason, file=str(error.path))
        except (DataDamaged, OSError) as error:
            if isinstance(error, OSError) and error.errno not in NO_SPACE:
                raise
            log.warning("repair_step_failed", reason=str(error))

    def _scan_indexes_for_missing_data(self) -> Steps[None]:
        """Find missing entries from file indexes, without reading bodies. Runs after startup or a snapshot install."""
        journal = self._journal
        if self._missing_pages():
            journal.damage.report_missing_page()
        for part in list_cold_body_batches(self._state, journal.cold.tier, range(1, journal.first)):
            if missing := find_missing_bodies(self._state, part):
                journal.report_missing_entry(min(missing))
            yield from yield_to_loop()
        journal.damage.is_audited = True

    def _missing_pages(self) -> list[IndexPage]:
        return self._state.missing_pages(self._journal.checkpoints.stored_pages())

    # --- one round ---
    def _run_round(self) -> Steps[None]:
        journal, damage = self._journal, self._journal.damage
        self.copies.begin_round()
        filler = MissingEntryRepair(journal, self._state, self.copies)
        for step in (
            self._rewrite_control_files,
            self._replace_damaged_log_and_page_files,
            self._stop_if_deadlocked,
            self._fetch_pages,
        ):
            with self._defer_on_failure():
                yield from step()
        if not damage.is_audited:
            with self._defer_on_failure():
                yield from self._scan_indexes_for_missing_data()
        for file in filter(journal.cold.is_damaged, journal.cold.tier):
            damage.add_range_to_repair(journal.cold.tier.file_and_range_at(file.base, journal.first).indexes)
        filled = []
        for hole in list(damage.holes):
            with self._defer_on_failure():
                if (yield from filler.fill(hole)):
                    filled.append(hole)
        self._unfilled = LostData(join_ranges(filler.unfilled), tuple(self._missing_pages()))
        with self._defer_on_failure():
            yield from self._update_lost_data()
        with self._defer_on_failure():
            yield from self._clear_repaired_damage(filled)

    def _rewrite_control_files(self) -> Steps[None]:
        journal = self._journal
        for path, rewrite in journal.control_files().items():
            if path in journal.damage.files:
                with journal.limit_sync():  # On the loop, because a vote must not come in between.
                    rewrite()
                del journal.damage.files[path]
                self._count_repairs(1, [path.name])
                yield None

    def _replace_damaged_log_and_page_files(self) -> Steps[None]:
        """Write a checkpoint that replaces damaged checkpoint files, and drops damaged segments from the Raft log.

        Segments with referenced message bodies are kept as cold files.
        """
        journal, applied, checkpoints = self._journal, self._core.applied_index, self._journal.checkpoints
        if journal.first <= applied < journal.first_intact_index:  # The log must keep the entry of the checkpoint.
            with self._defer_on_failure():
                entries = journal.slice(applied, journal.last, journal.cold.segment_bytes)
                if entries[-1].index == journal.last:
                    journal.roll_segment(entries)
        yield from self._restore_mirrored_files()
        for info in checkpoints.damaged_page_files():
            checkpoints.intact[info.number] = yield from in_thread(partial(checkpoints.find_intact_pages, info))
        if 0 < journal.first_intact_index <= applied or checkpoints.intact:
            yield from self._write_checkpoint()

    def _restore_mirrored_files(self) -> Steps[None]:
        """Restore each damaged file that has an intact other copy, including those that are reported meanwhile."""
        damaged = self._journal.damage.files
        tried: set[Path] = set()
        while path := next((each for each in damaged if each not in tried), None):
            tried.add(path)
            if (yield from restore_from_other_copy(self._journal, path)):
                del damaged[path]
                self._count_repairs(1, [path.name])

    def _stop_if_deadlocked(self) -> Steps[None]:
        """Stop the member if it is a leader whose repair cannot make progress.

        The leader needs a new commit to drop a damaged segment. But its followers need a snapshot before they can
        acknowledge entries, and no snapshot is sent while files are damaged.
        """
        core, journal, applied = self._core, self._journal, self._core.applied_index

        def is_not_deadlocked() -> bool:
            is_waiting = core.applied_index == applied < min(journal.first_intact_index, journal.last)
            return not (is_waiting and core.leader == core.member and core.voting_peers)

        if not (yield from wait(core, DEADLOCK_ELECTIONS * core.timing.election_s, is_not_deadlocked)):
            raise FailStop("the leader's log is damaged, and nothing can be committed; a restart recovers the log")

    def _fetch_pages(self) -> Steps[None]:
        fetched = 0
        for page in self._missing_pages():
            self._journal.damage.report_missing_page()
            if data := (yield from self.copies.fetch_page(page)):
                self._state.import_page(page, data)
                if (fetched := fetched + 1) % PAGES_PER_CHECKPOINT == 0:
                    yield from self._write_checkpoint()

    def _write_checkpoint(self) -> Steps[None]:
        if self._core.applied_index:
            is_written = self._checkpointing.force()
            yield from yield_to_loop()
            yield from wait(self._core, CHECKPOINT_WAIT_S, lambda: is_written() is not None)
            if is_written():
                return
        raise DataDamaged("the repair needs a new checkpoint, but none can be written now")

    def _update_lost_data(self) -> Steps[None]:
        """Set `lost` to the data that no voter could supply and that queues still reference.

        This first waits until the highest commit index reported by the peers is applied locally.
        """
        core, copies, (bodies, pages, *_) = self._core, self.copies, self._unfilled
        if not (bodies or pages) or copies.undecided:
            self.lost = LostData()
        elif (yield from wait(core, CATCH_UP_WAIT_S, lambda: core.applied_index >= copies.newest_commit)):
            pages = tuple(sorted(set(pages).intersection(copies.unsent_pages, self._missing_pages())))
            messages = sum(each.messages for each in pages)
            for start, end in bodies:
                position = start
                while position < end:
                    live = self._state.live_bodies(position, end, limits.SURVEY_RUNS)
                    position, messages = live.end, messages + sum(live.counts)
                    yield from yield_to_loop()
            if messages > self.lost.messages:
                log.error("messages_lost", messages=messages, advice="run `sybline lost-messages`")
            self.lost = LostData(bodies, pages, messages)

    def _clear_repaired_damage(self, filled: list[range]) -> Steps[None]:
        """Write a checkpoint of the repaired data, then remove the repaired items from `Journal.damage`."""
        journal, damage = self._journal, self._journal.damage
        if damage.is_audited and filled == damage.holes and not any(map(journal.cold.is_damaged, journal.cold.tier)):
            journal.cold.end_doubts()
        root, pending = (
            checkpoint_name(journal.checkpoint_index),
            {*journal.control_files(), *journal.cold.doubts.awaited},
        )
        paths = [
            each for each in damage.files if each.name == root or not (journal.needs_file(each) or each in pending)
        ]
        has_pages = damage.lacks_pages and not self._missing_pages()
        if not (paths or filled or has_pages):
            return
        yield from wait(self._core, TIDY_WAIT_S, lambda: journal.cold.has_no_pending_cleanup)
        yield from self._write_checkpoint()
        before = damage.count
        damage.files = {path: reason for path, reason in damage.files.items() if path not in paths}
        damage.holes = [each for each in damage.holes if each not in filled]
        damage.lacks_pages = bool(self._missing_pages())
        if before > damage.count:
            self._count_repairs(before - damage.count, [path.name for path in paths])

    def _count_repairs(self, repairs: int, names: list[str]) -> None:
        self.completed += repairs
        log.info("damage_repaired", files=names[:10], damaged_files=self._journal.damage.count)
