"""The contract of `ReplicatedLog` with and without a majority, on real journals and sockets in one event loop."""

import asyncio
import gc
import threading
import tracemalloc
from pathlib import Path

import pytest

from sybline import limits
from sybline.errors import DeadlinePassed, NoLeader, NotApplied, OutcomeUnknown, Overloaded
from sybline.replication.calls.codec import decode_command
from sybline.replication.interface import AddProposal
from sybline.replication.member import Member
from sybline.replication.pressure import Resource
from sybline.replication.resource_watch import ResourceUse
from sybline.state_machine.commands import AnyCommand, BootstrapAdmin, Caller, Enqueue, LeaseMessages
from sybline.state_machine.replies import AnyReply, Done, Leased
from tests.support.members import (
    DEADLINE_S,
    FAST,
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
from tests.support.replicas import PASSWORD, positions_of

pytestmark = pytest.mark.slow

ADMIN = BootstrapAdmin("root", PASSWORD)


# --- proposing ---
async def test_any_member_accepts_a_command_and_all_apply_it(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        leader = await group.leader()
        root = await Root.create(leader)
        for member in group.running.values():
            index = await root.publish(member)
            assert member.status().applied_index >= index
            assert decode_command(member.payload(index)) == root.message(b"body")
        await group.equal_states()
        assert {messages(member) for member in group.running.values()} == {3}
        followers = await group.followers()
        assert [member.counters.forwarded_out for member in followers] == [1, 1]
        assert leader.counters.forwarded_in == 2
        assert engine_of(leader).proposals.pending_bytes == 0


async def test_single_member_becomes_leader_immediately(tmp_path: Path) -> None:
    async with running(Group(tmp_path, size=1, timing=NEVER)) as group:
        member = group.running[1]
        assert await member.wait_for_leader(deadline_s=DEADLINE_S)
        root = await Root.create(member)
        await root.publish(member)
        assert await member.barrier(deadline_s=DEADLINE_S) == b""
        status = member.status()
        assert (status.role, status.leader, status.ready) == ("leader", 1, True)
        assert not await member.transfer_leadership(deadline_s=DEADLINE_S)


async def test_concurrent_proposals_share_fsyncs_and_one_append_entries_message(tmp_path: Path) -> None:
    durations = Durations()
    async with running(Group(tmp_path, observer=durations)) as group:
        leader = await group.leader()
        root = await Root.create(leader)
        await group.equal_states()
        durations.syncs.clear()
        sent = engine_of(leader).transport.send
        first: dict[int, int] = {}  # bytes of the first large message to a follower; a slow one gets it again

        def measured(peer: int, kind: int, *parts: bytes) -> bool:
            if (size := sum(map(len, parts))) > 5_000:
                first.setdefault(peer, size)
            return sent(peer, kind, *parts)

        engine_of(leader).transport.send = measured
        await asyncio.gather(*(root.publish(leader) for _ in range(500)))
        await until(lambda: len(first) == 2, "the slower follower gets them, too")
        assert min(first.values()) > 500 * 60, "all 500 are in the first message"
        assert len(durations.syncs) <= 2 * 3


class Leaser:
    """A command source that leases published messages, and notes the length of the log at that moment."""

    def __init__(self, member: Member, caller: Caller) -> None:
        self._member = member
        self._caller = caller
        self._published = 0
        self.leases: list[tuple[int, asyncio.Future[AnyReply]]] = []

    def on_replied(self, reply: object) -> None: ...

    def on_proposed(self, command: AnyCommand) -> None:
        self._published += isinstance(command, Enqueue)

    def flush(self, add: AddProposal) -> None:
        if self._published:
            checkout = LeaseMessages(self._caller, "q", self._published, limits.MESSAGE_BYTES_MAX, 60_000)
            self._published = 0
            self.leases.append((self._member.status().last_index, add(checkout, deadline_s=DEADLINE_S)))


async def test_lease_for_a_waiting_consumer_is_proposed_before_the_publish_is_appended_to_the_log(
    tmp_path: Path,
) -> None:
    async with running(Group(tmp_path)) as group:
        leader = await group.leader()
        root = await Root.create(leader)
        follower, _ = await group.followers()
        await group.equal_states()
        for member, publisher in ((follower, follower), (leader, leader), (leader, follower)):
            leaser = Leaser(member, root.caller)
            engine_of(member).command_sources[:] = [leaser]
            index = await root.publish(publisher)
            ((last_index, lease),) = leaser.leases
            reply = await lease
            assert positions_of(reply) == [index * limits.BATCH_MESSAGES_MAX]
            assert last_index < index
            engine_of(member).command_sources.clear()
            await root.settle_all(member)  # version 1 would lease it again


async def test_full_segments_roll_over_without_rejecting_a_command(tmp_path: Path) -> None:
    async with running(
        Group(tmp_path, size=1)
    ) as group:  # of three members, two may go on without the third one's disk
        leader = await group.leader()
        root = await Root.create(leader)
        body = b"b" * 16_384

        async def publisher() -> None:
            for _ in range(10):
                await root.publish(leader, body)

        await asyncio.gather(*(publisher() for _ in range(16)))
        assert engine_of(leader).journal.segments_total > 5
        assert messages(leader) == 160


async def test_cancelled_proposals_and_read_barriers_do_not_stay_pending(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        for member in (await group.leader(), *(await group.followers())):
            calls = [
                asyncio.create_task(member.propose(ADMIN, deadline_s=60)),
                asyncio.create_task(member.barrier(deadline_s=60)),
            ]
            await asyncio.sleep(0)
            for call in calls:
                call.cancel()
            await asyncio.wait(calls)
            assert len(engine_of(member).proposals) == len(engine_of(member).reads) == 0
            assert await propose(member, ADMIN) == Done(changed=False)


# --- without a majority ---
async def propose_without_majority(group: Group, *, deadline_s: float) -> tuple[Member, asyncio.Task[AnyReply]]:
    """Freeze the followers without closing their connections, and propose a command.

    Return the leader, which accepts the command and then detects that it has lost its quorum.
    """
    for member in await group.followers():
        engine = engine_of(member)
        engine.turns.stop()
        # Heartbeats are answered without a turn.
        engine.node.receive = lambda _peer, _message: False
    leader = await group.leader()
    last = leader.status().last_index
    proposing = asyncio.create_task(leader.propose(ADMIN, deadline_s=deadline_s))
    await until(lambda: leader.status().last_index > last, "the leader has taken it")
    engine_of(leader).node.timing = FAST
    return leader, proposing


async def test_every_call_times_out_without_a_majority(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        leader, handed_over = await propose_without_majority(group, deadline_s=0.2)
        assert type(await outcome(handed_over)) is DeadlinePassed
        await until(lambda: leader.status().leader is None, "it no longer leads")
        refused = asyncio.create_task(leader.propose(ADMIN, deadline_s=0.3))
        assert type(await outcome(refused)) is NoLeader
        read = asyncio.create_task(leader.barrier(deadline_s=0.3))
        assert type(await outcome(read)) is NoLeader
        assert not await leader.wait_for_leader(deadline_s=0.1)
        assert not await leader.transfer_leadership(deadline_s=0.1)
        assert not leader.status().quorum_confirmed
        assert len(engine_of(leader).proposals) == len(engine_of(leader).reads) == 0


async def follower_left_alone(group: Group) -> Member:
    """Return a member whose proposals stay pending, because it has served and then lost its peers."""
    member, other = await group.followers()
    await member.barrier(deadline_s=DEADLINE_S)
    await group.stop(number_of(other), number_of(await group.leader()))
    return member


async def test_proposals_above_the_pending_limit_are_rejected_at_once(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        member = await follower_left_alone(group)
        body = b"x" * (4 * limits.MIB)
        root = Root()
        calls = [asyncio.create_task(member.propose(root.message(body), deadline_s=60)) for _ in range(20)]
        await asyncio.sleep(0)
        refused = [call for call in calls if call.done()]
        assert 0 < len(refused) < 20
        assert {type(await outcome(call)) for call in refused} == {Overloaded}
        await group.stop()
        waiting = [call for call in calls if call not in refused]
        outcomes = [await outcome(call) for call in waiting]
        assert all(isinstance(found, NotApplied) for found in outcomes)


async def test_rejected_command_is_freed_without_garbage_collection(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        member = await follower_left_alone(group)
        message = Root().message(b"x" * (4 * limits.MIB))
        waiting = [member.propose_nowait(message, deadline_s=60) for _ in range(20)]
        gc.disable()  # it runs seldom in a member
        tracemalloc.start()
        try:
            for _ in range(20):
                assert type(member.propose_nowait(message, deadline_s=60).exception()) is Overloaded
            assert tracemalloc.get_traced_memory()[0] < 8 * limits.MIB
        finally:
            tracemalloc.stop()
            gc.enable()
        await group.stop()
        assert all(isinstance(each.exception(), NotApplied) for each in waiting)


async def test_stop_aborts_pending_propose_barrier_and_wait_for_leader_calls(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        leader, handed_over = await propose_without_majority(group, deadline_s=60)
        read = asyncio.create_task(leader.barrier(deadline_s=60))
        await until(lambda: leader.status().leader is None, "it no longer leads")
        waiting = asyncio.create_task(leader.wait_for_leader(deadline_s=60))
        await asyncio.sleep(0)
        await group.stop(number_of(leader))
        assert type(await outcome(handed_over)) is OutcomeUnknown
        assert type(await outcome(read)) is NoLeader
        assert await outcome(waiting) is False
        late = asyncio.create_task(leader.propose(ADMIN, deadline_s=60))
        assert isinstance(await outcome(late), NotApplied)


async def test_shutdown_without_a_quorum_fails_pending_and_new_proposals_before_their_deadline(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(Group(tmp_path)) as group:
        leader, handed_over = await propose_without_majority(group, deadline_s=60)
        with monkeypatch.context() as patched:
            patched.setattr(limits, "LEADER_WAIT_S", 0.2)
            failing = asyncio.create_task(leader.fail_calls_without_leader())
            assert type(await outcome(handed_over)) is OutcomeUnknown
            await failing
        late = asyncio.create_task(leader.propose(ADMIN, deadline_s=60))
        assert isinstance(await outcome(late), NotApplied)


# --- reads ---
async def test_read_barrier_sees_all_acknowledged_writes(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        leader = await group.leader()
        root = await Root.create(leader)
        members = list(group.running.values())
        for number in range(18):  # each pair of members twice
            writer, reader = members[number % 3], members[(number // 3) % 3]
            await root.publish(writer)
            await reader.barrier(deadline_s=DEADLINE_S)
            assert messages(reader) == number + 1


async def test_query_piggybacked_on_a_read_barrier_is_answered_by_the_leader(tmp_path: Path) -> None:
    group = Group(tmp_path, on_note=lambda number: lambda note: note + b" to %d" % number)
    async with running(group):
        leader = number_of(await group.leader())
        for member in group.running.values():
            answer = await member.barrier(deadline_s=DEADLINE_S, note=b"hello")
            assert answer == b"hello to %d" % leader
            assert await member.barrier(deadline_s=DEADLINE_S) == b""


async def test_reading_a_payload_fails_unless_the_index_is_an_applied_command(tmp_path: Path) -> None:
    async with running(Group(tmp_path, size=1)) as group:
        member = group.running[1]
        root = await Root.create(member)
        index = await root.publish(member)
        assert decode_command(member.payload(index)) == root.message(b"body")
        for no_command in (0, 1, index + 1):
            with pytest.raises(KeyError):
                member.payload(no_command)


# --- leadership ---
async def test_any_member_can_request_a_leadership_transfer_with_or_without_a_target(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        leader = await group.leader()
        root = await Root.create(leader)
        publishing = asyncio.create_task(root.publish(leader))
        assert await leader.transfer_leadership(deadline_s=DEADLINE_S)
        await publishing
        assert leader.status().role == "follower"
        second = await group.leader()
        third = next(m for m in group.running if m not in (number_of(second), number_of(leader)))
        for asked in (leader, group.running[third]):  # a follower, then the one that leads already
            assert await asked.transfer_leadership(deadline_s=DEADLINE_S, target=third)
            assert number_of(await group.leader()) == third
        assert not await group.running[third].transfer_leadership(deadline_s=0.2, target=9)
        assert await leader.transfer_leadership(deadline_s=DEADLINE_S)
        assert number_of(await group.leader()) != third


async def test_member_is_not_ready_before_startup(tmp_path: Path) -> None:
    member = Group(tmp_path).build(1)
    assert (member.status().ready, member.status().leader) == (False, None)
    assert (member.log_bytes, member.log_live_bytes, member.resources) == (0, 0, ResourceUse())
    assert member.resource_alarm() is None
    with pytest.raises(NoLeader):
        await member.propose(ADMIN, deadline_s=1)
    await member.stop()


# --- time ---
async def test_an_idle_cluster_writes_nothing(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        leader = await group.leader()
        await Root.create(leader)
        await group.equal_states()
        journals = [engine_of(member).journal for member in group.running.values()]
        await until(lambda: all(journal.checkpoint_index for journal in journals), "checkpoints")
        await until(lambda: all(journal.durable == journal.last for journal in journals), "nothing waits for a disk")
        before = [(m.status().last_index, m.log_bytes) for m in group.running.values()]
        round_before = engine_of(leader).node.replicator.round
        await until(lambda: engine_of(leader).node.replicator.round > round_before + 20, "20 heartbeats")
        assert [(m.status().last_index, m.log_bytes) for m in group.running.values()] == before
        assert leader.counters.ticks_proposed == 0


async def test_lease_expires_without_client_calls_and_only_the_leader_proposes_ticks(tmp_path: Path) -> None:
    async with running(Group(tmp_path)) as group:
        leader = await group.leader()
        root = await Root.create(leader)
        await root.publish(leader)
        fetched = await propose(leader, LeaseMessages(root.caller, "q", 10, limits.MIB, 1_000))
        assert isinstance(fetched, Leased)
        assert messages(leader) == 0
        await until(lambda: all(messages(m) for m in group.running.values()), "given back")
        assert leader.counters.ticks_proposed >= 1
        assert sum(m.counters.ticks_proposed for m in await group.followers()) == 0


# --- a disk that fails ---
async def test_leader_with_a_hanging_disk_steps_down_and_publishes_continue(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "UNSYNCED_BYTES_MAX", 20_000)
    async with running(Group(tmp_path)) as group:
        leader = await group.leader()
        root = await Root.create(leader)
        follower = (await group.followers())[0]
        journal, answers = engine_of(leader).journal, threading.Event()
        await until(
            lambda: journal.durable == journal.last, "its disk is idle, so it begins with the first message alone"
        )
        sync = journal.run_sync
        monkeypatch.setattr(journal, "run_sync", lambda batch: answers.wait(DEADLINE_S) and sync(batch))
        try:
            for _ in range(2):  # on the disks of the others
                await root.publish(leader, bytes(12_000))
            await until(lambda: follower.status().leader != number_of(leader), "another leader")
            await root.publish(follower)
        finally:
            answers.set()
        await group.equal_states()


async def test_overloaded_leader_transfers_leadership_to_the_follower_without_a_disk_alarm(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(Group(tmp_path)) as group:
        leader = await group.leader()
        engine = engine_of(leader)
        full, fit = (number_of(member) for member in await group.followers())
        engine.pressure.record_alarms(full, {Resource.DISK})
        with monkeypatch.context() as patched:  # only now: otherwise the next leader hands over as well
            patched.setattr(limits, "UNSYNCED_BYTES_MAX", 0)
            engine._on_resources_measured(frozenset())
        await until(lambda: leader.status().leader == fit, "the fit one leads")
