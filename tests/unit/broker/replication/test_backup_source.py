"""The ids by which a backup recognises the files that it has already."""

import contextlib
import shutil
import zlib
from pathlib import Path

import pytest

from sybline.storage.log.records import RECORD, RECORD_BYTES
from tests.support.members import Group, Root, engine_of, running

pytestmark = pytest.mark.slow


async def publish_and_list_files(group: Group, root: Root, body: bytes, count: int) -> dict[str, tuple[str, bytes]]:
    """Start the member, publish, and return the id and the content of each log file that has an id."""
    async with running(group):
        member = await group.leader()
        for _ in range(count):
            await root.publish(member, body)
        with contextlib.closing(await member.open_snapshot()) as snapshot:
            return {
                name: (content_id, snapshot.read_file(name, 0, snapshot.sizes[name]))
                for name, content_id in snapshot.content_ids.items()
                if name.startswith("log-") and not name.endswith(".index")
            }


async def test_segment_keeps_its_id_at_a_restart_but_not_if_a_rolled_back_disk_continues_it(tmp_path: Path) -> None:
    group, copy = Group(tmp_path, size=1), tmp_path / "copy"
    async with running(group):
        root = await Root.create(await group.leader())
    shutil.copytree(group.data_dir(1), copy)
    abandoned = await publish_and_list_files(group, root, b"a" * 20_000, 60)
    assert abandoned.items() <= (await publish_and_list_files(group, root, b"", 0)).items()

    shutil.rmtree(group.data_dir(1))
    shutil.copytree(copy, group.data_dir(1))
    new = await publish_and_list_files(group, root, b"n" * 20_000, 60)
    first = min(abandoned)
    assert abandoned[first][1][:100] == new[first][1][:100], "it is the same segment, with the same seed"
    assert abandoned[first][0] != new[first][0]


async def test_segments_that_differ_only_in_the_bytes_of_their_last_message_have_different_ids(tmp_path: Path) -> None:
    group = Group(tmp_path, size=1)
    async with running(group):
        root = await Root.create(await group.leader())
    before = await publish_and_list_files(group, root, b"a" * 20_000, 60)
    async with running(group):
        file = next(iter(engine_of(await group.leader()).journal.cold.tier))
    data, at = bytearray(file.path.read_bytes()), file.offsets[-1]
    end = at + RECORD_BYTES + RECORD.unpack_from(data, at)[1]
    data[at:end] = data[at:end].replace(b"a" * 20_000, b"n" * 20_000)
    data[at : at + 4] = zlib.crc32(data[at + 4 : end], file.seed).to_bytes(4, "little")
    file.path.write_bytes(data)
    after = await publish_and_list_files(group, root, b"", 0)
    assert [name for name in before if before[name][0] != after[name][0]] == [file.path.name]
