"""Decides when a member writes a checkpoint, and writes it in slices so that the event loop keeps running.

Only the slices are written in the file thread; everything else runs on the loop. The journal decides what a checkpoint
consists of and when it takes effect.
"""

import math
from dataclasses import dataclass
from typing import Final

from sybline import limits
from sybline.replication.interface import ReplicatedState
from sybline.replication.raft.core import NodeListener, RaftCore
from sybline.replication.raft.replicator import Replicator
from sybline.replication.raft.upkeep import Upkeep
from sybline.storage.journal import CheckpointJob

RETRY_S: Final = 5.0  # delay after a checkpoint hit a full disk; each attempt costs a capture of the state
# A checkpoint is deferred for a follower only until this much apply time has accumulated, which a restart repeats.
WAITS_WORK_S: Final = 60.0
DEFER_POLL_S: Final = 0.1  # poll interval of a deferred checkpoint; each poll adds up all file sizes


@dataclass(frozen=True, slots=True)
class CheckpointDistance:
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
        upkeep: Upkeep,
        state: ReplicatedState,
        listener: NodeListener,
        distance: CheckpointDistance,
    ) -> None:
        self._core = core
        self._replicator = replicator
        self._upkeep = upkeep
        self._state = state
        self._listener = listener
        self.distance = distance
        self._job: CheckpointJob | None = None
        self._not_before_s = -math.inf
        self._requested_index = 0
        self.reset()

    def request(self, index: int) -> None:
        """Ask for a checkpoint that includes an applied entry, however close the last one is."""
        self._requested_index = max(self._requested_index, index)

    def reset(self) -> None:
        """Reset the progress towards the next checkpoint."""
        self._log_bytes, self._work_s = 0, 0.0
        self._begun_after = (0, 0.0)  # both values at the start of the running checkpoint

    def applied(self, log_bytes: int, work_s: float) -> None:
        """Add the size of applied entries, and how long applying them took."""
        self._log_bytes += log_bytes
        self._work_s += work_s

    def begin_if_due(self) -> None:
        """Begin a checkpoint if the last one is far behind, or if unneeded files wait for one."""
        journal, index, distance = self._core.journal, self._core.applied_index, self.distance
        if (
            index - journal.checkpoint_index < distance.entries
            and self._log_bytes < distance.log_bytes
            and self._work_s < distance.work_s
            and self._requested_index <= journal.checkpoint_index
            and not (self._upkeep.wants_checkpoint or self._state.wants_checkpoint)
        ):
            return
        now_s = self._core.now_s()
        is_free = self._job is None and journal.checkpoint_index < index <= journal.durable
        if not is_free or now_s < self._not_before_s:
            return
        if self._waits(index):
            self._not_before_s = now_s + DEFER_POLL_S
        else:
            self.begin(index)

    def _waits(self, index: int) -> bool:
        """Return whether to keep the log for a slow follower, which would otherwise need snapshot after snapshot.

        Stop deferring when the log since the last checkpoint is larger than all other files, which make up a snapshot:
        sending the snapshot is faster then. Also stop when the log has taken half of the free space.
        """
        journal = self._core.journal
        return (
            self._work_s < WAITS_WORK_S
            and not journal.is_full
            and self._replicator.is_replicating_before(journal.margin_floor(index))
            and self._log_bytes < min(journal.bytes_total - self._log_bytes, journal.free_bytes())
        )

    def begin(self, index: int) -> None:
        """Begin a checkpoint at `index`, the last applied entry. No other checkpoint may be in progress."""
        begun_after = (self._log_bytes, self._work_s)
        self.reset()
        self._begun_after = begun_after
        journal = self._core.journal
        capture = self._state.begin_capture(journal.checkpoints.next_page)
        configuration = self._core.configuration_at(index)
        job = self._job = journal.begin_checkpoint(index, capture, live=self._has_live, configuration=configuration)
        self._write_slice(job)

    def _write_slice(self, job: CheckpointJob) -> None:
        """Write a slice of the state in the thread, then collect the next one. The loop turns in between."""

        def done() -> None:
            if job.is_done:
                self._end(job)
            else:
                job.collect()
                self._write_slice(job)

        self._core.start_file_work(lambda: self._core.journal.run_checkpoint(job), done)

    def _end(self, job: CheckpointJob) -> None:
        self._job = None
        if self._core.journal.end_checkpoint(job):
            self._upkeep.checkpointed()
            self._core.configurations.drop_before(job.index)
            self._listener.checkpointed(job.index)
        else:  # nothing was written, so the last checkpoint is as far behind as before
            self.applied(*self._begun_after)
            self._not_before_s = self._core.now_s() + RETRY_S

    def _has_live(self, first: int, end: int) -> bool:
        """Return whether the state needs a body of the entries `first` to before `end`."""
        return self._state.needs_body(first * limits.BATCH_MESSAGES_MAX, end * limits.BATCH_MESSAGES_MAX)
