"""The object store that holds backups: its protocol, and its implementation on a directory."""

import contextlib
import errno
import os
import secrets
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from sybline.storage.data_directory import create_directory_durably
from sybline.storage.files import RealFiles

# A network file system reports these while its server is away.
_TEMPORARY_ERRORS: Final = (
    errno.EIO,
    errno.EAGAIN,
    errno.ESTALE,
    errno.ETIMEDOUT,
    errno.ENOTCONN,
    errno.EHOSTDOWN,
    errno.EHOSTUNREACH,
)


class BackupError(Exception):
    """A backup, a verification or a restore failed. The text is one line for the user."""


class StoreUnavailable(BackupError):
    """A request failed with a transient error. The state of its object is unknown."""


class UnreadableObject(BackupError):
    """The store reports that this object is missing or archived, as opposed to failing the request."""


class MissingObject(UnreadableObject):
    """The store has no object with this key."""


class WriteFailed(BackupError):
    """The store responds, but rejects the write. It may be full."""


class AmbiguousWriteError(StoreUnavailable, WriteFailed):
    """The store serves reads, but a write fails with an internal error. If that persists, the store may be full."""


class ObjectInfo(NamedTuple):
    """An object in a listing."""

    size: int
    modified_s: float  # by the store's clock
    is_archived: bool = False  # It cannot be read until it is retrieved.


class ObjectStore(Protocol):
    """A key-value store for backup objects. Its methods are thread-safe, and raise BackupError on failure."""

    location: str  # for messages

    def put(self, key: str, data: bytes) -> None:
        """Store an object atomically and durably."""

    def get(self, key: str, bytes_max: int) -> bytes:
        """Return an object, cut off after `bytes_max` bytes, or raise UnreadableObject."""

    def delete(self, key: str) -> None:
        """Delete an object if it exists."""

    def list_objects(self, folder: str, prefix: str = "") -> dict[str, ObjectInfo]:
        """Return the objects below a folder whose names there begin with `prefix`, by key."""

    def lists_only_folders(self) -> bool:
        """Return whether a listing with a prefix has turned out to cost as much as that of its whole folder."""
        return False


class DirectoryStore(ObjectStore):
    """An object store in a directory, where each key is a relative path."""

    def __init__(self, root: Path) -> None:
        self._root = root
        self._files = RealFiles()
        self.location = str(root)

    def put(self, key: str, data: bytes) -> None:
        path = self._root / key
        temporary = path.with_name(f"{path.name}.{secrets.token_hex(4)}.tmp")  # two backups may store the same key
        with self._translate_errors("write", key, WriteFailed):
            create_directory_durably(self._files, path.parent)
            try:
                with contextlib.closing(self._files.create(temporary)) as file:
                    file.write_at(0, [data])
                    file.sync()
                temporary.rename(path)
            finally:
                temporary.unlink(missing_ok=True)
            self._files.sync_directory(path.parent)

    def get(self, key: str, bytes_max: int) -> bytes:
        with self._translate_errors("read", key):
            try:
                with contextlib.closing(self._files.open(self._root / key)) as file:
                    return file.read_at(0, min(bytes_max, file.size()))
            except FileNotFoundError:
                raise MissingObject(f"{self._root / key} is missing") from None

    def delete(self, key: str) -> None:
        with self._translate_errors("delete", key):
            (self._root / key).unlink(missing_ok=True)

    def list_objects(self, folder: str, prefix: str = "") -> dict[str, ObjectInfo]:
        if not self._root.is_dir():
            raise BackupError(f"{self._root} is not a directory")
        with self._translate_errors("list", folder):
            return dict(self._walk(folder, prefix))

    def _walk(self, folder: str, prefix: str = "") -> Iterator[tuple[str, ObjectInfo]]:
        with contextlib.suppress(FileNotFoundError), os.scandir(self._root / folder) as entries:
            for entry in (each for each in entries if each.name.startswith(prefix)):
                if entry.is_dir():
                    yield from self._walk(f"{folder}/{entry.name}")
                    continue
                with contextlib.suppress(FileNotFoundError):  # another backup has just renamed or deleted it
                    found = entry.stat()
                    yield f"{folder}/{entry.name}", ObjectInfo(found.st_size, found.st_mtime)

    @contextlib.contextmanager
    def _translate_errors(self, verb: str, key: str, kind: type[BackupError] = BackupError) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            kind = StoreUnavailable if error.errno in _TEMPORARY_ERRORS else kind
            raise kind(f"cannot {verb} {self._root / key}: {error.strerror}") from error
