"""Group commit: many proposals share one append and one fsync."""

import pytest

from sybline import limits
from sybline.membership.configuration import Remove
from sybline.replication.raft.group_commit import GroupCommit
from sybline.replication.raft.messages import Append, AppendReply, RaftMessage, decode
from tests.simulation.stage import MEMBERS, Stage
from tests.simulation.tags import TAG
from tests.simulation.watched import Hasty

GROUP_COMMIT_LINGER_S = 0.005
CALLERS = 6

pytestmark = pytest.mark.simulation


def leading_stage() -> tuple[Stage, Hasty]:
    """Return a stage on which member 1 leads with group commit, and all entries are committed."""
    stage = Stage()
    stage.lead(1, 2, 3)
    for _ in range(3):  # the last round for the configuration of the formed cluster
        for member in MEMBERS[1:]:
            stage.exchange(1, member)
    node = stage.nodes[1]
    node.group_commit.wait_s = GROUP_COMMIT_LINGER_S
    return stage, node


def propose(node: Hasty, refused: list[bool] | None = None) -> None:
    node.propose(TAG.pack(7), ([] if refused is None else refused).append)
    if not node.is_lingering:
        node.tick()


def in_flight(stage: Stage, member: int, peer: int) -> list[RaftMessage]:
    return [decode(*frame) for frame in stage._under_way.get((member, peer), [])]


def test_proposals_are_batched_until_the_previous_batch_commits() -> None:
    stage, node = leading_stage()
    last = node.journal.last
    propose(node)
    assert node.journal.last == last + 1, "nothing is under way: at once"
    for _ in range(3):
        propose(node)
    assert node.journal.last == last + 1
    assert 0 < node.tick() <= GROUP_COMMIT_LINGER_S
    stage.exchange(1, 2)
    stage.exchange(1, 3)
    assert (node.journal.last, node.is_lingering) == (last + 4, False)
    (_, second) = in_flight(stage, 1, 4)
    assert isinstance(second, Append)
    assert (len(second.entries), second.commit) == (3, last + 1), "with the news of the commit"


def test_batch_is_flushed_after_the_linger_time_even_if_the_previous_one_is_uncommitted() -> None:
    stage, node = leading_stage()
    last = node.journal.last
    for _ in range(3):
        propose(node)
    stage.clock.jumped_s += GROUP_COMMIT_LINGER_S
    node.tick()
    assert (node.journal.last, node.commit_index) == (last + 3, last)


def rest(node: Hasty) -> None:
    """Make a member's event loop appear idle."""
    worked_s = node.now_s()
    node.group_commit._work_s = lambda: worked_s


def test_idle_leader_flushes_without_waiting_for_the_previous_batch_to_commit() -> None:
    stage, node = leading_stage()
    last = node.journal.last
    propose(node)
    rest(node)
    stage.clock.jumped_s += limits.TIMER_S_MIN
    propose(node)
    assert (node.journal.last, node.commit_index) == (last + 2, last)


def stage_after_callers(callers: int = CALLERS) -> tuple[Stage, Hasty]:
    """Return a stage on which the given number of callers have just got their replies."""
    stage, node = leading_stage()
    for _ in range(callers):
        propose(node)
    for _ in range(2):  # one alone, then those that gathered meanwhile
        stage.exchange(1, 2)
        stage.exchange(1, 3)
    assert node.commit_index == node.journal.last, "nothing is under way"
    return stage, node


@pytest.mark.parametrize("callers", [1, 2, CALLERS])
def test_busy_leader_flushes_once_as_many_proposals_have_arrived_as_it_just_answered(callers: int) -> None:
    _, node = stage_after_callers(callers)
    last = node.journal.last
    for _ in range(callers - 1):
        propose(node)
        assert (node.journal.last, node.is_lingering) == (last, True)
    propose(node)
    assert (node.journal.last, node.is_lingering) == (last + callers, False)


def test_busy_leader_flushes_a_partial_batch_after_the_linger_time() -> None:
    stage, node = stage_after_callers()
    last = node.journal.last
    propose(node)
    stage.clock.jumped_s += GROUP_COMMIT_LINGER_S / 2
    node.tick()
    assert (node.journal.last, node.is_lingering) == (last, True)
    stage.clock.jumped_s += GROUP_COMMIT_LINGER_S / 2
    node.tick()
    assert node.journal.last == last + 1


