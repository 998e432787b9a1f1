"""Damaged files are repaired from peers. Results are compared with the published messages."""

import errno
import os
import random
from hashlib import sha256
from unittest import mock

import pytest

from sybline.backup.manifest import BackedUpFile, Manifest
from sybline.backup.repository import Repository, open_store
from sybline.backup.verify import Verifier
from sybline.membership.configuration import ChangeRejected, Remove
from sybline.membership.integrity import Integrity
from sybline.replication.calls import codec
from sybline.replication.raft.checkpointing import CheckpointThresholds
from sybline.replication.raft.member_changes import MemberChanges
from sybline.replication.raft.messages import HealthReport
from sybline.replication.raft.repair.peer_copies import PeerCopies
from sybline.replication.raft.repair.repairs import Repairs
from sybline.replication.raft.repair.scrubber import Scrubber
from sybline.state_machine import commands as c
from sybline.storage.checkpoints import checkpoint_store
from sybline.storage.errors import CorruptData
from sybline.storage.journal import DamagePolicy, Entry
from tests.simulation.disk import SimulatedFile
from tests.simulation.mutation import Edit
from tests.support.lone_broker import CALLER, PER_ENTRY
from tests.support.replicas import ranges_of
from tests.unit.broker.replication.raft.damage_scene import HARMS, SIZE, Scene, harm
from tests.unit.broker.replication.raft.stepped_cluster import OPTIONS, SteppedCluster

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "kind",
    [
        "compacted",
        "segment",
        "header",
        "sidecar",
        "log",
        "index",
        "pages",
        "root",
        "VOTE",
        "CURRENT",
        "IDENTITY",
        "MEMBERS",
    ],
)
def test_the_leader_repairs_any_file_without_an_election_or_a_snapshot(kind):
    scene = Scene()
    leader, term = scene.leader, scene.leader.node.term
    for how in HARMS:
        before = leader.node.repairs.completed
        harm(leader, *scene.place(leader, kind), how)
        scene.scrub()
        scene.require_everything()
        assert leader.node.repairs.completed > before, how
    assert (leader.node.term, leader.installs) == (term, 0)
    assert [each.journal.damage.reports for each in scene.followers] == [0, 0]
    leader.stop(power=True)
    leader.start()
    scene.require_everything()
    assert leader.journal.damage.reports == 0


@pytest.mark.parametrize("kind", ["compacted", "segment", "log", "index"])
def test_all_members_repair_each_other_and_fetch_only_the_damaged_records(kind):
    scene = Scene()
    for nth, member in enumerate(scene.members):
        harm(member, *scene.place(member, kind, nth))
    scene.scrub()
    scene.require_everything()
    assert max(each.node.repairs.copies.received_bytes for each in scene.members) < 10 * SIZE


@pytest.mark.parametrize("has_sidecar", [True, False])
@pytest.mark.parametrize("kind", ["compacted", "segment", "header"])
def test_truncated_or_missing_file_is_detected_at_startup_and_repaired(kind, has_sidecar):
    scene = Scene()
    member = scene.followers[0]
    for how in ("truncate", "delete"):
        path, at = scene.place(member, kind)
        member.stop()
        harm(member, path, at, how)
        if not has_sidecar:
            harm(member, path.with_suffix(".index"), 0, "delete")
        assert member.findings()
        member.start()
        assert member.journal.damage.count or not has_sidecar
        scene.require_everything()


def test_repair_of_deleted_archived_log_files_writes_files_smaller_than_three_log_segments(monkeypatch):
    monkeypatch.setattr("sybline.replication.raft.repair.peer_copies.ENTRIES_PER_REQUEST", 2)
    scene = Scene()
    member = scene.followers[0]
    member.stop()
    for file in member.journal.cold.tier:
        harm(member, file.path, 0, "delete")
    member.start()
    scene.require_everything()
    assert max(file.length for file in member.journal.cold.tier) < 3 * OPTIONS.segment_bytes


