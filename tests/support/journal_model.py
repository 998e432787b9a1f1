"""A journal, and beside it a model of what it must contain after a crash.

`JournalModel` runs random operations on a simulated disk. After a crash, `open` checks three things: the recovered log
is one of the states since the last promise; the vote is the promised one or the one that was being written; and so is
the checkpoint.
"""

import random
from array import array
from dataclasses import dataclass, field
from pathlib import Path

from sybline import limits
from sybline.membership.configuration import NO_MEMBERS, Configuration
from sybline.storage.cold.cold_file import LiveMessages, verify_records
from sybline.storage.journal import Entry, Installation, Journal, JournalOptions
from sybline.storage.log.log_index import NO_ENTRY, EntryId
from tests.simulation.disk import SimulatedDisk
from tests.support.paged_bytes import PagedBytes, finish_install, read_state, write_state

ROOT = Path("/data")
Log = dict[int, Entry]
SMALL = JournalOptions(segment_bytes=600, recent_bytes=3000, margin_entries=3, margin_bytes=5000)


def journal_on(
    disk: SimulatedDisk,
    *,
    member: int = 1,
    root: Path = ROOT,
    options: JournalOptions = SMALL,
    first: Configuration = NO_MEMBERS,
) -> Journal:
    """Open a journal of the tests' cluster."""
    return Journal.open(root, cluster_id="test", member=member, first=first, files=disk, options=options)


def entries_of(journal: Journal) -> Log:
    """Read the whole log, entry by entry and in slices. Both must be equal."""
    one_by_one = {i: journal.entry(i) for i in range(journal.first, journal.last + 1)}
    if one_by_one:
        sliced = []
        while journal.first + len(sliced) <= journal.last:
            sliced += journal.slice(journal.first + len(sliced), journal.last, 500)
        assert sliced == list(one_by_one.values())
    for index, entry in one_by_one.items():
        assert journal.term(index) == entry.term
    return one_by_one


def send_image(source: Journal, target: Journal, chunk: int, base: EntryId = NO_ENTRY) -> Installation:
    """Send an image to another member, but do not finish it."""
    image = source.open_snapshot(base)
    install = target.begin_install(image.index, image.term, image.total_bytes, image.snapshot_id)
    while install.received < image.total_bytes:
        install.write(install.received, image.read(install.received, chunk))
    image.close()
    return install


