"""Only a member whose state diverges from the majority is fenced and repaired."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec import structs

from sybline import limits
from sybline.errors import DataDamaged, NoLeader
from sybline.replication.member import Member
from sybline.replication.raft.messages import DigestReport
from sybline.replication.raft.snapshot_demand import FullSnapshotRequests
from sybline.state_machine import versions
from sybline.state_machine.machine import StateMachine
from tests.support.members import DEADLINE_S, Group, Root, engine_of, messages, number_of, running, until

pytestmark = pytest.mark.slow


@pytest.fixture
async def group(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Group]:
    monkeypatch.setattr(limits, "STATE_CHECK_S", 0.02)
    async with running(Group(tmp_path)) as started:
        yield started


@pytest.fixture
async def root(group: Group) -> Root:
    created = await Root.create(await group.leader())
    await created.publish(await group.leader())
    await group.equal_states()
    return created


def corrupt(member: Member, by: int = 777_000) -> None:
    member.machine._state.numbers[1].counters.published += by


async def pass_rounds(member: Member) -> None:
    before = member.counters.state_checks
    await until(lambda: member.counters.state_checks >= before + 5, "further rounds")


async def check_all_serve(group: Group, root: Root) -> None:
    await pass_rounds(await group.leader())
    for member in group.running.values():
        await root.publish(member)
        assert member.counters.state_divergences == 0


async def test_idle_cluster_compares_member_states_without_writing_log_entries(group: Group, root: Root) -> None:
    leader = await group.leader()
    before = leader.status().last_index
    await pass_rounds(leader)
    assert leader.status().last_index == before
    assert not list(group.data_dir(1).parent.rglob("mismatch-*"))


@pytest.mark.parametrize("is_leader", [False, True])
async def test_diverged_member_saves_its_state_for_diagnosis_and_gets_a_snapshot(
    group: Group, root: Root, is_leader: bool
) -> None:
    victim = await group.leader() if is_leader else (await group.followers())[0]
    directory = group.data_dir(number_of(victim)) / "group-0"
    corrupt(victim)
    await until(lambda: victim.counters.snapshots_installed == 1, "a snapshot")
    await root.publish(victim)
    await group.equal_states()
    assert messages(victim) == 2
    assert [each for each in group.running.values() if each.counters.state_divergences] == [victim]
    assert "777001" in min(directory.glob("mismatch-*")).read_text()
    await until(lambda: not (directory / "DIVERGED").exists(), "the marker is gone")


async def test_diverged_member_rejects_clients_but_counts_toward_quorum_until_it_gets_a_snapshot(
    group: Group, root: Root
) -> None:
    leader, (victim, other) = await group.leader(), await group.followers()
    number = number_of(victim)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(FullSnapshotRequests, "on_full_snapshot_request", lambda *_: None)
        corrupt(victim)
        await until((group.data_dir(number) / "group-0/DIVERGED").exists, "the marker")
        await group.stop(number_of(other))
        for _ in ("at once", "after a restart"):
            with pytest.raises(NoLeader, match="differs from that of the majority"):
                await victim.propose_nowait(root.message(b"never"), deadline_s=DEADLINE_S)
            with pytest.raises(NoLeader, match="differs from that of the majority"):
                await victim.barrier(deadline_s=DEADLINE_S)
            await root.publish(leader)
            await group.start(number_of(other))
            await until(lambda: group.running[number_of(other)].status().ready, "the third member")
            await group.stop(number)
            await group.start(number)
            victim = group.running[number]
            await until(lambda victim=victim: victim.status().ready, "it follows")
            await group.stop(number_of(other))
    await until(lambda: victim.counters.snapshots_installed == 1, "a snapshot")
    await root.publish(victim)
    assert messages(victim) == 4


async def test_state_divergence_only_raises_an_alert_if_no_majority_agrees_on_one_state(
    group: Group, root: Root
) -> None:
    await group.stop(number_of((await group.followers())[0]))
    await pass_rounds(leader := await group.leader())
    checks = [engine_of(each).state_check for each in group.running.values()]
    corrupt(leader)
    await until(lambda: all(each.is_disputed for each in checks), "the alert")
    await check_all_serve(group, root)
    assert all(each.is_disputed for each in checks)
    corrupt(leader, -777_000)
    await until(lambda: not any(each.is_disputed for each in checks), "the end of the alert")


@pytest.mark.parametrize("cause", ["release", "state version"])
async def test_divergence_during_an_upgrade_only_raises_an_alert(
    group: Group, root: Root, monkeypatch: pytest.MonkeyPatch, cause: str
) -> None:
    victim = (await group.followers())[0]
    check = engine_of(victim).state_check

    def from_another_release(peer: int, message: DigestReport) -> None:
        check.receive(peer, structs.replace(message, release=1) if isinstance(message, DigestReport) else message)

    if cause == "release":
        monkeypatch.setattr(engine_of(victim)._peer_calls, "_on_digest", from_another_release)
    else:
        monkeypatch.setattr(versions, "KNOWN", 5)
        monkeypatch.setattr(StateMachine, "version", 5)
    await pass_rounds(victim)
    corrupt(victim)
    await until(lambda: check.is_disputed, "the alert")
    await check_all_serve(group, root)


@pytest.mark.parametrize("error", [DataDamaged(), OverflowError()])
async def test_error_while_computing_the_state_digest_causes_no_crash_or_divergence_report(
    group: Group, root: Root, monkeypatch: pytest.MonkeyPatch, error: Exception
) -> None:
    def fail(_start: object) -> None:
        raise error

    monkeypatch.setattr((await group.followers())[0].machine, "read_digest_slice", fail)
    await check_all_serve(group, root)
    assert not any(group.deaths.values())


async def test_single_voter_accepts_publishes_despite_a_state_divergence_marker_file(tmp_path: Path) -> None:
    async with running(Group(tmp_path, size=1)) as group:
        root = await Root.create(await group.leader())
        await group.stop()
        (group.data_dir(1) / "group-0/DIVERGED").touch()
        await group.start()
        await root.publish(await group.leader())