def cut_between_records(member, position):
    """Leave a hole that no checksum shows, like the one that release 0.5.0 made of a truncated file."""
    file = member.journal.cold.tier.find(position // PER_ENTRY)
    member.stop()
    harm(member, file.path, file.offsets[file.position_of(position // PER_ENTRY)], "truncate")
    harm(member, file.sidecar_path, 0, "delete")


def test_missing_message_body_is_detected_and_the_leader_does_not_replicate_the_loss_by_snapshot():
    scene = Scene()
    leader, (holder, lagging) = scene.leader, scene.followers
    lagging.stop()
    late = scene.send("q", 1)
    scene.queued |= late
    for _ in range(50):
        sent = scene.send("q", 10)
        scene.apply(c.Purge(CALLER, "q", False, ranges_of(sent)))
    holder.stop()
    cut_between_records(leader, *late)
    assert "the bodies of 1 messages are missing" in leader.findings()[0].reason
    leader.start()
    lagging.start()
    scene.tick(400)
    assert (leader.node.role, lagging.installs, leader.node.repairs.lost.messages) == ("leader", 0, 0)
    holder.start()
    scene.require_everything()


@pytest.mark.parametrize("how", HARMS)
def test_snapshot_install_succeeds_despite_undetected_corruption_on_leader_and_follower(how):
    scene = Scene()
    leader, lagging = scene.leader, scene.followers[0]
    lagging.stop()
    scene.extend(140)
    harm(leader, *scene.place(leader, "segment", 6), how)
    harm(lagging, *scene.place(lagging, "segment"))
    lagging.start()
    scene.require_everything()
    assert lagging.installs == 1
    assert lagging.node.follower.last_installed[1].log_index, "the snapshot is incremental"


def test_a_follower_catches_up_although_the_leader_cannot_read_its_next_entry():
    scene = Scene()
    leader, lagging = scene.leader, scene.followers[0]
    lagging.stop()
    scene.extend(6)
    harm(leader, *scene.place(leader, "log", 4))
    lagging.start()
    scene.require_everything()


def test_repair_needs_no_quorum_and_the_damage_count_survives_a_restart():
    scene = Scene(size=5)
    damaged, holder, *others = scene.members
    for member in (holder, *others):
        member.stop()
    harm(damaged, *scene.place(damaged, "segment"))
    scene.scrub()
    damaged.stop()
    damaged.start()
    for _ in range(200):
        assert (damaged.journal.damage.count, damaged.node.repairs.lost.messages) == (1, 0)
        scene.tick()
    holder.start()
    scene.until(lambda: not damaged.journal.damage.count)
    assert damaged.findings() == []


def thinned(entry):
    return Entry(entry.index, entry.term, entry.kind, codec.compact_payload(entry.payload, [(0, 1)]))


@pytest.mark.parametrize(
    "forge",
    [
        lambda entry: Entry(entry.index, entry.term + 1, entry.kind, entry.payload.replace(b"xx", b"yy")),
        thinned,
    ],
    ids=["of another term", "without a needed body"],
)
def test_repair_skips_an_invalid_entry_copy_from_a_peer(forge, monkeypatch):
    scene = Scene()
    damaged, first_asked = scene.followers
    stored = first_asked.journal.read_stored_entry
    with monkeypatch.context() as patch:
        patch.setattr(first_asked.journal, "read_stored_entry", lambda index: forge(stored(index)))
        harm(damaged, *scene.place(damaged, "segment"))
        scene.scrub()
        scene.heal()
    scene.require_everything()


def test_scrub_detects_a_body_that_compaction_wrongly_removed_and_it_is_repaired(monkeypatch):
    scene = Scene()
    member, rewrites = scene.followers[0], scene.followers[0].journal.cold.rewrites
    with monkeypatch.context() as patch:
        patch.setattr(member.state, "compact_payload", lambda payload, _live: codec.compact_payload(payload, [(0, 1)]))
        scene.ack([each for at, each in enumerate(scene.queued) if at % 8 > 1])
        scene.extend(70)
        scene.until(lambda: member.journal.cold.rewrites > rewrites)
    assert "are missing" in member.findings()[0].reason
    scene.scrub()
    scene.require_everything()


@pytest.mark.parametrize("code", [errno.EIO, getattr(errno, "EUCLEAN", errno.EBADMSG)])
def test_file_with_read_errors_is_repaired_from_peers(code, monkeypatch):
    scene = Scene()
    member, read = scene.followers[0], SimulatedFile.read_at
    path, _ = scene.place(member, "segment")

    def fail(file, offset, size):
        if file._path == path and file._disk is member.disk:
            raise OSError(code, os.strerror(code))
        return read(file, offset, size)

    monkeypatch.setattr(SimulatedFile, "read_at", fail)
    scene.scrub()
    scene.require_everything()


@pytest.mark.parametrize("seed", range(6))
def test_power_losses_during_a_repair_lose_nothing(seed):
    scene, rng = Scene(seed=seed), random.Random(seed)
    for nth, member in enumerate(scene.members):
        harm(member, *scene.place(member, "segment", nth), rng.choice(HARMS))
    for _ in range(12):
        member = rng.choice(scene.members)
        member.stop(power=True)
        member.start()
        scene.tick(rng.randrange(30))
    scene.scrub()
    scene.require_everything()


def test_scrub_position_and_time_since_the_last_full_scrub_survive_restarts(monkeypatch):
    monkeypatch.setattr("sybline.replication.raft.repair.scrubber.BYTES_PER_S", 400)
    scene = Scene(size=1)
    [member] = scene.members
    harm(member, *scene.place(member, "segment", 2))
    ages = []
    for _ in range(10):  # No single life is long enough to reach that file.
        member.stop()
        member.start()
        scene.tick(600)
        ages.append(member.node.repairs.scrubber.age_s)
    assert member.journal.damage.count == 1
    assert min(ages) < 60 < max(ages)


@pytest.mark.parametrize("size", [1, 3])
def test_unrecoverable_messages_are_counted_until_they_are_acked(size):
    scene = Scene(size)
    for member in scene.members:
        harm(member, *scene.place(member, "compacted"))
    scene.scrub()
    scene.until(lambda: all(each.node.repairs.lost.messages == 2 for each in scene.members))
    scene.extend(30)
    scene.ack(list(scene.queued)[:2])
    scene.require_everything()


@pytest.mark.parametrize("size", [1, 3])
def test_members_checkpoint_and_restart_with_a_lost_stream_index_page_and_can_discard_its_messages(size):
    scene = Scene(size)
    for member in scene.members:
        harm(member, *scene.place(member, "index", 1))
    scene.scrub()
    scene.extend(30)
    for member in scene.members:
        assert member.journal.checkpoint_index > member.journal.last - 25
        member.stop()
        member.start()
    [page] = scene.until(lambda: scene.leader.node.repairs.lost.pages)
    assert scene.apply(c.DiscardLost(CALLER, page.stream, (), (page[1:],), 0)).count == page.messages
    scene.heal()
    expected = list(scene.retained.values())
    expected[page.offset : page.offset + page.messages] = [None] * page.messages
    for member in scene.members:
        assert [member.body(each, SIZE) for each in member.stream_positions("s")] == expected
        assert member.findings() == []


@pytest.mark.parametrize("is_stopped", [False, True])
def test_removing_the_last_undamaged_voter_needs_force(is_stopped):
    cluster = SteppedCluster()
    node, (damaged, sound) = cluster.leader.node, cluster.followers
    if is_stopped:
        sound.stop()
        cluster.tick(200)
    node.health.integrity = Integrity(damaged_files=1)
    node.health.on_report(damaged.number, HealthReport(integrity=node.health.integrity))
    arguments = {"expected_version": node.configuration.version, "done": lambda _: None}
    with pytest.raises(ChangeRejected, match="last good copy"):
        node.change_members(Remove(sound.number), **arguments)
    node.change_members(Remove((sound if is_stopped else damaged).number), force=is_stopped, **arguments)


def test_backup_verify_finds_a_missing_body_despite_valid_checksums(tmp_path):
    scene, repository, uid = Scene(size=1), Repository(open_store(str(tmp_path))), "0" * 16
    [member] = scene.members

    def verify_backup():
        snapshot, files = member.journal.open_snapshot(), []
        for name, size in snapshot.sizes.items():
            data = snapshot.read_file(name, 0, size)
            repository.write_chunk(uid, sha256(data).hexdigest(), data)
            files.append(BackedUpFile(name, ((sha256(data).hexdigest(), size),)))
        source = {"cluster_id": "test", "cluster_uid": uid, "member": 1, "state_version": 5, "pepper_checks": ()}
        manifest = Manifest(time_ms=0, index=snapshot.index, term=snapshot.term, files=tuple(files), **source)
        repository.save(manifest)
        return Verifier(repository, repository.status_markers(uid), lambda *_: None, print).verify(manifest)

    assert verify_backup() == []
    cut_between_records(member, list(scene.queued)[2])
    member.start()
    assert "messages are missing" in verify_backup()[0]


def test_single_member_uses_a_manually_restored_file_even_after_later_checkpoints():
    scene = Scene(size=1)
    [member] = scene.members
    path, _ = scene.place(member, "compacted")
    data = member.disk.peek(path)
    member.stop()
    harm(member, path, 0, "delete")
    member.start()
    scene.extend(50)
    assert member.node.repairs.lost.messages
    member.stop()
    member.disk.create(path).close()
    member.disk.poke(path, data)
    member.start()
    scene.require_everything()


@pytest.mark.slow
def test_members_with_different_damaged_stream_index_pages_keep_their_checkpoints():
    scene = Scene(3)
    for page, member in enumerate(scene.members):
        place = scene.place(member, "index", page)
        member.stop()
        harm(member, *place)
    for member in scene.members:
        member.start(DamagePolicy.RECOVER)
        assert member.journal.damage.count
    scene.heal()
    for member in scene.members:
        assert [member.body(each, SIZE) for each in member.stream_positions("s")] == list(scene.retained.values())
        assert (member.installs, member.findings()) == (0, [])


@pytest.mark.parametrize("kind", ["log", "root", "pages", "VOTE", "IDENTITY", "MEMBERS", "CURRENT"])
def test_a_member_starts_with_an_unreadable_sector(kind, monkeypatch):
    monkeypatch.setattr("sybline.storage.cold.salvage._BLOCK_BYTES", 512)
    scene = Scene()
    member, read = scene.followers[0], SimulatedFile.read_at
    path, at = scene.place(member, kind)
    inode = member.disk.open(path)._node

    def fail(file, offset, size):
        if file._node is inode and offset <= at < offset + size:
            raise OSError(errno.EIO, "Input/output error")
        return read(file, offset, size)

    monkeypatch.setattr(SimulatedFile, "read_at", fail)
    member.stop()
    member.start(DamagePolicy.RECOVER)
    assert member.node.recovery.is_recovering == (kind in ("log", "CURRENT"))
    scene.until(lambda: not member.node.recovery.is_recovering)
    scene.require_everything()


def test_a_single_member_repairs_an_entry_that_it_still_has_in_memory():
    scene = Scene(size=1)
    harm(scene.leader, *scene.place(scene.leader, "log", 1))
    scene.scrub()
    scene.require_everything()


def test_members_without_a_usable_checkpoint_recover_once_a_file_is_restored():
    scene = Scene()
    for member in scene.members:
        path, _ = scene.place(member, "pages")
        data = member.disk.peek(path)
        member.stop()
        harm(member, path, 0, "delete")
    for member in scene.members:
        member.start(DamagePolicy.RECOVER)
    scene.tick(200)
    assert not any(each.node.ready for each in scene.members)
    [remains] = member.journal.salvage.generations.values()
    member.stop()
    member.disk.create(remains.path / path.name).close()
    member.disk.poke(remains.path / path.name, data)
    member.start(DamagePolicy.RECOVER)
    scene.require_everything()


def test_incremental_checkpoint_detects_corruption_in_a_file_reused_from_the_previous_checkpoint():
    scene = Scene()
    for member in scene.members:
        member.node.checkpointing.thresholds = CheckpointThresholds()
    scene.extend(1)
    member, before = scene.leader, scene.leader.journal.checkpoint_index
    path, at = scene.place(member, "index")
    harm(member, path, at)
    with mock.patch.object(checkpoint_store, "files_to_rewrite", return_value=[]):  # A copy would find it too.
        member.node.checkpointing.begin(member.node.applied_index)
    assert (list(member.journal.damage.files), member.journal.checkpoint_index) == ([path], before)
    scene.require_everything()


def test_mutation_test_catches_skipped_verification_of_reused_page_files():
    edit = Edit(checkpoint_store.CheckpointStore, "_finish", "self._verify_reused_files(kept)", "pass")
    with edit.applied(), pytest.raises(AssertionError):
        test_incremental_checkpoint_detects_corruption_in_a_file_reused_from_the_previous_checkpoint()


def test_mutation_test_catches_repair_accepting_an_entry_copy_that_lacks_a_referenced_body(monkeypatch):
    edit = Edit(
        PeerCopies,
        "fetch_entries",
        "self._state.find_messages_removed_by_compaction(entry.payload, needed[index])",
        "False",
    )
    with edit.applied(), pytest.raises(AssertionError):
        test_repair_skips_an_invalid_entry_copy_from_a_peer(thinned, monkeypatch)


def test_repair_waits_for_a_running_compaction_of_the_same_file():
    scene = Scene()
    member, store = scene.leader, scene.leader.journal.cold
    jobs, begin = [], store._compaction_job

    def hold_first_job(*arguments):
        if not jobs and (job := begin(*arguments)):
            jobs.append(job)

    with mock.patch.object(store, "_compaction_job", hold_first_job):
        scene.ack(list(scene.queued)[1:])
        scene.until(lambda: scene.extend(1) or jobs)
        jobs[0].run()
        path, _ = scene.place(member, "compacted")
        member.journal.damage.report(CorruptData(path, 0, "a read has failed"))
        scene.tick(100)
        jobs[0].done()
    assert len([file for file in store.tier if file.position_of(min(scene.queued) // PER_ENTRY) is not None]) == 1
    scene.require_everything()


def test_mutation_test_catches_a_repair_during_a_compaction():
    edit = Edit(Repairs, "_run", "while store.is_compacting:", "while False:")
    with edit.applied(), pytest.raises(AssertionError, match="2 == 1"):
        test_repair_waits_for_a_running_compaction_of_the_same_file()


@pytest.mark.parametrize(
    ("edit", "test"),
    [
        (
            Edit(Scrubber, "_load_progress", 'int(fields["index"])', "0"),
            test_scrub_position_and_time_since_the_last_full_scrub_survive_restarts,
        ),
        (
            Edit(Scrubber, "_load_progress", 'int(fields["passed_ms"])', "self._core.clock.wall_ms()"),
            test_scrub_position_and_time_since_the_last_full_scrub_survive_restarts,
        ),
        (
            Edit(Scrubber, "_load_progress", 'str(fields["damaged"])', '""'),
            lambda _monkeypatch: test_repair_needs_no_quorum_and_the_damage_count_survives_a_restart(),
        ),
        (
            Edit(Scrubber, "_check_bodies", "journal.report_missing_entry(min(missing))", "pass"),
            test_scrub_detects_a_body_that_compaction_wrongly_removed_and_it_is_repaired,
        ),
    ],
    ids=["position", "age", "alert", "needed bodies"],
)
def test_mutation_of_each_scrubbing_rule_is_detected(edit, test, monkeypatch):
    with edit.applied(), pytest.raises(AssertionError):
        test(monkeypatch)


def test_mutation_test_catches_the_removal_of_the_last_good_copy():
    edit = Edit(MemberChanges, "_may_hold_only_intact_data", "member in self._core.voting_peers", "False")
    with edit.applied(), pytest.raises(pytest.fail.Exception):
        test_removing_the_last_undamaged_voter_needs_force(is_stopped=True)
