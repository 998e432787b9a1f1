"""What a scenario is, and the scenarios of one program: each figure of `figures.py` with a Python and a Go client."""

import asyncio
import sys
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from tests.bench.peers.brokers import Broker
from tests.bench.peers.figures import FIGURES, Figure
from tests.bench.peers.table import Row

PYTHON, GO = "Python", "Go"
LIGHT = "Light load"
BULK_TABLES = {language: f"{language} clients" for language in (PYTHON, GO)}
FIGURE_S = 1.0
FIGURE_S_MAX = 30.0  # besides the time that was asked for
QUEUE = "bench"
Values = Mapping[Row, float]


def tell(text: str) -> None:
    """Print progress, apart from the result."""
    print(text, file=sys.stderr, flush=True)


@dataclass(frozen=True)
class Setup:
    """What all scenarios of a run share."""

    directory: Path  # temporary
    go_programs: Path | None  # None without Go
    seconds: float | None  # of each measurement; None: the scenario's default

    def go_program(self, name: str) -> Path:
        """Return a program of `go/`.

        Raises:
            RuntimeError: it could not be built.
        """
        if self.go_programs is None:
            raise RuntimeError("it needs the Go clients")
        return self.go_programs / name


@dataclass(frozen=True)
class Scenario:
    """A measurement on a running cluster. It returns a value for each of its rows that the broker has."""

    name: str
    rows: tuple[Row, ...]
    measure: Callable[[Broker, Setup], Awaitable[Values]]
    spoils_cluster: bool = False  # the next scenario needs a new cluster


def _with_each_client(figure: Figure) -> Scenario:
    ways = {PYTHON: _with_python, GO: _with_go} if figure.in_go else {PYTHON: _with_python}
    rows = {language: [_in_table(row, figure, language) for row in figure.rows] for language in ways}

    async def measure(broker: Broker, setup: Setup) -> Values:
        values: dict[Row, float] = {}
        for language, way in ways.items():
            if language == GO and setup.go_programs is None:
                continue
            await broker.create_queue(QUEUE)
            try:
                async with asyncio.timeout(FIGURE_S_MAX + 10 * (setup.seconds or FIGURE_S)):
                    values |= zip(rows[language], await way(broker, figure, setup), strict=True)
            finally:
                await broker.delete_queue(QUEUE)
        tell(f"{broker.title}, {figure.name}: {' '.join(f'{value:,.2f}' for value in values.values())}")
        return values

    return Scenario(figure.name, tuple(row for each in rows.values() for row in each), measure)


def _in_table(row: Row, figure: Figure, language: str) -> Row:
    if figure.is_bulk:
        return replace(row, table=BULK_TABLES[language])
    return replace(row, title=f"{language}: {row.title}", table=LIGHT)


async def _with_python(broker: Broker, figure: Figure, setup: Setup) -> tuple[float, ...]:
    return await figure.measure(broker, QUEUE, setup.seconds or FIGURE_S)


async def _with_go(broker: Broker, figure: Figure, setup: Setup) -> tuple[float, ...]:
    arguments = (broker.protocol, await broker.address(QUEUE), QUEUE, figure.name, str(setup.seconds or FIGURE_S))
    process = await asyncio.create_subprocess_exec(
        setup.go_program("measure"), *arguments, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE
    )
    try:
        output, errors = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
    if process.returncode:
        raise RuntimeError(errors.decode().strip())
    return tuple(map(float, output.split()))


ONE_PROGRAM = tuple(map(_with_each_client, FIGURES))
