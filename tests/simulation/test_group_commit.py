"""What a leader appends, sends and expects together: one message and one sync for many proposals."""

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
    """Return a stage on which member 1 leads, gathers, and has committed everything with all others."""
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


def test_proposals_gather_until_the_last_piece_is_committed_and_leave_in_one_message() -> None:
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


def test_proposals_gather_no_longer_than_they_may_when_no_majority_answers() -> None:
    stage, node = leading_stage()
    last = node.journal.last
    for _ in range(3):
        propose(node)
    stage.clock.jumped_s += GROUP_COMMIT_LINGER_S
    node.tick()
    assert (node.journal.last, node.commit_index) == (last + 3, last)


def rest(node: Hasty) -> None:
    """Let the event loop of a member do no work from now on."""
    worked_s = node.now_s()
    node.group_commit._work_s = lambda: worked_s


def test_proposals_do_not_wait_for_a_distant_majority_while_the_processor_rests() -> None:
    stage, node = leading_stage()
    last = node.journal.last
    propose(node)
    rest(node)
    stage.clock.jumped_s += limits.TIMER_S_MIN
    propose(node)
    assert (node.journal.last, node.commit_index) == (last + 2, last)


def stage_after_callers(callers: int = CALLERS) -> tuple[Stage, Hasty]:
    """Return a stage on which so many callers have just got their answers."""
    stage, node = leading_stage()
    for _ in range(callers):
        propose(node)
    for _ in range(2):  # one alone, then those that gathered meanwhile
        stage.exchange(1, 2)
        stage.exchange(1, 3)
    assert node.commit_index == node.journal.last, "nothing is under way"
    return stage, node


@pytest.mark.parametrize("callers", [1, 2, CALLERS])
def test_proposals_at_a_busy_leader_leave_when_all_callers_are_back(callers: int) -> None:
    _, node = stage_after_callers(callers)
    last = node.journal.last
    for _ in range(callers - 1):
        propose(node)
        assert (node.journal.last, node.is_lingering) == (last, True)
    propose(node)
    assert (node.journal.last, node.is_lingering) == (last + callers, False)


def test_proposals_at_a_leader_that_stays_busy_wait_for_missing_callers_but_not_for_long() -> None:
    stage, node = stage_after_callers()
    last = node.journal.last
    propose(node)
    stage.clock.jumped_s += GROUP_COMMIT_LINGER_S / 2
    node.tick()
    assert (node.journal.last, node.is_lingering) == (last, True)
    stage.clock.jumped_s += GROUP_COMMIT_LINGER_S / 2
    node.tick()
    assert node.journal.last == last + 1


def test_proposals_wait_for_missing_callers_only_until_the_processor_rests() -> None:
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


def test_a_proposal_waits_for_no_caller_if_the_processor_has_rested_since_the_last_piece() -> None:
    stage, node = stage_after_callers()
    last = node.journal.last
    rest(node)
    stage.clock.jumped_s += limits.TIMER_S_MIN
    propose(node)
    assert node.journal.last == last + 1


def test_what_gathers_when_leadership_is_lost_is_refused() -> None:
    _, node = leading_stage()
    refusals: list[bool] = []
    propose(node)
    propose(node, refusals)
    propose(node, refusals)
    node.elections.follow(node.term + 1, None)
    node.tick()
    assert refusals == [False, False]


def test_news_of_a_commit_alone_is_not_answered_unless_it_is_refused() -> None:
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


def test_an_answer_that_changes_nothing_asks_for_no_tick() -> None:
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


def stage_with_news_that_waits() -> tuple[Stage, Hasty]:
    """Return a stage on which member 2 has no callers, and has not heard of the last commit."""
    stage, node = leading_stage()
    stage.nodes[2].follower._awaits_commit = lambda: False
    propose(node)
    stage.exchange(1, 2)
    stage.exchange(1, 3)
    assert (stage.nodes[2].commit_index, stage.nodes[3].commit_index) == (node.journal.last - 1, node.journal.last)
    return stage, node


def test_the_news_of_commits_is_collected_but_not_long_where_no_caller_waits_for_it() -> None:
    stage, node = stage_with_news_that_waits()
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


