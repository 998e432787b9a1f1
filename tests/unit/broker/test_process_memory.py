"""Memory usage, cgroup limits and allocator tuning. Process-wide settings are tested in a subprocess."""

import subprocess
import sys
from pathlib import Path

import pytest

from sybline.util.process import cgroup_memory_limits, memory_limit_bytes, release_free_memory, resident_bytes

PROGRAM = """
import gc
from pathlib import Path
from sybline.util.process import GC_THRESHOLDS, tune_memory

def resident_mib():
    return int(Path("/proc/self/statm").read_text().split()[1]) * 4096 / 2**20

gc.disable()  # as `serve` does
tune_memory()
assert gc.isenabled()
assert tune_memory.__annotate__ is None
assert gc.get_threshold() == GC_THRESHOLDS
assert gc.get_freeze_count() > 1_000
before = resident_mib()
kept = []
for _ in range(64):  # what batches do: large buffers, with something small behind each of them
    large = bytearray(3 << 20)
    kept.append(bytearray(1_000))
    larger = bytes(large)
    del large, larger
assert resident_mib() - before < 8, resident_mib() - before
"""


@pytest.mark.slow
def test_large_buffers_are_returned_to_the_os_and_gc_runs_rarely() -> None:
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr


def test_resident_memory_is_above_1_mib_and_below_the_memory_limit() -> None:
    release_free_memory()
    assert 1 << 20 < resident_bytes() < memory_limit_bytes()


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def test_limits_of_all_ancestor_cgroups_apply(tmp_path: Path) -> None:
    root, own = tmp_path / "groups", tmp_path / "own"
    write(own, "0::/pods/broker\n")
    write(root / "pods/broker/memory.max", "max\n")
    write(root / "pods/memory.max", "2000\n")
    write(root / "memory.max", "9000\n")
    write(root / "others/memory.max", "1\n")
    assert cgroup_memory_limits(own, root) == [2000, 9000]


def test_memory_limit_in_a_container_is_read_from_the_cgroup_root(tmp_path: Path) -> None:
    write(tmp_path / "own", "0::/kubepods/pod1/abc\n")
    write(tmp_path / "groups/memory.max", "3000\n")
    assert cgroup_memory_limits(tmp_path / "own", tmp_path / "groups") == [3000]


def test_cgroup_v1_is_supported(tmp_path: Path) -> None:
    write(tmp_path / "own", "5:cpu,cpuacct:/a\n4:memory:/a\n")
    write(tmp_path / "groups/memory/a/memory.limit_in_bytes", "4000\n")
    write(tmp_path / "groups/memory/memory.limit_in_bytes", "9223372036854771712\n")
    assert cgroup_memory_limits(tmp_path / "own", tmp_path / "groups") == [4000, 9223372036854771712]


def test_there_is_no_limit_without_cgroups(tmp_path: Path) -> None:
    assert cgroup_memory_limits(tmp_path / "own", tmp_path) == []
