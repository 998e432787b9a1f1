"""Group commit on a busy member whose disk is slow (ADR-0054)."""

import asyncio
import threading
import time
from pathlib import Path

import pytest

from sybline.replication import engine
from sybline.replication.engine import Engine
from sybline.replication.member import Member
from sybline.replication.raft import group_commit
from sybline.replication.raft.core import RaftCore
from sybline.replication.raft.group_commit import GroupCommit
from sybline.storage import threads
from tests.support.members import Group, Root, engine_of, running, until
from tests.support.waiting import HANG_S


def after_a_flush(*, callers: int = 5, busy_share: float = 1.0, is_slow: bool = True) -> GroupCommit:
    """Return a group commit that has flushed at second 1, and has one pending proposal."""
    work_s = iter([busy_share, *(each * busy_share for each in range(2, 100))]).__next__
    commit = GroupCommit(0.1, work_s, is_disk_slow=lambda: is_slow)
    commit.on_flush(callers, 1.0, in_flight=0)
    commit.on_proposal(in_flight=callers)
    return commit


def test_even_an_urgent_proposal_is_held_for_the_commit_in_progress_but_at_most_for_20_ms() -> None:
    commit = after_a_flush()
    assert commit.should_linger(1.001, in_flight=5, is_blocked=True)
    commit.on_proposal(in_flight=5, is_urgent=True)
    assert commit.should_linger(1.019, in_flight=5, is_blocked=True)
    assert commit.due_s == pytest.approx(1.02)
    assert not commit.should_linger(1.021, in_flight=5, is_blocked=True)


@pytest.mark.parametrize(("callers", "lingers"), [(31, False), (32, True)])
def test_held_proposals_linger_after_the_commit_only_among_many_callers(callers: int, lingers: bool) -> None:
    commit = after_a_flush(callers=callers)
    assert commit.should_linger(1.001, in_flight=callers, is_blocked=True)
    assert commit.should_linger(1.005, in_flight=0) == lingers
    assert not commit.is_held


@pytest.mark.parametrize(("busy_share", "is_slow"), [(0.4, True), (1.0, False)])
def test_nothing_is_held_on_an_idle_member_or_a_fast_disk(busy_share: float, is_slow: bool) -> None:
    commit = after_a_flush(busy_share=busy_share, is_slow=is_slow)
    commit.end_linger()
    assert not commit.should_linger(1.001, in_flight=5, is_blocked=True)


@pytest.fixture
def always_paced(monkeypatch) -> None:
    """Make every disk slow and every member busy, and let no hold end by its timer."""
    monkeypatch.setattr(threads, "QUICK_S", 0.0)
    monkeypatch.setattr(group_commit, "HOLD_S", 3_600)
    monkeypatch.setattr(engine, "thread_busy_s", time.monotonic)


async def publish_in_rounds(root: Root, member: Member) -> None:
    for _ in range(30):
        await asyncio.gather(*(root.publish(member) for _ in range(3)))


@pytest.mark.usefixtures("always_paced")
@pytest.mark.parametrize("role", ["leader", "follower"])
async def test_held_command_goes_on_when_the_sync_ends(tmp_path: Path, monkeypatch, role: str) -> None:
    may_sync, run_sync = threading.Event(), RaftCore._run_sync
    may_sync.set()
    on_synced, is_still_held = Engine._on_synced, []
    monkeypatch.setattr(
        Engine, "_on_synced", lambda own: (on_synced(own), is_still_held.append(own._forwarding.is_held))
    )
    monkeypatch.setattr(RaftCore, "_run_sync", lambda *arguments: may_sync.wait(HANG_S) and run_sync(*arguments))
    async with running(Group(tmp_path)) as group:
        root = await Root.create(leader := await group.leader())
        member = leader if role == "leader" else (await group.followers())[0]
        node = engine_of(member).node
        commit = node.group_commit if role == "leader" else engine_of(member)._forwarding
        await publish_in_rounds(root, member)
        may_sync.clear()
        first = asyncio.create_task(root.publish(leader))
        await until(lambda: node.is_syncing and node.journal.last > node.commit_index, "a sync")
        second = asyncio.create_task(root.publish(member))
        await until(lambda: commit.is_held, "the hold")
        may_sync.set()
        assert await first != await second
    assert not any(is_still_held), "a follower forwards its commands with the response to the leader"


@pytest.mark.usefixtures("always_paced")
async def test_follower_holds_no_command_while_the_others_commit_without_its_disk(tmp_path: Path, monkeypatch) -> None:
    may_sync, run_sync, hung = threading.Event(), RaftCore._run_sync, []

    def sync_unless_hung(core: RaftCore, batch) -> None:
        assert core not in hung or may_sync.wait(HANG_S)
        run_sync(core, batch)

    monkeypatch.setattr(RaftCore, "_run_sync", sync_unless_hung)
    async with running(Group(tmp_path)) as group:
        root = await Root.create(await group.leader())
        follower = (await group.followers())[0]
        await publish_in_rounds(root, follower)
        assert engine_of(follower).node.is_disk_slow
        hung.append(engine_of(follower).node)
        await publish_in_rounds(root, follower)
        assert engine_of(follower).node.own_lag_entries >= 60
        may_sync.set()


async def test_large_syncs_do_not_make_a_disk_count_as_slow(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(threads, "QUICK_S", 0.0)
    async with running(Group(tmp_path, size=1)) as group:
        root = await Root.create(member := await group.leader())
        for _ in range(16):
            await root.publish(member)
        assert engine_of(member).node.is_disk_slow
        await root.publish(member, bytes(300_000))
        assert not engine_of(member).node.is_disk_slow
