"""Members that stop, restart, lag or fail lose no data and do not stop other members."""

import asyncio
import gc
import shutil
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

from sybline import limits
from sybline.errors import DISK_ADVICE, DiskFull, FailStop, OutcomeUnknown, SyblineError
from sybline.replication.calls.codec import decode_command
from sybline.replication.calls.leader_transfer import LeaderTransfer
from sybline.replication.member import Member
from sybline.replication.pressure import Resource, ResourceAlarm
from sybline.replication.raft.checkpointing import CheckpointThresholds
from sybline.state_machine import versions
from sybline.state_machine.commands import BootstrapAdmin
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.queues.queue_page import PagedQueue
from sybline.state_machine.replies import Done, Enqueued
from sybline.storage import threads
from sybline.storage.errors import CorruptData, DirectoryInUse
from sybline.storage.log.segment import with_preallocated_length
from tests.support.members import (
    DEADLINE_S,
    NEVER,
    Durations,
    Group,
    Root,
    engine_of,
    messages,
    number_of,
    outcome,
    propose,
    running,
    until,
)
from tests.support.replicas import PASSWORD

pytestmark = pytest.mark.slow

ADMIN = BootstrapAdmin("root", PASSWORD)


# --- failures of members ---
async def test_commands_in_flight_survive_the_loss_of_the_leader_and_are_applied_once(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        leader = await group.leader()
        root = await Root.create(leader)
        await group.equal_states()
        enough = asyncio.Event()
        stored: list[int] = []

        async def publisher(member: Member, errors: list[SyblineError]) -> None:
            for _ in range(60):
                try:
                    stored.append(await root.publish(member))
                except SyblineError as error:
                    errors.append(error)
                if len(stored) > 300:
                    enough.set()

        survivors, lost = await group.followers(), leader
        survivors_errors: list[SyblineError] = []
        lost_errors: list[SyblineError] = []
        calls = [asyncio.create_task(publisher(member, survivors_errors)) for member in survivors for _ in range(10)]
        calls += [asyncio.create_task(publisher(lost, lost_errors)) for _ in range(10)]
        await enough.wait()
        await group.stop(number_of(lost))
        async with asyncio.timeout(DEADLINE_S):
            await asyncio.gather(*calls)
        await group.equal_states()
        unknown = sum(isinstance(error, OutcomeUnknown) for error in lost_errors)
        assert survivors_errors == []
        assert lost_errors
        assert len(set(stored)) == len(stored) >= 1_200
        for member in survivors:
            assert len(stored) <= messages(member) <= len(stored) + unknown


async def test_disconnected_leader_is_replaced_before_the_election_timeout(tmp_path: Path) -> None:
    async with running(Group(tmp_path, timing=NEVER)) as group:
        leader = await group.leader()
        root = await Root.create(leader)
        follower = (await group.followers())[0]
        await root.publish(follower)
        await group.stop(number_of(leader))
        await root.publish(follower)


async def compact_beyond(group: Group, root: Root, last: int) -> None:
    """Publish and ack until the leader has compacted its log beyond the given index."""
    leader = await group.leader()
    journal = engine_of(leader).journal
    while journal.first <= last + 1:
        await asyncio.gather(*(root.publish(leader, b"b" * 9_000) for _ in range(60)))
        await root.settle_all(leader)


async def test_follower_behind_the_compacted_log_catches_up_by_snapshot(tmp_path: Path) -> None:
    durations = Durations()
    thresholds = CheckpointThresholds(entries=50)
    async with running(Group(tmp_path, checkpoint=thresholds, observer=durations)) as group:
        root = await Root.create(await group.leader())
        await group.equal_states()
        away = number_of((await group.followers())[0])
        behind = group.running[away].status().last_index
        await group.stop(away)
        await compact_beyond(group, root, behind)
        kept = await root.publish(await group.leader(), b"still in the queue")
        await group.start(away)
        member = group.running[away]
        await group.leader()
        await group.equal_states()
        assert member.counters.snapshots_installed >= 1, "a slow one is followed by the next"
        assert durations.checkpoints
        assert decode_command(member.payload(kept)) == root.message(b"still in the queue")
        await root.publish(member)
        await group.stop(away)
        await group.start(away)
        await group.leader()
        await group.equal_states()
        assert messages(group.running[away]) == 2


async def test_member_frees_its_state_before_it_loads_that_of_a_snapshot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def count_queues() -> int:
        return sum(type(each) is PagedQueue for each in gc.get_objects()) - len(earlier)

    gc.unfreeze()
    earlier = [each for each in gc.get_objects() if type(each) is PagedQueue]  # It keeps those of other tests alive.
    async with running(Group(tmp_path, checkpoint=CheckpointThresholds(entries=50))) as group:
        await Root.create(await group.leader())
        await group.equal_states()
        member, load, counts = (await group.followers())[0], StateMachine.load_checkpoint, []
        monkeypatch.setattr(
            StateMachine, "load_checkpoint", lambda *given: counts.append(count_queues()) or load(*given)
        )
        gc.collect()
        before = count_queues()
        gc.freeze()  # As in a member's process.
        engine_of(member).node.request_full_snapshot("a test")
        await until(lambda: member.counters.snapshots_installed > 0, "the snapshot is installed")
        assert counts[0] == before - 1


async def test_caller_waiting_during_a_snapshot_install_gets_its_reply(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    thresholds = CheckpointThresholds(entries=50)
    async with running(Group(tmp_path, checkpoint=thresholds)) as group:
        leader = await group.leader()
        root = await Root.create(leader)
        await group.equal_states()
        member = (await group.followers())[0]
        inbox = engine_of(member).transport._receiver
        take, append_kind = inbox.frame, 71

        def frame(peer: int, kind: int, body: bytes) -> None:
            if kind != append_kind:
                take(peer, kind, body)

        monkeypatch.setattr(inbox, "frame", frame)  # it hears no entries for a while
        monkeypatch.setattr(limits, "FED_HEARD_S_MAX", 0.1)  # and the leader does not wait for it
        behind = member.status().last_index
        waiting = asyncio.create_task(member.propose(root.message(b"once"), deadline_s=DEADLINE_S))
        await until(lambda: messages(leader) == 1, "applied elsewhere")
        group.running.pop(number_of(member))
        await compact_beyond(group, root, behind + 1)
        group.running[number_of(member)] = member
        monkeypatch.undo()
        assert isinstance(await outcome(waiting), Enqueued)
        assert member.counters.snapshots_installed >= 1, "a slow one is followed by the next"
        await group.equal_states()


# --- the disk ---
@pytest.fixture
def low_disks(monkeypatch: pytest.MonkeyPatch) -> set[int]:
    """The members whose disks are below the watermark."""
    low: set[int] = set()

    def usage(directory: Path) -> SimpleNamespace:
        return SimpleNamespace(total=10**12, free=1 if directory.name in {f"test-{n}" for n in low} else 10**11)

    monkeypatch.setattr(shutil, "disk_usage", usage)
    monkeypatch.setattr(limits, "RESOURCES_INTERVAL_S", 0.02)
    return low


async def until_alarms_are_known(group: Group, low: set[int]) -> None:
    def is_known(member: Member) -> bool:
        return all(each.alarms == ("disk",) * (each.info.id in low) for each in member.membership().members)

    await until(lambda: all(map(is_known, group.running.values())), "all know the alarms")


@pytest.mark.parametrize("chosen", [0, 1])
async def test_leader_with_an_alarm_yields_to_the_voter_without_one_and_stays_if_all_have_one(
    tmp_path: Path, low_disks: set[int], chosen: int
) -> None:
    low_disks |= {1, 2, 3}
    async with running(Group(tmp_path)) as group:
        leader = await group.leader()
        await until_alarms_are_known(group, low_disks)
        engine_of(leader).transfer.yield_if_alarmed()
        assert not engine_of(leader).node.is_transferring
        members, first = list(group.running.values()), number_of(leader)
        assert [each.resource_alarm() for each in members] == [ResourceAlarm(first, Resource.DISK)] * 3

        healthy = number_of((await group.followers())[chosen])
        low_disks.remove(healthy)
        await until(lambda: all(each.status().leader == healthy for each in members), "the healthy one leads")
        low_disks &= {first}
        await until(lambda: [each.resource_alarm() for each in members] == [None] * 3, "publishes are accepted")


@pytest.mark.parametrize("chosen", [0, 1])
async def test_leader_that_stops_transfers_to_the_follower_without_an_alarm(
    tmp_path: Path, low_disks: set[int], chosen: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(LeaderTransfer, "yield_if_alarmed", lambda _: None)  # It would correct a wrong choice.
    async with running(Group(tmp_path)) as group:
        leader = await group.leader()
        followers = [number_of(each) for each in await group.followers()]
        low_disks.add(followers.pop(chosen))
        await until_alarms_are_known(group, low_disks)
        assert engine_of(leader).node.leadership.choose_successor([*low_disks, *followers]) == followers[0]
        assert await leader.transfer_leadership(deadline_s=DEADLINE_S)
        assert [leader.status().leader] == followers


async def test_follower_gets_the_alarms_with_the_view_of_the_leader(tmp_path: Path, low_disks: set[int]) -> None:
    async with running(Group(tmp_path)) as group:
        asking, low = await group.followers()
        low_disks.add(number_of(low))
        await until_alarms_are_known(group, low_disks)
        view = await asking.ask_leader_membership(deadline_s=DEADLINE_S)
        assert {each.info.id for each in view.members if each.alarms} == low_disks


async def test_full_log_rejects_commands_until_space_is_freed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RESOURCES_INTERVAL_S", 0.02)
    async with running(Group(tmp_path, size=1)) as group:
        member = group.running[1]
        await Root.create(member)
        journal = engine_of(member).journal
        writer, reserve = journal._writer, journal._writer._reserve
        writer._reserve, writer.is_full = None, True
        monkeypatch.setattr(writer, "preallocate_spare_segment", lambda _path: False)
        assert await propose(member, ADMIN) == Done(changed=False)
        tail = journal._index.tail
        tail.header = with_preallocated_length(tail.header, tail.length)
        refusal = await outcome(asyncio.create_task(propose(member, ADMIN)))
        assert isinstance(refusal, DiskFull)
        assert refusal.member == 1
        await until(lambda: member.resource_alarm() == ResourceAlarm(1, Resource.DISK), "it is known")
        monkeypatch.undo()
        await until(lambda: member.resource_alarm() is None, "there is room again")
        assert await propose(member, ADMIN) == Done(changed=False)
        assert reserve is not None
        reserve.close()


# --- members that are refused, and how a member ends ---
async def test_failed_startup_releases_its_resources(tmp_path: Path) -> None:
    async with running(Group(tmp_path), 1) as group:
        with pytest.raises(DirectoryInUse):
            await group.build(1).start()
        taken = group.build(2)
        group.ports[2], port = group.ports[1], group.ports[2]
        with pytest.raises(OSError, match="in use"):
            await group.build(2).start()
        group.ports[2] = port
        await taken.start()
        assert taken.peer_port == port
        await taken.stop()


async def test_release_too_old_for_the_stored_state_fails_without_changing_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    group, later = Group(tmp_path, size=1), versions.KNOWN + 1
    with monkeypatch.context() as patch:
        patch.setattr(versions, "KNOWN", later)
        async with running(group):
            journal = engine_of(await group.leader()).journal
            await until(lambda: journal.checkpoint_index > 0, "a checkpoint of the later version")

    def stored() -> dict[Path, bytes]:
        return {path: path.read_bytes() for path in group.data_dir(1).rglob("*") if path.is_file()}

    before = stored()
    with pytest.raises(FailStop, match=f"the replicated state is of version {later}"):
        await group.build(1).start()
    assert stored() == before


async def test_error_during_apply_stops_only_that_member(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        leader = await group.leader()
        root = await Root.create(leader)
        broken = (await group.followers())[0]
        await group.equal_states()

        def apply(*_: object) -> None:
            raise ZeroDivisionError("a decided change failed")

        broken.machine.apply = apply
        index = await root.publish(leader)
        number = number_of(broken)
        await until(lambda: bool(group.deaths[number]), "it ended")
        (reason,) = group.deaths[number]
        assert "ZeroDivisionError: a decided change failed" in reason
        assert f"while applying entry {index}" in reason
        await root.publish(leader)
        assert sum(map(len, group.deaths.values())) == 1
        assert broken.status().applied_index == index


@pytest.mark.parametrize("error", [OSError(5, "input/output error"), FailStop("broken")])
async def test_failed_fsync_stops_only_that_member_and_is_not_retried(tmp_path: Path, error: BaseException) -> None:
    async with running(Group(tmp_path)) as group:
        leader = await group.leader()
        root = await Root.create(leader)
        number = number_of(leader)
        away = number_of((await group.followers())[0])
        await group.stop(away)  # otherwise the two followers are a majority that may confirm the call
        tries: list[object] = []

        def run_sync(batch: object) -> None:
            tries.append(batch)
            raise error

        journal = engine_of(leader).journal
        await until(lambda: journal.durable == journal.last, "the next sync is that of the message")
        journal.run_sync = run_sync
        call = asyncio.create_task(leader.propose(root.message(b"body"), deadline_s=60))
        await until(lambda: bool(group.deaths[number]), "it ended")
        assert len(tries) == 1
        assert not call.done()  # a failed sync confirms nothing
        await group.stop(number)
        assert isinstance(await outcome(call), OutcomeUnknown)
        await group.start(away)
        await root.publish(await group.leader())
        assert len(group.deaths[number]) == 1


async def test_a_damaged_entry_is_reported_and_does_not_stop_the_member(tmp_path: Path) -> None:
    async with running(Group(tmp_path, size=1)) as group:
        member = group.running[1]
        root = await Root.create(member)
        index = await root.publish(member)

        def entry(_: int) -> None:
            raise CorruptData(tmp_path, 7, "a record fails its checksum")

        engine_of(member).journal.entry = entry
        engine_of(member).journal._recent.clear()
        with pytest.raises(KeyError):
            member.payload(index)
        del engine_of(member).journal.entry
        assert (member.storage.damaged_files, group.deaths[1]) == (1, [])


async def test_member_exits_even_if_its_disk_hangs_during_shutdown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(Group(tmp_path, size=1)) as group:
        journal, goes_on = engine_of(await group.leader()).journal, threading.Event()
        await until(lambda: bool(journal.checkpoint_index), "nothing else is being written")
        journal.sync = lambda: goes_on.wait(DEADLINE_S)
        with monkeypatch.context() as patched:
            patched.setattr(threads, "STOP_S", 0.01)
            await group.stop(1)
        goes_on.set()
        assert "the disk was still busy after 0.01 s" in group.deaths[1][0]
        assert DISK_ADVICE in group.deaths[1][0]


async def test_an_exception_in_a_background_task_stops_the_member(tmp_path: Path) -> None:
    async with running(Group(tmp_path, size=1)) as group:
        member = group.running[1]

        async def measure() -> None:
            raise RuntimeError("a bug")

        engine_of(member).resources.measure = measure
        await until(lambda: bool(group.deaths[1]), "it ended")
