"""Intact files in the wrong place are never delivered from, and never cause the removal of other files."""

from types import SimpleNamespace

import pytest

from sybline.replication.raft import applier
from sybline.replication.raft.repair import origins
from sybline.replication.recovery.forced_configuration import make_sole_voter
from sybline.replication.recovery.inspection import read_survivor
from sybline.state_machine import commands as c
from sybline.state_machine import versions
from sybline.storage.cold.cold_file import ColdFileName, encode_cold_header, parse_record_file_name
from sybline.storage.errors import CorruptData
from sybline.storage.journal import DamagePolicy, JournalOptions
from sybline.storage.log.segment import HEADER_BYTES
from tests.support.journal_model import ROOT
from tests.support.lone_broker import CALLER
from tests.unit.broker.replication.raft import stepped_cluster
from tests.unit.broker.replication.raft.damage_scene import SIZE, Scene, harm
from tests.unit.broker.replication.raft.stepped_cluster import OPTIONS, SteppedCluster

pytestmark = pytest.mark.slow
GROUP = ROOT / "group-0"


class OtherScene(Scene):
    """A cluster with the same id and the same application, whose files have the same names and sizes."""

    def send(self, queue, count):
        self.published += count
        return self.publish(queue, [(b"<%d>" % (self.published - each)).ljust(SIZE, b"y") for each in range(count)])


def index_of(path):
    return path.with_name(f"{path.name}.index")


def put(member, path, data):
    """Put a file in place, as a new inode."""
    member.disk.create(path).close()
    member.disk.poke(path, data)
    member.disk.sync_directory(path.parent)


def copy_files(source, member, *paths):
    for path in paths:
        put(member, path, source.disk.peek(path))


def contents(member, pattern="*"):
    return {path: member.disk.peek(path) for path in member.files(pattern)}


def twins(size=3):
    """Return a cluster, one of its members, and the member with the same id of another cluster."""
    scene, other = Scene(size), OtherScene(size, seed=2)
    member = scene.members[-1]
    assert member.journal.cluster_uid != other.leader.journal.cluster_uid
    return scene, member, other.members[-1]


def scrub_or_restart(scene, member, is_running):
    if is_running:
        scene.scrub()
    else:
        member.stop()
        member.start()


def test_no_file_of_another_cluster_is_used():
    scene, member, foreign = twins()
    member.stop()
    own = member.disk.durable_copy()
    paths = [*foreign.files("*"), *(GROUP / name for name in ("VOTE", "mirror-VOTE", "MEMBERS"))]
    for path in (each for each in paths if each.suffix != ".index"):
        print(path)
        member.disk.roll_back(own)
        copy_files(foreign, member, *filter(foreign.disk.exists, (path, index_of(path))))
        member.start(DamagePolicy.RECOVER)
        assert not any(b"yyy" in (member.body(position, SIZE) or b"") for position in scene.queued | scene.retained)
        scene.scrub()
        scene.require_everything()
        member.stop()


@pytest.mark.parametrize("is_running", [False, True])
def test_cold_file_of_another_cluster_is_reported_repaired_and_set_aside(is_running):
    scene, member, foreign = twins()
    path, _ = scene.place(member, "segment")
    copy_files(foreign, member, path, index_of(path))
    assert "the cluster with the UID" in member.findings()[0].reason
    scrub_or_restart(scene, member, is_running)
    scene.require_everything()
    assert list(contents(member, ".set-aside-*").values()) == [foreign.disk.peek(path)]


def test_leader_does_not_send_a_file_that_was_replaced_while_it_ran():
    scene, other = Scene(), OtherScene(seed=2)
    leader, lagging = scene.leader, scene.followers[0]
    lagging.stop()
    scene.extend(140)
    path, _ = scene.place(leader, "segment")
    copy_files(other.leader, leader, path, index_of(path))
    snapshot = leader.journal.open_snapshot()
    with pytest.raises(OSError, match="the cluster with the UID"):
        snapshot.read_file(path.name, 0, 100)
    with pytest.raises(CorruptData, match="the cluster with the UID"):
        snapshot.read(0, snapshot.total_bytes)


def test_backup_reads_headers_that_earlier_releases_accept():
    scene = Scene(size=1)
    journal = scene.leader.journal
    snapshot = journal.open_snapshot()
    for name in filter(parse_record_file_name, snapshot.sizes):
        whole = snapshot.read_file(name, 0, snapshot.sizes[name])
        assert whole[8:26] == b"\1\0" + journal.identity.cluster_hash
        assert b"".join(snapshot.read_file(name, at, 13) for at in range(0, 91, 13)) == whole[:91]


