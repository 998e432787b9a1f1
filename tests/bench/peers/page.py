"""Keeps the results of several commands in a file, and writes their tables into the docs."""

import json
import os
import re
from collections.abc import Sequence
from dataclasses import astuple
from pathlib import Path
from statistics import median

from tests.bench.peers import celery_tasks, dramatiq_jobs, network_disk, table
from tests.bench.peers.brokers import MEMBERS
from tests.bench.peers.fleet import CAPACITY, CONNECTIONS, COST, MANY_QUEUES, flow_rows
from tests.bench.peers.scenarios import PYTHON
from tests.bench.peers.table import Column, Results, Row
from tests.bench.report import Report

MEASURED_IN = "Measured in "  # begins the line below a table that names its run
MAIN_PAGE = "docs/performance.md"
_RUNS = r"^(\| Run \| Machine \|\n.*\n)((?:\|.*\n)*)"
SUMMARY = "Performance"
PAGES = {  # of the tables that are not on the main page
    SUMMARY: "README.md",
    CAPACITY: "docs/sizing.md",
    CONNECTIONS: "docs/sizing.md",
    COST: "docs/internals/benchmarks.md",
    celery_tasks.COST: "docs/internals/benchmarks.md",
}
ONLY_PRINTED = {PYTHON}
# These tables need no column for gRPC.
_OVER_AMQP = (SUMMARY, celery_tasks.MAIN, celery_tasks.AWAITED, dramatiq_jobs.TABLE, network_disk.CELERY_TABLE)
_LEFT_OUT = ("release", "unsafe")


def merge(path: Path, results: Results) -> Results:
    """Add results to those in a file, and return all. New values replace the old ones of the same cell."""
    kept = json.loads(path.read_text()) if path.exists() else []
    merged = {**{(Column(*column), Row(*row)): values for column, row, values in kept}, **results}
    path.write_text(json.dumps([(astuple(column), astuple(row), values) for (column, row), values in merged.items()]))
    return merged


def update_docs(root: Path, machine: str, rows: Sequence[Row], results: Results) -> None:
    """Replace the figures for sizing, each table in which Sybline was measured beside a peer, and their summary.

    A release, a cluster that does not fsync and the Python clients are left out.

    Raises:
        ValueError: a page has no place for a table or for the machine.
    """
    shown = {(column, row): values for (column, row), values in results.items() if column.kind not in _LEFT_OUT}
    summary = _summarise(rows, shown)
    rows = [*rows, *dict.fromkeys(row for _, row in summary)]
    shown |= summary
    runs = _read_runs(root)
    for name in sorted({row.table for _, row in shown} - ONLY_PRINTED):
        kinds = {column.kind for column in table.columns_of(name, shown)}
        has_ours = "ours" in kinds or ("amqp" in kinds and name in _OVER_AMQP)
        if has_ours and ("peer" in kinds or name in (CAPACITY, CONNECTIONS)):
            is_slow = name in (network_disk.TABLE, network_disk.CELERY_TABLE)
            where = f"{machine} {network_disk.REMARK}" if is_slow else machine
            path = root / PAGES.get(name, MAIN_PAGE)
            run = runs.setdefault(where, max(runs.values(), default=0) + 1)
            _update(path, name, rows, shown, f"[run {run}]({_link_runs(root, path)}).")
    _write_runs(root, runs)
    if (cores := break_even_cores(shown)) is not None:
        _replace(root / PAGES[CAPACITY], r"(about \*\*)[\d.]+(?= cores per node)", f"{cores:.1f}")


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


def _update(path: Path, name: str, rows: Sequence[Row], results: Results, run: str) -> None:
    """Replace the first table under a heading, and the line that names its run."""
    lines: list[str] = []
    table.write(Report(lines.append), table.columns_of(name, results), [r for r in rows if r.table == name], results)
    pattern = rf"^(#+ {re.escape(name)}\n(?:(?![|#]).*\n)*)(?:\|.*\n)+\n{MEASURED_IN}.*"
    _replace(path, pattern, "\n".join([*lines, "", MEASURED_IN + run]))


def _link_runs(root: Path, page: Path) -> str:
    return "#runs" if page == root / MAIN_PAGE else f"{os.path.relpath(root / MAIN_PAGE, page.parent)}#runs"


def _read_runs(root: Path) -> dict[str, int]:
    """Return the number of each run, by the description of its machine."""
    tables = re.findall(_RUNS, (root / MAIN_PAGE).read_text(), re.MULTILINE)
    return {machine: int(run) for _, rows in tables for run, machine in re.findall(r"\| (\d+) \| (.*) \|", rows)}


def _write_runs(root: Path, runs: dict[str, int]) -> None:
    """Describe each run that a table still names."""
    pages = "".join((root / page).read_text() for page in {MAIN_PAGE, *PAGES.values()})
    rows = (f"| {run} | {machine} |\n" for machine, run in runs.items() if f"[run {run}]" in pages)
    _replace(root / MAIN_PAGE, _RUNS, "".join(rows))


def _replace(path: Path, pattern: str, text: str) -> None:
    """Replace what the pattern matches after its first group."""
    page, found = re.subn(pattern, lambda match: match[1] + text, path.read_text(), flags=re.MULTILINE)
    if found != 1:
        raise ValueError(f"{path} has {found} places that match {pattern!r}, and needs one")
    path.write_text(page)
