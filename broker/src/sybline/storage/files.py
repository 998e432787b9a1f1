"""The file operations that storage needs: a protocol, and its implementation on the operating system.

Every access to a data directory goes through `Files`, so that the simulator can put a disk with power losses, torn
writes and failing syncs under the real journal. No operation is retried: the caller gets the `OSError`.
"""

import contextlib
import errno
import fcntl
import json
import os
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Protocol

from zlib_ng.zlib_ng import crc32

from sybline.storage import copy_on_write
from sybline.storage.errors import (
    UNREACHABLE_VOLUME,
    CorruptData,
    DirectoryInUse,
    check_format_version,
    is_damage,
    read_errors_as_corruption,
)
from sybline.util.operating_system import preallocate, read_cached, read_uncached, sync_data

BUFFERS_PER_WRITE = 1024  # the most that Linux takes in one call (IOV_MAX)
# A full disk is the only error that a member survives.
NO_SPACE = frozenset({errno.ENOSPC, errno.EDQUOT})


class ReadableFile(Protocol):
    """A file that is open for reading. Offsets and sizes are in bytes."""

    def size(self) -> int:
        """Return the length of the file."""

    def read_at(self, offset: int, size: int) -> bytes:
        """Return `size` bytes, or fewer at the end of the file."""

    def close(self) -> None:
        """Close the file."""


class File(ReadableFile, Protocol):
    """An open file."""

    def read_cached_at(self, offset: int, size: int) -> bytes | None:
        """Return `size` bytes if the system has them in memory, or else None. This never waits for the disk."""

    def write_at(self, offset: int, parts: Sequence[bytes]) -> None:
        """Write the parts one after another. They are durable after `sync`."""

    def allocate(self, size: int) -> None:
        """Reserve disk space, so that a write below `size` does not fail on a full disk. New bytes read as zero."""

    def sync(self) -> None:
        """Make the content and the length durable (fdatasync)."""


class Lock(Protocol):
    """An exclusive lock. It ends when it is closed, or with the process."""

    def close(self) -> None:
        """Release the lock."""


class ReadableFiles(Protocol):
    """A read-only file system, as needed for verification. A backup store can implement it without a local disk."""

    def open(self, path: Path) -> ReadableFile:
        """Open an existing file."""

    def exists(self, path: Path) -> bool:
        """Return whether a file or directory has this name. One whose inode is unreadable exists."""

    def names(self, path: Path) -> list[str]:
        """Return the sorted names in a directory."""


class Files(ReadableFiles, Protocol):
    """A file system. Creating, renaming or removing a file is durable after `sync_directory` of its parent."""

    def create(self, path: Path) -> File:
        """Create an empty file and open it for reading and writing. An existing file becomes empty."""

    def open(self, path: Path, *, writable: bool = False) -> File:
        """Open an existing file."""

    def stat(self, path: Path) -> None:
        """Raise OSError unless this name exists and its inode can be read."""

    def make_directory(self, path: Path) -> None:
        """Create a directory and its missing parents. Nothing happens if it exists."""

    def rename(self, source: Path, target: Path) -> None:
        """Rename a file or directory atomically. A file that has the new name is replaced."""

    def link(self, source: Path, target: Path) -> None:
        """Give a file a second name (a hard link), which may be in another directory."""

    def remove(self, path: Path) -> None:
        """Remove a file. Processes that have opened it can still read it."""

    def remove_directory(self, path: Path) -> None:
        """Remove an empty directory."""

    def sync_directory(self, path: Path) -> None:
        """Fsync a directory, so that file creations, renames and removals in it are durable."""

    def free_bytes(self, path: Path) -> int:
        """Return the free space for users other than root."""

    def copy_on_write_file_system(self, path: Path) -> str:
        """Return the file system's name if this file is copy-on-write, or "" if it is overwritten in place."""

    def lock(self, path: Path) -> Lock:
        """Create a file, if it is missing, and lock it.

        Raises:
            DirectoryInUse: another process has locked it.
        """

    def uncached(self) -> ReadableFiles:
        """Return a view of the files that bypasses the page cache, which would hide damage."""

    def random32(self) -> int:
        """Return 32 random bits, for checksum seeds and snapshot ids."""