def test_only_files_from_the_floor_on_name_the_uid(monkeypatch):
    def formats(member):
        return {data[8] for path, data in contents(member).items() if parse_record_file_name(path.name)}

    with monkeypatch.context() as patch:
        patch.setattr(versions, "KNOWN", 6)
        scene, member, foreign = twins()
    assert formats(member) == {1}
    assert not member.disk.exists(GROUP / "ORIGIN")
    scene.apply(c.RaiseVersion(versions.FLOOR))
    scene.extend(20)
    assert formats(member) == {1, 7}
    # It names no UID, and no neighbour contradicts it.
    path, _ = scene.place(member, "compacted")
    member.stop()
    copy_files(foreign, member, path, index_of(path))
    member.start()
    assert "belongs to another cluster" in member.journal.damage.files[path]
    scene.require_everything()


def test_neighbours_and_mirrors_expose_foreign_files_that_name_no_uid(monkeypatch):
    # Release 0.6.0 stored such directories: they have mirrors, but no ORIGIN.
    monkeypatch.setattr(origins, "versions", SimpleNamespace(FLOOR=versions.KNOWN + 1))
    scene = Scene()
    monkeypatch.setattr(f"{__name__}.SIZE", SIZE + 1)
    member, foreign = scene.members[0], OtherScene(seed=2).members[0]
    member.stop()
    path, _ = scene.place(member, "segment", 1)
    copy_files(foreign, member, path, index_of(path), *foreign.files("checkpoint-*"))
    member.start(DamagePolicy.RECOVER)
    assert member.journal.checkpoints.newest.cluster_uid == member.journal.cluster_uid
    assert path in member.journal.damage.files
    scene.require_everything()


def test_files_from_before_a_forced_recovery_stay_valid_and_later_ones_of_the_former_cluster_do_not():
    scene = Scene(size=1)
    [member] = scene.members
    member.stop()
    original = member.disk.durable_copy()
    member.start()
    queued, retained = dict(scene.queued), dict(scene.retained)
    scene.extend(60)
    former = contents(member, "log-*")
    member.stop()
    member.disk.roll_back(original)
    make_sole_voter(member.disk, read_survivor(member.disk, ROOT), options=OPTIONS)
    scene.queued, scene.retained = queued, retained
    member.start()
    scene.extend(60)
    member.stop()
    member.start()
    scene.require_everything()
    path = member.files("log-*.index")[-1].with_suffix("")
    member.stop()
    for each in (path, index_of(path)):
        put(member, each, former[each])
    member.start()
    assert "the cluster with the UID" in member.journal.damage.files[path]


@pytest.mark.parametrize("place", ["log", "cold file with its sidecar", "cold file"])
def test_forced_recovery_does_not_adopt_a_file_of_another_cluster(place):
    scene, member, foreign = twins(size=1)
    member.stop()
    path = member.files("log-*[0-9]")[-3] if place == "log" else scene.place(member, "segment")[0]
    copy_files(foreign, member, path, *([index_of(path)] if place.endswith("sidecar") else []))
    make_sole_voter(member.disk, read_survivor(member.disk, ROOT), options=OPTIONS)
    member.start(DamagePolicy.RECOVER)
    scene.tick(300)
    entries = filter(None, map(member.journal.read_stored_entry, range(1, member.journal.last + 1)))
    assert not [entry.index for entry in entries if b"yyy" in bytes(entry.payload)]
    assert member.node.repairs.lost.messages


def recovered_member_without_checkpoint(monkeypatch):
    """Return a stopped member that must replay its log, which begins in a former cluster, and its messages."""
    options = JournalOptions(segment_bytes=1 << 20)
    monkeypatch.setattr(stepped_cluster, "OPTIONS", options)
    cluster = SteppedCluster(size=1)
    [member] = cluster.members
    cluster.apply(c.DeclareQueue(CALLER, "q", "q", 10_000, -1, False))
    sent = cluster.publish("q", [bytes(SIZE)])
    member.stop()
    make_sole_voter(member.disk, read_survivor(member.disk, ROOT), options=options)
    member.start()
    cluster.until(lambda: member.disk.exists(GROUP / "ORIGIN"))
    member.stop()
    for path in (*member.files("*checkpoint-*"), *member.files("*pages-*")):
        member.disk.remove(path)
    monkeypatch.setattr(applier, "APPLY_ENTRIES_PER_TICK", 1)
    return member, sent


def test_member_replays_the_entries_of_a_former_cluster(monkeypatch):
    member, sent = recovered_member_without_checkpoint(monkeypatch)
    member.start(DamagePolicy.RECOVER)
    member.cluster.tick(100)
    assert member.journal.checkpoints.newest.cluster_uid == member.journal.cluster_uid
    assert {position: member.body(position, SIZE) for position in sent} == sent
    assert member.findings() == []


