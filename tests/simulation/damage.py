"""Damages files on the members' disks, and takes the damage back unless a good copy of everything remains.

It asks no member what it has, and reads the disks instead.
"""

import contextlib
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from sybline.storage.checkpoints.checkpoint import checkpoint_name, load_root_file, parse_checkpoint_name
from sybline.storage.cold.cold_file import load_record_file_header, parse_record_file_name
from sybline.storage.data_directory import generation_name
from sybline.storage.errors import CorruptData, read_errors_as_corruption
from sybline.storage.file_check import check_file
from sybline.storage.files import load_fields
from sybline.storage.identity import Identity
from sybline.storage.log.records import BATCH, TRUNC, find_later_fsync_proof, find_record, scan_records
from sybline.storage.log.segment import HEADER_BYTES, load_header, parse_segment_name
from sybline.storage.mirrors import mirror_of, original_of
from sybline.storage.salvage.last_write import LastWriteState, classify_last_write
from sybline.storage.vote import verify_vote
from tests.simulation.checker import Checker
from tests.simulation.disk import SimulatedDisk
from tests.simulation.host import CLUSTER, ROOT, Host

GROUP = ROOT / "group-0"
OWNER = Identity(CLUSTER, 1).file_owner
KINDS = ("flipped", "flipped", "zeroed", "truncated", "deleted")
FOREIGN_UID = 0xF0E1  # Of the files that `BadFiles` takes from another cluster.
ATTEMPTS = 6
CONTROL_FILE_SHARE = 0.3
BOTH_COPIES_SHARE = 0.5  # of the damages to a checkpoint, so that its mirrors do not hide the repair from peers


@dataclass
class Copies:
    """What is intact on one disk. Entries are given as index and term."""

    checkpoint: int = 0
    entries: set[tuple[int, int]] = field(default_factory=set)
    logged: set[tuple[int, int]] = field(default_factory=set)  # in a segment, and so not thinned
    linked: set[tuple[int, int]] = field(default_factory=set)  # logged, with nothing damaged since its predecessor


def generation_of(disk: SimulatedDisk) -> Path:
    try:
        return GROUP / generation_name(int(load_fields(disk, GROUP / "CURRENT")["generation"]))
    except CorruptData:
        return GROUP / min(name for name in disk.names(GROUP) if name.startswith("gen-"))


def copies_on(disk: SimulatedDisk) -> Copies:
    found, current = Copies(), generation_of(disk)
    directories = [GROUP / name for name in disk.names(GROUP) if name.startswith("damaged-") or name == current.name]
    for directory in directories:
        for name in disk.names(directory):
            with contextlib.suppress(CorruptData, OSError):
                _read_records(disk, directory / name, found)
    if disk.exists(current):
        with contextlib.suppress(CorruptData):
            found.checkpoint = _intact_checkpoint(disk, current)
    return found


def _intact_checkpoint(disk: SimulatedDisk, directory: Path) -> int:
    """Return the newest checkpoint's index. Raise CorruptData unless each of its files has an intact copy."""
    names = (name.removeprefix("mirror-") for name in disk.names(directory))
    index = max((parse_checkpoint_name(name) or 0 for name in names), default=0)
    info, _ = _read_either_copy(directory / checkpoint_name(index), partial(load_root_file, disk, owner=OWNER))
    for name, size in info.names():
        _read_either_copy(directory / name, partial(check_file, disk, length=size, owner=OWNER, checkpoint=info))
    return index


def _read_either_copy(path: Path, read: Callable):
    with contextlib.suppress(CorruptData, OSError):
        return read(path)
    with read_errors_as_corruption(path):
        return read(mirror_of(path))


def _read_records(disk: SimulatedDisk, path: Path, found: Copies) -> None:
    if (name := parse_record_file_name(path.name)) is None:
        return
    header = load_record_file_header(file := disk.open(path), path, OWNER, name)
    if header.uid == FOREIGN_UID:
        return
    start: int | None = name.first_record
    seed = header.seed
    is_linked = True

    def visit(kind: int, _entry_kind: int, index: int, term: int, _offset: int) -> None:
        nonlocal is_linked
        if kind not in (BATCH, TRUNC):
            found.entries.add((index, term))
            if not name.number:
                found.logged.add((index, term))
                if is_linked:
                    found.linked.add((index, term))
            is_linked = True

    while start is not None:
        end = scan_records(file, seed=seed, start=start, end=file.size(), visit=visit)
        start, is_linked = find_record(file, seed=seed, start=end + 1, end=file.size()), False


def looks_like_a_power_loss(disk: SimulatedDisk, tail: Path) -> bool:
    """Return whether damage to the newest segment is the risk that the README names."""
    try:
        file = disk.open(tail)
        header = load_header(file, tail, OWNER)
    except CorruptData, FileNotFoundError:
        return False
    end = scan_records(file, seed=header.seed, start=HEADER_BYTES, end=file.size(), visit=lambda *_: None)
    if find_later_fsync_proof(file, seed=header.seed, position=end, end=file.size()):
        is_ended = False
    else:
        is_ended = classify_last_write(file, seed=header.seed, end=end) is not LastWriteState.DAMAGED
    return is_ended and file.size() >= header.allocated