class RealFile:
    """A file of the operating system. Its errors name the file."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    def size(self) -> int:
        try:
            return os.fstat(self._descriptor).st_size
        except OSError as error:
            raise self._with_filename(error) from error

    def read_at(self, offset: int, size: int) -> bytes:
        try:
            data = os.pread(self._descriptor, size, offset)
            if len(data) == size or not data:
                return data
            parts = [data]  # the system may return fewer bytes at any time; only an empty result means the end
            while data and (missing := size - sum(map(len, parts))) > 0:
                data = os.pread(self._descriptor, missing, offset + size - missing)
                parts.append(data)
        except OSError as error:
            raise self._with_filename(error) from error
        return b"".join(parts)

    def read_cached_at(self, offset: int, size: int) -> bytes | None:
        return read_cached(self._descriptor, offset, size)

    def write_at(self, offset: int, parts: Sequence[bytes]) -> None:
        try:
            for start in range(0, len(parts), BUFFERS_PER_WRITE):
                group = parts[start : start + BUFFERS_PER_WRITE]
                total = sum(map(len, group))
                written = os.pwritev(self._descriptor, group, offset)
                if written < total:
                    self._write_rest(offset + written, memoryview(b"".join(group))[written:])
                offset += total
        except OSError as error:
            raise self._with_filename(error) from error

    def _write_rest(self, offset: int, rest: memoryview) -> None:
        while rest:
            written = os.pwrite(self._descriptor, rest, offset)
            if written == 0:
                raise OSError(errno.EIO, "pwrite() wrote 0 bytes")
            offset += written
            rest = rest[written:]

    def allocate(self, size: int) -> None:
        try:
            preallocate(self._descriptor, size)
        except OSError as error:
            raise self._with_filename(error) from error

    def sync(self) -> None:
        try:
            sync_data(self._descriptor)
        except OSError as error:
            raise self._with_filename(error) from error

    def close(self) -> None:
        """Close the file. A second call does nothing, because the descriptor may belong to another file by then."""
        descriptor, self._descriptor = self._descriptor, -1
        if descriptor >= 0:
            os.close(descriptor)

    def _with_filename(self, error: OSError) -> OSError:
        """Return the error with the file's name added. The OS omits it for operations on a descriptor."""
        try:
            name = str(Path(f"/proc/self/fd/{self._descriptor}").readlink())
        except OSError:
            return error
        return OSError(error.errno, error.strerror, name)


class RealFiles:
    """The file system of the operating system."""

    def create(self, path: Path) -> RealFile:
        return RealFile(os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o600))

    def open(self, path: Path, *, writable: bool = False) -> RealFile:
        mode = os.O_RDWR if writable else os.O_RDONLY
        return RealFile(os.open(path, mode | os.O_CLOEXEC))

    def exists(self, path: Path) -> bool:
        return name_exists(self, path)

    def stat(self, path: Path) -> None:
        path.stat()

    def names(self, path: Path) -> list[str]:
        return sorted(child.name for child in path.iterdir())

    def make_directory(self, path: Path) -> None:
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
        copy_on_write.disable_copy_on_write(path)

    def rename(self, source: Path, target: Path) -> None:
        source.rename(target)

    def link(self, source: Path, target: Path) -> None:
        os.link(source, target)

    def remove(self, path: Path) -> None:
        path.unlink()

    def remove_directory(self, path: Path) -> None:
        path.rmdir()

    def sync_directory(self, path: Path) -> None:
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)

    def free_bytes(self, path: Path) -> int:
        space = os.statvfs(path)
        return space.f_bavail * space.f_frsize

    def copy_on_write_file_system(self, path: Path) -> str:
        return copy_on_write.copy_on_write_file_system(path)

    def lock(self, path: Path) -> RealFile:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
            raise DirectoryInUse(f"{path.parent} is in use by another process") from None
        return RealFile(descriptor)

    def uncached(self) -> ReadableFiles:
        return _UncachedFiles()

    def random32(self) -> int:
        return int.from_bytes(os.urandom(4), "little")