def test_origin_waits_for_a_checkpoint_that_began_in_a_former_cluster(monkeypatch):
    member, _ = recovered_member_without_checkpoint(monkeypatch)
    member.disk.remove(GROUP / "ORIGIN")
    member.start(DamagePolicy.RECOVER)
    checkpointing, jobs = member.node.checkpointing, []
    with monkeypatch.context() as patch:
        patch.setattr(checkpointing, "_write_slice", jobs.append)
        member.cluster.tick(100)
    checkpointing._write_slice(*jobs)
    member.cluster.until(lambda: member.disk.exists(GROUP / "ORIGIN"))
    assert member.findings() == []


def test_member_does_not_start_if_its_votes_and_origin_name_different_clusters():
    _, member, foreign = twins(size=1)
    member.stop()
    copy_files(foreign, member, GROUP / "ORIGIN")
    with pytest.raises(CorruptData, match="If ORIGIN is the wrong one, delete it"):
        member.start(DamagePolicy.RECOVER)
    member.disk.remove(GROUP / "ORIGIN")
    member.start(DamagePolicy.RECOVER)
    member.cluster.require_everything()
    assert member.disk.exists(GROUP / "ORIGIN")


@pytest.mark.parametrize("indexes", ["stay", "are swapped", "are gone"])
@pytest.mark.parametrize("first", ["segment", "compacted"])
def test_single_member_loses_nothing_to_swapped_files(first, indexes):
    scene = Scene(size=1)
    [member] = scene.members
    one, other = scene.place(member, first)[0], scene.place(member, "segment", 2)[0]
    member.stop()
    right = contents(member)
    for path, wrong in ((one, other), (other, one)):
        put(member, path, right[wrong])
        if indexes == "are swapped":
            put(member, index_of(path), right[index_of(wrong)])
        elif indexes == "are gone":
            member.disk.remove(index_of(path))
    for _ in range(2):
        member.start(DamagePolicy.RECOVER)
        scene.extend(25)
        scene.until(lambda: member.node.repairs.lost.messages)
        assert set(member.journal.damage.files) == {one, other}
        member.stop()
    for path in (one, other, index_of(one), index_of(other)):
        put(member, path, right[path])
    member.start(DamagePolicy.RECOVER)
    scene.require_everything()


@pytest.mark.parametrize("is_swapped", [False, True])
def test_cold_segment_in_the_place_of_a_log_segment_costs_no_other_cold_file(is_swapped):
    scene = Scene(size=1)
    [member] = scene.members
    member.stop()
    (cold, _), (newest, _) = scene.place(member, "segment"), scene.place(member, "log")
    right = contents(member)
    put(member, newest, right[cold])
    if is_swapped:
        put(member, cold, right[newest])
    make_sole_voter(member.disk, read_survivor(member.disk, ROOT), options=OPTIONS)
    member.start(DamagePolicy.RECOVER)
    scene.heal()
    expected = {at: body for at, body in (scene.queued | scene.retained).items() if body not in right[newest]}
    assert {position: member.body(position, SIZE) for position in expected} == expected


def test_several_missing_files_can_be_put_back_after_a_checkpoint():
    scene = Scene(size=1)
    [member] = scene.members
    member.stop()
    gone = {path: member.disk.peek(path) for path in member.files("log-*")[2:8]}
    for path in gone:
        member.disk.remove(path)
    member.start()
    scene.extend(25)
    member.stop()
    for path, data in gone.items():
        put(member, path, data)
    member.start()
    scene.require_everything()


@pytest.mark.parametrize("content", ["garbage", "another file", "a valid file with other entries"])
def test_file_whose_name_covers_others_does_not_remove_them(content):
    scene = Scene(size=1)
    [member] = scene.members
    path, _ = scene.place(member, "compacted")
    member.stop()
    right = contents(member, "log-*")
    last = member.journal.cold.tier.files[-1].name.last
    wide = path.with_name(str(ColdFileName(parse_record_file_name(path.name).first, last, 99)))
    data = b"garbage" if content == "garbage" else member.disk.peek(path)
    if content.startswith("a valid"):
        seed = member.journal.seeds()[path]
        header = encode_cold_header(member.journal.directory.owner, parse_record_file_name(wide.name), seed)
        data = header + data[len(header) :]
    put(member, wide, data)
    member.start()
    scene.tick(100)
    member.stop()
    assert all(map(member.disk.exists, right))
    if member.disk.exists(wide):
        member.disk.remove(wide)
    member.start()
    scene.require_everything()


def test_each_cold_file_of_a_peer_is_harmless():
    scene = Scene()
    member, peer = scene.followers
    peer.stop()
    scene.extend(3)
    peer.start()  # It writes these in one batch, so its later segments end elsewhere.
    scene.extend(60)
    member.stop()
    own = member.disk.durable_copy()
    for path in peer.files("*.index")[-6:]:
        member.disk.roll_back(own)
        copy_files(peer, member, path, path.with_suffix(""))
        member.start(DamagePolicy.RECOVER)
        scene.require_everything()
        member.stop()


