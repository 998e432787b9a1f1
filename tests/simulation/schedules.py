"""Scripted schedules: the few histories that random runs meet too rarely, message by message."""

import random
from collections.abc import Callable, Iterable
from pathlib import Path
from unittest import mock

from sybline import limits
from sybline.errors import FailStop
from sybline.membership.configuration import Promote, Remove
from sybline.replication.raft.messages import Append, SnapshotChunk
from sybline.storage.checkpoints.checkpoint import NO_CHECKPOINT, PREFIX, checkpoint_name, load_root_file
from sybline.storage.checkpoints.checkpoint_store import CheckpointStore
from sybline.storage.identity import FileOwner, Identity
from sybline.storage.journal import COMMAND, Entry, Journal
from tests.simulation import hung_disks
from tests.simulation.configurations import QUICK, SMALL
from tests.simulation.disk import SimulatedDisk
from tests.simulation.durable import DurableView
from tests.simulation.host import CLUSTER, ROOT
from tests.simulation.recovery_schedules import RECOVERY_SCHEDULES
from tests.simulation.stage import Stage
from tests.simulation.tags import TAG, Tags
from tests.simulation.violation import Violation
from tests.support.checkpoints import RootOnlyCapture
from tests.support.journal_pair import JournalPair


def figure_8() -> None:
    """An entry of an older term is on a majority, and yet a later leader may overwrite it (paper 5.4.2)."""
    with mock.patch.object(limits, "APPEND_ENTRIES_MAX", 1):
        stage = Stage()
        stage.lead(1, 2, 3)  # term 1; its first entry stays with members 1 and 2
        stage.exchange(1, 2)
        stage.lose()
        stage.start(1)
        stage.lead(5, 3, 4)  # term 2; its first entry stays at member 5
        stage.lose()
        stage.start(5)
        stage.lead(1, 3, 4)  # term 3
        for member in (3, 4):
            stage.deliver((1, member), 1)  # the first entry of term 3 does not fit
            stage.deliver((member, 1), 1)
            stage.deliver((1, member), 1)  # the entry of term 1 does
            stage.deliver((member, 1), 1)
        stage.lose()
        stage.start(1)
        stage.lead(5, 3, 4)  # term 4, with an entry of term 2 where term 1 was on a majority
        for member in (2, 3, 4):
            stage.exchange(5, member)
    assert stage.nodes[5].commit_index >= 2


def needless_snapshot() -> None:
    """A chunk of a snapshot arrives before the committed entries that make it needless are synced."""
    stage = Stage()
    stage.lead(1, 2, 3)
    for member in (2, 3):
        stage.exchange(1, member)
    follower, entry = stage.nodes[4], stage.journal(1).entry(1)
    with mock.patch.object(follower, "flush"):  # as while an earlier sync is still running
        follower.receive(1, Append(entry.term, prev=0, prev_term=0, commit=1, round=0, entries=(entry,)))
    follower.receive(1, SnapshotChunk(entry.term, 1, entry.term, snapshot_id=1, total=1, offset=0, round=0, data=b""))
    follower.tick()
    assert follower.commit_index == stage.journal(4).durable == 1


def late_answer() -> None:
    """An answer of an older leadership arrives in a later one of the same member."""
    stage = Stage()
    stage.lead(1, 3, 4)
    stage.exchange(1, 2)
    stage.propose(1, 2)  # entries 1 to 3 of term 1 are with members 1 and 2 …
    stage.deliver((1, 2), 1)  # … and the answer about it is under way
    late = (2, 1)
    stage.lose(late)
    stage.lead(3, 4, 5)  # term 2
    for member in (1, 2, 4, 5):
        stage.exchange(3, member)
    assert stage.nodes[3].commit_index == 1
    stage.lose(late)
    stage.lead(1, 4, 5)  # term 3
    stage.propose(1, 2)
    stage.exchange(1, 4)
    stage.deliver(late, 1)  # "I have entries 1 to 3", said member 2, but those were of term 1
    assert stage.nodes[1].commit_index < 2
    stage.exchange(1, 5)
    assert stage.nodes[1].commit_index == 4


