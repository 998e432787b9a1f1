"""Keeps the results of several commands in a file, and writes their tables into the docs."""

import json
import re
from collections.abc import Sequence
from dataclasses import astuple
from pathlib import Path

from tests.bench.peers import table
from tests.bench.peers.fleet import CAPACITY, COST
from tests.bench.peers.scenarios import PYTHON, TLS
from tests.bench.peers.table import Column, Results, Row
from tests.bench.report import Report

MEASURED_ON = "Measured on "  # begins the line that names the machine
TLS_MEASURED_ON = "The rows below were measured on "
PAGES = {CAPACITY: "sizing.md", COST: "internals/benchmarks.md"}  # of the tables that are not in performance.md
_LEFT_OUT = ("release", "unsafe")


def merge(path: Path, results: Results) -> Results:
    """Add results to those in a file, and return all. New values replace the old ones of the same cell."""
    kept = json.loads(path.read_text()) if path.exists() else []
    merged = {**{(Column(*column), Row(*row)): values for column, row, values in kept}, **results}
    path.write_text(json.dumps([(astuple(column), astuple(row), values) for (column, row), values in merged.items()]))
    return merged


def update_docs(docs: Path, machine: str, rows: Sequence[Row], results: Results) -> None:
    """Replace the table of the sizing page, and each table in which Sybline was measured beside a peer.

    A release, a peer that does not fsync and the Python clients are left out.

    Raises:
        ValueError: a page has no place for a table or for the machine.
    """
    shown = {(column, row): values for (column, row), values in results.items() if column.kind not in _LEFT_OUT}
    for name in sorted({row.table for _, row in shown} - {PYTHON}):
        kinds = {column.kind for column in table.columns_of(name, shown)}
        if "ours" in kinds and ("peer" in kinds or name == CAPACITY):
            _update(docs / PAGES.get(name, "performance.md"), name, rows, shown, machine)


def _update(path: Path, name: str, rows: Sequence[Row], results: Results, machine: str) -> None:
    """Replace one table of a page, and the line that names its machine."""
    lines: list[str] = []
    table.write(Report(lines.append), table.columns_of(name, results), [r for r in rows if r.table == name], results)
    page = _replace(path.read_text(), rf"^(#+ {re.escape(name)}\n(?:(?![|#]).*\n)*)(?:\|.*\n)+", lines)
    start = TLS_MEASURED_ON if name == TLS else MEASURED_ON
    path.write_text(_replace(page, rf"^(){start}.*\n", [start + machine]))


def _replace(page: str, pattern: str, lines: Sequence[str]) -> str:
    """Replace what the pattern matches after its first group."""
    page, found = re.subn(pattern, lambda match: match[1] + "\n".join(lines) + "\n", page, flags=re.MULTILINE)
    if found != 1:
        raise ValueError(f"the page has {found} places that match {pattern!r}, and needs one")
    return page
