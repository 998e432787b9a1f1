"""Portability helpers. Production members run on Linux; other systems are supported for development.

Every call that only Linux has is in this module, or is made only if `IS_LINUX` is true.
"""

import errno
import fcntl
import mmap
import os
import resource
import socket
import sys
import termios
import threading
import time
from functools import cache
from pathlib import Path
from typing import Final

IS_LINUX: Final = sys.platform == "linux"
OPEN_FILES: Final = Path("/proc/self/fd" if IS_LINUX else "/dev/fd")
_THREAD_TIMES: Final = Path("/proc/thread-self/schedstat")  # It has the nanoseconds running and runnable.
_OPEN_FILES_MAX: Final = 10_240  # OPEN_MAX of macOS, which enforces it even where it reports no limit.


def sync_data(descriptor: int) -> None:
    """Make a file's contents and length durable.

    On macOS this uses F_FULLFSYNC, because `fsync` does not flush the disk's write cache.
    """
    if hasattr(os, "fdatasync"):
        os.fdatasync(descriptor)
    elif hasattr(fcntl, "F_FULLFSYNC"):
        fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
    else:
        os.fsync(descriptor)


def preallocate(descriptor: int, size: int) -> None:
    """Make a file at least `size` bytes long, and reserve the space on disk where the system can."""
    if hasattr(os, "posix_fallocate"):
        os.posix_fallocate(descriptor, 0, size)
    elif os.fstat(descriptor).st_size < size:
        os.ftruncate(descriptor, size)


def read_cached(descriptor: int, offset: int, size: int) -> bytes | None:
    """Read from the page cache. Return None if a byte is not there, or if the system cannot read without waiting."""
    if not hasattr(os, "RWF_NOWAIT"):
        return None
    buffer = bytearray(size)
    try:
        return bytes(buffer) if os.preadv(descriptor, (buffer,), offset, os.RWF_NOWAIT) == size else None
    except OSError, NotImplementedError:  # An ordinary read follows, which meets any error of the disk again.
        return None


def read_uncached(descriptor: int, offset: int, size: int) -> bytes:
    """Read with direct I/O, bypassing the page cache. Return b"" if direct I/O is not supported."""
    if not hasattr(os, "O_DIRECT") or not size:
        return b""
    skipped, flags = offset % mmap.PAGESIZE, fcntl.fcntl(descriptor, fcntl.F_GETFL)
    # Offset, length and memory must all be aligned.
    with mmap.mmap(-1, -(-(skipped + size) // mmap.PAGESIZE) * mmap.PAGESIZE) as buffer:
        buffer.write(bytes(len(buffer)))  # If its pages are not mapped yet, btrfs reads the page cache instead.
        try:
            fcntl.fcntl(descriptor, fcntl.F_SETFL, flags | os.O_DIRECT)
            end = os.preadv(descriptor, [buffer], offset - skipped)
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
            return b""
        finally:
            fcntl.fcntl(descriptor, fcntl.F_SETFL, flags)
        return buffer[skipped : min(end, skipped + size)]


def highest_open_files_limit() -> int:
    """Return the highest limit of open files that this process may set for itself."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    return hard if IS_LINUX else max(soft, min(hard, _OPEN_FILES_MAX))


@cache
def _cached_descriptor(path: Path, _thread: int) -> int:
    """Return a cached descriptor for this thread, because opening the file takes longer than reading it."""
    return os.open(path, os.O_RDONLY | os.O_CLOEXEC)


def thread_busy_s() -> float:
    """Return this thread's busy time: its CPU time, plus on Linux its time in the run queue."""
    used_s = time.thread_time()
    try:
        times = os.pread(_cached_descriptor(_THREAD_TIMES, threading.get_native_id()), 100, 0)
        on_processor_ns, waited_ns, _ = map(int, times.split())
    except OSError:
        return used_s
    return max(used_s, (on_processor_ns + waited_ns) / 1e9)  # a kernel without these statistics shows zeros


def count_unacknowledged_bytes(connection: socket.socket | None) -> int:
    """Return the bytes in the kernel's send buffer, or 0 if the socket is closed. Only Linux reports them."""
    if not IS_LINUX or connection is None or connection.fileno() < 0:
        return 0
    return int.from_bytes(fcntl.ioctl(connection.fileno(), termios.TIOCOUTQ, bytes(4)), sys.byteorder)