def test_linger_ends_when_the_cpu_is_idle() -> None:
    stage, node = stage_after_callers()
    last = node.journal.last
    propose(node)
    rest(node)
    assert node.journal.last == last
    due_s = node.tick()
    assert 0 < due_s <= limits.TIMER_S_MIN
    stage.clock.jumped_s += due_s
    node.tick()
    assert node.journal.last == last + 1


def test_proposal_does_not_linger_if_the_cpu_was_idle_since_the_last_batch() -> None:
    stage, node = stage_after_callers()
    last = node.journal.last
    rest(node)
    stage.clock.jumped_s += limits.TIMER_S_MIN
    propose(node)
    assert node.journal.last == last + 1


def test_lingering_proposals_are_rejected_when_leadership_is_lost() -> None:
    _, node = leading_stage()
    refusals: list[bool] = []
    propose(node)
    propose(node, refusals)
    propose(node, refusals)
    node.elections.become_follower(node.term + 1, None)
    node.tick()
    assert refusals == [False, False]


def test_follower_replies_to_a_commit_index_update_only_if_it_rejects_the_update() -> None:
    stage, node = leading_stage()
    propose(node)
    stage.exchange(1, 2)
    stage.exchange(1, 3)
    assert node.commit_index == node.journal.last
    stage.deliver((1, 4), 1)
    (news,) = in_flight(stage, 1, 4)
    assert isinstance(news, Append)
    assert news.is_silent
    answers = len(in_flight(stage, 4, 1))
    stage.deliver((1, 4), 1)
    assert stage.nodes[4].commit_index == node.commit_index
    assert len(in_flight(stage, 4, 1)) == answers
    del stage._under_way[1, 5][0]  # the entry is lost, the news is not
    stage.deliver((1, 5), 1)
    (refusal,) = in_flight(stage, 5, 1)
    assert isinstance(refusal, AppendReply)
    assert not refusal.ok


def test_append_reply_wakes_the_leader_raft_loop_only_if_it_advances_the_commit_index() -> None:
    stage, node = leading_stage()
    propose(node)
    wanted = []
    for member in MEMBERS[1:]:
        stage.deliver((1, member), 1)
        (answer,) = in_flight(stage, member, 1)
        wanted.append(node.receive(member, answer))
        if wanted[-1]:
            node.tick()
    assert wanted == [False, True, False, False], "the third of five copies commits"


def stage_with_pending_commit_notice() -> tuple[Stage, Hasty]:
    """Return a stage on which member 2 has no callers and has not been notified of the last commit."""
    stage, node = leading_stage()
    stage.nodes[2].follower._awaits_commit = lambda: False
    propose(node)
    stage.exchange(1, 2)
    stage.exchange(1, 3)
    assert (stage.nodes[2].commit_index, stage.nodes[3].commit_index) == (node.journal.last - 1, node.journal.last)
    return stage, node


def test_commit_index_updates_to_followers_are_delayed_briefly_if_no_request_awaits_them() -> None:
    stage, node = stage_with_pending_commit_notice()
    first = node.journal.last
    propose(node)
    stage.exchange(1, 2)
    stage.exchange(1, 3)
    assert (node.commit_index, stage.nodes[2].journal.last) == (first + 1, first + 1)
    assert stage.nodes[2].commit_index == first - 1
    assert 0 < node.tick() <= limits.COMMIT_NOTICE_DELAY_S + 1e-9
    stage.clock.jumped_s += limits.COMMIT_NOTICE_DELAY_S
    node.tick()
    stage.exchange(1, 2)
    assert stage.nodes[2].commit_index == first + 1


def test_read_sends_delayed_commit_index_updates_to_followers() -> None:
    stage, node = stage_with_pending_commit_notice()
    node.read_index(lambda _index: None)
    propose(node)
    stage.deliver((1, 2), 1)
    assert stage.nodes[2].commit_index == node.commit_index


def test_append_wakes_the_follower_raft_loop_only_if_it_advances_the_commit_index() -> None:
    stage, node = stage_with_pending_commit_notice()
    wanted = []
    for after_s in (0.0, limits.COMMIT_NOTICE_DELAY_S):
        stage.clock.jumped_s += after_s
        propose(node)
        entries = decode(*stage._under_way[1, 2].pop(0))
        wanted.append(stage.nodes[2].receive(1, entries))
        assert stage.nodes[2].journal.durable == node.journal.last
    assert wanted == [False, True]


