"""Compares two runs by the manual's table of intended differences.

Each row ends with a comment that has its rules, as in `<!-- runs of killed: 1 -> 2; * of killed: * -> * -->`. A rule
has the key of a note, what the plain run observes, and what the converted run observes; `*` matches any text. The
first rule for a key must hold, so a difference that has gone fails too. Notes without a rule must be equal.
"""

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from tests.support.cluster import ROOT
from tests.upgrades.released.exceptions import NOTES

PAGE = ROOT / "docs/reference/setup-differences.md"
Notes = Mapping[str, Sequence[object]]


class Rule(NamedTuple):
    key: str
    plain: str
    converted: str


def read_rules() -> list[Rule]:
    """Return the rules of all rows."""
    section = PAGE.read_text().split("\n## The differences\n")[1].split("\n## ")[0]
    rules = []
    for row in re.findall(r"^\|.*", section, re.MULTILINE)[2:]:
        comment = re.search(r"<!-- (.+) -->", row)
        assert comment, f"no test observes this row: {row}"
        rules += [Rule(*re.split(": | -> ", text)) for text in comment[1].split("; ")]
    return rules


def find_unintended(plain: Notes, converted: Notes) -> list[str]:
    """Describe each observation that contradicts the table."""
    rules, found = read_rules(), []
    for key in sorted(key for key in {*plain, *converted} if not key.startswith("_")):
        before, after = summarize(plain.get(key, ())), summarize(converted.get(key, ()))
        rule = next((each for each in rules if _matches(each.key, key)), None)
        if rule is None and before != after:
            found.append(f"{key}: {before} -> {after}")
        elif rule is not None and not (_matches(rule.plain, before) and _matches(rule.converted, after)):
            found.append(f"{key}: {before} -> {after}, but the manual has {rule.plain} -> {rule.converted}")
    return found


def find_changes(released: Notes, current: Notes) -> list[str]:
    """Describe each observation that differs from the last release's, unless it is a listed exception."""
    rules, found = read_rules(), []
    for key in sorted(key for key in {*released, *current} if not key.startswith("_")):
        before, after = summarize(released.get(key, ())), summarize(current.get(key, ()))
        change = f"{key}: {before} -> {after}"
        depends_on_timing = next((each.converted == "*" for each in rules if _matches(each.key, key)), False)
        if before != after and not depends_on_timing and not any(_matches(x, change) for x in NOTES):
            found.append(change)
    return found


def summarize(values: Sequence[object]) -> str:
    """Return the sorted values, as in `a, b x2`, or the number of notes if they have no values."""
    if all(value is None for value in values):
        return str(len(values))
    return ", ".join(text if n == 1 else f"{text} x{n}" for text, n in sorted(Counter(map(str, values)).items()))


def _matches(pattern: str, text: str) -> bool:
    return re.fullmatch(re.escape(pattern).replace(r"\*", ".*"), text) is not None