class _UncachedFile(RealFile):
    def read_at(self, offset: int, size: int) -> bytes:
        try:
            data = read_uncached(self._descriptor, offset, size)
        except OSError as error:
            raise self._with_filename(error) from error
        return data + super().read_at(offset + len(data), size - len(data))


class _UncachedFiles(RealFiles):
    def open(self, path: Path, *, writable: bool = False) -> RealFile:
        return _UncachedFile(os.open(path, os.O_RDONLY | os.O_CLOEXEC))


def is_disk_error(error: OSError) -> bool:
    """Return whether an error calls for a check of the disk."""
    is_fault = is_damage(error) or error.errno in UNREACHABLE_VOLUME
    is_of_a_file = error.filename is not None and is_fault and not isinstance(error, FileNotFoundError)
    return is_of_a_file or error.errno in (*NO_SPACE, errno.EIO, errno.EROFS)


def name_exists(files: Files, path: Path) -> bool:
    """Implement `Files.exists`. `Path.exists` raises some errors of a bad inode, and takes others for absence."""
    try:
        files.stat(path)
    except FileNotFoundError, NotADirectoryError:
        return False
    except OSError as error:
        if not is_damage(error):
            raise
    return True


def has_bad_inode(files: Files, path: Path) -> bool:
    """Return whether a name leads to an unreadable inode. Such a name can be neither removed nor replaced."""
    try:
        files.stat(path)
    except OSError as error:
        if not is_damage(error):
            raise
        return not isinstance(error, FileNotFoundError)
    return False


def replace_file(files: Files, path: Path, parts: Sequence[bytes]) -> None:
    """Replace a file durably. After a crash it has either its complete old or its complete new content."""
    temporary = path.with_name(path.name + ".tmp")
    with contextlib.closing(files.create(temporary)) as file:
        file.write_at(0, parts)
        file.sync()
    files.rename(temporary, path)
    files.sync_directory(path.parent)


def parse_number_in_name(name: str, prefix: str, name_of: Callable[[int], str]) -> int | None:
    """Parse the number in a file name that `name_of` has formatted, or return None if it does not match."""
    digits = name.removeprefix(prefix)
    return int(digits) if digits.isdecimal() and name_of(int(digits)) == name else None


FORMAT_VERSION = 1
SMALL_FILE_BYTES_MAX = 64 * 1024
Fields = Mapping[str, int | str]


def _checksum(fields: Fields) -> int:
    return crc32(json.dumps(dict(sorted(fields.items()))).encode())


def save_fields(files: Files, path: Path, fields: Fields) -> None:
    """Durably replace a file with one line of JSON that holds the fields and their checksum."""
    whole: Fields = {"format": FORMAT_VERSION, **fields}
    line = json.dumps({**whole, "crc32": _checksum(whole)}) + "\n"
    replace_file(files, path, [line.encode()])


def load_fields(files: ReadableFiles, path: Path, *, bytes_max: int = SMALL_FILE_BYTES_MAX) -> dict[str, int | str]:
    """Return the fields that `save_fields` wrote.

    Raises:
        CorruptData: the file is missing or damaged, or has a newer format.
    """
    if not files.exists(path):
        raise CorruptData(path, 0, "the file is missing")
    with read_errors_as_corruption(path), contextlib.closing(files.open(path)) as file:
        data = file.read_at(0, min(file.size(), bytes_max))
    try:
        fields = json.loads(data.decode())
        crc = fields.pop("crc32")
    except (ValueError, AttributeError, KeyError, TypeError) as error:
        raise CorruptData(
            path, 0, f"the file is unreadable: expected a JSON object with a checksum ({error})"
        ) from error
    if crc != _checksum(fields) or not all(isinstance(v, int | str) for v in fields.values()):
        raise CorruptData(path, 0, "the checksum does not match")
    check_format_version(path, 0, fields["format"], known=FORMAT_VERSION)
    return dict(fields)