def test_membership_change_entry_wakes_the_follower_raft_loop() -> None:
    stage, _ = stage_with_pending_commit_notice()
    assert stage.change(1, Remove(5))
    assert stage.nodes[2].receive(1, decode(*stage._under_way[1, 2].pop(0)))


def commit_requests_tick(stage: Stage) -> bool:
    """Commit the last batch with the replies of members 2 and 3, and return whether a tick is requested."""
    node, last = stage.nodes[1], stage.nodes[1].journal.last
    stage.exchange(1, 2)
    stage.deliver((1, 3), 1)
    is_asked = node.receive(3, decode(*stage._under_way[3, 1].pop(0)))
    assert node.commit_index == last
    return is_asked


def test_committed_entry_is_applied_without_waking_the_raft_loop_if_a_wakeup_is_already_scheduled() -> None:
    stage, node = stage_with_pending_commit_notice()
    propose(node)
    assert not commit_requests_tick(stage)
    assert node.applied_index == node.journal.last


def test_committing_a_membership_change_wakes_the_raft_loop() -> None:
    stage, _ = stage_with_pending_commit_notice()
    assert stage.change(1, Remove(5))
    assert commit_requests_tick(stage)


def test_follower_is_notified_of_a_commit_once_a_caller_waits_for_it() -> None:
    stage, node = leading_stage()
    stage.nodes[4].follower._awaits_commit = lambda: False
    for _ in range(2):
        propose(node)
        for follower in (4, 2, 3):
            stage.exchange(1, follower)
        stage.nodes[4].follower._awaits_commit = lambda: True  # from the answer to the second entry on
    assert stage.nodes[4].commit_index == node.commit_index - 1, "it answered before the commit, and nothing was sent"
    propose(node)
    stage.exchange(1, 2)
    stage.exchange(1, 3)
    stage.exchange(1, 4)
    assert stage.nodes[4].commit_index == node.commit_index == node.journal.last


def test_follower_is_notified_immediately_when_its_own_proposal_commits() -> None:
    stage, node = leading_stage()
    stage.nodes[4].follower._awaits_commit = lambda: False
    propose(node)
    for follower in (4, 2, 3):
        stage.exchange(1, follower)
    node.on_follower_awaiting_commit(4)
    propose(node)
    stage.deliver((1, 4), 1)
    stage.exchange(1, 2)
    stage.exchange(1, 3)
    stage.deliver((1, 4), 1)
    assert stage.nodes[4].commit_index == node.commit_index == node.journal.last


def test_membership_change_completes_even_if_the_next_change_starts_before_the_raft_loop_runs() -> None:
    stage, node = leading_stage()
    made = []
    node.change_members(Remove(5), expected_version=node.configuration.version, force=True, done=made.append)
    node.tick()
    first = node.configuration
    assert commit_requests_tick(stage)
    assert stage.change(1, Remove(4))
    assert made == [first]


def test_urgent_proposal_skips_the_linger_of_the_current_batch_only() -> None:
    commit = GroupCommit(1.0, iter(range(100)).__next__)  # The event loop is always busy.
    for now_s in (0.0, 0.5):
        commit.on_flush(10, now_s, in_flight=0)
        commit.on_proposal(in_flight=1)
        assert commit.should_linger(now_s + 0.1, in_flight=1)
        commit.on_proposal(in_flight=1, is_urgent=True)
        assert not commit.is_lingering
        assert not commit.should_linger(now_s + 0.2, in_flight=1)
        commit.clear_pending()


@pytest.mark.parametrize(("cores", "linger_ms"), [(1.0, 26), (0.4, 64), (0.1, 100)])
def test_linger_scales_with_the_cpu_quota_up_to_a_limit(cores: float, linger_ms: int) -> None:
    now_ms = 0
    commit = GroupCommit(0.1, lambda: now_ms / 1000, lambda: cores * now_ms / 1000)
    commit.on_flush(10, 0.0, in_flight=0)
    commit.on_proposal(in_flight=1)
    while commit.should_linger(now_ms / 1000, in_flight=1):
        now_ms += 2
    assert now_ms == linger_ms
