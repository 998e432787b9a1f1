"""The code blocks of a page, and the comparison of real output with what a `console` block shows."""

import re
from pathlib import Path
from typing import Final, NamedTuple

_BLOCK: Final = re.compile(r'^```(\w*)(?: title="(.*?)")?\n(.*?)^```$', re.DOTALL | re.MULTILINE)
# Ids, ages, and a cluster's columns from LEADER on, which the scheduler decides.
_VARYING: Final = re.compile(r"\d{7,}|\b[\d.]+ (?:ms|s|min)\b|\b(?:\d+[ms])+\b|(?<=  )orders-\d  .*")


class Block(NamedTuple):
    """A fenced block."""

    language: str
    title: str
    text: str

    def commands(self) -> list[tuple[str, str]]:
        """Return each command with its output. An `sh` block shows none, so any is right."""
        text = self.text.replace("\\\n", " ")
        if self.language == "sh":
            return [(line, "…") for line in text.splitlines() if line]
        return [each.partition("\n")[::2] for each in re.split(r"^\$ ", text, flags=re.MULTILINE)[1:]]


def read_blocks(page: Path) -> list[Block]:
    """Return the blocks of a page, in order."""
    return [Block(*each) for each in _BLOCK.findall(page.read_text(encoding="utf-8"))]


def is_as_shown(printed: str, shown: str) -> bool:
    """Compare output, except for what varies and the widths of columns. A line `…` stands for any lines."""
    pattern = "".join(r"(?:.*\n)*" if line == "…\n" else re.escape(line) for line in _normalise(shown))
    return re.fullmatch(pattern, "".join(_normalise(printed))) is not None


def _normalise(text: str) -> list[str]:
    return [" ".join(_VARYING.sub("#", line).split()) + "\n" for line in text.splitlines()]
