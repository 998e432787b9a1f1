"""A member restores the files that no peer has from their mirrors (docs/reference/storage.md)."""

import pytest

from sybline.replication.raft.checkpointing import Checkpointing, CheckpointThresholds
from sybline.replication.raft.repair import mirroring
from sybline.replication.raft.repair.repairs import Repairs
from sybline.replication.recovery.forced_configuration import make_sole_voter
from sybline.replication.recovery.inspection import read_survivor
from sybline.state_machine import versions
from sybline.storage import data_directory
from sybline.storage.checkpoints.checkpoint_mirrors import CheckpointMirrors
from sybline.storage.errors import CorruptData
from sybline.storage.journal import DamagePolicy
from sybline.storage.salvage.local_repair import LocalRepair
from sybline.storage.vote import VoteFile
from tests.simulation.mutation import Edit
from tests.support.journal_model import ROOT
from tests.unit.broker.replication.raft.damage_scene import HARMS, SIZE, Scene, harm_one_copy
from tests.unit.broker.replication.raft.stepped_cluster import OPTIONS

pytestmark = pytest.mark.slow
GROUP = ROOT / "group-0"


def checkpoint_files(member):
    return [*member.files("checkpoint-*"), *member.files("pages-*")]


def stop_and_damage_originals(member, how):
    paths = [*checkpoint_files(member), ROOT / "IDENTITY", GROUP / "VOTE", GROUP / "MEMBERS"]
    member.stop(power=True)
    for path in paths:
        harm_one_copy(member, path, 20, how)


def assert_checkpoint_is_mirrored(member):
    expected = {f"mirror-{path.name}": member.disk.peek(path) for path in checkpoint_files(member)}
    assert {path.name: member.disk.peek(path) for path in member.files("mirror-*")} == expected


@pytest.mark.parametrize("size", [1, 3])
def test_all_members_start_with_damaged_checkpoints_votes_and_identities(size):
    scene = Scene(size)
    for how in HARMS:
        votes = [(each.journal.current_term, each.journal.voted_for) for each in scene.members]
        for member in scene.members:
            stop_and_damage_originals(member, how)
            assert member.findings()
        for member in scene.members:
            member.start(DamagePolicy.RECOVER)
            assert member.node.repairs.completed
        assert [(each.journal.current_term, each.journal.voted_for) for each in scene.members] == votes
        scene.require_everything()
        scene.extend(30)


def test_power_loss_at_any_step_of_restoring_loses_nothing():
    scene = Scene(1)
    member = scene.leader
    stop_and_damage_originals(member, "delete")
    assert scene.crash_during_starts(member) > 20


@pytest.mark.parametrize("is_running", [True, False])
def test_single_member_restores_a_stream_index_page(is_running):
    scene = Scene(1)
    member = scene.leader
    harm_one_copy(member, *scene.place(member, "index", 1))
    if is_running:
        scene.scrub()
    else:
        member.stop()
        member.start(DamagePolicy.RECOVER)
    scene.require_everything()


@pytest.mark.parametrize("kind", ["root", "index", "VOTE", "MEMBERS"])
def test_damaged_mirror_is_reported_and_repaired(kind):
    scene = Scene(1)
    member = scene.leader
    for repairs, how in enumerate(HARMS, 1):
        path, at = scene.place(member, kind)
        harm_one_copy(member, mirror := path.with_name(f"mirror-{path.name}"), at, how)
        assert how == "delete" or [each.path for each in member.findings()] == [str(mirror)]
        scene.scrub()
        assert (member.disk.peek(mirror), member.node.repairs.completed) == (member.disk.peek(path), repairs)


def test_file_is_restored_although_another_one_is_damaged_and_has_no_mirror():
    member = Scene(1).leader
    checkpoints, (root, other, *_) = member.journal.checkpoints, checkpoint_files(member)
    intact = member.disk.peek(root)
    checkpoints.mirrors.remove(other.name)
    for path in (root, other):
        harm_one_copy(member, path, 20, "truncate")
    assert checkpoints.mirrors.restore(checkpoints.newest, root)
    assert member.disk.peek(root) == member.disk.peek(root.with_name(f"mirror-{root.name}")) == intact


def test_checkpoint_is_mirrored_before_the_previous_one_is_deleted():
    scene = Scene(1)
    for _ in range(60):
        scene.extend(1)
        assert_checkpoint_is_mirrored(scene.leader)


