"""Copy-on-write file systems: a new data directory on btrfs is overwritten in place, and other ones cause a warning."""

import shutil
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from sybline.storage import copy_on_write
from tests.support.members import Group, running
from tests.support.small_disks import MIB, SmallDisks

ZFS = 0x2FC12FC1


async def warned_file_systems(directory: Path) -> list[str]:
    """Start a single member, and return the file systems that it warns about."""
    with capture_logs() as lines:
        async with running(Group(directory, size=1)):
            pass
    return [line["file_system"] for line in lines if line["event"] == "disk_copies_on_write"]


@pytest.mark.slow
async def test_copy_on_write_is_disabled_on_btrfs_and_startup_warns_about_copied_files_that_still_use_it(
    tmp_path: Path,
) -> None:
    with SmallDisks(tmp_path, 1, disk_bytes=128 * MIB, file_system="btrfs") as disks:
        directory = disks.data_dir(1)
        assert await warned_file_systems(directory) == []
        files = [path for path in directory.rglob("*") if path.is_file()]
        assert {copy_on_write.copy_on_write_file_system(path) for path in files} == {""}

        # A plain copy has no flag, like data that was stored before members set it.
        original = directory.rename(directory.with_name("original"))
        directory.mkdir()
        shutil.copytree(original, directory, dirs_exist_ok=True)
        assert await warned_file_systems(directory) == ["btrfs"]


async def test_startup_warns_if_copy_on_write_cannot_be_disabled(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert await warned_file_systems(tmp_path) == []
    monkeypatch.setattr(copy_on_write, "_file_system_type", lambda _path: ZFS)
    assert await warned_file_systems(tmp_path) == ["ZFS"]
