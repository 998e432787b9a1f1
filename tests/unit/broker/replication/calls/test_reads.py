"""Read barriers share requests, wait for the local apply, and time out."""

import pytest

from sybline import limits
from sybline.errors import Behind, NoLeader, Overloaded
from sybline.replication.calls.reads import Reads
from tests.unit.broker.replication.calls.recorder import Recorder


class Bench:
    def __init__(self) -> None:
        self.now_s = 10.0
        self.applied_index = 5
        self.asked: list[tuple[int, bytes]] = []
        self.reads = Reads(node=self, route=self, clock=self, first_request=1_000)
        self.reads.on_leader_route_changed(is_open=True)

    def monotonic_s(self) -> float:
        return self.now_s

    def request_read_index(self, number: int, note: bytes, _answered: object) -> bool:
        """Accept a request in place of the real route to the leader."""
        self.asked.append((number, note))
        return True

    def add(self, note: bytes = b"", *, deadline_s: float = 30.0) -> Recorder:
        answer = Recorder()
        self.reads.add(note=note, deadline_s=deadline_s, future=answer)
        return answer

    def apply(self, index: int) -> None:
        self.applied_index = index
        self.reads.on_applied(index)

    def pass_time(self, seconds: float) -> None:
        self.now_s += seconds
        self.reads.poll(self.now_s)


@pytest.fixture
def bench() -> Bench:
    return Bench()


def test_read_barriers_of_one_loop_iteration_share_a_request(bench: Bench) -> None:
    answers = [bench.add() for _ in range(100)]
    bench.reads.flush()
    assert len(bench.asked) == 1
    bench.reads.on_response(bench.asked[0][0], 5, b"")
    assert {answer.outcome for answer in answers} == {b""}
    assert len(bench.reads) == 0


def test_read_barrier_does_not_reuse_a_request_already_sent(bench: Bench) -> None:
    early = bench.add()
    bench.reads.flush()
    late = bench.add()
    bench.reads.flush()
    assert len(bench.asked) == 2
    bench.reads.on_response(bench.asked[0][0], 5, b"")
    assert early.done()
    assert not late.done()


def test_read_barrier_waits_until_the_index_is_applied_locally(bench: Bench) -> None:
    answer = bench.add()
    bench.reads.flush()
    bench.reads.on_response(bench.asked[0][0], 7, b"")
    bench.apply(6)
    assert not answer.done()
    bench.apply(8)
    assert answer.outcome == b""


def test_read_index_requests_with_payloads_are_not_batched_and_each_gets_its_own_reply(bench: Bench) -> None:
    plain, first, second = bench.add(), bench.add(b"a"), bench.add(b"b")
    bench.reads.flush()
    assert [note for _, note in bench.asked] == [b"", b"a", b"b"]
    for number, note in bench.asked:
        bench.reads.on_response(number, 1, note.upper())
    assert (plain.outcome, first.outcome, second.outcome) == (b"", b"A", b"B")


def test_rejected_read_index_request_is_retried_and_fails_with_no_leader_after_five_seconds(bench: Bench) -> None:
    answer = bench.add()
    bench.reads.flush()
    bench.reads.on_response(bench.asked[-1][0], None, b"")
    bench.pass_time(limits.REJECTED_RETRY_S + 0.001)
    assert len(bench.asked) == 2
    bench.reads.on_response(bench.asked[-1][0], None, b"")
    bench.pass_time(limits.LEADER_WAIT_S)
    assert isinstance(answer.outcome, NoLeader)
    assert len(bench.reads) == 0


@pytest.mark.parametrize("leader_confirms", [False, True])
def test_stalled_read_barrier_times_out_shortly_before_the_callers_deadline(
    bench: Bench, leader_confirms: bool
) -> None:
    answer = bench.add(deadline_s=2)
    bench.reads.flush()
    if leader_confirms:
        bench.reads.on_response(bench.asked[0][0], 99, b"")
    bench.pass_time(1.78)
    assert not answer.done()
    bench.pass_time(0.04)
    assert isinstance(answer.outcome, Behind if leader_confirms else NoLeader)


def test_read_on_a_lagging_member_fails_after_five_seconds(bench: Bench) -> None:
    answer = bench.add(deadline_s=30)
    bench.reads.flush()
    bench.reads.on_response(bench.asked[0][0], 99, b"")
    bench.pass_time(limits.LEADER_WAIT_S - 0.01)
    assert not answer.done()
    bench.pass_time(0.02)
    assert isinstance(answer.outcome, Behind)


def test_read_is_resent_after_a_leader_change(bench: Bench) -> None:
    answer = bench.add()
    bench.reads.flush()
    bench.reads.on_leader_route_changed(is_open=False)
    late = bench.add()
    bench.reads.flush()
    assert len(bench.asked) == 1
    bench.reads.on_leader_route_changed(is_open=True)
    assert len(bench.asked) == 3
    for number, _ in bench.asked[1:]:
        bench.reads.on_response(number, 5, b"")
    assert (answer.outcome, late.outcome) == (b"", b"")


def test_cancelled_read_barrier_is_removed_and_sends_no_read_index_request(bench: Bench) -> None:
    answer = Recorder()
    number = bench.reads.add(note=b"", deadline_s=9, future=answer)
    bench.reads.drop(number, answer)
    assert len(bench.reads) == 0
    bench.reads.flush()
    assert bench.asked == []
    fresh = bench.add()
    bench.reads.flush()
    bench.reads.on_response(bench.asked[0][0], 1, b"")
    assert fresh.outcome == b""


def test_too_many_waiting_reads_are_rejected_at_once(bench: Bench) -> None:
    for _ in range(limits.FORWARDED_PER_PEER_MAX):
        bench.add()
    with pytest.raises(Overloaded):
        bench.add()


def test_shutdown_fails_pending_reads_with_a_no_leader_error(bench: Bench) -> None:
    answer = bench.add()
    bench.reads.stop()
    assert isinstance(answer.outcome, NoLeader)
