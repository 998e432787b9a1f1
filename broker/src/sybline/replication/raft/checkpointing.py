"""Decides when a member writes a checkpoint, and writes it in batches (slices) to keep the event loop responsive.

Only the slices are written in the file thread; everything else runs on the loop. The journal decides what a checkpoint
consists of and when it takes effect.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from sybline import limits
from sybline.errors import DataDamaged
from sybline.replication.interface import ReplicatedState
from sybline.replication.raft.core import NodeListener, RaftCore
from sybline.replication.raft.progress import Progress
from sybline.replication.raft.replicator import Replicator
from sybline.replication.raft.upkeep import CompactionScheduler
from sybline.state_machine import versions
from sybline.storage.journal import CheckpointJob

RETRY_S: Final = 5.0  # delay after a checkpoint hit a full disk; each attempt costs a capture of the state
RETENTION_POLL_S: Final = 1.0  # how often to check that retained log is still wanted; each poll adds up file sizes


@dataclass(frozen=True, slots=True)
class CheckpointThresholds:
    """The checkpoint thresholds: a number of entries, of log bytes, or of seconds spent applying."""

    entries: int = limits.CHECKPOINT_ENTRIES_DEFAULT
    log_bytes: int = limits.CHECKPOINT_LOG_BYTES
    work_s: float = limits.CHECKPOINT_WORK_S


class Checkpointing:
    """The part of a Raft node that writes checkpoints of the state."""

    def __init__(
        self,
        core: RaftCore,
        *,
        replicator: Replicator,
        upkeep: CompactionScheduler,
        state: ReplicatedState,
        listener: NodeListener,
        thresholds: CheckpointThresholds,
    ) -> None:
        self._core = core
        self._replicator = replicator
        self._upkeep = upkeep
        self._state = state
        self._listener = listener
        self.thresholds = thresholds
        self._job: CheckpointJob | None = None
        self._not_before_s = -math.inf
        self._requested_index = 0
        # Checkpoints are numbered as they begin. These are the last that was begun, written, and asked for by `force`.
        self._begun = self._written = self._forced = 0
        self._retention_due_s = -math.inf
        self.disk_low_mark_bytes = 0  # retained log must not raise the disk alarm
        self.reset()

    @property
    def is_writing(self) -> bool:
        """Return whether a checkpoint is in progress."""
        return self._job is not None

    def request(self, index: int) -> None:
        """Request a checkpoint that covers entry `index`, regardless of the thresholds."""
        self._requested_index = max(self._requested_index, index)

    def force(self) -> Callable[[], bool | None]:
        """Ask for a checkpoint even if nothing was applied since the last one.

        Return a function that reports whether the checkpoint was written, or None while it is pending.
        """
        self._forced = number = self._begun + 1
        self._not_before_s = -math.inf
        return lambda: None if self._begun - (self._job is not None) < number else self._written >= number

    def reset(self) -> None:
        """Reset the counters that are compared with the checkpoint thresholds."""
        self._log_bytes, self._work_s = 0, 0.0
        self._counters_at_begin = (0, 0.0)  # They are restored if the running checkpoint fails.

    def on_applied(self, log_bytes: int, work_s: float) -> None:
        """Count the size and apply time of newly applied entries toward the checkpoint thresholds."""
        self._log_bytes += log_bytes
        self._work_s += work_s

    def begin_if_due(self) -> None:
        """Begin a checkpoint if a threshold is reached, one was requested, or one would free unneeded files."""
        journal, index, thresholds = self._core.journal, self._core.applied_index, self.thresholds
        now_s, newest = self._core.now_s(), journal.checkpoints.newest.index
        if now_s >= self._retention_due_s:
            self._retention_due_s = now_s + RETENTION_POLL_S
            if (
                self._job is None
                and journal.retains_extra_log
                and self._first_index_for_lagging_followers(index) is None
            ):
                self.request(index)
        is_forced = self._forced > self._begun and journal.damage.count > 0
        if not is_forced and (
            index - newest < thresholds.entries
            and self._log_bytes < thresholds.log_bytes
            and self._work_s < thresholds.work_s
            and self._requested_index <= newest
            and not (self._upkeep.wants_checkpoint or self._state.wants_checkpoint)
        ):
            return
        earliest = max(1, newest) if is_forced else newest + 1
        is_free = self._job is None and earliest <= index <= journal.durable
        if is_free and now_s >= self._not_before_s and not self._is_from_earlier_cluster(index):
            self.begin(index)

    def _is_from_earlier_cluster(self, index: int) -> bool:
        """Return whether the entry at `index` is from before a restore or a quorum recovery.

        Its checkpoint would carry the earlier cluster's UID, so the next start would reject it as another cluster's
        file (storage/origin.py).
        """
        owner = self._core.journal.directory.owner
        return owner.inherited is not None and self._core.configurations.at(index).cluster_uid != owner.uid

    def _first_index_for_lagging_followers(self, index: int) -> int | None:
        """Return the oldest index to retain for lagging followers, or None if only normal retention applies."""
        journal = self._core.journal
        floor = journal.first_index_to_retain(index)
        lagging = (
            each for each in self._replicator.progress.values() if journal.first <= each.first_needed_index < floor
        )
        return min((each.first_needed_index for each in lagging if self._may_retain_log_for(each)), default=None)

    def _may_retain_log_for(self, follower: Progress) -> bool:
        """Return whether to retain log entries for a lagging follower.

        The retained entries must be smaller than the remaining free disk space above the low watermark.
        """
        journal, now_s = self._core.journal, self._core.now_s()
        size = journal.log_bytes - journal.bytes_before(follower.first_needed_index)
        allowed = journal.bytes_total - size  # beyond this, even a full snapshot is smaller
        if follower.heard_age_s(now_s) >= limits.FED_HEARD_S_MAX or now_s < follower.paused_until_s:
            allowed = min(allowed, limits.ABSENT_LOG_BYTES_MAX)
        elif follower.had_snapshot:  # another one would leave it just as far behind
            allowed = max(allowed, limits.ABSENT_LOG_BYTES_MAX)
        return not journal.is_full and size < min(allowed, journal.free_bytes() - self.disk_low_mark_bytes)

    def begin(self, index: int) -> None:
        """Begin a checkpoint at `index`, the last applied entry. No other checkpoint may be in progress."""
        counters_at_begin = (self._log_bytes, self._work_s)
        self.reset()
        self._counters_at_begin = counters_at_begin
        journal = self._core.journal
        self._begun += 1
        if journal.checkpoints.intact:
            self._state.invalidate_saved_pages(but=journal.checkpoints.stored_pages())
        capture = self._state.begin_checkpoint(journal.checkpoints.next_page)
        configuration = self._core.configuration_at(index)
        job = self._job = journal.begin_checkpoint(
            index,
            capture,
            live=self._has_live_bodies,
            configuration=configuration,
            keep_from=self._first_index_for_lagging_followers(index),
        )
        job.writes_mirrors = self._state.version >= versions.FLOOR  # Below it, the member may still go back.
        self._write_slice(job)

    def _write_slice(self, job: CheckpointJob) -> None:
        """Write a slice of the state in the thread, then collect the next one. The event loop runs in between."""

        def done() -> None:
            if job.is_done:
                self._finish_checkpoint(job)
            else:
                job.collect()
                self._write_slice(job)

        self._core.run_in_file_thread(lambda: self._core.journal.run_checkpoint(job), done)

    def _finish_checkpoint(self, job: CheckpointJob) -> None:
        self._job = None
        if self._core.journal.end_checkpoint(job):
            self._written = self._begun
            self._upkeep.on_checkpointed()
            self._core.configurations.drop_before(job.index)
            self._listener.checkpointed(job.index)
        else:  # nothing was written, so the last checkpoint is as far behind as before
            self.on_applied(*self._counters_at_begin)
            self._not_before_s = self._core.now_s() + RETRY_S

    def _has_live_bodies(self, first: int, end: int) -> bool:
        """Return whether the state still references a message body in log entries [first, end)."""
        try:
            return self._state.needs_body(first * limits.BATCH_MESSAGES_MAX, end * limits.BATCH_MESSAGES_MAX)
        except DataDamaged:  # In doubt, the segment stays.
            return True
