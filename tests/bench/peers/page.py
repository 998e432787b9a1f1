"""Keeps the results of several commands in a file, and writes their tables into docs/performance.md."""

import json
import re
from collections.abc import Sequence
from dataclasses import astuple
from pathlib import Path

from tests.bench.peers import table
from tests.bench.peers.table import Column, Results, Row
from tests.bench.report import Report

MEASURED_ON = "Measured on "  # begins the line that names the machine


def merge(path: Path, results: Results) -> Results:
    """Add results to those in a file, and return all. New values replace the old ones of the same cell."""
    kept = json.loads(path.read_text()) if path.exists() else []
    merged = {**{(Column(*column), Row(*row)): values for column, row, values in kept}, **results}
    path.write_text(json.dumps([(astuple(column), astuple(row), values) for (column, row), values in merged.items()]))
    return merged


def updated(page: str, machine: str, rows: Sequence[Row], results: Results) -> str:
    """Return the page with each table that was measured beside a peer, without the columns of a release.

    Raises:
        ValueError: the page has no place for a table or for the machine.
    """
    compared = {row.table for column, row in results if column.kind == "peer"}
    shown = {(column, row): values for (column, row), values in results.items() if column.kind != "release"}
    page = _replace(page, rf"^(){MEASURED_ON}.*\n", [MEASURED_ON + machine])
    for name in sorted(compared):
        lines: list[str] = []
        table.write(Report(lines.append), table.columns_of(name, shown), [r for r in rows if r.table == name], shown)
        page = _replace(page, rf"^(### {re.escape(name)}\n(?:(?![|#]).*\n)*)(?:\|.*\n)+", lines)
    return page


def _replace(page: str, pattern: str, lines: Sequence[str]) -> str:
    """Replace what the pattern matches after its first group."""
    page, found = re.subn(pattern, lambda match: match[1] + "\n".join(lines) + "\n", page, flags=re.MULTILINE)
    if found != 1:
        raise ValueError(f"the page has {found} places that match {pattern!r}, and needs one")
    return page
