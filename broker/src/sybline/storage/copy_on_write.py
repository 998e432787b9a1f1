"""Disables copy-on-write for data files, and detects file systems on which it cannot be disabled.

A member preallocates disk space, so that it can still store votes and acks on a full disk. A copy-on-write file system
writes every change to a new block instead. It needs free space for that, whatever was preallocated, so a full disk
stops the member. btrfs can be told to overwrite files in place; ZFS and bcachefs cannot. XFS copies only blocks that
two files share, and a member's files share none.
"""

import contextlib
import ctypes
import fcntl
import os
import struct
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from sybline.util.operating_system import IS_LINUX

# ioctls of linux/fs.h. Their numbers contain the size of a long, although the flags are an int.
_FLAGS: Final = struct.Struct("i")
_GET_FLAGS: Final = 2 << 30 | struct.calcsize("l") << 16 | ord("f") << 8 | 1
_SET_FLAGS: Final = 1 << 30 | struct.calcsize("l") << 16 | ord("f") << 8 | 2
_NO_COPY: Final = 0x00800000  # FS_NOCOW_FL, `chattr +C`
_STATFS_BYTES_MAX: Final = 256  # more than `struct statfs` has on any machine; the type comes first
_BTRFS: Final = 0x9123683E
_ALWAYS_COPY: Final = {0x2FC12FC1: "ZFS", 0xCA451A4E: "bcachefs"}


def disable_copy_on_write(directory: Path) -> None:
    """Disable btrfs copy-on-write for all files created below a directory from now on.

    The flag does not change files that exist already. On other file systems this does nothing.
    """
    if _file_system_type(directory) != _BTRFS:
        return
    # If btrfs rejects the flag, for example in a compressed directory, `copy_on_write_file_system` detects that.
    with _open_descriptor(directory) as descriptor, contextlib.suppress(OSError):
        fcntl.ioctl(descriptor, _SET_FLAGS, _FLAGS.pack(_read_inode_flags(descriptor) | _NO_COPY))


def copy_on_write_file_system(file: Path) -> str:
    """Return the file system's name if this file is copy-on-write, or "" if it is overwritten in place.

    Raises:
        OSError: the file cannot be read.
    """
    kind = _file_system_type(file)
    if kind != _BTRFS:
        return _ALWAYS_COPY.get(kind, "")
    with _open_descriptor(file) as descriptor:
        return "" if _read_inode_flags(descriptor) & _NO_COPY else "btrfs"


def _read_inode_flags(descriptor: int) -> int:
    (flags,) = _FLAGS.unpack(fcntl.ioctl(descriptor, _GET_FLAGS, bytes(_FLAGS.size)))
    return int(flags)


@contextlib.contextmanager
def _open_descriptor(path: Path) -> Iterator[int]:
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _file_system_type(path: Path) -> int:
    """Return the number of the file system's type, as statfs(2) gives it; Python's `os.statvfs` leaves it out."""
    if not IS_LINUX:  # statfs fills another structure there
        return 0
    result = ctypes.create_string_buffer(_STATFS_BYTES_MAX)
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.statfs(os.fsencode(path), result):
        error = ctypes.get_errno()
        raise OSError(error, os.strerror(error), str(path))
    return int.from_bytes(result.raw[: struct.calcsize("l")], sys.byteorder) & 0xFFFFFFFF
