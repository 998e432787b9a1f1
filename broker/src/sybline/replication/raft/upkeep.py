"""Schedules the removal and compaction of cold files: old log segments that are kept for their message bodies.

A survey scans a file for live messages, which a queue still references. It runs on the event loop in short slices. File
jobs run one at a time in the file thread; `storage/cold/cold_store.py` chooses them.

A round surveys all files. Files with many ranges of live messages, such as those of a large backlog, take long to scan.
They are scanned separately at a lower rate, so that they do not delay the deletion of other files.
"""

import math
from array import array
from collections import deque
from pathlib import Path
from typing import Final

from sybline import limits
from sybline.errors import DataDamaged
from sybline.replication.interface import ReplicatedState
from sybline.replication.raft.core import RaftCore
from sybline.storage.cold.cold_file import ColdFile, LiveMessages
from sybline.storage.cold.cold_store import RECORD_COST_BYTES, ColdStore
from sybline.util.binary import KEYS, NUMBERS

SURVEY_STEP_S: Final = 0.1  # the shortest pause between slices, which take some milliseconds
SURVEY_RESTS: Final = 9  # with thousands of queues a slice takes longer; pause at least this many times as long
CATCH_UP_RESTS: Final = 3  # the same factor while files wait for their first slow scan
SURVEY_AGAIN_S: Final = 30.0  # a new round begins after this time, even without a new checkpoint
ROUND_RUNS_MAX: Final = 32_768  # A file with more live runs is surveyed outside the rounds.
FIRST_SLICE_RUNS: Final = 512  # The estimate that comes with a slice often spares the rest of the file.
WORK_POLL_S: Final = 0.1  # poll interval while there is no work
_PER_ENTRY: Final = limits.BATCH_MESSAGES_MAX


class _FileScan:
    """The scan of one cold file, with the live messages found so far."""

    def __init__(self, file: ColdFile) -> None:
        self.file = file
        self.position = file.base * _PER_ENTRY
        self.end = file.next_index * _PER_ENTRY
        self.positions, self.counts = array(KEYS), array(NUMBERS)
        self.record_bytes = 0
        self.is_over = False