def test_generation_that_has_been_in_use_is_not_removed_on_the_word_of_a_stale_pointer():
    scene = Scene()
    member = scene.followers[0]
    member.stop()
    stale = {**contents(member), GROUP / "CURRENT": member.disk.peek(GROUP / "CURRENT")}
    scene.extend(140)
    member.start()
    scene.require_everything()
    scene.tick(200)
    member.stop()
    newer = {path.name: data for path, data in contents(member).items()}
    member.disk.make_directory(next(iter(stale)).parent)
    for path, data in stale.items():
        put(member, path, data)
    member.start(DamagePolicy.RECOVER)
    [aside] = (GROUP / name for name in member.disk.names(GROUP) if name.startswith(".set-aside-"))
    assert {name: member.disk.peek(aside / name) for name in member.disk.names(aside)} == newer
    scene.require_everything()


@pytest.mark.parametrize("is_running", [False, True])
def test_bytes_after_a_rewritten_file_are_repaired(is_running):
    scene = Scene(size=1)
    [member] = scene.members
    path, _ = scene.place(member, "compacted")
    member.disk.poke(path, member.disk.peek(path) + b"garbage")
    assert member.findings()
    scrub_or_restart(scene, member, is_running)
    scene.require_everything()


@pytest.mark.parametrize("is_running", [False, True])
@pytest.mark.parametrize("write", ["segment", "vote", "SCRUB", "MEMBERS", "ORIGIN", "CURRENT"])
def test_misdirected_write_is_repaired(write, is_running):
    scene = Scene()
    member, peer = scene.followers
    scene.scrub()
    if write == "segment":
        source, path = member.files("log-*[0-9]")[-2:]
        data = member.disk.peek(source)[: HEADER_BYTES + 50] + member.disk.peek(path)[HEADER_BYTES + 50 :]
    elif write == "vote":
        path, data = GROUP / "mirror-VOTE", peer.disk.peek(GROUP / "VOTE")
    else:
        path, data = GROUP / write, member.disk.peek(GROUP / ("MEMBERS" if write == "CURRENT" else "CURRENT"))
    member.disk.poke(path, data)
    if not is_running:
        member.stop()
        member.start(DamagePolicy.RECOVER)
    scene.extend(1)
    scene.scrub()
    scene.require_everything()
    assert not member.disk.exists(path) or member.disk.peek(path) != data


def test_damaged_file_stays_while_some_of_its_messages_have_no_other_copy():
    scene = Scene()
    member, holder, other = scene.members
    path, at = scene.place(member, "segment")
    other.stop()
    harm(holder, *scene.place(holder, "segment"))
    harm(member, path, at)
    harm(member, path, (at + 1_500) % 3_000 + 200)
    scene.scrub()
    scene.until(lambda: not member.journal.needs_file(path))
    scene.tick(200)
    assert member.disk.exists(path)
    other.start()
    scene.require_everything()
    assert not member.disk.exists(path)


@pytest.mark.parametrize("is_running", [False, True])
@pytest.mark.parametrize("kind", ["root", "pages", "sidecar"])
def test_cold_file_under_the_name_of_a_replaceable_file_is_not_overwritten(kind, is_running):
    scene = Scene(size=1)
    [member] = scene.members
    (cold, _), (other, _) = scene.place(member, "segment"), scene.place(member, kind)
    right = contents(member)
    put(member, cold, right[other])
    put(member, other, right[cold])
    if not is_running:
        member.stop()
        member.start(DamagePolicy.RECOVER)
    scene.scrub()
    scene.extend(25)
    scene.tick(200)
    assert right[cold] in contents(member).values()


def test_single_member_keeps_a_copy_of_the_damaged_last_write_that_it_drops():
    scene = Scene(size=1)
    [member] = scene.members
    member.stop()
    harm(member, *scene.place(member, "log"))
    member.start(DamagePolicy.RECOVER)
    [copy] = (GROUP / name for name in member.disk.names(GROUP) if name.startswith(".set-aside-"))
    assert list(scene.retained.values())[-2] in member.disk.peek(copy)


def test_vote_file_that_was_replaced_by_an_older_copy_is_rewritten():
    scene = Scene()
    member, path = scene.followers[0], GROUP / "VOTE"
    put(member, path, member.disk.peek(path))  # The member goes on writing to the file that it has opened.
    scene.leader.node.transfer_leadership(member.number)
    scene.until(lambda: member.node.is_ready_leader)
    scene.scrub()
    scene.heal()
    assert member.disk.peek(path) == member.disk.peek(GROUP / "mirror-VOTE")
