"""The manual's table of how often a job starts, from which the matrix takes its expectations."""

import re

from tests.support.cluster import ROOT

PAGE = ROOT / "docs" / "long-jobs.md"
# The beginnings of its rows.
STOP = "A member stops"
OWN_MEMBER = "The member that delivered the job"
OTHER_MEMBER = "Another member"
SILENT_PATH = "The path to that member"
OUTAGE = "All members are down"
DELETED = "The running job is deleted"
KILLED = "The worker is killed"
FROZEN = "The worker is frozen"


def allowed_starts(row: str, column: int) -> set[int]:
    """Return the numbers in a cell, such as "1" or "1 or 2"."""
    [line] = [each for each in PAGE.read_text(encoding="utf-8").splitlines() if each.startswith(f"| {row}")]
    return set(map(int, re.findall(r"\d+", line.split("|")[2 + column])))
