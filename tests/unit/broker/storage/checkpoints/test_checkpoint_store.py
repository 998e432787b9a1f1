"""The paged checkpoint store: incremental writes, compaction, crashes and corruption."""

import contextlib
import errno
import os
import random
from collections.abc import Iterator
from pathlib import Path
from zlib import crc32

import pytest

from sybline.storage.checkpoints.checkpoint import NO_CHECKPOINT, checkpoint_name
from sybline.storage.checkpoints.checkpoint_store import (
    CheckpointStore,
    load_saved_state,
    newest_checkpoint,
    stale_files,
)
from sybline.storage.checkpoints.page_files import SMALL_FILES_MAX, PageFileUse, PageFileWriter, files_to_rewrite
from sybline.storage.errors import CorruptData
from sybline.storage.files import RealFile, RealFiles
from sybline.storage.identity import FileOwner
from tests.simulation.disk import SimulatedDisk
from tests.support.paged_bytes import PAGE_BYTES, PagedBytes, read_state

ROOT = Path("/data")
OWNER = FileOwner(b"the cluster.....", 0)
FILE_BYTES = 600


class Member:
    """A disk, the store on it, and a state of pages."""

    def __init__(self, seed: int = 1) -> None:
        self.rng = random.Random(seed)
        self.disk = SimulatedDisk(self.rng)
        self.disk.make_directory(ROOT)
        self.disk.sync_directory(ROOT.parent)
        self.store = CheckpointStore(self.disk, ROOT, OWNER, NO_CHECKPOINT, file_bytes=FILE_BYTES)
        self.pages = PagedBytes()
        self.state = b""
        self.index = 0

    def save(self) -> None:
        """Write the next checkpoint."""
        self.index += 1
        capture = self.pages.capture(self.state, self.store.next_page)
        job = self.store.begin(self.index, 3, capture, configuration=b"members", needed=((1, 4),))
        self.store.run(job)
        while not job.is_done:
            job.collect()
            self.store.run(job)
        if job.damage is not None:
            raise job.damage
        assert self.store.end(job)

    def restart(self, *, power: bool) -> None:
        """Open the store again after a crash."""
        self.disk.crash(power=power)
        names = self.disk.names(ROOT)
        dead_letter_info = newest_checkpoint(self.disk, ROOT, OWNER, names)
        for name in stale_files(dead_letter_info, names):
            self.disk.remove(ROOT / name)
        self.disk.sync_directory(ROOT)
        self.store = CheckpointStore(self.disk, ROOT, OWNER, dead_letter_info, file_bytes=FILE_BYTES)
        self.pages = PagedBytes()

    def change(self, pages: int) -> None:
        """Change some pages of the state, and perhaps its length."""
        for _ in range(pages):
            start = PAGE_BYTES * self.rng.randrange(40)
            self.state = self.state[:start].ljust(start, b"x") + (
                self.rng.randbytes(PAGE_BYTES) + self.state[start + PAGE_BYTES :]
            )

    def page_bytes(self) -> int:
        return sum(file.total_bytes for file in self.store.newest.files)


def test_checkpoint_round_trips() -> None:
    member = Member()
    member.change(60)
    member.save()
    member.restart(power=True)
    newest = member.store.newest
    assert (newest.index, newest.term) == (1, 3)
    assert (newest.configuration, newest.needed) == (b"members", ((1, 4),))
    assert read_state(member.store.load()) == member.state
    names = member.store.newest.names()
    assert [name for name, _ in names] == [checkpoint_name(1), *member.disk.names(ROOT)[1:]]
    assert all(member.disk.open(ROOT / name).size() == size for name, size in names)
    assert newest.total_bytes == sum(size for _, size in names)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_checkpoint_page_files_stay_few_and_use_at_most_twice_the_size_of_the_referenced_pages(seed: int) -> None:
    member = Member(seed)
    for _ in range(150):
        member.change(member.rng.choice([1, 1, 2, 10]))
        member.save()
        assert read_state(member.store.load()) == member.state
        pages = len(set(member.pages.saved.values()))
        overhead = 16 * pages + 48 * len(member.store.newest.files)
        live = pages * PAGE_BYTES + overhead
        assert member.page_bytes() <= 2 * live + FILE_BYTES
        assert len(member.store.newest.files) <= SMALL_FILES_MAX + 2 * live // (FILE_BYTES // 2)
        if member.rng.random() < 0.1:
            member.restart(power=member.rng.random() < 0.5)
        on_disk = set(member.disk.names(ROOT))
        assert on_disk == {name for name, _ in member.store.newest.names()}


def test_unchanged_pages_are_not_rewritten() -> None:
    member = Member()
    member.change(100)
    member.save()
    before = {file.number for file in member.store.newest.files}
    member.save()
    assert {file.number for file in member.store.newest.files} == before
    member.change(1)
    member.save()
    new = [file for file in member.store.newest.files if file.number not in before]
    assert len(new) == 1
    assert new[0].total_bytes < 4 * PAGE_BYTES + 64


def test_pinned_checkpoint_files_survive_later_checkpoints_and_are_deleted_when_unpinned() -> None:
    member = Member()
    member.change(60)
    member.save()
    names = [name for name, _ in member.store.newest.names()]
    state = member.state
    unpin = member.store.pin()
    member.state = b""
    for _ in range(5):
        member.change(60)
        member.save()
    later = {name for name, _ in member.store.newest.names()}
    assert set(member.disk.names(ROOT)) == {*names, *later}, "only these stay, however long it takes"
    assert read_state(load_saved_state(member.disk, ROOT, OWNER, 1)) == state
    unpin()
    assert checkpoint_name(1) not in member.disk.names(ROOT)