def test_installed_snapshot_is_mirrored():
    scene = Scene()
    member = scene.followers[0]
    member.stop()
    scene.extend(150)
    scene.leader.stop()
    for each in scene.members:
        if each.number not in scene.running:
            each.start()
    member.node.checkpointing.thresholds = CheckpointThresholds()
    scene.until(lambda: member.installs)
    scene.tick(20)
    assert_checkpoint_is_mirrored(member)


def test_start_replaces_an_outdated_mirror_of_the_root_file():
    scene = Scene(1)
    member = scene.leader
    outdated = member.disk.peek(*member.files("checkpoint-*"))
    scene.extend(30)
    member.disk.poke(*member.files("mirror-checkpoint-*"), outdated)
    member.stop()
    member.start()
    member.node.checkpointing.thresholds = CheckpointThresholds()
    scene.tick(20)
    assert_checkpoint_is_mirrored(member)


def test_no_mirror_is_written_below_the_floor(monkeypatch):
    monkeypatch.setattr(versions, "KNOWN", versions.FLOOR - 1)
    member = Scene(1).leader
    assert not member.files("mirror-*")
    assert not [name for name in member.disk.names(GROUP) if name.startswith("mirror-")]


def test_forced_recovery_uses_mirrors_and_its_dry_run_changes_nothing():
    scene = Scene()
    member = scene.leader
    paths = checkpoint_files(member)
    for each in scene.members:
        each.stop()
    undamaged = read_survivor(member.disk, ROOT)
    for path in paths:
        harm_one_copy(member, path, 0, "delete")
    assert read_survivor(member.disk, ROOT) == undamaged
    assert not any(map(member.disk.exists, paths))
    make_sole_voter(member.disk, undamaged, options=OPTIONS)
    member.start()
    assert [scene.leader.body(each, SIZE) for each in scene.leader.stream_positions("s")] == list(
        scene.retained.values()
    )


def test_checkpoint_is_restored_on_a_full_disk():
    scene = Scene(1)
    member = scene.leader
    paths, index = checkpoint_files(member), member.journal.checkpoint_index
    member.stop()
    for path in paths:
        harm_one_copy(member, path, 20)
    member.disk.capacity = member.disk.used()
    member.start(DamagePolicy.RECOVER)
    assert (member.journal.checkpoint_index, member.journal.damage.count) == (index, 0)


def start_with_damage():
    test_all_members_start_with_damaged_checkpoints_votes_and_identities(1)


@pytest.mark.parametrize(
    ("edit", "test"),
    [
        (
            Edit(LocalRepair, "preview", "self._damaged", "[]"),
            test_forced_recovery_uses_mirrors_and_its_dry_run_changes_nothing,
        ),
        (
            Edit(
                CheckpointMirrors, "restore", "{original.name: dict(info.names())[original.name]}", "self.missing(info)"
            ),
            test_file_is_restored_although_another_one_is_damaged_and_has_no_mirror,
        ),
        (Edit(VoteFile, "save", "len(self._copies) > 1", "False"), start_with_damage),
        (Edit(data_directory, "_restore_identity", "owner is not None", "False"), start_with_damage),
        (Edit(LocalRepair, "_check_checkpoint", "name.removeprefix(MIRROR_PREFIX)", "name"), start_with_damage),
        (Edit(LocalRepair, "_check_checkpoint", "info.names()[1:]", "()"), start_with_damage),
        (
            Edit(Checkpointing, "begin", "self._state.version >= versions.FLOOR", "False"),
            test_checkpoint_is_mirrored_before_the_previous_one_is_deleted,
        ),
        (
            Edit(mirroring, "write_missing_mirrors", "checkpoints.mirrors.missing(checkpoints.newest)", "False"),
            test_installed_snapshot_is_mirrored,
        ),
        (
            Edit(CheckpointMirrors, "remove_outdated_root", "self.remove(name)", "pass"),
            test_start_replaces_an_outdated_mirror_of_the_root_file,
        ),
        (
            Edit(Repairs, "_replace_damaged_log_and_page_files", "yield from self._restore_mirrored_files()", "pass"),
            lambda: test_single_member_restores_a_stream_index_page(is_running=True),
        ),
    ],
    ids=lambda each: getattr(each, "function", ""),
)
def test_mutation_of_each_mirroring_rule_is_detected(edit, test):
    with edit.applied(), pytest.raises((AssertionError, CorruptData)):
        test()
