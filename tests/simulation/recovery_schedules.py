"""Scripted runs with damaged logs that random damage does not reach, because it always leaves a good copy."""

from collections.abc import Callable

from sybline.replication.raft.messages import RepairReply, RepairRequest
from sybline.storage.checkpoints.checkpoint import checkpoint_name
from sybline.storage.errors import CorruptData
from sybline.storage.identity import Identity
from sybline.storage.log.records import RECORD_BYTES
from sybline.storage.mirrors import mirror_of
from tests.simulation.damage import generation_of
from tests.simulation.durable import DurableView
from tests.simulation.host import CLUSTER, ROOT
from tests.simulation.stage import Stage
from tests.simulation.violation import Violation

VOTERS = (1, 2, 3)


def _committed_on(*followers: int) -> Stage:
    """Return a stage on which member 1 and these followers have committed entries in several writes."""
    stage = Stage(voters=VOTERS, recovers=True)
    stage.lead(1, 2, 3)
    stage.exchange(1, 3)
    for _ in range(5):
        stage.propose(1, 1)
        stage.clock.jumped_s += 0.1
        for follower in followers:
            stage.exchange(1, follower)
    stage.lose()
    return stage


def _restart_damaged(stage: Stage, member: int, index: int, damage: Callable[[bytes, int], bytes]) -> None:
    """Restart a member after `damage` has got its segment, and the offset of an entry's record."""
    disk = stage.disks[member]
    path = generation_of(disk) / "log-0000000001"
    stage.checker.disks[member].remember()
    disk.damage(path, damage(disk.peek(path), stage.journal(member)._index.tail.offsets[index - 1]))
    stage.start(member)


def _flip(data: bytes, at: int) -> bytes:
    return data[:at] + bytes([data[at] ^ 1]) + data[at + 1 :]


def _run(stage: Stage, members: tuple[int, ...], seconds: float) -> bool:
    """Let these members work, and return whether one of them leads."""
    for _ in range(round(seconds / 0.1)):
        stage.clock.jumped_s += 0.1
        for member in members:
            stage.nodes[member].tick()
            stage.finish_background(member)
            for other in members:
                stage.exchange(member, other, rounds=4)
    return any(stage.nodes[member].role == "leader" for member in members)


def damaged_last_write() -> None:
    """The only other copy is on a member that is away. The rest waits for it, across a further crash too."""
    stage = _committed_on(2)
    _restart_damaged(stage, 2, 6, _flip)
    _run(stage, (2, 3), 3.0)
    stage.start(2)
    _run(stage, (2, 3), 3.0)
    stage.start(1)
    if not _run(stage, VOTERS, 3.0):
        raise Violation("no agreement", "all members are back")


def torn_last_write() -> None:
    """After a power loss, a majority waits only briefly for the member that may have the torn entry."""
    stage = _committed_on(2, 3)
    stage.propose(1, 1)
    stage.lose()
    _restart_damaged(stage, 1, 7, lambda data, at: data[: at + 4] + b"\xe8\x03\0\0\x01" + bytes(len(data) - at - 9))
    stage.checker.disks[1] = DurableView(stage.disks[1], ROOT, Identity(CLUSTER, 1))  # as if it had never been synced
    if _run(stage, (1, 3), 1.2):
        raise Violation("hasty election", "member 2 had no time to report")
    if not _run(stage, (1, 3), 3.0):
        raise Violation("no agreement", "a majority is back after a power loss")


def replaced_entry_in_the_gap() -> None:
    """The only member in reach has an entry with the lost index, but one that a later leader has replaced."""
    stage = _committed_on(2, 3)
    stage.propose(1, 1)
    for _ in range(2):
        stage.lose()
        stage.lead(2, 3)
        stage.exchange(2, 3)
    stage.lose()
    stage.start(1)
    _restart_damaged(stage, 2, 7, _flip)
    _run(stage, (1, 2), 1.0)
    if not _run(stage, VOTERS, 3.0):
        raise Violation("no agreement", "all members are back")


