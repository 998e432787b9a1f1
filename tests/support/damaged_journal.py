"""A small log of a formed cluster on a simulated disk, and ways to damage it."""

import random
from pathlib import Path

from sybline.membership.configuration import encode_configuration, static_configuration
from sybline.storage.journal import COMMAND, DamagePolicy, Entry, Journal, JournalOptions
from tests.simulation.disk import SimulatedDisk
from tests.support.checkpoints import RootOnlyCapture

ROOT = Path("/data")
OPTIONS = JournalOptions(segment_bytes=400, recent_bytes=0)
ENTRIES = [Entry(index, 1 + index // 6, COMMAND, b"<body of entry %02d>" % index) for index in range(1, 11)]


def stored_log(
    *,
    voters: int = 3,
    checkpoint: int = 0,
    member: int = 1,
    disk: SimulatedDisk | None = None,
    root: Path = ROOT,
    is_closed: bool = True,
) -> SimulatedDisk:
    """Return a disk with `ENTRIES`, each in a write of its own."""
    disk = disk or SimulatedDisk(random.Random(7))
    first = static_configuration(range(1, voters + 1), cluster_uid=9)
    journal = Journal.open(root, cluster_id="test", member=member, first=first, files=disk, options=OPTIONS)
    journal.set_vote(2, None)
    for entry in ENTRIES:
        journal.append([entry])
        journal.sync()
        journal.note_committed(entry.index)
    if checkpoint:
        capture, configuration = RootOnlyCapture(b"state"), encode_configuration(first)
        job = journal.begin_checkpoint(checkpoint, capture, live=lambda *_: True, configuration=configuration)
        journal.run_checkpoint(job)
        assert journal.end_checkpoint(job)
    if is_closed:
        journal.close()
    disk.crash(power=False)
    return disk


def start(disk: SimulatedDisk, root: Path = ROOT) -> Journal:
    """Open the journal as a member does."""
    disk.crash(power=False)
    return Journal.open(
        root, cluster_id="test", member=None, files=disk, options=OPTIONS, on_damage=DamagePolicy.RECOVER
    )


def files_of(disk: SimulatedDisk, root: Path = ROOT) -> dict[Path, bytes]:
    """Return the log and the checkpoint of the first generation."""
    directory = root / "group-0/gen-0000000001"
    return {directory / name: disk.peek(directory / name) for name in disk.names(directory) if name != "reserve"}


def flipped(data: bytes, at: int) -> bytes:
    return data[:at] + bytes([data[at] ^ 4]) + data[at + 1 :]


def flip_entry(disk: SimulatedDisk, index: int, root: Path = ROOT) -> None:
    body = ENTRIES[index - 1].payload
    [(path, data)] = [(path, data) for path, data in files_of(disk, root).items() if body in data]
    disk.poke(path, flipped(data, data.index(body)))