class CompactionScheduler:
    """The part of a Raft node that reclaims the disk space of message bodies that no queue needs."""

    def __init__(self, core: RaftCore, state: ReplicatedState) -> None:
        self._core = core
        self._state = state
        self._is_working = False
        self.reset()

    def reset(self) -> None:
        """Discard all scan state, because an installed snapshot has replaced the files."""
        self._store: ColdStore = self._core.journal.cold
        self._to_survey: list[ColdFile] = []
        self._survey: _FileScan | None = None
        self._costly: dict[Path, bool] = {}  # The files that need the slow scan, and whether each is queued for it.
        self._line: deque[ColdFile] = deque()
        self._costly_survey: _FileScan | None = None
        self._is_costly_turn = False
        self._surveyed_index = 0  # applied when the last round began
        self._survey_due_s = self._survey_again_s = -math.inf
        self._work_due_s = -math.inf
        self.wants_checkpoint = False  # whether dead files alone justify a checkpoint

    def on_checkpointed(self) -> None:
        """Handle a durable checkpoint: schedule a new scan for live bodies, and recheck the reclaimable space."""
        self._survey_again_s = -math.inf
        self.wants_checkpoint = False
        self._request_checkpoint_if_space_reclaimable()

    def _request_checkpoint_if_space_reclaimable(self) -> None:
        """Request a checkpoint if it would free enough cold data. This is slow, because it checks every file.

        The request waits for the end of the scan round. Otherwise, files found unreferenced later in that round would
        need a second checkpoint.
        """
        is_round_over = self._survey is None and not self._to_survey
        dead_bytes = self._store.dead_bytes(self._core.journal.checkpoint_index)
        self.wants_checkpoint = dead_bytes >= limits.DEAD_BYTES_MAX and (is_round_over or self.wants_checkpoint)

    def step(self) -> None:
        """Advance the scan for live messages, and start the next cold-file maintenance job, if they are due."""
        now_s = self._core.now_s()
        if now_s >= self._survey_due_s:
            self._advance_scan(now_s)
            ended_s = self._core.now_s()
            self._survey_due_s = ended_s + self._pause_after_scan_step(ended_s - now_s)
        if not self._is_working and now_s >= self._work_due_s:
            self._start_next_job(now_s)

    # ------------------------------------------------------------------ the survey

    def _pause_after_scan_step(self, slice_s: float) -> float:
        """Return how long to pause after a scan step that took `slice_s` seconds.

        The pause is shorter while a file awaits its first scan. Otherwise fast publishers could create files faster
        than they are reclaimed, and fill the disk.
        """
        is_behind = bool(self._line) and self._line[0].needs is None
        return CATCH_UP_RESTS * slice_s if is_behind else max(SURVEY_STEP_S, SURVEY_RESTS * slice_s)

    def _advance_scan(self, now_s: float) -> None:
        """Scan the next slice of the cold files for live messages."""
        self._is_costly_turn = not self._is_costly_turn
        if (self._line or self._costly_survey) and (self._is_costly_turn or not self._select_next_scan(now_s)):
            self._advance_slow_scan()
            return
        left = limits.SURVEY_RUNS
        for _ in range(limits.SURVEY_FILES):
            if left <= 0 or not self._select_next_scan(now_s):
                return
            survey = self._survey
            assert survey is not None
            left -= self._scan_slice(survey, left)
            if survey.is_over or len(survey.positions) > ROUND_RUNS_MAX:
                self._survey = None
                if not survey.is_over:
                    self._queue_slow_scan(survey.file)
                self._request_checkpoint_if_space_reclaimable()

    def _queue_slow_scan(self, file: ColdFile) -> None:
        """Queue a file for the slow scan. One that was never scanned goes first."""
        if not self._costly.get(file.path):
            self._costly[file.path] = True
            self._line.insert(0 if file.needs is None else len(self._line), file)

    def _advance_slow_scan(self) -> None:
        if (survey := self._costly_survey) is None:
            survey = self._costly_survey = _FileScan(self._line.popleft())
            self._costly[survey.file.path] = False  # A round that begins meanwhile lines it up again.
        if survey.file in self._store.tier.files:
            self._scan_slice(survey, limits.SURVEY_RUNS)
            if not survey.is_over:
                return
        self._costly_survey = None
        if len(survey.positions) <= ROUND_RUNS_MAX:
            self._costly.pop(survey.file.path, None)
        self._request_checkpoint_if_space_reclaimable()

    def _select_next_scan(self, now_s: float) -> bool:
        """Choose the next file to scan, unless a scan is running. Return False if there is nothing to do now."""
        files = self._store.tier.files
        while self._survey is None or self._survey.file not in files:
            if not self._to_survey and not self._begin_round(now_s):
                if self._survey is not None:  # the last file of the round has gone meanwhile
                    self._survey = None
                    self._request_checkpoint_if_space_reclaimable()
                return False
            self._survey = _FileScan(self._to_survey.pop())
        return True

    def _begin_round(self, now_s: float) -> bool:
        """Start a scan of all files if it is due, new entries were applied, and no compaction is pending."""
        store, applied = self._store, self._core.applied_index
        if (
            now_s < self._survey_again_s
            or applied == self._surveyed_index
            or store.is_compaction_due(self._core.journal.checkpoint_index)
        ):
            return False
        self._surveyed_index, self._survey_again_s = applied, now_s + SURVEY_AGAIN_S
        costly = [file for file in store.tier.files if file.path in self._costly]
        self._costly = {file.path: self._costly[file.path] for file in costly}
        for file in costly:
            self._queue_slow_scan(file)
        self._to_survey = [file for file in reversed(store.tier.files) if file.path not in self._costly]
        return bool(self._to_survey)

    def _scan_slice(self, survey: _FileScan, runs_max: int) -> int:
        """Scan part of a file. Return the cost: the larger of the message ranges found and the queues visited."""
        if not survey.positions:
            runs_max = min(runs_max, FIRST_SLICE_RUNS)
        try:
            live = self._state.live_bodies(survey.position, survey.end, runs_max)
        except DataDamaged:  # The file stays as it is until the stream's index is repaired.
            survey.is_over = True
            return runs_max
        retained_bytes = survey.record_bytes + live.retained[0] * RECORD_COST_BYTES + live.retained[1]
        # A file that one stream or queue fills stays as it is, so its other runs need not be listed.
        is_filled = live.retained[0] and live.positions and not self._store.is_compactable(survey.file, retained_bytes)
        survey.record_bytes += live.body_bytes + len(live.positions) * RECORD_COST_BYTES
        survey.positions += live.positions
        survey.counts += live.counts
        survey.position = live.end
        if is_filled:
            survey.record_bytes = max(survey.record_bytes, retained_bytes)
        if is_filled or live.end >= survey.end:
            survey.is_over = True
            self._record_live_messages(survey)
        return max(len(live.positions), live.queues)

    def _record_live_messages(self, survey: _FileScan) -> None:
        file, applied, needed = survey.file, self._core.applied_index, survey.record_bytes
        if survey.positions and not self._store.is_compactable(file, needed):
            nothing = array(KEYS), array(NUMBERS)
            file.needs = LiveMessages(applied, *nothing, needed, is_counted_only=True)
        else:
            file.needs = LiveMessages(applied, survey.positions, survey.counts, needed)

    # ------------------------------------------------------------------ file work

    def _start_next_job(self, now_s: float) -> None:
        """Start the next cold-file maintenance job, such as a deletion or a compaction, if there is one."""
        store = self._store
        work = store.next_maintenance_job(self._core.journal.checkpoint_index, self._state.compact_payload)
        if work is None:
            self._work_due_s = now_s + WORK_POLL_S
            return
        run, done = work.run, work.done
        self._is_working = True

        def finished() -> None:
            self._is_working = False
            if store is self._core.journal.cold:
                done()
                self._request_checkpoint_if_space_reclaimable()

        self._core.run_in_file_thread(lambda: self._core.journal.run_cold_file_job(store, run), finished)