def answer_overtaken() -> None:
    """A follower's answer waits for its sync while the next leader replaces the entries that it acknowledges."""
    stage = Stage()
    stage.lead(1, 3, 4)
    stage.exchange(1, 2)
    stage.propose(1, 2)
    with mock.patch.object(stage.nodes[2], "flush"):  # its disk is slow
        stage.deliver((1, 2), 1)
        stage.lose()
        stage.lead(3, 4, 5)
        stage.deliver((3, 2), 2)  # the request for its vote, and the no-op
    stage.nodes[2].tick()
    assert stage.journal(2).durable == 1


def image_behind_the_log() -> None:
    """While a member verifies an image, another leader gives it the whole log and counts it."""
    stage = _overtaken_image()
    stage.finish_background(5)
    assert stage.nodes[5].applied_index == 40
    stage.exchange(2, 5)
    assert stage.nodes[5].applied_index == 62


def image_behind_the_state() -> None:
    """As before, but the member has also applied what the image holds, and more."""
    stage = _overtaken_image()
    stage.exchange(2, 5)
    stage.finish_background(5)
    assert stage.nodes[5].applied_index == 62


def _overtaken_image() -> Stage:
    """Member 5 verifies an image of member 1 and has its entries, and later ones, from member 2."""
    stage = Stage(forgetful=(1,))
    stage.lead(1, 2, 3)
    for _ in range(60):
        stage.propose(1, 1)
        stage.exchange(1, 2)
        stage.exchange(1, 3)
    stage.finish_background(1)
    stage.start(2)  # it no longer knows what is committed
    stage.lose()
    stage.remind(1, 5)
    stage.exchange(1, 5)  # the image is there, not yet verified
    stage.lose()
    stage.lead(2, 3, 4)
    stage.exchange(2, 5)
    stage.exchange(2, 3)  # committed now: members 2, 3 and 5 have it
    return stage


def chunk_lost() -> None:
    """A connection breaks with chunks in flight, and later chunks arrive on the next one."""
    stage = Stage(forgetful=(1,))
    stage.lead(1, 2, 3)
    for _ in range(45):
        stage.propose(1, 1)
        stage.exchange(1, 2)
        stage.exchange(1, 3)
    stage.finish_background(1)
    stage.lose()
    with mock.patch.multiple(limits, INSTALL_CHUNK_BYTES=300, INSTALL_WINDOW_CHUNKS=2):
        stage.remind(1, 5)
        stage.exchange(1, 5, rounds=2)
        stage.deliver((1, 5), 1)
        stage.lose((5, 1))
        try:
            stage.exchange(1, 5)
        except FailStop as error:
            raise Violation("stopped itself", str(error)) from error
    assert stage.nodes[5].snapshot_progress[0] == 600


def base_of_another_history() -> None:
    """After a restore, a follower has committed entries that the leader never had. Their bodies must not survive."""
    pair = JournalPair(seed=1)
    pair.commit(20, term=1)
    pair.append(pair.follower, pair.entries(10, term=1))
    pair.commit(40, term=2, missed=True)
    pair.transfer().finish(lambda _state: None)
    if wrong := pair.wrong_bodies():
        raise Violation("wrong body", f"entries {wrong}")


def two_images() -> None:
    """Another leader sends its image while the first one's is being verified (it once answered with a wrong offset)."""
    stage = Stage(forgetful=(1, 2))
    stage.lead(3, 1, 2)
    for background in ((1, 2), (1,)):  # the image of member 2 is older and shorter
        for _ in range(60):
            stage.propose(3, 1)
            stage.exchange(3, 1)
            stage.exchange(3, 2)
        for member in background:
            stage.finish_background(member)
    for leader in (1, 2):
        stage.lose()
        stage.lead(leader, 3, 4)
        stage.exchange(leader, 5)
    stage.finish_background(5)
    stage.remind(2, 5)
    stage.exchange(2, 5)
    stage.finish_background(5)
    stage.exchange(2, 3)
    stage.exchange(2, 5)
    assert stage.nodes[5].commit_index == stage.nodes[2].commit_index


def _keep_all(payload: bytes, _live: Iterable[tuple[int, int]]) -> bytes:
    return payload


