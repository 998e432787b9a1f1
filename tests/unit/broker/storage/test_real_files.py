"""A real file stores all bytes although the system takes fewer at a time, and its errors name it."""

import errno
import os
from contextlib import closing
from unittest import mock

import pytest

from sybline.storage import files


@pytest.fixture
def file(tmp_path):
    with closing(files.RealFiles().create(tmp_path / "log")) as file:
        yield file


def test_short_writes_are_continued_at_the_right_offset(file, tmp_path, monkeypatch):
    write = os.pwrite
    monkeypatch.setattr(files, "BUFFERS_PER_WRITE", 2)
    monkeypatch.setattr(os, "pwritev", lambda descriptor, parts, at: write(descriptor, parts[0][:3], at))
    monkeypatch.setattr(os, "pwrite", lambda descriptor, data, at: write(descriptor, data[:2], at))
    file.write_at(1, [b"first ", b"second ", b"third"])
    assert (tmp_path / "log").read_bytes() == b"\0first second third"


def test_write_that_makes_no_progress_fails(file, monkeypatch):
    monkeypatch.setattr(os, "pwritev", lambda *_: 0)
    monkeypatch.setattr(os, "pwrite", lambda *_: 0)
    with pytest.raises(OSError, match="wrote 0 bytes") as failure:
        file.write_at(0, [b"data"])
    assert failure.value.errno == errno.EIO


@pytest.mark.parametrize(
    ("call", "use"),
    [
        ("os.pread", lambda file: file.read_at(0, 1)),
        ("os.pwritev", lambda file: file.write_at(0, [b"data"])),
        ("sybline.storage.files.preallocate", lambda file: file.allocate(1)),
        ("sybline.storage.files.sync_data", lambda file: file.sync()),
    ],
)
def test_error_keeps_its_number_and_names_the_file(file, tmp_path, call, use):
    with (
        mock.patch(call, side_effect=OSError(errno.ENOSPC, "No space")),
        pytest.raises(OSError, match="No space") as failure,
    ):
        use(file)
    assert failure.value.errno == errno.ENOSPC
    assert failure.value.filename == (str(tmp_path / "log") if os.path.exists("/proc/self/fd") else None)