@pytest.mark.parametrize("power", [True, False])
def test_crash_at_any_file_operation_leaves_the_new_or_the_previous_checkpoint(power: bool) -> None:
    from tests.simulation.disk import Crashed

    at = 0
    while True:
        member = Member(at)
        for _ in range(6):
            member.change(12)
            member.save()
        before = member.state
        member.change(12)
        at += 1
        member.disk.crash_at = member.disk.steps + at
        try:
            member.save()
        except Crashed:
            pass
        else:
            break
        member.disk.crash_at = 0
        after = member.state
        member.restart(power=power)
        assert read_state(member.store.load()) in (before, after)
        member.state = after
        member.index = member.store.newest.index
        member.save()
        assert read_state(member.store.load()) == after
    assert at > 8


def damaged() -> Iterator[tuple[str, int]]:
    member = small_member()
    for name, size in member.store.newest.names():
        for offset in range(size):
            yield name, offset


def small_member() -> Member:
    member = Member()
    member.change(3)
    member.save()
    return member


def test_every_flipped_or_missing_byte_of_every_file_is_rejected() -> None:
    for name, offset in damaged():
        member = small_member()
        data = member.disk.peek(ROOT / name)
        flipped = data[:offset] + bytes([data[offset] ^ 0x20]) + data[offset + 1 :]
        for changed in (flipped, data[:offset]):
            member.disk.poke(ROOT / name, changed)
            with pytest.raises(CorruptData) as error:
                newest_checkpoint(member.disk, ROOT, OWNER, member.disk.names(ROOT))
            assert error.value.path.name in {n for n, _ in member.store.newest.names()}


def test_a_missing_page_file_is_named_in_the_error() -> None:
    member = small_member()
    (name, _) = member.store.newest.names()[1]
    member.disk.remove(ROOT / name)
    with pytest.raises(CorruptData, match=f"{name} at byte 0: the file is missing"):
        newest_checkpoint(member.disk, ROOT, OWNER, member.disk.names(ROOT))


def test_files_of_another_cluster_or_a_newer_format_are_rejected() -> None:
    member = small_member()
    other = FileOwner(bytes(16), 0)
    with pytest.raises(CorruptData, match="another cluster"):
        newest_checkpoint(member.disk, ROOT, other, member.disk.names(ROOT))
    (name, _) = member.store.newest.names()[1]
    data = bytearray(member.disk.peek(ROOT / name))
    data[8] = 9
    member.disk.poke(ROOT / name, bytes(data))
    with pytest.raises(CorruptData, match="format version 9, this program supports 1"):
        newest_checkpoint(member.disk, ROOT, OWNER, member.disk.names(ROOT))


def test_page_file_overwritten_with_the_content_of_another_is_rejected() -> None:
    member = Member()
    member.change(100)
    member.save()
    one, two = (ROOT / name for name, _ in member.store.newest.names()[1:3])
    member.disk.poke(one, member.disk.peek(two))
    with pytest.raises(CorruptData, match="another page file"):
        newest_checkpoint(member.disk, ROOT, OWNER, member.disk.names(ROOT))


def save_until_copied(member: Member) -> None:
    for _ in range(60):
        member.change(2)
        member.save()


def test_full_disk_leaks_no_page_file_handle(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(RealFile, "write_at", full)
    for number in range(3):
        with pytest.raises(OSError, match="No space left"):
            PageFileWriter(RealFiles(), tmp_path, OWNER, number)
    assert open_files_in(tmp_path) == []
    assert list(tmp_path.iterdir()) == []


def open_files_in(directory: Path) -> list[str]:
    """Return the open files of this process in a directory. Other threads may open and close files meanwhile."""
    found = []
    for descriptor in os.listdir("/proc/self/fd"):
        with contextlib.suppress(FileNotFoundError):
            found.append(os.readlink(f"/proc/self/fd/{descriptor}"))
    return [path for path in found if path.startswith(str(directory))]


def test_page_corrupted_after_startup_fails_its_checksum_in_a_later_checkpoint() -> None:
    member = Member()
    member.change(60)
    member.save()
    (name, _) = member.store.newest.names()[1]
    data = bytearray(member.disk.peek(ROOT / name))
    for at in range(40, 40 + 20 * PAGE_BYTES, PAGE_BYTES):
        data[at] ^= 1
    assert crc32(data) != crc32(member.disk.peek(ROOT / name))
    member.disk.poke(ROOT / name, bytes(data))
    with pytest.raises(CorruptData, match="fails its checksum"):
        save_until_copied(member)


def test_compaction_picks_the_emptiest_page_files_while_most_bytes_are_unreferenced() -> None:
    uses = [PageFileUse(1, 1000, 100), PageFileUse(2, 1000, 900), PageFileUse(3, 1000, 0)]
    assert files_to_rewrite(uses, new_bytes=0, usual_bytes=0, loose_bytes=0) == []
    uses = [PageFileUse(1, 1000, 100), PageFileUse(2, 1000, 300), PageFileUse(3, 1000, 500)]
    assert files_to_rewrite(uses, new_bytes=0, usual_bytes=0, loose_bytes=0) == [1, 2]
    assert files_to_rewrite(uses, new_bytes=0, usual_bytes=0, loose_bytes=2000) == []


def test_smallest_page_files_are_merged_when_there_are_too_many() -> None:
    uses = [PageFileUse(n, 100 + n, 100 + n) for n in range(SMALL_FILES_MAX + 1)]
    chosen = files_to_rewrite(uses, new_bytes=0, usual_bytes=1000, loose_bytes=0)
    assert chosen == list(range((SMALL_FILES_MAX + 1) // 2))
