"""Finds the tests that the short form of CI leaves to the nightly workflow."""

import re
from pathlib import Path

import pytest

_LINES = (Path(__file__).parents[1] / "long_forms.txt").read_text(encoding="utf-8").splitlines()
LONG_FORMS = [line for line in _LINES if line and not line.startswith("#")]


def _compile(lines: list[str]) -> re.Pattern[str]:
    return re.compile("|".join(re.escape(line).replace(r"\*", ".*") for line in lines))


_LEFT_OUT = _compile([line for line in LONG_FORMS if not line.startswith("!")])
_KEPT = _compile([line[1:] for line in LONG_FORMS if line.startswith("!")])


def find_long_forms(items: list[pytest.Item]) -> set[pytest.Item]:
    """Return the listed tests, and each slow test's repeats with further seeds."""
    found, seeded = set(), set()
    for item in items:
        others = dict(item.callspec.params) if hasattr(item, "callspec") else {}
        if _LEFT_OUT.match(item.nodeid) and not _KEPT.match(item.nodeid):
            found.add(item)
        elif others.pop("seed", None) is not None and item.get_closest_marker("slow") and "regression" not in item.name:
            if (case := (item.path, item.originalname, repr(others))) in seeded:
                found.add(item)
            seeded.add(case)
    return found
