"""A file that cannot be read is damage, whichever call fails and with whichever errno."""

import errno
from contextlib import closing

import pytest

from sybline.storage.data_directory import DataDirectory
from sybline.storage.errors import CorruptData, DirectoryInUse, is_damage
from sybline.storage.files import RealFiles
from sybline.storage.identity import ExpectedOwner
from sybline.storage.journal import DamagePolicy
from tests.simulation.disk import CALLS, DAMAGE_ERRNOS, PROCESS_ERRNOS, SimulatedDisk
from tests.support.journal_model import ROOT
from tests.unit.broker.replication.raft.damage_scene import Scene, harm

pytestmark = pytest.mark.slow
FILES = ("compacted", "segment", "sidecar", "log", "pages", "root", "VOTE", "CURRENT", "MEMBERS", "ORIGIN")


def restart(member):
    member.stop()
    member.start(DamagePolicy.RECOVER)


def errno_for(kind, call):
    """Spread the errnos over the cases. One test tries them all on one file."""
    return DAMAGE_ERRNOS[(FILES.index(kind) + len(call)) % len(DAMAGE_ERRNOS)]


@pytest.mark.parametrize("kind", FILES)
def test_running_member_repairs_a_file_whichever_call_fails(kind):
    scene = Scene()
    member = scene.followers[0]
    for call in ("open", "read") if kind == "VOTE" else ("open", "stat", "read"):
        before = member.node.repairs.completed
        member.disk.fail_always(scene.place(member, kind)[0], call, errno_for(kind, call))
        scene.scrub()
        scene.require_everything()
        assert member.node.repairs.completed > before, call


@pytest.mark.parametrize("kind", FILES)
def test_member_starts_and_serves_whichever_call_fails(kind):
    scene = Scene()
    member = scene.followers[0]
    for call in ("open", "read", "stat", "lookup"):
        member.disk.fail_always(scene.place(member, kind)[0], call, errno_for(kind, call))
        restart(member)
        scene.extend(2)
        scene.scrub()
        scene.require_everything()
    restart(member)
    scene.require_everything()
    assert member.journal.damage.reports == 0


def test_every_errno_of_a_bad_sector_is_repaired():
    scene = Scene()
    member = scene.leader
    for repairs, number in enumerate(DAMAGE_ERRNOS, 1):
        member.disk.fail_always(scene.place(member, "segment")[0], "read", number)
        scene.scrub()
        scene.heal()
        assert member.node.repairs.completed == repairs, errno.errorcode[number]
    scene.require_everything()


@pytest.mark.parametrize("call", CALLS[:3])
def test_checkpoint_survives_an_unreadable_page_file(call):
    scene = Scene()
    member = scene.leader
    path, _ = scene.place(member, "index")
    member.disk.fail_always(path, call, errno.ENODATA)
    before = member.journal.checkpoint_index
    scene.extend(50)
    scene.until(lambda: member.journal.checkpoint_index > before)
    scene.require_everything()
    assert member.node.repairs.completed


def test_running_member_repairs_a_cold_file_whose_name_cannot_be_removed():
    scene = Scene()
    member = scene.followers[0]
    path, _ = scene.place(member, "segment")
    member.disk.fail_always(path, "lookup", errno.EBADMSG)
    scene.scrub()
    scene.heal()
    assert [each.path for each in member.findings()] == [str(path)]
    restart(member)
    scene.require_everything()
    assert member.journal.damage.reports == 0


@pytest.mark.parametrize("name", ["IDENTITY", "LOCK"])
def test_member_starts_although_an_inode_in_the_root_is_bad(name):
    scene = Scene()
    member = scene.followers[0]
    member.stop()
    if not member.disk.exists(ROOT / name):  # The simulated lock creates no file.
        member.disk.create(ROOT / name).close()
    undo = member.disk.fail_always(ROOT / name, "lookup", errno.EBADMSG)
    member.start(DamagePolicy.RECOVER)
    for change in (lambda: None, undo):
        scene.extend(2)
        scene.scrub()
        scene.require_everything()
        assert not member.findings()
        change()
        restart(member)
    scene.require_everything()


