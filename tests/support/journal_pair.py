"""The journals of a leader and a follower with one history in different files, for tests of incremental snapshots."""

import random
from array import array

from sybline import limits
from sybline.storage.cold.cold_file import LiveMessages
from sybline.storage.journal import COMMAND, Entry, Installation, Journal, JournalOptions
from sybline.storage.log.log_index import EntryId
from sybline.util.binary import KEYS, NUMBERS
from tests.simulation.disk import SimulatedDisk
from tests.support.checkpoints import RootOnlyCapture
from tests.support.journal_model import journal_on, send_image

BODY_BYTES = 200


class JournalPair:
    """Two journals with their own segment sizes, write batches, replaced entries, checkpoints and compactions."""

    def __init__(self, seed: int, *, live_share: float = 1.0) -> None:
        self.rng = random.Random(seed)
        self._live_share = live_share
        self.live: dict[int, Entry] = {}
        self.disks = {member: SimulatedDisk(random.Random(seed + member)) for member in (1, 2)}
        self.leader, self.follower = self._open(1), self._open(2)

    def _open(self, member: int) -> Journal:
        options = JournalOptions(self.rng.randint(1_000, 3_000), 0, 0, 0, compress_cold=self.rng.random() < 0.5)
        journal = journal_on(self.disks[member], member=member, options=options)
        journal.set_cluster_uid(1)
        journal.note_committed(journal.checkpoint_index)
        return journal

    def restart(self, *, power: bool = True) -> None:
        """Crash both members, and open their journals again."""
        for disk in self.disks.values():
            disk.crash_at = None
            disk.crash(power=power)
        self.leader, self.follower = (self._open(each.identity.member) for each in (self.leader, self.follower))

    def entries(self, count: int, *, term: int) -> list[Entry]:
        """Return new entries that follow the leader's log."""
        first = self.leader.last + 1
        return [Entry(first + n, term, COMMAND, self.rng.randbytes(BODY_BYTES) + bytes(60)) for n in range(count)]

    def commit(self, count: int, *, term: int, missed: bool = False) -> None:
        """Commit entries, at the follower too unless they are `missed`. The leader then has a checkpoint of them."""
        entries = self.entries(count, term=term)
        self.live |= {entry.index: entry for entry in entries if self.rng.random() < self._live_share}
        self.append(self.leader, entries)
        self._compact(self.leader, self.leader.last)
        if not missed:
            self.append(self.follower, entries)
            self._compact(self.follower, self.rng.choice(entries).index)

    def append(self, journal: Journal, entries: list[Entry]) -> None:
        """Commit entries in one journal. Some of them replace others that are on disk."""
        journal.set_vote(entries[0].term, None)
        for entry in entries:
            if self.rng.random() < 0.1:
                journal.append([Entry(entry.index + n, entry.term, COMMAND, b"replaced") for n in range(3)])
                journal.sync()
                journal.truncate_from(entry.index)
            journal.append([entry])
            if self.rng.random() < 0.7:
                journal.sync()
        journal.sync()
        journal.note_committed(journal.last)

    def _live_between(self, first: int, end: int) -> list[int]:
        return [index for index in range(first, end) if index in self.live]

    def _compact(self, journal: Journal, index: int) -> None:
        job = journal.begin_checkpoint(index, RootOnlyCapture(b"state"), live=lambda *at: bool(self._live_between(*at)))
        journal.run_checkpoint(job)
        assert journal.end_checkpoint(job)
        for file in journal.cold.tier:
            found = [each * limits.BATCH_MESSAGES_MAX for each in self._live_between(file.base, file.next_index)]
            file.needs = LiveMessages(index, array(KEYS, found), array(NUMBERS, [1] * len(found)), 300 * len(found))
        while work := journal.cold.next_maintenance_job(index, lambda payload, _runs: payload):
            work.run()
            work.done()

    def transfer(self) -> Installation:
        """Send the follower a snapshot on its last committed entry, without installing it."""
        follower = self.follower
        follower.set_vote(self.leader.current_term, None)
        return send_image(self.leader, follower, 1_000, EntryId(follower.term(follower.committed), follower.committed))

    def wrong_bodies(self) -> list[int]:
        """Return the live entries that the follower should have, but lacks or has with another content."""
        follower = self.follower
        return [
            at for at, entry in self.live.items() if at <= follower.last and follower.read_stored_entry(at) != entry
        ]
