"""Stores debug dumps of state that differs between members, and this member's DIVERGED marker file (ADR-0036).

The files are outside the log directory, so installing a snapshot does not replace them.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

from sybline.storage.files import Files, replace_file

SLICES_KEPT: Final = 8
_PREFIX: Final = "mismatch-"


class DivergenceEvidenceStore:
    """The saved state mismatches and the DIVERGED marker of a member. Only one thread at a time may use this."""

    def __init__(self, files: Files, directory: Path) -> None:
        self._files = files
        self._directory = directory
        self._marker = directory / "DIVERGED"

    @property
    def is_marked_diverged(self) -> bool:
        """Return whether this member's state has diverged, and was not replaced since."""
        return self._files.exists(self._marker)

    def mark_diverged(self) -> None:
        """Record durably that the state has diverged."""
        replace_file(self._files, self._marker, [b"See docs/operations/state-checks.md\n"])

    def clear_diverged_mark(self) -> None:
        """Record durably that the state was replaced."""
        if self.is_marked_diverged:
            self._files.remove(self._marker)
            self._files.sync_directory(self._directory)

    def path_of(self, index: int) -> Path:
        """Return the path of the dump for a state mismatch at log index `index`."""
        return self._directory / f"{_PREFIX}{index:020}.txt"

    def save(self, index: int, lines: Sequence[str]) -> None:
        """Save a dump of mismatching state. Only the newest dumps are kept, plus the first for root cause analysis."""
        replace_file(self._files, self.path_of(index), ["".join(f"{line}\n" for line in lines).encode()])
        names = sorted(name for name in self._files.names(self._directory) if name.startswith(_PREFIX))
        for name in names[1 : 1 - SLICES_KEPT]:
            self._files.remove(self._directory / name)
