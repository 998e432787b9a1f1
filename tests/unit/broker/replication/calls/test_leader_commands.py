"""The leader's corrections of the replicated wall clock (L-10), and clock reports between members."""

from collections.abc import Callable, Iterable
from unittest.mock import Mock

import pytest
from structlog.testing import capture_logs

from sybline import limits
from sybline.membership.configuration import static_configuration
from sybline.replication.calls.codec import decode_command, encode_request
from sybline.replication.calls.leader_commands import CLOCK_DRIFT_MS_MAX, CLOCK_LAG_MS, LeaderCommands
from sybline.replication.calls.leader_route import ProposalAdmission
from sybline.replication.calls.log_time import TICK_INTERVAL_S, LogTime
from sybline.replication.calls.machine_state import MachineState
from sybline.replication.calls.peer_clocks import REPORT_INTERVAL_S, PeerClocks, describe_skew
from sybline.replication.counters import Counters
from sybline.replication.interface import Membership, MemberView
from sybline.replication.raft.messages import ClockReport, ProposalRejection, decode, encode
from sybline.state_machine.commands import AdoptSettings, RaiseVersion, SetClock, Tick
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.versions import FLOOR

HOUR_MS = 3_600_000
OF_A_CLIENT = AdoptSettings(())


class Leader:
    """The leader of three voters and one learner. It also acts as the fake clock and Raft node."""

    member = 1

    def __init__(self, *, version: int = FLOOR) -> None:
        self.uptime_ms, self.wall = 50_000, 1_700_000_000_000
        self.term, self.is_ready_leader = 1, True
        self.obstacle: ProposalRejection | None = None
        self.upgrade_target: int | None = None
        self.queued: list[bytes] = []
        self.state = MachineState(factory=StateMachine, replied=lambda *_: None, counters=Counters())
        self.log_time = LogTime(self)
        self.peers = PeerClocks(clock=self, send=Mock())
        self.commands = LeaderCommands(
            node=self,
            state=self.state,
            clock=self,
            log_time=self.log_time,
            peer_clocks=self.peers,
            version_to_raise=lambda _now_s: self.upgrade_target,
            counters=Counters(),
        )
        self.intake = ProposalAdmission(
            node=self,
            log_time=self.log_time,
            wire=Mock(),
            counters=Counters(),
            before_stamp=self.commands.correct_clock,
        )
        self.state.apply(1, 1, encode_request(0, 0, 0, RaiseVersion(version), self.log_time.stamp_ms()))
        self.hear({2: 0, 3: 0})

    def monotonic_s(self) -> float:
        return self.uptime_ms / 1000

    def wall_ms(self) -> int:
        return self.wall

    def is_quorum(self, members: Iterable[int]) -> bool:
        return len({1, 2, 3}.intersection(members)) >= 2

    def propose(self, payload: bytes, rejected: Callable[[ProposalRejection], None]) -> None:
        if self.obstacle is None:
            self.queued.append(payload)
        else:
            rejected(self.obstacle)

    def hear(self, skews_ms: dict[int, int]) -> None:
        for peer, skew_ms in skews_ms.items():
            self.peers.on_report(peer, ClockReport(self.wall + skew_ms))

    def wait(self, ms: int) -> None:
        self.uptime_ms += ms
        self.wall += ms

    def step_all_clocks(self, ms: int) -> None:
        self.wall += ms
        self.hear({2: 0, 3: 0})

    def commit(self) -> list[type]:
        """Apply what is queued, and return the types of the commands."""
        queued, self.queued = self.queued, []
        for payload in queued:
            self.state.apply(self.state.machine.applied_index + 1, self.term, payload)
        return [type(decode_command(payload)) for payload in queued]

    def turn(self) -> list[type]:
        self.commands.propose_due_commands(self.monotonic_s())
        return self.commit()

    @property
    def lag_ms(self) -> int:
        """Return how far the state's clock is behind the wall clock."""
        return self.wall - self.log_time.now_ms() - self.state.machine.log_time_converter.offset_ms


@pytest.fixture
def leader() -> Leader:
    leader = Leader()
    assert leader.turn() == [SetClock]
    return leader


def test_idle_leader_sets_the_replicated_clock_only_once(leader: Leader) -> None:
    for _ in range(1_000):
        leader.wait(151)
        assert leader.turn() == []
    assert abs(leader.lag_ms - CLOCK_LAG_MS) <= 1


@pytest.mark.parametrize("drift_ms", [-1, 1])
def test_replicated_clock_is_never_ahead_of_the_wall_clock_and_at_most_25_ms_behind(
    leader: Leader, drift_ms: int
) -> None:
    corrections = 0
    for _ in range(100):
        leader.wait(1_000)
        leader.wall += drift_ms
        corrections += len(leader.turn())
        assert 0 < leader.lag_ms <= 25
    assert corrections <= 100 // CLOCK_DRIFT_MS_MAX


@pytest.mark.parametrize("lost_ms", [4, HOUR_MS])
@pytest.mark.parametrize("is_forwarded", [False, True])
def test_new_leader_corrects_the_clock_before_the_first_command(
    leader: Leader, lost_ms: int, is_forwarded: bool
) -> None:
    leader.wait(lost_ms)
    leader.log_time.resync(leader.state.machine.now_ms)
    leader.term += 1
    for sequence in (1, 2):
        payload = encode_request(7, sequence, 0, OF_A_CLIENT)
        if is_forwarded:
            leader.intake.on_forwarded(2, payload)
        else:
            leader.intake.propose(payload, Mock())
    assert leader.commit() == [SetClock, AdoptSettings, AdoptSettings]
    assert leader.lag_ms == CLOCK_LAG_MS


