"""Tracks the unrepaired damage in a member's current files (ADR-0034). Only the event loop uses it."""

from collections.abc import Iterable
from pathlib import Path

import structlog

from sybline.storage.errors import CorruptData

log = structlog.get_logger(__name__)


class DamageRegistry:
    """The registry of known damage. Any component may report to it, and repairs clear it."""

    def __init__(self, found: Iterable[CorruptData] = ()) -> None:
        self.files: dict[Path, str] = {}  # The reason for each file that is damaged or missing.
        self.holes: list[range] = []  # Ranges of cold entries, some of which are needed and missing.
        self.lacks_pages = False  # The checkpoint lacks a page of a stream's index.
        self.reports = 0  # It rises with each new finding.
        self.examined = 0  # How many of them a repair has dealt with, successfully or not.
        self.is_audited = False  # The state was compared with the indexes of the files.
        self.is_suspected = False  # A follower has rejected a snapshot, and the scrubber has yet to find out why.
        for error in found:
            self.report(error)

    @property
    def count(self) -> int:
        """Return about how many files need a repair. A damaged file and its missing entries count once."""
        return max(len(self.files), len(self.holes) + self.lacks_pages)

    @property
    def allows_snapshots(self) -> bool:
        """Return whether snapshots may be sent. One with missing data could overwrite a follower's intact copy."""
        return self.is_audited and not (self.count or self.is_suspected)

    def report(self, error: CorruptData) -> None:
        """Record a damaged file."""
        if error.path not in self.files:
            self.files[error.path] = reason = f"at byte {error.offset}: {error.reason}"
            self.reports += 1
            log.error("file_damaged", file=str(error.path), reason=reason)

    def report_missing_entry(self, index: int, around: range) -> None:
        """Record that a message body in entry `index` is missing. The repair must check the entries in `around`."""
        if not any(index in each for each in self.holes):
            self.holes.append(around)
            self.reports += 1
            log.error("bodies_missing", entry=index)

    def add_range_to_repair(self, entries: range) -> None:
        """Record a range of entries to repair, so that it is still tracked after its damaged file is replaced."""
        if not any(each.start <= entries.start and entries.stop <= each.stop for each in self.holes):
            self.holes.append(entries)

    def report_missing_page(self) -> None:
        """Record that a page of the saved state is missing from the checkpoint's files."""
        if not self.lacks_pages:
            self.lacks_pages = True
            self.reports += 1
            log.error("stream_index_missing")
