"""Pending proposals: each caller gets exactly one outcome, which is either definite or unknown."""

import pytest

from sybline import limits
from sybline.errors import DeadlinePassed, NoLeader, NotProposed, OutcomeUnknown, Overloaded
from sybline.replication.calls.codec import decode_header
from sybline.replication.calls.proposals import Proposals
from sybline.replication.counters import NoObserver
from sybline.state_machine.commands import Caller, Enqueue, Tick
from sybline.state_machine.replies import AnyReply, Done, Enqueued, Reason, Rejected
from tests.unit.broker.replication.calls.recorder import Recorder

ORIGIN = 77


class Bench:
    """Proposals for which the test controls the clock and the leader."""

    def __init__(self) -> None:
        self.now_s = 100.0
        self.sent: list[tuple[int, bytes]] = []
        self.wire_is_up = True
        self.replied: list[object] = []
        self.proposals = Proposals(
            origin=ORIGIN, clock=self, route=self, observer=NoObserver(), replied=self.replied.append
        )

    def monotonic_s(self) -> float:
        return self.now_s

    def propose(self, payload: bytes, _refused: object) -> bool:
        """Accept a command in place of the real route to the leader."""
        if self.wire_is_up:
            self.sent.append((decode_header(payload).sequence, payload))
        return self.wire_is_up

    def add(self, *, deadline_s: float = 30.0) -> tuple[int, Recorder]:
        answer = Recorder()
        return self.proposals.add(Tick(), deadline_s=deadline_s, future=answer), answer

    def open_route(self) -> None:
        self.proposals.on_leader_route_changed(is_open=True)

    def close_route(self) -> None:
        self.proposals.on_leader_route_changed(is_open=False)

    def pass_time(self, seconds: float) -> None:
        self.now_s += seconds
        self.proposals.poll(self.now_s)

    def sequences_sent(self) -> list[int]:
        return [sequence for sequence, _ in self.sent]


@pytest.fixture
def bench() -> Bench:
    return Bench()


def test_reply_is_matched_to_its_caller_by_sequence_number(bench: Bench) -> None:
    bench.open_route()
    added = [bench.add() for _ in range(5)]
    for sequence, _ in reversed(added):
        bench.proposals.on_applied(sequence, Enqueued(sequence))
    assert [answer.outcome for _, answer in added] == [Enqueued(s) for s, _ in added]
    assert len(bench.proposals) == 0
    assert bench.proposals.pending_bytes == 0


def test_retry_whose_first_reply_is_forgotten_has_an_unknown_outcome(bench: Bench) -> None:
    """The first attempt may have been applied, so a rejection would tell the caller something false."""
    bench.open_route()
    sequence, answer = bench.add()
    bench.proposals.on_applied(sequence, Rejected(Reason.REPLY_FORGOTTEN))
    assert isinstance(answer.outcome, OutcomeUnknown)
    assert len(bench.proposals) == 0


def test_each_command_carries_the_lowest_pending_sequence_number(bench: Bench) -> None:
    bench.open_route()
    first, second, third = (bench.add()[0] for _ in range(3))
    bench.proposals.on_applied(second, Done())
    bench.proposals.on_applied(first, Done())
    bench.add()
    bench.proposals.drop(third)
    last, _ = bench.add()
    bench.proposals.on_applied(last - 1, Done())
    bench.proposals.on_applied(last, Done())
    alone, _ = bench.add()
    headers = [decode_header(payload) for _, payload in bench.sent]
    assert [h.sequence for h in headers] == [1, 2, 3, 4, 5, 6]
    assert [h.answered_below for h in headers] == [1, 1, 1, 3, 4, alone]
    assert {h.origin for h in headers} == {ORIGIN}


def test_proposal_fails_after_five_seconds_without_a_leader(bench: Bench) -> None:
    _, answer = bench.add(deadline_s=30)
    bench.pass_time(limits.LEADER_WAIT_S - 0.01)
    assert answer.outcome is None
    bench.pass_time(0.02)
    assert isinstance(answer.outcome, NoLeader)
    assert bench.sent == []