def test_correction_after_a_restart_does_not_move_the_time_of_the_last_entry(leader: Leader) -> None:
    last_ms, calendar = leader.state.machine.now_ms, leader.state.machine.log_time_converter
    happened_ms = calendar.wall_ms_at(last_ms)
    leader.wait(HOUR_MS)
    leader.log_time.resync(last_ms)
    leader.term += 1
    leader.intake.propose(encode_request(7, 1, 0, OF_A_CLIENT), Mock())
    assert leader.commit() == [SetClock, AdoptSettings]
    assert calendar.wall_ms_at(last_ms) == happened_ms
    assert calendar.wall_ms_at(leader.state.machine.now_ms) >= happened_ms + HOUR_MS


def test_clock_correction_lost_in_a_term_change_is_proposed_again(leader: Leader) -> None:
    leader.step_all_clocks(HOUR_MS)
    leader.commands.correct_clock()
    leader.queued.clear()
    leader.term += 2
    assert leader.turn() == [SetClock]


def test_rejected_clock_correction_is_proposed_again(leader: Leader) -> None:
    leader.step_all_clocks(HOUR_MS)
    leader.obstacle = ProposalRejection.DISK_FULL
    assert leader.turn() == []
    leader.obstacle = None
    assert leader.turn() == [SetClock]


def test_leader_proposes_set_clock_right_after_raising_the_state_version_to_the_floor_and_not_before() -> None:
    leader = Leader(version=1)
    leader.upgrade_target = 2
    assert leader.turn() == [RaiseVersion]
    leader.upgrade_target, leader.obstacle = 3, ProposalRejection.TOO_MANY
    assert leader.turn() == []
    leader.upgrade_target = leader.obstacle = None
    assert leader.turn() == []
    leader.upgrade_target = FLOOR
    assert leader.turn() == [RaiseVersion, SetClock]


def test_a_follower_does_not_set_the_clock(leader: Leader) -> None:
    leader.is_ready_leader = False
    leader.step_all_clocks(HOUR_MS)
    leader.commands.correct_clock()
    assert leader.commit() == []


@pytest.mark.parametrize("step_ms", [HOUR_MS, -HOUR_MS])
def test_clock_jump_is_accepted_once_a_majority_confirms_it(leader: Leader, step_ms: int) -> None:
    leader.wall += step_ms
    with capture_logs() as lines:
        assert leader.turn() == []
        leader.hear({4: 0, 2: limits.CLOCK_SKEW_MS_MAX + 1})
        assert leader.turn() == []
    ((event, named),) = [(line["event"], line["ahead_ms_by_member"]) for line in lines]
    assert (event, named) == ("clock_not_corrected", {"2": -step_ms, "3": -step_ms})
    leader.hear({2: limits.CLOCK_SKEW_MS_MAX})
    assert leader.turn() == [SetClock]
    assert leader.lag_ms == CLOCK_LAG_MS


def test_disconnected_peers_do_not_count_toward_confirming_a_clock_jump(leader: Leader) -> None:
    leader.step_all_clocks(HOUR_MS)
    leader.peers.forget(2)
    leader.peers.forget(3)
    assert leader.turn() == []


def test_process_pause_between_two_clock_reads_is_not_mistaken_for_clock_drift(leader: Leader) -> None:
    pauses_ms = [40]

    def paused_wall_ms() -> int:
        wall_ms = leader.wall
        leader.wait(pauses_ms.pop() if pauses_ms else 0)
        return wall_ms

    leader.wall_ms = paused_wall_ms
    assert leader.turn() == []


def test_tick_rejected_during_leadership_transfer_is_retried_soon(
    leader: Leader, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(StateMachine, "next_due_ms", lambda _self: 1)
    leader.wait(1_000)
    leader.obstacle = ProposalRejection.NOT_LEADING
    assert leader.turn() == []
    leader.obstacle = None
    leader.wait(round(TICK_INTERVAL_S * 1000) + 1)
    assert leader.turn() == [Tick]


def test_clock_reports_go_once_a_second() -> None:
    clock, sent = Leader(), []
    peers = PeerClocks(clock=clock, send=lambda *each: sent.append(each))
    for now_s in (0.0, REPORT_INTERVAL_S / 2, REPORT_INTERVAL_S):
        peers.report_if_due(now_s, [4])
    assert sent == [(4, ClockReport(clock.wall))] * 2
    assert decode(*encode(ClockReport(-1))) == ClockReport(-1)


def view_of(observer: int, *skews_ms: int | None) -> Membership:
    configuration = static_configuration((1, 2, 3))
    members = tuple(
        MemberView(info, 0, 0, 0.0, True, 3, skew_ms)
        for info, skew_ms in zip(configuration.members, skews_ms, strict=True)
    )
    return Membership(configuration, True, 1, 1, observer, False, 0.0, members)


def test_the_status_names_the_members_whose_clocks_differ() -> None:
    assert describe_skew(view_of(1, 0, None, limits.CLOCK_SKEW_MS_MAX)) == ""
    assert describe_skew(view_of(1, 0, 3, -HOUR_MS)) == (
        "compared with member 1, member 3 is 3,600 s behind; synchronise the clocks with NTP"
    )
    assert "member 2 is 6 s ahead, so the leader does not correct" in describe_skew(view_of(1, 0, 6_000, None))
    assert "does not correct" not in describe_skew(view_of(2, 6_000, 0, 6_000))


def test_terms_that_begin_with_the_same_clock_correction_at_the_same_log_time_are_told_apart() -> None:
    starts = []
    for leader in (Leader(), Leader()):
        leader.commands.correct_clock()
        leader.state.apply(2, 2, leader.queued[0])
        starts.append(leader.state.machine.term_starts[-1])
    assert (starts[0].term, starts[0].now_ms) == (starts[1].term, starts[1].now_ms)
    assert starts[0] != starts[1]