def log_dropped() -> None:
    """Whenever a segment is removed, the platter has the name of the checkpoint that makes it unneeded.

    Asked of the platter at that moment: names reach the simulated disk in order, so no power loss would show it.
    """
    disk = SimulatedDisk(random.Random(1))
    journal = Journal.open(ROOT, cluster_id=CLUSTER, member=1, files=disk, options=SMALL)
    journal.set_vote(1, 1)
    removed: list[str] = []

    def look(step: str) -> None:
        path = Path(step.removeprefix("remove "))
        if step.startswith("remove ") and path.name.startswith("log-"):
            removed.append(path.name)
            if checkpoint_name(journal.checkpoint_index) not in disk.durable_files(path.parent):
                raise Violation("checkpoint not durable", f"{path.name} is removed")

    disk.before_step = look
    for _ in range(3):
        for _ in range(60):
            journal.append([Entry(journal.last + 1, 1, COMMAND, bytes(200))])
            journal.sync()
        job = journal.begin_checkpoint(journal.last, RootOnlyCapture(b"state"), live=lambda *_: False)
        journal.run_checkpoint(job)
        assert journal.end_checkpoint(job)
        while (work := journal.cold.next_maintenance_job(journal.checkpoint_index, _keep_all)) is not None:
            journal.run_cold_file_job(journal.cold, work.run)
            work.done()
    assert removed, "nothing was dropped"


def cut_while_synced() -> None:
    """Entries are cut and replaced while the older ones are being synced: that proves nothing of the newer ones."""
    disk = SimulatedDisk(random.Random(1))
    journal = Journal.open(ROOT, cluster_id=CLUSTER, member=1, files=disk, options=SMALL)
    view = DurableView(disk, ROOT, Identity(CLUSTER, 1))
    journal.set_vote(2, None)
    journal.append([Entry(index, 1, COMMAND, b"older") for index in (1, 2, 3)])
    batch = journal.begin_sync()
    assert batch is not None
    journal.truncate_from(2)
    journal.append([Entry(index, 2, COMMAND, b"newer") for index in (2, 3)])
    journal.run_sync(batch)
    journal.end_sync(batch)
    if not view.holds(journal.durable, journal.term(journal.durable)):
        raise Violation("answer not durable", f"{journal.durable} is said to be on disk")
    journal.sync()
    assert view.holds(3, 2)


def pages_durable() -> None:
    """Whenever a checkpoint gets its name, the platter has the names of all page files that it needs.

    Asked of the platter at that moment: names reach the simulated disk in order, so no power loss would show it.
    """
    disk = SimulatedDisk(random.Random(1))
    files = CheckpointStore(disk, ROOT, FileOwner(bytes(16), 0), NO_CHECKPOINT, file_bytes=500)
    disk.make_directory(ROOT)
    disk.sync_directory(ROOT.parent)
    state = Tags(lambda _index, _tag: None)
    named = 0

    def look(step: str) -> None:
        nonlocal named
        if step.startswith("rename ") and PREFIX in step:
            named += 1
            facts, _ = load_root_file(disk, Path(step.split()[1]), FileOwner(bytes(16), 0))
            durable = disk.durable_files(ROOT)
            for name, _ in facts.names()[1:]:
                if name not in durable:
                    raise Violation("pages not durable", name)

    disk.before_step = look
    for index in range(1, 200):
        state.apply(index, 1, TAG.pack(index))
        if index % 40 == 0:
            job = files.begin(index, 1, state.begin_checkpoint(files.next_page), configuration=b"", needed=())
            files.run(job)
            while not job.is_done:
                job.collect()
                files.run(job)
            assert files.end(job)
    assert named == 4


def change_before_the_first_commit() -> None:
    """A leader that changes the members before it has committed anything undoes what is committed (raft-dev, 2015).

    Two leaders make a change each from the same configuration, and the majorities of the two have no member in common.
    """
    stage = Stage(voters=(1, 2, 3, 4))
    stage.lead(1, 2, 3)
    for member in (2, 3, 4, 5):
        stage.exchange(1, member)
    assert stage.change(1, Promote(5))
    stage.deliver((1, 5), 1)  # five voters, as 1 and 5 know
    stage.lose()
    stage.lead(2, 3, 4)
    stage.lose()
    stage.change(2, Remove(1))  # three, as 2 and 3 would know
    stage.exchange(2, 3)
    stage.lose()
    stage.lead(1, 4, 5)
    for member in (2, 3, 4, 5):
        stage.exchange(1, member)
    assert stage.nodes[1].configuration.voters == {1, 2, 3, 4, 5}