def is_repaired(host: Host) -> bool:
    """Return whether a member knows of no damage, and every file that it uses is intact."""
    journal = host.journal
    if journal.salvage.generations or not journal.damage.allows_snapshots:
        return False
    try:
        for path, length in (
            *journal.log_and_checkpoint_files().items(),
            *((each.path, each.length) for each in journal.cold.tier),
        ):
            check_file(host.disk, path, length, journal.directory.owner, journal.checkpoints.newest)
    except CorruptData, OSError:
        return False
    return True


class Damage:
    """The damage of one run."""

    def __init__(self, hosts: dict[int, Host], checker: Checker, rng: random.Random) -> None:
        self._hosts = hosts
        self._checker = checker
        self._rng = rng

    def strike(self, host: Host) -> None:
        """Damage one file of a member, if a few attempts find a way that leaves a good copy."""
        view = self._checker.disks[host.member]
        if not view.vote().cluster_uid or not host.disk.exists(generation_of(host.disk)):
            return
        view.remember()
        if not host.is_up and self._rng.random() < CONTROL_FILE_SHARE:
            self._strike_control_file(host)
        members = self._checker.memberships.latest.configuration.voters
        others = [copies_on(each.disk) for each in self._hosts.values() if each is not host and each.member in members]
        before = copies_on(host.disk)
        for _ in range(ATTEMPTS):
            if others and self._attempt(host, before, others):
                return

    def _strike_control_file(self, host: Host) -> None:
        """Damage the identity, or one copy of the vote or of the first configuration, if all of these are intact."""
        disk, kind = host.disk, self._rng.choice(KINDS)
        votes = [GROUP / "VOTE", GROUP / "mirror-VOTE"]
        others = [ROOT / "IDENTITY", GROUP / "MEMBERS", GROUP / "mirror-MEMBERS"]
        try:
            for path in votes:
                verify_vote(disk, path, Identity(CLUSTER, host.member))
            for path in others:
                load_fields(disk, path)
        except CorruptData, FileNotFoundError:
            return
        if all(map(disk.is_synced, votes + others)):
            path = self._rng.choice(votes + others)
            disk.damage(path, self._damaged(disk.peek(path), kind, self._rng.randrange(40)))
            self._checker.totals.update(("damaged files", "damaged control files"))

    def _attempt(self, host: Host, before: Copies, others: list[Copies]) -> bool:
        disk, directory = host.disk, generation_of(host.disk)
        names = [
            name
            for name in disk.names(directory)
            if name.startswith(("log-", "cold-", "checkpoint-", "pages-", "mirror-"))
        ]
        names = [name for name in names if not name.endswith(".tmp")]
        segments = [name for name in names if parse_segment_name(name) is not None]
        if not segments:
            return False
        name, kind = self._rng.choice(names + segments[-1:] * 2), self._rng.choice(KINDS)
        path, is_tail = directory / name, name == segments[-1]
        data = disk.peek(path)
        at = self._rng.randrange(len(data.rstrip(b"\0")) or 1)
        if not data or not disk.is_synced(path):
            return False
        # If all members lose the ends of their logs, nobody can tell that nothing is lost.
        loses_end = is_tail and (kind in ("truncated", "deleted") or at < HEADER_BYTES)
        if loses_end and (host.member == min(self._hosts) or host.is_up):
            return False
        paths = [path]
        if self._rng.random() < BOTH_COPIES_SHARE:
            copies = original_of(path), mirror_of(original_of(path))
            paths = [each for each in copies if disk.exists(each) and disk.is_synced(each)]
        undos = [disk.damage(each, self._damaged(data, kind, at)) for each in paths]
        if (is_tail and self._is_hidden(disk, path, data)) or not self._leaves_copies(before, copies_on(disk), others):
            for undo in undos:
                undo()
            return False
        self._checker.totals.update(("damaged files", f"files {kind}"))
        self._checker.totals["files damaged while running"] += host.is_up
        self._checker.damaged_since_start.add(host.member)
        return True

    def _damaged(self, data: bytes, kind: str, at: int) -> bytes | None:
        if kind == "flipped":
            return data[:at] + bytes([data[at] ^ 1 << self._rng.randrange(8)]) + data[at + 1 :]
        if kind == "zeroed":
            end = min(len(data), at + self._rng.choice((8, 64, 512)))
            return data[:at] + bytes(end - at) + data[end:]
        return data[:at] if kind == "truncated" else None

    @staticmethod
    def _is_hidden(disk: SimulatedDisk, tail: Path, before: bytes) -> bool:
        """Return whether the end of the log has become zeros, or looks torn."""
        after = disk.peek(tail) if disk.exists(tail) else b""
        used = len(after.rstrip(b"\0"))
        return used < min(len(after), len(before.rstrip(b"\0"))) or looks_like_a_power_loss(disk, tail)

    def _leaves_copies(self, before: Copies, after: Copies, others: list[Copies]) -> bool:
        """Return whether another member has each destroyed entry, and an intact checkpoint leads to all commits."""
        disks, committed = [after, *others], self._checker.committed
        if not before.entries - after.entries <= set().union(*(each.entries for each in others)):
            return False
        logged, linked = set().union(*(each.logged for each in disks)), set().union(*(each.linked for each in disks))
        checkpoint = max(each.checkpoint for each in disks)
        needed = {*committed.items(), *before.linked}
        return all(
            (index, term) in (logged if committed.get(index - 1) == term else linked)
            for index, term in needed
            if index > checkpoint
        )
