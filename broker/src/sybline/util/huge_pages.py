"""Moves the memory allocated during startup to transparent huge pages (ADR-0042).

Committing a small log entry calls hundreds of functions once each, so TLB and cache misses dominate its time. Memory
that is allocated later keeps small pages, which can be returned to the system one by one.
"""

import ctypes
import mmap
from collections.abc import Iterator
from pathlib import Path
from typing import Final

HUGE_PAGE_BYTES: Final = 2 << 20
_PAGES_MAX: Final = 64  # This bounds the pause. The code and its data need about 25.
_RESIDENT_SHARE_MIN: Final = 0.9  # A huge page is resident as a whole, so a sparse range would add memory.
_MADV_COLLAPSE: Final = 25  # Linux 6.1 and later
_MODE: Final = Path("/sys/kernel/mm/transparent_hugepage/enabled")
_MAPPINGS: Final = Path("/proc/self/maps")


def use_huge_pages() -> int:
    """Move densely used heap ranges to huge pages, best effort, and return how many pages were granted."""
    try:
        if "[never]" in _MODE.read_text():  # MADV_COLLAPSE would override the administrator's choice.
            return 0
        mappings = _MAPPINGS.read_text(errors="replace")
    except OSError:
        return 0
    libc, granted = ctypes.CDLL(None), 0
    resident = ctypes.create_string_buffer(HUGE_PAGE_BYTES // mmap.PAGESIZE)
    for start in _anonymous_ranges(mappings):
        block = ctypes.c_void_p(start), ctypes.c_size_t(HUGE_PAGE_BYTES)
        if libc.mincore(*block, resident) == 0 and resident.raw.count(1) >= _RESIDENT_SHARE_MIN * len(resident):
            granted += libc.madvise(*block, _MADV_COLLAPSE) == 0
        if granted == _PAGES_MAX:
            break
    return granted


def _anonymous_ranges(mappings: str) -> Iterator[int]:
    """Yield the address of each aligned huge-page range in the private, writable, anonymous mappings."""
    for line in mappings.splitlines():
        addresses, permissions, _offset, _device, inode, *_ = line.split()
        if permissions == "rw-p" and inode == "0":
            start, end = (int(each, 16) for each in addresses.split("-"))
            yield from range(start + -start % HUGE_PAGE_BYTES, end - HUGE_PAGE_BYTES + 1, HUGE_PAGE_BYTES)