def test_a_read_brings_the_collected_news_at_once() -> None:
    stage, node = stage_with_news_that_waits()
    node.read_index(lambda _index: None)
    propose(node)
    stage.deliver((1, 2), 1)
    assert stage.nodes[2].commit_index == node.commit_index


def test_entries_ask_a_follower_for_a_tick_only_if_they_bring_news() -> None:
    stage, node = stage_with_news_that_waits()
    wanted = []
    for after_s in (0.0, limits.COMMIT_NOTICE_DELAY_S):
        stage.clock.jumped_s += after_s
        propose(node)
        entries = decode(*stage._under_way[1, 2].pop(0))
        wanted.append(stage.nodes[2].receive(1, entries))
        assert stage.nodes[2].journal.durable == node.journal.last
    assert wanted == [False, True]


def test_a_configuration_asks_a_follower_for_a_tick() -> None:
    stage, _ = stage_with_news_that_waits()
    assert stage.change(1, Remove(5))
    assert stage.nodes[2].receive(1, decode(*stage._under_way[1, 2].pop(0)))


def commit_asks_for_a_tick(stage: Stage) -> bool:
    """Commit the last piece with the answers of members 2 and 3."""
    node, last = stage.nodes[1], stage.nodes[1].journal.last
    stage.exchange(1, 2)
    stage.deliver((1, 3), 1)
    is_asked = node.receive(3, decode(*stage._under_way[3, 1].pop(0)))
    assert node.commit_index == last
    return is_asked


def test_a_commit_is_applied_without_a_tick_if_one_is_planned_for_its_news() -> None:
    stage, node = stage_with_news_that_waits()
    propose(node)
    assert not commit_asks_for_a_tick(stage)
    assert node.applied_index == node.journal.last


def test_the_commit_of_a_configuration_asks_for_a_tick() -> None:
    stage, _ = stage_with_news_that_waits()
    assert stage.change(1, Remove(5))
    assert commit_asks_for_a_tick(stage)


def test_a_follower_hears_of_a_commit_as_soon_as_a_caller_there_waits_for_it() -> None:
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


def test_a_follower_hears_at_once_of_the_commit_of_what_its_own_caller_sent() -> None:
    stage, node = leading_stage()
    stage.nodes[4].follower._awaits_commit = lambda: False
    propose(node)
    for follower in (4, 2, 3):
        stage.exchange(1, follower)
    node.on_caller_waiting(4)
    propose(node)
    stage.deliver((1, 4), 1)
    stage.exchange(1, 2)
    stage.exchange(1, 3)
    stage.deliver((1, 4), 1)
    assert stage.nodes[4].commit_index == node.commit_index == node.journal.last


def test_a_change_of_members_is_answered_also_if_the_next_one_comes_between_its_commit_and_the_tick() -> None:
    stage, node = leading_stage()
    made = []
    node.change_members(Remove(5), expected_version=node.configuration.version, force=True, done=made.append)
    node.tick()
    first = node.configuration
    assert commit_asks_for_a_tick(stage)
    assert stage.change(1, Remove(4))
    assert made == [first]


def test_an_urgent_proposal_ends_the_linger_of_one_batch() -> None:
    commit = GroupCommit(1.0, iter(range(100)).__next__)  # The event loop is always busy.
    for now_s in (0.0, 0.5):
        commit.on_flush(10, now_s, in_flight=0)
        commit.on_proposal(in_flight=1)
        assert commit.should_linger(now_s + 0.1, in_flight=1)
        commit.on_proposal(in_flight=1, is_urgent=True)
        assert not commit.is_lingering
        assert not commit.should_linger(now_s + 0.2, in_flight=1)
        commit.end()


@pytest.mark.parametrize(("cores", "linger_ms"), [(1.0, 26), (0.4, 64), (0.1, 100)])
def test_a_member_with_a_share_of_a_core_lingers_for_as_much_work_but_not_for_long(
    cores: float, linger_ms: int
) -> None:
    now_ms = 0
    commit = GroupCommit(0.1, lambda: now_ms / 1000, lambda: cores * now_ms / 1000)
    commit.on_flush(10, 0.0, in_flight=0)
    commit.on_proposal(in_flight=1)
    while commit.should_linger(now_ms / 1000, in_flight=1):
        now_ms += 2
    assert now_ms == linger_ms
