"""Reads lists of tests, and divides tests into the shares of which a CI run takes one."""

import os
import re
import zlib
from collections.abc import Iterable, Iterator
from pathlib import Path

SHARES = 16


class IdList:
    """A line is the beginning of a test's id, in which * stands for any text. One with ! names an exception."""

    def __init__(self, lines: Iterable[str]) -> None:
        self._lines = [line for line in lines if line and not line.startswith("#")]
        self._listed = _compile([line for line in self._lines if not line.startswith("!")])
        self._excepted = _compile([line[1:] for line in self._lines if line.startswith("!")])

    def __iter__(self) -> Iterator[str]:
        return iter(self._lines)

    def __contains__(self, test_id: str) -> bool:
        return bool(self._listed.match(test_id)) and not self._excepted.match(test_id)


def read_list(path: Path) -> IdList:
    return IdList(path.read_text(encoding="utf-8").splitlines())


def _compile(lines: list[str]) -> re.Pattern[str]:
    return re.compile("|".join(re.escape(line).replace(r"\*", ".*") for line in lines) or "(?!)")


def is_in_share(test_id: str) -> bool:
    """Return whether a test is in the share that TESTS_SHARE names."""
    if not (share := os.environ.get("TESTS_SHARE")):
        return False
    assert 0 <= int(share) < SHARES, f"TESTS_SHARE must be from 0 to {SHARES - 1}, not {share}"
    return zlib.crc32(test_id.encode()) % SHARES == int(share)
