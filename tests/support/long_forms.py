"""Finds the tests that the short form of CI leaves to the nightly workflow."""

import re
from collections import Counter
from pathlib import Path

import pytest

_SEEDS_KEPT = 2
_LINES = (Path(__file__).parents[1] / "long_forms.txt").read_text(encoding="utf-8").splitlines()
LONG_FORMS = [line for line in _LINES if line and not line.startswith("#")]
_PATTERN = re.compile("|".join(re.escape(line).replace(r"\*", ".*") for line in LONG_FORMS))


def find_long_forms(items: list[pytest.Item]) -> set[pytest.Item]:
    """Return the listed tests, and each slow test's repeats with further seeds."""
    found, seeds = set(), Counter()
    for item in items:
        others = dict(item.callspec.params) if hasattr(item, "callspec") else {}
        if _PATTERN.match(item.nodeid):
            found.add(item)
        elif others.pop("seed", None) is not None and item.get_closest_marker("slow") and "regression" not in item.name:
            seeds[case := (item.path, item.originalname, repr(others))] += 1
            if seeds[case] > _SEEDS_KEPT:
                found.add(item)
    return found