def learners_confirm_nothing() -> None:
    """A leader that only learners still answer does not know whether it leads: it answers no read."""
    stage = Stage(voters=(1, 2, 3))
    stage.lead(1, 2, 3)
    for member in (2, 3, 4, 5):
        stage.exchange(1, member)
    stage.lose()
    stage.lead(2, 3)
    stage.exchange(2, 3)  # a new leader, and a commit that member 1 knows nothing of
    answers: list[int | None] = []
    stage.nodes[1].read_index(answers.append)
    stage.nodes[1].tick()
    for member in (4, 5):
        stage.exchange(1, member)
    if answers:
        raise Violation("stale read", f"member 1 reads at {answers}, learners confirmed it")


def removed_but_needed() -> None:
    """Only one member has the entry that removes it. No other can lead before it has led again (thesis 4.2.2)."""
    stage = Stage(voters=(1, 2))
    stage.lead(2, 1)
    for member in (1, 3, 4, 5):
        stage.exchange(2, member)
    assert stage.change(2, Remove(2))
    stage.start(2)
    stage.lose()
    stage.nodes[2].elections.on_election_timeout(stage.clock.monotonic_s())
    stage.exchange(2, 1)
    for member in (1, 2):
        node = stage.nodes[member]
        if node.configuration.voters != {1} or not node.is_configuration_committed:
            raise Violation("no agreement", f"member {member} goes by {node.configuration}")
    if stage.nodes[2].role == "leader":
        raise Violation("leads on", "member 2, although its removal is committed")


def promoted_without_knowing() -> None:
    """A learner alone has what a lost leader wrote, another member alone knows that the learner is to vote.

    Neither of the voters that are left has a majority without it.
    """
    stage = Stage(voters=(1, 2, 3))
    stage.lead(2, 1)
    for member in (1, 3, 4, 5):
        stage.exchange(2, member)
    assert stage.change(2, Promote(4))  # four voters, as only 2 knows
    stage.lose()
    stage.lead(3, 1)
    stage.deliver((3, 4), 1)
    stage.lose()  # and member 3 is never heard again
    for member in (1, 2, 4, 1):  # the learner leads until its log is committed, then a voter can
        stage.nodes[member].elections.on_election_timeout(stage.clock.monotonic_s())
        for one, other in ((1, 2), (1, 4), (2, 4), (1, 4)):
            stage.exchange(one, other)
    if stage.nodes[1].role != "leader" or stage.nodes[2].leader != 1:
        raise Violation("no agreement", f"member 1 is {stage.nodes[1].role}")


def needed_voter_removed() -> None:
    """Of three voters one is silent, and the other one is to be removed: nothing could be committed any more."""
    stage = Stage(voters=(1, 2, 3))
    stage.lead(1, 2, 3)
    for member in (2, 3, 4, 5):
        stage.exchange(1, member)
    while stage.nodes[1].peers()[1].heard_age_s <= QUICK.election_s:
        stage.clock.jumped_s += QUICK.heartbeat_s
        stage.nodes[1].tick()
        stage.exchange(1, 2)
    stage.change(1, Remove(2), force=False)
    stage.exchange(1, 2)
    stage.propose(1, 1)
    stage.exchange(1, 2)
    if stage.nodes[1].commit_index < stage.journal(1).last:
        raise Violation("no agreement", "member 1 would need member 3, which is silent")


SCHEDULES: dict[str, Callable[[], None]] = {
    **RECOVERY_SCHEDULES,
    "pages durable": pages_durable,
    **hung_disks.SCHEDULES,
    "figure 8": figure_8,
    "late answer": late_answer,
    "needless snapshot": needless_snapshot,
    "answer overtaken": answer_overtaken,
    "image behind the log": image_behind_the_log,
    "image behind the state": image_behind_the_state,
    "two images": two_images,
    "chunk lost": chunk_lost,
    "base of another history": base_of_another_history,
    "log dropped": log_dropped,
    "cut while synced": cut_while_synced,
    "change before the first commit": change_before_the_first_commit,
    "learners confirm nothing": learners_confirm_nothing,
    "removed but needed": removed_but_needed,
    "promoted without knowing": promoted_without_knowing,
    "needed voter removed": needed_voter_removed,
}
