"""Huge pages add little memory, and respect the system's setting."""

import subprocess
import sys

import pytest

from sybline.util import huge_pages

PROGRAM = """
import mmap
from pathlib import Path
from sybline.util.huge_pages import use_huge_pages

def mib(field):
    return int(Path("/proc/self/smaps_rollup").read_text().split(field)[1].split()[0]) / 1024

dense, sparse = b"x" * (16 << 20), mmap.mmap(-1, 64 << 20, mmap.MAP_PRIVATE)
sparse[:: 1 << 20] = bytes(64)
before = mib("Anonymous:")
print(use_huge_pages(), mib("AnonHugePages:"), mib("Anonymous:") - before)
"""


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has transparent huge pages")
def test_huge_pages_do_not_make_sparse_memory_resident():
    granted, huge_mib, added_mib = map(float, subprocess.check_output([sys.executable, "-c", PROGRAM]).split())
    assert huge_mib >= min(granted, 1) * 2  # An older kernel grants none.
    assert added_mib < 4


@pytest.mark.parametrize("setting", ["always madvise [never]", None])
def test_no_huge_pages_are_used_if_they_are_disabled_or_unsupported(setting, tmp_path, monkeypatch):
    monkeypatch.setattr(huge_pages, "_MODE", tmp_path / "enabled")
    if setting:
        (tmp_path / "enabled").write_text(setting)
    assert huge_pages.use_huge_pages() == 0
