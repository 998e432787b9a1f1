"""Re-reads the log and the newest checkpoint of a running member, so that damage is reported before it matters.

A member reads these files only when it starts, or for a follower or a backup. Damage therefore does not stop it: its
state is in memory, it could not start again, and later checkpoints may replace the file. `cold/` scrubs cold files.
"""

import asyncio
import errno
import threading
from pathlib import Path
from typing import Final

import structlog

from sybline import limits
from sybline.storage.checkpoints.checkpoint import CheckpointInfo
from sybline.storage.errors import CorruptData
from sybline.storage.file_check import check_file
from sybline.storage.files import ReadableFile, ReadableFiles, RealFiles
from sybline.storage.journal import Journal

BYTES_PER_S: Final = 4 * limits.MIB
_DAMAGE_ERRORS: Final = (errno.EIO, errno.ENOENT, errno.EBADMSG)  # unlike, for example, too many open files
log = structlog.get_logger(__name__)


class Scrubber:
    """The scrubbing of one journal. Its methods run on the loop, and read in a thread."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._damaged: set[Path] = set()

    @property
    def damaged_files(self) -> int:
        """Return how many of the files that the member still uses are damaged."""
        return len(self._damaged & self._journal.hot_files().keys()) if self._damaged else 0

    async def run(self, interval_s: float) -> None:
        """Scrub until cancelled, with this pause before each round."""
        while True:
            await asyncio.sleep(interval_s)
            await self.scrub()

    async def scrub(self) -> None:
        """Verify each file once."""
        journal, files = self._journal, _PacedFiles(RealFiles())
        self._damaged &= journal.hot_files().keys()
        try:
            for path in journal.hot_files():
                if (length := journal.hot_files().get(path)) is None:
                    continue
                problem = await asyncio.to_thread(self._check, files, path, length, journal.checkpoints.newest)
                if not problem:
                    self._damaged.discard(path)
                elif path in journal.hot_files():  # otherwise it was removed while it was read
                    self._damaged.add(path)
                    advice = "replace this member: it cannot start with this file"
                    log.error("file_damaged", file=str(path), reason=problem, advice=advice)
        finally:
            files.stopped.set()

    def _check(self, files: ReadableFiles, path: Path, length: int, checkpoint: CheckpointInfo) -> str:
        try:
            check_file(files, path, length, self._journal.identity.file_owner, checkpoint)
        except CorruptData as error:
            return f"at byte {error.offset}: {error.reason}"
        except OSError as error:
            if error.errno not in _DAMAGE_ERRORS:
                log.warning("file_not_scrubbed", file=str(path), reason=error.strerror)
                return ""
            return str(error.strerror)
        return ""


class _PacedFiles(ReadableFiles):
    """Files that are read at BYTES_PER_S. Once `stopped` is set they read as empty, which ends a check at once."""

    def __init__(self, files: ReadableFiles) -> None:
        self._files = files
        self.stopped = threading.Event()

    def open(self, path: Path) -> ReadableFile:
        return _PacedFile(self._files.open(path), self.stopped)

    def exists(self, path: Path) -> bool:
        return self._files.exists(path)

    def names(self, path: Path) -> list[str]:
        return self._files.names(path)


class _PacedFile(ReadableFile):
    def __init__(self, file: ReadableFile, stopped: threading.Event) -> None:
        self._file = file
        self._stopped = stopped

    def size(self) -> int:
        return self._file.size()

    def read_at(self, offset: int, size: int) -> bytes:
        return b"" if self._stopped.wait(size / BYTES_PER_S) else self._file.read_at(offset, size)

    def close(self) -> None:
        self._file.close()
