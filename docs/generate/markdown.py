"""Reads the headings of pages, and writes tables."""

import re
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

DOCS: Final = Path(__file__).resolve().parents[1]


class Link(str):
    """A link in Markdown, which a table does not escape."""


def read_title(page: Path) -> str:
    """Return the heading in a page's first line."""
    return page.read_text(encoding="utf-8").partition("\n")[0].removeprefix("# ")


def list_headings(text: str) -> dict[str, str]:
    """Return the headings of a page's sections, by their anchors."""
    prose = re.sub(r"^ *```.*?^ *```", "", text, flags=re.DOTALL | re.MULTILINE)
    headings = re.findall(r"^##+ (.*)", prose, re.MULTILINE)
    return {to_anchor(heading): heading for heading in headings}


def to_anchor(heading: str) -> str:
    """Return the anchor that the site and the repository's host give a heading."""
    return re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")


def escape(value: object) -> str:
    """Return a plain text in one line, in which only backticks keep their meaning."""
    if isinstance(value, Link):
        return value
    parts = " ".join(str(value).split()).split("`")
    parts[::2] = [re.sub(r"([|\[*])", r"\\\1", part).replace("<", "&lt;") for part in parts[::2]]  # outside code
    return "`".join(parts)


def format_table(head: Sequence[str], rows: Iterable[Sequence[object]]) -> str:
    """Return a table of plain texts."""
    return "\n".join(f"| {' | '.join(map(escape, row))} |" for row in (head, ["---"] * len(head), *rows))