def _damaged_everywhere(damage: Callable[[bytes, int], bytes]) -> None:
    stage = _committed_on(2, 3)
    for member in VOTERS:
        _restart_damaged(stage, member, 3, damage)
    _run(stage, VOTERS, 3.0)
    assert all("sybline recover" in stage.nodes[member].recovery.wait_reason for member in VOTERS)


def entry_lost_everywhere() -> None:
    """No member has a good copy of a committed entry, so none may lead."""
    _damaged_everywhere(_flip)


def all_logs_truncated() -> None:
    """Nothing shows how much was committed, so no member may lead."""
    _damaged_everywhere(lambda data, at: data[: at - RECORD_BYTES])


def lost_end_under_the_same_leader() -> None:
    """A member that has lost the end of its log needs only the leader, and no election."""
    stage = _committed_on(2, 3)
    _restart_damaged(stage, 2, 3, lambda data, at: data[:at])
    if not _run(stage, (1, 2), 2.0) or stage.nodes[2].recovery.is_recovering:
        raise Violation("no agreement", "member 2 does not recover from its leader")


def _restart_with_hole(stage: Stage, member: int, index: int) -> None:
    node = stage.nodes[member]
    node.checkpointing.begin(node.applied_index)
    stage.finish_background(member)
    _restart_damaged(stage, member, index, _flip)


def _repair(stage: Stage, member: int, *, source: int) -> None:
    """Let a member repair its files from one peer, whose log stays as it is."""
    for _ in range(50):
        stage.clock.jumped_s += 0.05
        stage.nodes[member].tick()
        stage.finish_background(member)
        for direction in ((member, source), (source, member)):
            stage.deliver_only(direction, (RepairRequest, RepairReply))


def replaced_entry_offered_for_a_hole() -> None:
    """A former leader still has another entry with the index of a missing body."""
    stage = _committed_on(2, 3)
    stage.propose(1, 2)
    stage.lose()
    stage.lead(2, 3)
    stage.propose(2, 2)
    stage.exchange(2, 3)
    _restart_with_hole(stage, 2, 8)
    stage.lose()
    _repair(stage, 2, source=1)
    assert stage.nodes[2].repairs.copies.received_bytes
    if stage.journal(2).read_stored_entry(8) is not None:
        raise Violation("wrong body", "member 2 has taken entry 8 from member 1")


def last_copy_in_a_salvage() -> None:
    """The only reachable copy of a body lies behind a gap in a damaged log."""
    stage = _committed_on(2, 3)
    _restart_with_hole(stage, 1, 4)
    _restart_damaged(stage, 2, 2, _flip)
    _repair(stage, 1, source=2)
    if stage.journal(1).read_stored_entry(4) is None:
        raise Violation("body lost", "member 1 has not fetched entry 4")


def restart_after_a_repair() -> None:
    """What a running member counts as repaired is not damaged at its next start."""
    stage = _committed_on(2, 3)
    node, disk = stage.nodes[1], stage.disks[1]
    node.checkpointing.begin(node.applied_index)
    stage.finish_background(1)
    root = generation_of(disk) / checkpoint_name(node.applied_index)
    for copy in (root, mirror_of(root)):
        disk.damage(copy, b"")
    node.journal.damage.report(CorruptData(root, 0, "it is empty"))
    _repair(stage, 1, source=2)
    assert node.repairs.completed
    stage.checker.disks[1].remember()
    stage.start(1)
    if stage.nodes[1].recovery.is_recovering:
        raise Violation("not repaired", "the checkpoint of member 1")


RECOVERY_SCHEDULES = {
    each.__name__.replace("_", " "): each
    for each in (
        damaged_last_write,
        torn_last_write,
        restart_after_a_repair,
        replaced_entry_offered_for_a_hole,
        last_copy_in_a_salvage,
        replaced_entry_in_the_gap,
        entry_lost_everywhere,
        all_logs_truncated,
        lost_end_under_the_same_leader,
    )
}
