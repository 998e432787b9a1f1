"""Only a member whose state diverges from the majority is fenced and repaired."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from msgspec import structs

from sybline import limits
from sybline.errors import DataDamaged, NoLeader
from sybline.replication.member import Member
from sybline.replication.raft.messages import DigestReport, DigestRequest
from sybline.replication.raft.snapshot_demand import FullSnapshotRequests
from sybline.replication.state_check import StateCheck, _Round
from sybline.state_machine.checkpoints.slices import Cursor, StateSlice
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


async def test_divergence_during_an_upgrade_only_raises_an_alert(
    group: Group, root: Root, monkeypatch: pytest.MonkeyPatch
) -> None:
    victim = (await group.followers())[0]
    check = engine_of(victim).state_check

    def from_another_release(peer: int, message: DigestReport) -> None:
        check.receive(peer, structs.replace(message, release=1) if isinstance(message, DigestReport) else message)

    monkeypatch.setattr(engine_of(victim)._peer_calls, "_on_digest", from_another_release)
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


def is_disputed(member: Member) -> bool:
    return engine_of(member).state_check.is_disputed


def published(member: Member) -> int:
    return member.machine._state.numbers[1].counters.published


async def dispute_without_third_member(group: Group) -> tuple[Member, Member, int]:
    """Return the wrong leader, the healthy follower, and the member that is down."""
    leader, (healthy, absent) = await group.leader(), await group.followers()
    await group.stop(number := number_of(absent))
    await pass_rounds(leader)
    corrupt(leader)
    for member in (leader, healthy):
        await until((group.data_dir(number_of(member)) / "group-0/DISPUTED").exists, "the stored dispute")
    return leader, healthy, number


async def start_in_need_of_a_snapshot(group: Group, number: int) -> Member:
    (group.data_dir(number) / "group-0/DIVERGED").touch()
    await group.start(number)
    return group.running[number]


async def test_disputed_state_is_not_copied_until_a_person_marks_the_wrong_member(group: Group, root: Root) -> None:
    wrong, healthy, number = await dispute_without_third_member(group)
    absent = await start_in_need_of_a_snapshot(group, number)
    for _ in range(10):
        await pass_rounds(wrong)
    assert absent.counters.snapshots_installed == 0
    (group.data_dir(number_of(wrong)) / "group-0/DIVERGED").touch()
    await until(lambda: wrong.counters.snapshots_installed and absent.counters.snapshots_installed, "two snapshots")
    assert [published(each) for each in group.running.values()] == [1, 1, 1]
    assert healthy.counters.snapshots_installed == 0
    await until(lambda: not list(group.data_dir(1).parent.rglob("DISPUTED")), "the end of the dispute")


async def test_dispute_survives_a_restart_until_a_person_trusts_the_member(group: Group, root: Root) -> None:
    wrong, healthy, number = await dispute_without_third_member(group)
    await group.stop(number_of(wrong), kept := number_of(healthy))
    await group.start(kept)
    absent = await start_in_need_of_a_snapshot(group, number)
    healthy = group.running[kept]
    assert is_disputed(healthy)
    (group.data_dir(kept) / "group-0/DISPUTED").unlink()
    await until(lambda: absent.counters.snapshots_installed == 1, "a snapshot")
    assert not is_disputed(healthy)


async def test_agreement_on_another_slice_does_not_end_a_dispute(group: Group, root: Root) -> None:
    wrong, healthy, _ = await dispute_without_third_member(group)
    check = engine_of(healthy).state_check
    assert check._dispute is not None
    elsewhere = DigestRequest(1, 1, 1, check._dispute.cursor[0], 99, 0, 0)
    agreed = dict.fromkeys(map(number_of, (wrong, healthy)), b"equal")
    check._update_dispute(_Round(elsewhere, StateSlice([], Cursor(0), 1), agreed))
    assert check.is_disputed


async def test_copy_of_a_wrong_state_does_not_outvote_the_healthy_member(group: Group, root: Root) -> None:
    leader, (healthy, copy) = await group.leader(), await group.followers()
    number = number_of(copy)
    with pytest.MonkeyPatch.context() as patch:  # The comparison has not reached the wrong slice yet.
        patch.setattr(StateCheck, "_broadcast_digest", lambda *_: None)
        corrupt(leader)
        await root.publish(leader)
        engine_of(copy).node.request_full_snapshot("it was away for long")
        await until(lambda: copy.counters.snapshots_installed == 1, "a snapshot")
        await group.stop(number)
        await group.start(number)
    assert published(group.running[number]) == published(leader) != published(healthy)
    await until(lambda: all(map(is_disputed, group.running.values())), "the alert")
    await check_all_serve(group, root)


async def test_copy_is_a_witness_again_once_all_voters_have_confirmed_it(group: Group, root: Root) -> None:
    first, second = await group.followers()
    for victim in (first, second):
        corrupt(victim)
        await until(lambda victim=victim: victim.counters.snapshots_installed == 1, "a snapshot")
        await until(lambda: not list(group.data_dir(1).parent.rglob("COPY-OF-*")), "the confirmation")
    await group.equal_states()
