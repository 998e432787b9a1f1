"""Process-wide resources: the open file limit, memory usage, and tuning of the garbage collector and malloc.

Only `app` changes them, once each: it raises the file limit before anything is opened, and tunes memory after the
member is built. `sybline bench` raises its own file limit too.
"""

import ctypes
import errno
import gc
import os
import resource
from pathlib import Path
from types import FunctionType
from typing import Final

from sybline.util.operating_system import OPEN_FILES, highest_open_files_limit


def raise_open_files_limit() -> int:
    """Raise the soft limit of open files as far as the system allows, and return it."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    highest = highest_open_files_limit()
    if soft != highest:
        resource.setrlimit(resource.RLIMIT_NOFILE, (highest, hard))
    return highest


def open_files_max() -> int:
    """Return how many files this process may have open."""
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]


def count_open_files() -> int:
    """Return how many files this process has open.

    Raises:
        OSError: the system does not report it.
    """
    try:
        return len(os.listdir(OPEN_FILES))  # noqa: PTH208 - a Path for each of thousands of connections is slow
    except OSError as error:
        if error.errno == errno.EMFILE:  # the limit is reached, so the directory cannot be opened
            return open_files_max()
        raise


# The defaults cost a fifth of the time of a publish. The second is small, because a collection of the middle generation
# stops the loop for half a microsecond per object, and thousands of new connections fill it.
GC_THRESHOLDS: Final = (10_000, 4, 200)
# A buffer of this size gets its own mapping, which is released when it is freed. Otherwise glibc raises the threshold
# to the largest buffer it has seen, and the heap retains large batches: 175 instead of 109 MiB on a leader.
LARGE_BUFFER_BYTES: Final = 1 << 20
_M_TRIM_THRESHOLD: Final = -1  # glibc's malloc.h
_M_MMAP_THRESHOLD: Final = -3
_C_LIBRARY: Final = ctypes.CDLL(None)  # only glibc has the functions that are looked up below

_STATM: Final = Path("/proc/self/statm")
_OWN_GROUPS: Final = Path("/proc/self/cgroup")
_GROUPS: Final = Path("/sys/fs/cgroup")
_LIMIT_FILES: Final = ("memory.max", "memory.limit_in_bytes")  # of cgroups version 2 and version 1


def tune_memory(large_buffer_bytes: int = LARGE_BUFFER_BYTES) -> None:
    """Freeze existing objects, raise the garbage collector's thresholds, and set malloc's mmap threshold."""
    _drop_annotations()
    gc.collect()
    gc.freeze()
    gc.enable()
    gc.set_threshold(*GC_THRESHOLDS)
    set_mmap_threshold(large_buffer_bytes)


def _drop_annotations() -> None:
    """Free the code that would evaluate the type hints of our functions. It takes 5 MiB, and a member reads none."""
    for each in gc.get_objects():
        if type(each) is FunctionType and (each.__module__ or "").startswith("sybline."):
            each.__annotate__ = None


def collect_all_garbage() -> None:
    """Free unreachable objects now, also those that `tune_memory` has frozen. This blocks for tens of milliseconds."""
    gc.unfreeze()
    gc.collect()


def set_mmap_threshold(large_buffer_bytes: int = LARGE_BUFFER_BYTES) -> None:
    """Make malloc return each large buffer to the system when it is freed."""
    mallopt = getattr(_C_LIBRARY, "mallopt", None)
    if mallopt is not None:
        mallopt(_M_MMAP_THRESHOLD, large_buffer_bytes)
        mallopt(_M_TRIM_THRESHOLD, LARGE_BUFFER_BYTES)


def release_free_memory() -> None:
    """Release free heap pages to the system. This takes milliseconds, so do not call it on the event loop."""
    malloc_trim = getattr(_C_LIBRARY, "malloc_trim", None)
    if malloc_trim is not None:
        malloc_trim(0)


def resident_bytes() -> int:
    """Return the memory that this process uses now.

    Raises:
        OSError: the system does not report it.
    """
    return int(_STATM.read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def anonymous_bytes() -> int:
    """Like `resident_bytes`, without the mapped files, which are mostly code."""
    _, resident, mapped, *_ = map(int, _STATM.read_text().split())
    return (resident - mapped) * os.sysconf("SC_PAGE_SIZE")


def memory_limit_bytes() -> int:
    """Return the memory limit of this process: the machine's memory, or a lower cgroup limit."""
    physical = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return min([physical, *cgroup_memory_limits(_OWN_GROUPS, _GROUPS)])


def cgroup_memory_limits(own_groups: Path, root: Path) -> list[int]:
    """Return the memory limits of the control groups that a process is in, outer ones included.

    The file `own_groups` has lines like `0::/a/b` (cgroup v2) or `4:memory:/a/b` (v1), with paths relative to `root`.
    In a container, such a path may refer to the host's hierarchy, while the container's group is at `root`.
    """
    found = []
    for directory in _cgroup_directories(own_groups, root):
        for name in _LIMIT_FILES:
            try:
                text = (directory / name).read_text().strip()
            except OSError:
                continue  # there is no such file, or this process may not read it
            if text.isdecimal():  # else "max": no limit
                found.append(int(text))
    return found


def _cgroup_directories(own_groups: Path, root: Path) -> list[Path]:
    try:
        lines = own_groups.read_text().splitlines()
    except OSError:
        return []
    directories = []
    for line in lines:
        number, _, rest = line.partition(":")
        controllers, _, path = rest.partition(":")
        if number == "0" and not controllers:
            top = root
        elif "memory" in controllers.split(","):
            top = root / "memory"
        else:
            continue
        group = top / path.lstrip("/")
        directories += [group, *(parent for parent in group.parents if parent.is_relative_to(top))]
    return directories
