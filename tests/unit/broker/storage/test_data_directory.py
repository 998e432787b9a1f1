"""A member uses only an empty directory or its own, and does not touch files of other programs."""

from pathlib import Path

import pytest

from sybline.storage.errors import CorruptData
from sybline.storage.journal import Journal


def begin(directory: Path) -> None:
    Journal.open(directory, cluster_id="test", member=1).close()


@pytest.mark.parametrize("name", ["raft.log", "sessions"])
def test_directory_with_foreign_files_is_rejected_and_unchanged(name: str, tmp_path: Path) -> None:
    (tmp_path / name).write_text("another program's")
    with pytest.raises(CorruptData, match=r"unexpected file in the data directory\. Give the member an empty direc"):
        begin(tmp_path)
    assert {path.name for path in tmp_path.iterdir()} == {name, "LOCK"}


def test_file_system_housekeeping_entries_and_temporary_files_do_not_prevent_startup(tmp_path: Path) -> None:
    for name in ("lost+found", ".snapshot", "IDENTITY.tmp"):
        (tmp_path / name).touch()
    begin(tmp_path)
    assert (tmp_path / "IDENTITY").exists()
