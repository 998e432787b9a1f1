"""Keeps the results of several commands in a file, and writes their tables into the docs."""

import json
import re
from collections.abc import Sequence
from dataclasses import astuple, replace
from pathlib import Path

from tests.bench.peers import plans, table
from tests.bench.peers.fleet import CAPACITY
from tests.bench.peers.scenarios import BULK_TABLES
from tests.bench.peers.table import Column, Results, Row
from tests.bench.report import Report

MEASURED_ON = "Measured on "  # begins the line that names the machine
AMQP_TABLE = "The same clients on both brokers"
AMQP_MEASURED_ON = "This table was measured on "  # It has a plan of its own, and so a run of its own.


def merge(path: Path, results: Results) -> Results:
    """Add results to those in a file, and return all. New values replace the old ones of the same cell."""
    kept = json.loads(path.read_text()) if path.exists() else []
    merged = {**{(Column(*column), Row(*row)): values for column, row, values in kept}, **results}
    path.write_text(json.dumps([(astuple(column), astuple(row), values) for (column, row), values in merged.items()]))
    return merged


def update_docs(docs: Path, machine: str, rows: Sequence[Row], results: Results) -> None:
    """Replace the table of the sizing page, and each table in which Sybline was measured beside a peer.

    A release is left out. A run that has Sybline only over AMQP replaces only the table of the plan `amqp`.

    Raises:
        ValueError: a page has no place for a table or for the machine.
    """
    shown = {(column, row): values for (column, row), values in results.items() if column.kind != "release"}
    for name in sorted({row.table for _, row in shown}):
        kinds = {column.kind for column in table.columns_of(name, shown)}
        if "ours" in kinds and ("peer" in kinds or name == CAPACITY):
            path = docs / ("sizing.md" if name == CAPACITY else "performance.md")
            _update(path, name, rows, shown, MEASURED_ON, machine)
    titled = _amqp_rows()
    shown = {(c, titled[row]): values for (c, row), values in shown.items() if row in titled and c.kind != "unsafe"}
    if {"amqp", "peer"} <= {column.kind for column, _ in shown}:
        shown = {(column, row): values for (column, row), values in shown.items() if column.kind != "ours"}
        _update(docs / "performance.md", AMQP_TABLE, list(titled.values()), shown, AMQP_MEASURED_ON, machine)


def _amqp_rows() -> dict[Row, Row]:
    """Return the rows of the plan `amqp`, each with its place in the one table that has them all."""
    names = {name for part in plans.PLANS["amqp"] for name in part.scenarios}
    rows = [row for each in plans.SCENARIOS if each.name in names for row in each.rows if row.table != CAPACITY]
    prefixes = {name: f"{language}: " for language, name in BULK_TABLES.items()}
    return {row: replace(row, title=prefixes.get(row.table, "") + row.title, table=AMQP_TABLE) for row in rows}


def _update(path: Path, name: str, rows: Sequence[Row], results: Results, measured_on: str, machine: str) -> None:
    """Replace one table of a page, and the line that names its machine."""
    lines: list[str] = []
    table.write(Report(lines.append), table.columns_of(name, results), [r for r in rows if r.table == name], results)
    page = _replace(path.read_text(), rf"^(### {re.escape(name)}\n(?:(?![|#]).*\n)*)(?:\|.*\n)+", lines)
    path.write_text(_replace(page, rf"^(){measured_on}.*\n", [measured_on + machine]))


def _replace(page: str, pattern: str, lines: Sequence[str]) -> str:
    """Replace what the pattern matches after its first group."""
    page, found = re.subn(pattern, lambda match: match[1] + "\n".join(lines) + "\n", page, flags=re.MULTILINE)
    if found != 1:
        raise ValueError(f"the page has {found} places that match {pattern!r}, and needs one")
    return page