@pytest.mark.parametrize("deadline_s", [0.5, 1, 5])
def test_proposal_without_a_leader_fails_shortly_before_its_deadline(bench: Bench, deadline_s: float) -> None:
    _, answer = bench.add(deadline_s=deadline_s)
    bench.pass_time(deadline_s * 0.89)
    assert answer.outcome is None
    bench.pass_time(deadline_s * 0.02)
    assert isinstance(answer.outcome, NoLeader)


def test_rejected_proposal_fails_before_its_deadline_if_there_is_no_leader_for_a_retry(bench: Bench) -> None:
    bench.open_route()
    sequence, answer = bench.add(deadline_s=4)
    bench.pass_time(2)
    bench.proposals.on_rejected(sequence, None)
    bench.close_route()
    bench.pass_time(1.7)
    assert isinstance(answer.outcome, NoLeader)


def test_queued_proposals_are_sent_in_order_once_there_is_a_leader(bench: Bench) -> None:
    sequences = [bench.add()[0] for _ in range(3)]
    assert bench.sent == []
    bench.open_route()
    assert bench.sequences_sent() == sequences


def test_proposals_are_resent_unchanged_after_a_leader_change(bench: Bench) -> None:
    bench.open_route()
    sequence, answer = bench.add()
    bench.close_route()
    bench.pass_time(3)
    bench.open_route()
    assert bench.sequences_sent() == [sequence, sequence]
    assert bench.sent[0] == bench.sent[1]
    bench.proposals.on_applied(sequence, Done())
    bench.proposals.on_applied(sequence, Done())  # the log contains the repeat too
    assert answer.outcome == Done()


def test_sent_proposal_has_an_unknown_outcome_at_the_deadline(bench: Bench) -> None:
    bench.open_route()
    _, answer = bench.add(deadline_s=8)
    bench.close_route()
    bench.pass_time(7.9)
    assert answer.outcome is None  # not NoLeader after 5 s: it may be in a log
    bench.pass_time(0.2)
    assert isinstance(answer.outcome, DeadlinePassed)


def test_rejected_proposal_is_retried_and_may_succeed(bench: Bench) -> None:
    bench.open_route()
    sequence, answer = bench.add()
    bench.proposals.on_rejected(sequence, None)
    bench.pass_time(limits.REJECTED_RETRY_S + 0.001)
    assert bench.sequences_sent() == [sequence, sequence]
    bench.proposals.on_applied(sequence, Done())
    assert answer.outcome == Done()


def test_proposal_rejected_on_every_attempt_fails_with_no_leader_instead_of_an_unknown_outcome(bench: Bench) -> None:
    bench.open_route()
    sequence, answer = bench.add(deadline_s=30)
    for _ in range(400):
        if answer.done():
            break
        bench.proposals.on_rejected(sequence, None)
        bench.pass_time(limits.REJECTED_RETRY_S + 0.001)
        if not answer.done() and bench.sequences_sent()[-1] == sequence:
            continue
    bench.proposals.on_rejected(sequence, None)
    bench.pass_time(limits.LEADER_WAIT_S)
    assert isinstance(answer.outcome, NoLeader)


def test_rejection_of_a_resent_proposal_leaves_its_outcome_unknown(bench: Bench) -> None:
    bench.open_route()
    sequence, answer = bench.add(deadline_s=10)
    bench.close_route()
    bench.open_route()  # the second hand-over; the first may be in the old leader's log
    bench.proposals.on_rejected(sequence, Overloaded("too many"))
    assert answer.outcome is None
    bench.close_route()
    bench.pass_time(10.1)
    assert isinstance(answer.outcome, DeadlinePassed)


def test_an_overloaded_leader_is_reported_at_once(bench: Bench) -> None:
    bench.open_route()
    sequence, answer = bench.add()
    bench.proposals.on_rejected(sequence, Overloaded("too many"))
    assert isinstance(answer.outcome, Overloaded)
    assert len(bench.proposals) == 0


