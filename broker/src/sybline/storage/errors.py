"""Storage errors. After one of them a member stops, or does not start."""

from pathlib import Path

REJOIN_ADVICE = (
    "Restore the disk, or remove this member from the cluster and add it again as a new one with an empty "
    "directory; never empty the directory of a member that stays, it would forget its votes."
)


class CorruptData(Exception):
    """Stored data is damaged or incomplete. The member must stop, or must not start (C-7, C-8)."""

    def __init__(self, path: Path, offset: int, reason: str, advice: str = REJOIN_ADVICE) -> None:
        super().__init__(f"{path} at byte {offset}: {reason}. {advice}")
        self.path = path
        self.offset = offset
        self.reason = reason
        self.advice = advice


def check_format_version(path: Path, offset: int, version: object, *, known: int) -> None:
    """Reject a file with a format version that this version does not know.

    Raises:
        CorruptData: it has another version.
    """
    if version != known:
        reason = f"format version {version}, this program knows {known}"
        raise CorruptData(path, offset, reason, "Start it with the version of Sybline that wrote it, or a newer one.")


class DirectoryInUse(Exception):
    """Another process has opened this data directory."""


class LogRangeError(Exception):
    """The log does not have this index or term, or must not get it. This is a bug in the calling code."""


class BadSnapshot(Exception):
    """A received snapshot is damaged, or is not the announced one. It is discarded, and nothing has changed."""
