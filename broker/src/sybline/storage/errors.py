"""Storage errors."""

import contextlib
import errno
from collections.abc import Iterator
from pathlib import Path

# The path to a network volume is interrupted. Its files are intact when it returns.
UNREACHABLE_VOLUME = frozenset(
    {
        *(errno.ETIMEDOUT, errno.ENOLINK, errno.ENOTCONN, errno.ECONNABORTED, errno.ECONNREFUSED, errno.ECONNRESET),
        *(errno.EHOSTDOWN, errno.EHOSTUNREACH, errno.ENETDOWN, errno.ENETUNREACH),
    }
)
# File systems and drivers report bad sectors and inodes with many errnos, such as EIO, ENODATA, EILSEQ, EBADMSG and
# EUCLEAN. So this lists the others, which say nothing about a file's content: they concern the process or the mount.
_NOT_DAMAGE = frozenset(
    {
        *(errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS, errno.EAGAIN, errno.EINTR, errno.EBADF),
        *(errno.EACCES, errno.EPERM, errno.EROFS, errno.ENOSPC, errno.EDQUOT),
        *UNREACHABLE_VOLUME,
        None,
    }
)
RECORD_FILE_MAGICS = (b"SYBLLOG\n", b"SYBLCOLD")
_MAGICS = (*RECORD_FILE_MAGICS, b"SYBLINDX", b"SYBLCHKP", b"SYBLPAGE", b"SYBLVOTE")
REPAIR_ADVICE = "Start the member: it repairs this if a good copy exists (docs/operations/damaged-data.md)."
REJOIN_ADVICE = (
    "Restore the disk, or remove this member from the cluster and add it again as a new one with an empty "
    "directory; never empty the directory of a member that stays, it would forget its votes."
)


class CorruptData(Exception):
    """Stored data is damaged or incomplete. A member that cannot repair it stops, or does not start (C-7, C-8)."""

    def __init__(self, path: Path, offset: int, reason: str, advice: str = REJOIN_ADVICE) -> None:
        super().__init__(f"{path} at byte {offset}: {reason}. {advice}")
        self.path = path
        self.offset = offset
        self.reason = reason
        self.advice = advice

    @property
    def is_failed_write(self) -> bool:
        """Return whether a new file failed its read-back check. The disk is then faulty, so repairs would fail too."""
        return self.path.suffix == ".tmp"


class ForeignData(CorruptData):
    """A file belongs to another cluster, or has a newer format. Automatic repair must not overwrite it."""


class MisplacedFile(CorruptData):
    """A file begins like another file, or belongs to a cluster with another UID. It may be somebody's only copy."""


def check_magic(path: Path, data: bytes, magic: bytes, reason: str) -> None:
    """Raise CorruptData unless the first bytes of a file are `magic`, and MisplacedFile if it is of another kind."""
    if not data.startswith(magic):
        raise (MisplacedFile if data.startswith(_MAGICS) else CorruptData)(path, 0, reason)


def is_damage(error: OSError) -> bool:
    """Return whether the failure of an open, stat, read or link means that the file is damaged or missing."""
    return error.errno not in _NOT_DAMAGE


@contextlib.contextmanager
def read_errors_as_corruption(path: Path) -> Iterator[None]:
    """Turn the errors of an unreadable or missing file into CorruptData."""
    try:
        yield
    except OSError as error:
        if not is_damage(error):
            raise
        raise CorruptData(path, 0, f"the file cannot be read: {error.strerror}") from error


def check_format_version(path: Path, offset: int, version: object, *, known: int) -> None:
    """Reject a file with a format version that this release does not support.

    Raises:
        CorruptData: it has another version.
    """
    if version != known:
        reason = f"unsupported format version {version}, this program supports {known}"
        raise ForeignData(path, offset, reason, "Start it with the version of Sybline that wrote it, or a newer one.")


class DirectoryInUse(Exception):
    """Another process has opened this data directory."""


class LogRangeError(Exception):
    """An index or term is outside the log, or would violate its invariants. This is a bug in the calling code."""


class BadSnapshot(Exception):
    """A received snapshot is damaged, or is not the announced one. It is discarded, and nothing has changed."""