@dataclass
class JournalModel:
    """The journal of one member, and what is known about it."""

    disk: SimulatedDisk
    rng: random.Random
    options: JournalOptions = SMALL
    states: list[Log] = field(default_factory=lambda: [{}])  # since the last promise, oldest first
    votes: list[tuple[int, int | None]] = field(default_factory=lambda: [(0, None)])
    checkpoints: list[tuple[int, bytes | None]] = field(default_factory=lambda: [(0, None)])
    floor: int = 1  # the oldest entry that must still be there
    opened: int = 0
    pages: PagedBytes = field(default_factory=PagedBytes)
    needed: Log = field(default_factory=dict)  # entries whose bodies the state needs now
    # By index of a checkpoint in `checkpoints`.
    saved_needs: dict[int, Log] = field(default_factory=lambda: {0: {}})

    def open(self) -> None:
        """Open the journal, for the first time or after a crash, and compare it with the model."""
        self.journal = journal_on(self.disk, options=self.options)
        self.opened += 1
        self.pages = PagedBytes()
        self.check_recovered()

    def check_recovered(self) -> None:
        """Check what was promised, and continue with what was found."""
        journal = self.journal
        assert (journal.current_term, journal.voted_for) in self.votes
        found = (journal.checkpoint_index, read_state(journal.load_checkpoint()))
        assert found in self.checkpoints, (found, self.checkpoints)
        log = entries_of(journal)
        assert journal.durable == journal.last
        assert any(self._same(log, journal, state) for state in self.states), (
            log,
            journal.first,
            journal.last,
            self.states,
        )
        assert journal.first <= self.floor
        self.states = [log]
        self.votes = [(journal.current_term, journal.voted_for)]
        self.checkpoints = [found]
        self.floor = journal.first
        self.needed = dict(self.saved_needs.get(found[0], {}))
        self.saved_needs = {found[0]: dict(self.needed)}
        self.check_bodies()

    @staticmethod
    def _same(log: Log, journal: Journal, state: Log) -> bool:
        last = max(state, default=journal.checkpoint_index)
        return last == journal.last and all(log[i] == state.get(i) for i in range(journal.first, last + 1))

    @property
    def log(self) -> Log:
        """Return the log as it should be."""
        return self.states[-1]

    # ---- operations, each of which may be interrupted anywhere

    def append(self, count: int, bytes_max: int = 120) -> None:
        """Add entries of random size and kind."""
        journal, rng = self.journal, self.rng
        new = [
            Entry(
                journal.last + 1 + n,
                journal.current_term,
                rng.randint(0, 2),
                rng.randbytes(rng.choice([0, rng.randint(1, bytes_max)])),
            )
            for n in range(count)
        ]
        for entry in new:
            self.states.append({**self.log, entry.index: entry})
        journal.append(new)

    def truncate(self, back: int) -> None:
        """Remove some of the newest entries."""
        index = max(self.journal.last + 1 - back, self.journal.checkpoint_index + 1)
        if index < self.journal.first or index > self.journal.last:
            return
        self.states.append({i: e for i, e in self.log.items() if i < index})
        self.journal.truncate_from(index)

    def sync(self) -> None:
        """Make everything durable. From then on it is promised."""
        self.journal.sync()
        assert self.journal.durable == self.journal.last
        self.states = [self.log]

    def sync_while_busy(self) -> None:
        """Add and remove entries while a batch is being written. Afterwards only the batch's promise counts."""
        batch = self.journal.begin_sync()
        if batch is None:
            return
        begun = self.log
        self.rng.choice([lambda: self.append(2), lambda: self.truncate(3), lambda: None])()
        self.journal.run_sync(batch)
        self.journal.end_sync(batch)
        since = next(n for n, state in enumerate(self.states) if state is begun)
        self.states = self.states[since:]

    def vote(self) -> None:
        """Begin a later term, with or without a vote."""
        vote = (self.journal.current_term + 1, self.rng.choice([None, 1, 2, 3]))
        self.votes.append(vote)
        self.journal.set_vote(*vote)
        self.votes = [vote]

    def checkpoint(self) -> None:
        """Save the state as of a durable entry, and remove what it no longer needs."""
        journal = self.journal
        if journal.durable <= journal.checkpoint_index:
            return
        index = self.rng.randint(journal.checkpoint_index + 1, journal.durable)
        state = self.rng.randbytes(self.rng.randint(0, 300))
        since = self.checkpoints[0][0] + 1
        self.needed |= {i: e for i, e in self.log.items() if since <= i <= index and i % 3 == 0}
        self.settle()
        self.checkpoints.append((index, state))
        self.saved_needs[index] = dict(self.needed)
        errors, floor = self.disk.errors, self.floor
        self.floor = max(floor, index)
        job = write_state(journal, index, state, self.pages, self._has_live)
        if self.disk.errors == errors:
            self.checkpoints = [(index, state)]
        else:  # the disk is full, so the checkpoint is given up and nothing has changed
            self.checkpoints.pop()
            self.floor = floor
            # These may be removed.
            self.needed = {i: e for i, e in self.needed.items() if i < since}
        assert journal.end_checkpoint(job) == (self.disk.errors == errors)
        assert (journal.checkpoint_index, read_state(journal.load_checkpoint())) == self.checkpoints[0]
        assert journal.first <= self.floor

    # ---- the bodies that the state needs

    def _has_live(self, first: int, end: int) -> bool:
        return any(first <= index < end for index in self.needed)

    def settle(self) -> None:
        """Stop needing some bodies."""
        for index in self.rng.sample(sorted(self.needed), len(self.needed) // 3):
            del self.needed[index]

    def survey(self) -> None:
        """Tell the journal what is needed of its cold files, unless it still has work to do."""
        checkpoint = self.journal.checkpoint_index
        if self.journal.cold.is_compaction_due(checkpoint):
            return
        # Bodies are settled by entries.
        as_of = checkpoint + (self.needed != self.saved_needs[checkpoint])
        for file in self.journal.cold.tier:
            found = [index for index in sorted(self.needed) if file.base <= index < file.next_index]
            positions = array("Q", [index * limits.BATCH_MESSAGES_MAX for index in found])
            size = sum(len(self.needed[index].payload) + 40 for index in found)
            counts = array("I", [1] * len(found))
            file.needs = LiveMessages(as_of, positions, counts, size)

    def look_after_files(self) -> None:
        """Do all work on cold files."""
        self.survey()
        index = self.journal.checkpoint_index
        while (work := self.journal.cold.next_maintenance_job(index, lambda payload, _: payload)) is not None:
            work.run()
            work.done()
        self.check_bodies()

    def scrub(self) -> None:
        """Read all cold files again."""
        assert not self.journal.damage.count
        for file in self.journal.cold.tier:
            verify_records(self.journal.directory.files, file)

    def check_bodies(self) -> None:
        """Check every body that the state of the newest checkpoint needs."""
        for index, entry in self.saved_needs[self.journal.checkpoint_index].items():
            assert self.journal.read_stored_entry(index) == entry, index

    def install(self, source: Journal, needs: Log) -> bool:
        """Receive an image if it is ahead of this log. `needs` are the entries that its state needs."""
        image_log = {i: source.entry(i) for i in range(source.first, source.checkpoint_index + 1)}
        if source.checkpoint_index <= self.journal.last:
            return False
        if self.journal.current_term < source.current_term:
            self.votes.append((source.current_term, None))
            self.journal.set_vote(source.current_term, None)
            self.votes = [(source.current_term, None)]
        install = send_image(source, self.journal, self.rng.randint(50, 3000))
        state = read_state(source.load_checkpoint())
        self.states = [*self.states, image_log]
        self.checkpoints = [*self.checkpoints, (source.checkpoint_index, state)]
        self.saved_needs[source.checkpoint_index] = needs
        self.floor = max(self.floor, source.first)
        assert finish_install(install) == state
        self.pages = PagedBytes()
        self.states, self.checkpoints = [image_log], [(source.checkpoint_index, state)]
        self.needed = dict(needs)
        self.check_now()
        return True

    def check_now(self) -> None:
        """Compare what can be read with the model."""
        log = entries_of(self.journal)
        assert self.journal.last == max(self.log, default=self.journal.checkpoint_index)
        assert all(log[i] == self.log[i] for i in log)

    def restart(self, *, power: bool) -> None:
        """Crash between operations, and open again."""
        self.disk.crash(power=power)
        self.open()

    def step(self) -> None:
        """Do one random operation."""
        operations = [
            (lambda: self.append(self.rng.randint(1, 4)), 8),
            (lambda: self.truncate(self.rng.randint(1, 6)), 2),
            (self.sync, 5),
            (self.sync_while_busy, 3),
            (self.vote, 1),
            (self.checkpoint, 1),
            (self.check_now, 1),
            (self.settle, 1),
            (self.look_after_files, 2),
            (self.scrub, 1),
        ]
        self.rng.choices([o for o, _ in operations], [w for _, w in operations])[0]()