def open_with_bad_inode(root, name):
    class Files(RealFiles):
        def stat(self, path):
            if path.name == name:
                raise OSError(errno.EBADMSG, "bad inode")
            super().stat(path)

    return closing(DataDirectory.open(Files(), root, ExpectedOwner("orders", 1), 1 << 16, repairs=True))


def test_second_process_is_locked_out_whether_or_not_it_can_read_the_inode_of_the_lock(tmp_path):
    with open_with_bad_inode(tmp_path, "LOCK"):
        for name in ("LOCK", None):
            with pytest.raises(DirectoryInUse):
                open_with_bad_inode(tmp_path, name)


def test_bad_inode_of_the_whole_log_stops_the_start_with_advice(tmp_path):
    with open_with_bad_inode(tmp_path, None):
        pass
    with pytest.raises(CorruptData, match=r"group-0.*inode cannot be read.*Run fsck on the volume, or replace"):
        open_with_bad_inode(tmp_path, "group-0")


def test_crash_at_any_step_of_leaving_a_bad_inode_behind_loses_no_other_file():
    scene = Scene(size=1)
    [member] = scene.members
    for path in (scene.place(member, "root")[0], ROOT / "group-0/VOTE"):
        member.disk.fail_always(path, "lookup", errno.EBADMSG)
    member.stop()
    assert scene.crash_during_starts(member, every=3) > 30


@pytest.mark.parametrize("number", [errno.EPERM, errno.EOPNOTSUPP, errno.EMLINK, errno.EIO])
def test_damaged_log_is_recovered_without_hard_links(number, monkeypatch):
    def fail(_disk, source, _target):
        raise OSError(number, "no link", str(source))

    scene = Scene()
    member = scene.followers[0]
    harm(member, *scene.place(member, "log", 1))
    monkeypatch.setattr(SimulatedDisk, "link", fail)
    restart(member)
    assert member.journal.salvage.generations
    scene.require_everything()
    assert (member.installs, member.node.repairs.copies.received_bytes) == (0, 0)


@pytest.mark.parametrize("call", [*CALLS, "lookup"])
def test_member_with_an_unreadable_file_catches_up_by_snapshot(call):
    scene = Scene()
    member = scene.followers[0]
    member.stop()
    scene.extend(140)
    member.start()
    member.disk.fail_always(scene.place(member, "segment")[0], call, errno.EUCLEAN)
    scene.heal()
    scene.scrub()
    scene.require_everything()
    assert member.installs


@pytest.mark.parametrize("number", [*PROCESS_ERRNOS, errno.ENFILE, errno.ENOTCONN])
@pytest.mark.parametrize("kind", ["segment", "VOTE"])
def test_scrub_that_skips_a_file_is_not_complete(kind, number):
    assert not is_damage(OSError(number, ""))
    scene = Scene()
    member = scene.followers[0]
    scene.scrub()
    undo = member.disk.fail_always(scene.place(member, kind)[0], "open", number)
    member.node.repairs.scrubber.interval_s = 1
    scene.tick(400)
    assert member.node.repairs.scrubber.age_s >= 20
    assert not member.journal.damage.reports
    undo()
    scene.scrub()


def test_restart_in_a_scrub_does_not_forget_a_skipped_file():
    scene = Scene()
    member = scene.followers[0]
    scene.scrub()
    scrubber = member.node.repairs.scrubber
    undo = member.disk.fail_always(member.journal.cold.tier.files[0].path, "open", errno.EMFILE)
    scrubber.interval_s = 10
    scene.until(lambda: scrubber._progress.skipped and scrubber._progress.index)
    for job in scrubber.save_progress():
        job()
    undo()
    restart(member)
    scene.tick(100)
    assert member.node.repairs.scrubber._progress.index == 0, "the pass has ended"
    assert member.node.repairs.scrubber.age_s > 10


def test_origin_that_was_unreadable_at_one_start_does_not_reject_the_files_written_since():
    scene = Scene(size=1)
    [member] = scene.members
    undo = member.disk.fail_always(scene.place(member, "ORIGIN")[0], "open", errno.EIO)
    restart(member)
    member.journal.roll_segment([member.journal.entry(member.journal.last)])
    undo()
    restart(member)
    assert not member.journal.salvage.generations
    scene.require_everything()