def test_proposals_over_the_pending_byte_limit_are_rejected_until_space_is_freed(bench: Bench) -> None:
    command = Enqueue(Caller("u", b"c" * 16), ("k",), (), b"x" * (4 * limits.MIB))
    for _ in range(15):
        bench.proposals.add(command, deadline_s=30, future=Recorder())
    with pytest.raises(Overloaded):
        bench.proposals.add(command, deadline_s=30, future=Recorder())
    assert 0 < bench.proposals.pending_bytes <= limits.PENDING_PROPOSAL_BYTES_MAX
    bench.proposals.drop(1)
    bench.proposals.add(command, deadline_s=30, future=Recorder())


def test_command_whose_deadline_has_passed_is_not_proposed(bench: Bench) -> None:
    bench.open_route()
    with pytest.raises(NotProposed):
        bench.add(deadline_s=0)
    assert bench.sent == []


def test_cancelled_caller_leaks_no_state(bench: Bench) -> None:
    bench.open_route()
    sequence, answer = bench.add()
    bench.proposals.drop(sequence)
    bench.proposals.on_applied(sequence, Done())
    bench.pass_time(60)
    assert answer.outcome is None
    assert (len(bench.proposals), bench.proposals.pending_bytes) == (0, 0)


def test_installing_a_snapshot_completes_the_pending_proposals_whose_replies_it_contains(bench: Bench) -> None:
    bench.open_route()
    (applied, answered), (other, waiting) = bench.add(), bench.add()
    replies: dict[int, dict[int, AnyReply]] = {ORIGIN: {applied: Enqueued(9)}}
    bench.proposals.on_snapshot_installed(replies.__getitem__)
    assert answered.outcome == Enqueued(9)
    assert waiting.outcome is None
    bench.proposals.on_applied(other, Done())
    assert waiting.outcome == Done()


def test_installing_a_snapshot_completes_pending_proposals_in_log_order(bench: Bench) -> None:
    bench.open_route()
    (retried, late), (overtaking, early) = bench.add(), bench.add()
    bench.proposals.on_snapshot_installed(lambda _origin: {overtaking: Enqueued(8), retried: Enqueued(9)})
    assert bench.replied == [early, late]


def test_unsent_proposal_fails_with_no_leader_instead_of_an_unknown_outcome(bench: Bench) -> None:
    bench.wire_is_up = False
    bench.open_route()
    _, answer = bench.add(deadline_s=2)
    bench.pass_time(2.1)
    assert isinstance(answer.outcome, NoLeader)


def test_stop_completes_all_pending_proposals_and_rejects_new_ones(bench: Bench) -> None:
    _, unsent = bench.add()
    bench.proposals.stop()
    assert isinstance(unsent.outcome, NotProposed)
    with pytest.raises(NotProposed):
        bench.add()


def test_stop_gives_commands_in_flight_an_unknown_outcome(bench: Bench) -> None:
    bench.open_route()
    _, sent = bench.add()
    bench.proposals.stop()
    assert isinstance(sent.outcome, OutcomeUnknown)


def test_removed_member_fails_unsent_proposals_with_no_leader_and_sent_ones_with_unknown_outcome(bench: Bench) -> None:
    _, unsent = bench.add()
    bench.proposals.set_rejection_reason("this member was removed from the cluster")
    assert isinstance(unsent.outcome, NoLeader)
    bench.proposals.set_rejection_reason("")
    bench.open_route()
    _, sent = bench.add()
    bench.proposals.set_rejection_reason("this member was removed from the cluster")
    assert isinstance(sent.outcome, OutcomeUnknown)


def test_poll_returns_the_time_of_the_next_deadline_or_retry(bench: Bench) -> None:
    bench.open_route()
    assert bench.proposals.poll(bench.now_s) == float("inf")
    bench.add(deadline_s=7)
    assert bench.proposals.poll(bench.now_s) == bench.now_s + 7
    sequence, _ = bench.add(deadline_s=20)
    bench.proposals.on_rejected(sequence, None)
    assert bench.proposals.poll(bench.now_s) == bench.now_s + limits.REJECTED_RETRY_S
