"""The files of a backup as a read-only file system, so that storage's own checks run on them without a disk."""

import errno
from bisect import bisect_right
from collections import OrderedDict
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from itertools import accumulate
from pathlib import Path
from typing import Final

from sybline.backup.manifest import BackedUpFile
from sybline.storage.checkpoints.checkpoint_store import is_checkpoint_file
from sybline.storage.cold.cold_file import SIDECAR_SUFFIX
from sybline.storage.files import ReadableFile, ReadableFiles

ROOT: Final = Path("backup")  # the directory that has the files
_HEAD_BYTES: Final = 128  # more than any header
Fetch = Callable[[BackedUpFile, int], bytes]  # Takes a file and the number of a chunk in it.


class ChunkedFiles(ReadableFiles):
    """Files whose chunks are fetched on demand. At most `ahead` + 3 chunks are cached. One thread reads at a time."""

    def __init__(self, fetch: Fetch, *, ahead: int = 0, kept_bytes: int = 0) -> None:
        """Read chunks through `fetch`, also caching up to `kept_bytes` of randomly accessed metadata files."""
        self._kept: OrderedDict[str, bytes] = OrderedDict()
        self._room = kept_bytes
        self._fetch = fetch
        self._ahead = ahead
        self._files: dict[str, BackedUpFile] = {}
        self._pool = ThreadPoolExecutor(ahead + 1, "fetch")
        self._held: dict[str, Future[bytes]] = {}
        self._heads: dict[str, bytes] = {}  # The headers of all files are read before their records.

    def set_files(self, files: Iterable[BackedUpFile]) -> None:
        """Set the files that the directory contains."""
        self._files = {each.name: each for each in files}

    def open(self, path: Path) -> ReadableFile:
        if not self.exists(path):
            raise FileNotFoundError(errno.ENOENT, "the backup lacks a file", path.name)
        return _ChunkedFile(self._files[path.name], self._read)

    def exists(self, path: Path) -> bool:
        return path.name in self._files

    def names(self, path: Path) -> list[str]:
        return sorted(self._files)

    def close(self) -> None:
        """Stop fetching chunks."""
        self._pool.shutdown(wait=False, cancel_futures=True)

    def _read(self, file: BackedUpFile, number: int, start: int, end: int) -> bytes:
        name = file.chunks[number][0]
        if name in self._kept:
            self._kept.move_to_end(name)
            return self._kept[name][start:end]
        is_head = number == 0 and end <= _HEAD_BYTES
        if is_head and name in self._heads:
            return self._heads[name][start:end]
        # A scan goes back to the beginning of its last record, and then forward again.
        near = (each for each, _ in file.chunks[max(0, number - 1) : number + self._ahead + 2])
        held = {each: self._held[each] for each in near if each in self._held}
        for each in range(number, min(len(file.chunks), number + 1 + (0 if is_head else self._ahead))):
            wanted = file.chunks[each][0]
            held[wanted] = held.get(wanted) or self._held.get(wanted) or self._pool.submit(self._fetch, file, each)
        self._held = held
        data = held[name].result()
        if number == 0:
            self._heads[name] = data[:_HEAD_BYTES]
        if is_checkpoint_file(file.name) or file.name.endswith(SIDECAR_SUFFIX):
            self._kept[name], self._room = data, self._room - len(data)
            while self._room < 0:
                self._room += len(self._kept.popitem(last=False)[1])
        return data[start:end]


class _ChunkedFile(ReadableFile):
    def __init__(self, file: BackedUpFile, read: Callable[[BackedUpFile, int, int, int], bytes]) -> None:
        self._file = file
        self._read = read
        self._starts = list(accumulate((size for _, size in file.chunks), initial=0))

    def size(self) -> int:
        return self._starts[-1]

    def read_at(self, offset: int, size: int) -> bytes:
        parts, end = [], min(offset + size, self.size())
        while offset < end:
            number = bisect_right(self._starts, offset) - 1
            start, stop = self._starts[number], min(end, self._starts[number + 1])
            parts.append(self._read(self._file, number, offset - start, stop - start))
            offset = stop
        return b"".join(parts)

    def close(self) -> None:
        """Do nothing: the file holds no resources."""
