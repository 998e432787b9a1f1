"""When a checkpoint is written, and when it waits: for a follower that lags, or for room on the disk."""

import random
from unittest import mock

from sybline import limits
from sybline.replication.raft.checkpointing import RETRY_S, CheckpointDistance, Checkpointing
from sybline.replication.raft.core import RaftCore
from sybline.replication.raft.replicator import Replicator
from sybline.replication.raft.timing import Timing
from sybline.replication.raft.upkeep import Upkeep
from sybline.state_machine.queues.live_bodies import LiveRuns
from sybline.storage.journal import COMMAND, Entry, JournalOptions
from tests.simulation.disk import Faults, SimulatedDisk
from tests.support.checkpoints import RootOnlyCapture
from tests.support.journal_model import journal_on
from tests.support.manual_clock import ManualClock
from tests.support.node_table import Silent

KIB = 1024
OPTIONS = JournalOptions(segment_bytes=16 * KIB, recent_bytes=0, margin_entries=10_000, margin_bytes=32 * KIB)
DISTANCE = CheckpointDistance(entries=100_000, log_bytes=64 * KIB)


class ConsumedState:
    """A state that needs no body any more."""

    def __init__(self, size: int) -> None:
        self._size = size

    wants_checkpoint = False

    def begin_capture(self, _first_page: int) -> RootOnlyCapture:
        return RootOnlyCapture(bytes(self._size))

    def live_bodies(self, _start: int, end: int, _runs_max: int) -> LiveRuns:
        return mock.Mock(positions=(), end=end)

    def needs_body(self, _start: int, _end: int) -> bool:
        return False


class FollowersThatLag(Replicator):
    """A leader's followers, which need entries older than the margin, or none."""

    lags = False

    def is_replicating_before(self, _index: int) -> bool:
        return self.lags


class Member:
    """The core of a node with the part that writes checkpoints; everything happens at once."""

    def __init__(self, *, lags: bool, state_bytes: int = 20) -> None:
        """`lags`: whether a follower that is being fed needs entries older than the margin."""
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
        followers = FollowersThatLag(self._core, limits.WINDOW_BYTES_MAX)
        followers.lags = lags
        state = ConsumedState(state_bytes)
        self.checkpointing = Checkpointing(
            self._core,
            replicator=followers,
            upkeep=Upkeep(self._core, state),
            state=state,
            listener=Silent(),
            distance=DISTANCE,
        )

    def look(self) -> None:
        self._core.start_at(self.journal.last)
        self.checkpointing.begin_if_due()

    def apply(self, count: int) -> int:
        """Append and apply entries of 1 KiB, and return how long the log was at most."""
        longest = 0
        for _ in range(count):
            self.clock.now_s += 0.1
            self.journal.append([Entry(self.journal.last + 1, 1, COMMAND, bytes(KIB))])
            self.journal.sync()
            self.checkpointing.applied(KIB, 0.0)
            self.look()
            longest = max(longest, self.journal.log_bytes)
        return longest


def test_the_log_grows_little_for_a_slow_follower_when_an_image_is_short() -> None:
    assert Member(lags=False).apply(1000) < 120 * KIB
    assert Member(lags=True).apply(1000) < 120 * KIB


def test_a_checkpoint_waits_for_a_slow_follower_until_the_log_is_longer_than_the_image() -> None:
    member = Member(lags=True, state_bytes=400 * KIB)
    member.apply(100)
    first = member.journal.checkpoint_index
    assert first > 0, "there was no image yet"
    assert 400 * KIB < member.apply(1000) < 600 * KIB
    assert member.journal.checkpoint_index > first


def test_while_a_checkpoint_waits_the_disk_is_not_measured_at_every_turn() -> None:
    member = Member(lags=True, state_bytes=400 * KIB)
    member.apply(200)
    with mock.patch.object(member.disk, "free_bytes", return_value=KIB**3) as measure:
        for _ in range(100):
            member.look()
    assert measure.call_count <= 1


def test_a_checkpoint_that_found_the_disk_full_is_written_once_there_is_room() -> None:
    member = Member(lags=False)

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
