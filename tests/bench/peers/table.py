"""The tables: medians with their ranges, and ratios to the best peer that fsyncs and to a release. Pure."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from statistics import median
from typing import Literal, get_args

from tests.bench.report import Report

# Sybline is "ours" over gRPC and "amqp" over AMQP. A peer fsyncs before each confirm; an unsafe one does not,
# and a single node has no replicas either.
Kind = Literal["ours", "amqp", "release", "peer", "unsafe", "single"]
COUNTS = ("/s", "consumers")  # units in which more is better


@dataclass(frozen=True)
class Row:
    """One line of a table."""

    title: str
    unit: str
    table: str = ""

    @property
    def more_is_better(self) -> bool:
        """Return whether the larger of two values is the better one."""
        return self.unit in COUNTS


@dataclass(frozen=True)
class Column:
    """A broker."""

    title: str
    kind: Kind


@dataclass(frozen=True)
class Ratio:
    """A column that compares Sybline with the best of some other brokers."""

    title: str
    ours: Kind
    others: Kind

    def sides(self, columns: Collection[Column]) -> tuple[list[Column], list[Column]]:
        """Return Sybline's column and those that it is compared with, as far as they exist."""
        ours = [column for column in columns if column.kind == self.ours]
        return ours, [column for column in columns if column.kind == self.others]


RATIOS = (
    Ratio("gRPC ratio", "ours", "peer"),
    Ratio("AMQP ratio", "amqp", "peer"),
    Ratio("AMQP to Redis", "amqp", "single"),
    Ratio("Ratio to the release", "ours", "release"),
)

Results = Mapping[tuple[Column, Row], Sequence[float]]  # one value of each series


def columns_of(table: str, results: Results) -> list[Column]:
    """Return the brokers that have a value in a table, in the same order for all tables."""
    measured = {column for column, row in results if row.table == table}
    return sorted(measured, key=lambda column: (get_args(Kind).index(column.kind), column.title))


def write_all(report: Report, rows: Sequence[Row], results: Results) -> None:
    """Write each table that has a value, under its heading."""
    for table in dict.fromkeys(row.table for row in rows):
        if columns := columns_of(table, results):
            report.say(f"### {table}\n")
            write(report, columns, [row for row in rows if row.table == table], results)
            report.say("")


def write(report: Report, columns: Sequence[Column], rows: Sequence[Row], results: Results) -> None:
    """Write a table of what was measured."""
    ratios = [ratio for ratio in RATIOS if all(ratio.sides(columns))]
    report.table("", *(column.title for column in columns), *(ratio.title for ratio in ratios))
    for row in rows:
        cells = [_cell(row, results.get((column, row), ())) for column in columns]
        if any(cell != "-" for cell in cells):
            title = f"{row.title}, {row.unit}" if row.unit else row.title
            report.row(title, *cells, *(_ratio(row, columns, results, ratio) for ratio in ratios))


def _cell(row: Row, values: Sequence[float]) -> str:
    if not values:
        return "-"
    middle, low, high = (_number(row, value) for value in (median(values), min(values), max(values)))
    return middle if low == high else f"{middle} ({low}\N{EN DASH}{high})"


def _number(row: Row, value: float) -> str:
    return f"{value:,.0f}" if row.unit in COUNTS or value >= 10 else f"{value:.2f}"


def _ratio(row: Row, columns: Sequence[Column], results: Results, ratio: Ratio) -> str:
    value = compare(row, columns, results, ratio)
    return "-" if value is None else f"{value:.2f}"


def compare(row: Row, columns: Sequence[Column], results: Results, ratio: Ratio) -> float | None:
    """Return how many times better Sybline is than the best of the others: a higher rate, or a lower cost."""
    medians = {column: median(results[column, row]) for column in columns if results.get((column, row))}
    ours, others = ([medians[column] for column in side] for side in ratio.sides(medians))
    if not ours or not others:
        return None
    better, worse = (ours[0], max(others)) if row.more_is_better else (min(others), ours[0])
    return better / worse if worse else None
