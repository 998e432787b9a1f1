"""When a checkpoint is written, and how much log it retains for a follower that lags."""

import math
import random
from unittest import mock

import pytest

from sybline import limits
from sybline.replication.interface import ReplicatedState
from sybline.replication.raft.checkpointing import RETENTION_POLL_S, RETRY_S, Checkpointing, CheckpointThresholds
from sybline.replication.raft.core import RaftCore
from sybline.replication.raft.progress import Progress
from sybline.replication.raft.replicator import Replicator
from sybline.replication.raft.timing import Timing
from sybline.replication.raft.upkeep import CompactionScheduler
from sybline.state_machine.queues.live_bodies import LiveRuns
from sybline.storage.journal import COMMAND, Entry, JournalOptions
from tests.simulation.disk import Faults, SimulatedDisk
from tests.support.checkpoints import RootOnlyCapture
from tests.support.journal_model import journal_on
from tests.support.manual_clock import ManualClock
from tests.support.node_table import Silent

KIB = 1024
OPTIONS = JournalOptions(segment_bytes=16 * KIB, recent_bytes=0, margin_entries=10_000, margin_bytes=32 * KIB)
THRESHOLDS = CheckpointThresholds(entries=100_000, log_bytes=64 * KIB)


class ConsumedState(ReplicatedState):
    """A state without live bodies."""

    def __init__(self, size: int) -> None:
        self._size = size

    version = 1
    wants_checkpoint = False

    def begin_checkpoint(self, _first_page: int) -> RootOnlyCapture:
        return RootOnlyCapture(bytes(self._size))

    def live_bodies(self, _start: int, end: int, _runs_max: int) -> LiveRuns:
        return mock.Mock(positions=(), end=end)

    def needs_body(self, _start: int, _end: int) -> bool:
        return False


class Member:
    """A Raft core whose checkpoints are written synchronously."""

    def __init__(self, *, state_bytes: int = 20) -> None:
        self.disk = SimulatedDisk(random.Random(1), capacity=4 * KIB * KIB)
        self.journal = journal_on(self.disk, options=OPTIONS)
        self.journal.set_vote(1, 1)
        self.clock = ManualClock()
        self._core = RaftCore(
            member=1,
            journal=self.journal,
            send=lambda *_: None,
            clock=self.clock,
            rng=random.Random(1),
            timing=Timing(),
        )
        followers = self._followers = Replicator(self._core, limits.WINDOW_BYTES_MAX)
        state = ConsumedState(state_bytes)
        self.checkpointing = Checkpointing(
            self._core,
            replicator=followers,
            upkeep=CompactionScheduler(self._core, state),
            state=state,
            listener=Silent(),
            thresholds=THRESHOLDS,
        )

    def lose_follower(self) -> Progress:
        """Add a follower that has the log so far, and is absent from now on."""
        progress = self._followers.progress[2] = Progress(self.journal.last + 1, self.clock.now_s)
        return progress

    def look(self) -> None:
        self._core.mark_applied_up_to(self.journal.last)
        self.checkpointing.begin_if_due()

    def apply(self, count: int) -> int:
        """Append and apply entries of 1 KiB, and return the peak log length."""
        longest = 0
        for _ in range(count):
            self.clock.now_s += 0.1
            self.journal.append([Entry(self.journal.last + 1, 1, COMMAND, bytes(KIB))])
            self.journal.sync()
            self.checkpointing.on_applied(KIB, 0.0)
            self.look()
            longest = max(longest, self.journal.log_bytes)
        return longest


def with_absent_follower() -> tuple[Member, Progress]:
    member = Member(state_bytes=400 * KIB)
    member.apply(100)
    return member, member.lose_follower()


def test_leader_retains_little_log_for_an_offline_follower_if_a_snapshot_would_be_small() -> None:
    member = Member()
    member.lose_follower()
    assert member.apply(500) < 120 * KIB


def test_the_log_is_retained_for_an_absent_follower_until_it_is_larger_than_a_snapshot() -> None:
    member, follower = with_absent_follower()
    member.apply(300)
    assert member.journal.first <= follower.next < member.journal.checkpoint_index - 200
    assert member.apply(300) < 500 * KIB
    assert member.journal.log_bytes < 120 * KIB


@pytest.mark.parametrize("responds", [False, True])
def test_byte_limit_on_log_retained_for_a_lagging_follower_applies_only_while_it_is_offline(
    responds: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "ABSENT_LOG_BYTES_MAX", 150 * KIB)
    member, follower = with_absent_follower()
    if responds:
        follower.round, follower.heard_s = 1, math.inf
    member.apply(300)
    assert (member.journal.first <= follower.next) == responds


@pytest.mark.parametrize("reason", ["caught up", "low disk"])
def test_idle_leader_frees_log_retained_for_a_follower_once_it_catches_up_or_disk_space_is_low(reason: str) -> None:
    member, follower = with_absent_follower()
    member.apply(300)
    if reason == "caught up":
        follower.match = member.journal.last
    else:
        member.checkpointing.disk_low_mark_bytes = member.journal.free_bytes() - 100 * KIB
    member.clock.now_s += RETENTION_POLL_S
    member.look()
    assert member.journal.log_bytes < 60 * KIB


def test_disk_usage_checks_are_rate_limited_while_log_is_retained() -> None:
    member, _ = with_absent_follower()
    member.apply(200)
    with mock.patch.object(member.disk, "free_bytes", return_value=KIB**3) as measure:
        for _ in range(100):
            member.look()
    assert measure.call_count <= 1


def test_failed_checkpoint_write_is_retried_after_a_delay() -> None:
    member = Member()

    def refuse_checkpoints(step: str) -> None:
        is_checkpoint = "pages-" in step or "checkpoint-" in step
        member.disk.faults = Faults(write_error=float(is_checkpoint))

    member.disk.before_step = refuse_checkpoints
    member.apply(66)
    assert member.disk.errors == 1
    member.disk.before_step, member.disk.faults = None, Faults()
    member.look()
    assert member.journal.checkpoint_index == 0, "each try costs a capture of the state"
    member.clock.now_s += RETRY_S
    member.look()
    assert member.journal.checkpoint_index == member.journal.last
