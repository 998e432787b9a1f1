"""What a scenario is, and the scenarios of one program: each figure of `figures.py` with a Go or a Python client."""

import asyncio
import sys
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path

from sybline.tls.files import TlsFiles
from tests.bench.peers.brokers import Broker
from tests.bench.peers.figures import FIGURES, Figure
from tests.bench.peers.table import Row
from tests.support.certificates import Authority, write_material

LIGHT, BULK = "Light load", "Many messages on one connection"
PYTHON = "Python clients"  # The manual leaves this table out, because it mostly measures the clients.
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

    @cached_property
    def tls(self) -> TlsFiles:
        """Return the certificate of all members in scenarios with TLS."""
        authority = Authority()
        return write_material(self.directory / "tls", authority.issue(), authority)

    @property
    def tls_flag(self) -> str:
        """Return the flag of a Go program for a cluster with TLS."""
        return f"-ca={self.tls.ca}"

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
    has_tls: bool = False


def _scenario(figure: Figure, table: str) -> Scenario:
    name = f"python-{figure.name}" if table == PYTHON else figure.name
    rows = tuple(replace(row, table=table) for row in figure.rows)
    way = _with_python if table == PYTHON else _with_go

    async def measure(broker: Broker, setup: Setup) -> Values:
        await broker.create_queue(QUEUE)
        try:
            async with asyncio.timeout(FIGURE_S_MAX + 10 * (setup.seconds or FIGURE_S)):
                values = await way(broker, figure, setup)
        finally:
            await broker.delete_queue(QUEUE)
        tell(f"{broker.title}, {name}: {' '.join(f'{value:,.2f}' for value in values)}")
        return dict(zip(rows, values, strict=True))

    return Scenario(name, rows, measure, has_tls=table != PYTHON)


async def _with_python(broker: Broker, figure: Figure, setup: Setup) -> tuple[float, ...]:
    return await figure.measure(broker, QUEUE, setup.seconds or FIGURE_S)


async def _with_go(broker: Broker, figure: Figure, setup: Setup) -> tuple[float, ...]:
    arguments = (broker.protocol, await broker.address(QUEUE), QUEUE, figure.name, str(setup.seconds or FIGURE_S))
    process = await asyncio.create_subprocess_exec(
        setup.go_program("measure"),
        setup.tls_flag,
        *arguments,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        output, errors = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
    if process.returncode:
        raise RuntimeError(errors.decode().strip())
    return tuple(map(float, output.split()))


IN_GO = tuple(_scenario(each, BULK if each.is_bulk else LIGHT) for each in FIGURES if each.in_go)
IN_PYTHON = tuple(_scenario(each, PYTHON) for each in FIGURES)
