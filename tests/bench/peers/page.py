"""Keeps the results of several commands in a file, and writes their tables into the docs."""

import json
import re
from collections.abc import Sequence
from dataclasses import astuple
from pathlib import Path
from statistics import median

from tests.bench.peers import celery_tasks, table
from tests.bench.peers.brokers import MEMBERS
from tests.bench.peers.fleet import CAPACITY, CONNECTIONS, COST, MANY_QUEUES, flow_rows
from tests.bench.peers.scenarios import PYTHON
from tests.bench.peers.table import Column, Results, Row
from tests.bench.report import Report

MAIN_PAGE = "docs/performance.md"
MACHINE = "The tables are from one run on "  # begins a line of the main page
SUMMARY = "Performance"
PAGES = {  # of the tables that are not on the main page
    SUMMARY: "README.md",
    CAPACITY: "docs/sizing.md",
    CONNECTIONS: "docs/sizing.md",
    COST: "docs/internals/benchmarks.md",
    celery_tasks.COST: "docs/internals/benchmarks.md",
}
ONLY_PRINTED = {PYTHON}
_LEFT_OUT = ("release", "unsafe")


def merge(path: Path, results: Results) -> Results:
    """Add results to those in a file, and return all. New values replace the old ones of the same cell."""
    kept = json.loads(path.read_text()) if path.exists() else []
    merged = {**{(Column(*column), Row(*row)): values for column, row, values in kept}, **results}
    path.write_text(json.dumps([(astuple(column), astuple(row), values) for (column, row), values in merged.items()]))
    return merged


def update_docs(root: Path, machine: str, rows: Sequence[Row], results: Results) -> None:
    """Replace all measured tables and their summary, so that they come from one run.

    A release, a cluster that does not fsync and the Python clients are left out.

    Raises:
        ValueError: a table was not measured beside a peer, or a page has no place for it or for the machine.
    """
    shown = {(column, row): values for (column, row), values in results.items() if column.kind not in _LEFT_OUT}
    summary = _summarise(rows, shown)
    rows = [*rows, *dict.fromkeys(row for _, row in summary)]
    shown |= summary
    names = sorted({SUMMARY, *(row.table for row in rows)} - ONLY_PRINTED)
    if missing := [name for name in names if not _is_measured(name, shown)]:
        raise ValueError(f"the docs stay as they are, because the results lack these tables: {', '.join(missing)}")
    for name in names:
        _update(root / PAGES.get(name, MAIN_PAGE), name, rows, shown)
    _replace(root / MAIN_PAGE, rf"^({MACHINE}).*", machine)
    if (cores := break_even_cores(shown)) is not None:
        _replace(root / PAGES[CAPACITY], r"(about \*\*)[\d.]+(?= cores per node)", f"{cores:.1f}")


def _is_measured(name: str, results: Results) -> bool:
    kinds = {column.kind for column in table.columns_of(name, results)}
    return bool(kinds & {"ours", "amqp"}) and ("peer" in kinds or name in (CAPACITY, CONNECTIONS))


def _summarise(rows: Sequence[Row], results: Results) -> Results:
    """Return the medians of Celery's main rows over AMQP, which we recommend, if each has a peer."""
    main = [row for row in rows if row.table == celery_tasks.MAIN]
    if {*main} - {row for column, row in results if column.kind == "peer"}:
        return {}
    return {
        (column, Row(row.title, row.unit, SUMMARY)): [median(values)]
        for wanted in main
        for (column, row), values in results.items()
        if row == wanted and column.kind != "ours"
    }


def break_even_cores(results: Results) -> float | None:
    """Return the cores per node with which RabbitMQ would reach Sybline's ceiling over AMQP, if it scaled linearly."""
    rows = flow_rows(MANY_QUEUES)
    ceiling = cost_us = None
    for (column, row), values in results.items():
        if row == rows["per_core_s"] and column.kind == "amqp":
            ceiling = median(values)
        elif row == rows["members_us"] and column.title.startswith("RabbitMQ"):
            cost_us = median(values)
    return ceiling * cost_us / 1e6 / MEMBERS if ceiling and cost_us else None


def _update(path: Path, name: str, rows: Sequence[Row], results: Results) -> None:
    """Replace the first table under a heading."""
    lines: list[str] = []
    table.write(Report(lines.append), table.columns_of(name, results), [r for r in rows if r.table == name], results)
    pattern = rf"^(#+ {re.escape(name)}\n(?:(?![|#]).*\n)*)(?:\|.*\n)+"
    _replace(path, pattern, "\n".join([*lines, ""]))


def _replace(path: Path, pattern: str, text: str) -> None:
    """Replace what the pattern matches after its first group."""
    page, found = re.subn(pattern, lambda match: match[1] + text, path.read_text(), flags=re.MULTILINE)
    if found != 1:
        raise ValueError(f"{path} has {found} places that match {pattern!r}, and needs one")
    path.write_text(page)
