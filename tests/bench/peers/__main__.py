"""`make bench-peers`: Sybline beside NATS JetStream and RabbitMQ, in one run, as markdown.

    python -m tests.bench.peers [--only NAME ...] [--seconds N] [--series N]

Each broker gets three members on this machine, one broker after the other, and the same work from its own Python and
Go clients. Peers are installed into build/peers. What cannot be installed is named and left out.
"""

import argparse
import asyncio
import os
import platform
import shlex
import shutil
import signal
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from pathlib import Path

import uvloop

from sybline.cli.arguments import seconds, whole_number
from tests.bench.peers import installing, table
from tests.bench.peers.brokers import Broker
from tests.bench.peers.figures import FIGURES, Figure, Row
from tests.bench.peers.sybline import Sybline
from tests.bench.peers.table import Column
from tests.bench.report import Report

SERIES_MAX = 100
LIMIT_S = 690.0  # of everything, installation included
FIGURE_S_MAX = 30.0  # besides the time that was asked for
QUEUE = "bench"
BROKERS = ("sybline", "jetstream-always", "rabbitmq", "jetstream")
Make = Callable[[], Broker]


def say(text: str) -> None:
    """Print a line of the result."""
    print(text, flush=True)


def tell(text: str) -> None:
    """Print what happens meanwhile, apart from the result."""
    print(text, file=sys.stderr, flush=True)


def install(names: Sequence[str]) -> list[Make]:
    """Return how to make the brokers named, as far as they can be installed."""
    makes: dict[str, Make] = {"sybline": Sybline}
    peers = set(names) - set(makes)
    if peers and _installed(installing.install_python_clients, "all peers") is None:
        peers.clear()
    if "rabbitmq" in peers and (directory := _installed(installing.install_rabbitmq, "RabbitMQ")):
        from tests.bench.peers.rabbitmq import RabbitMQ

        makes["rabbitmq"] = lambda: RabbitMQ(directory)
    if peers - {"rabbitmq"} and (server := _installed(installing.install_nats_server, "JetStream")):
        from tests.bench.peers.jetstream import JetStream

        makes["jetstream-always"] = lambda: JetStream(server, syncs=True)
        makes["jetstream"] = lambda: JetStream(server, syncs=False)
    return [makes[name] for name in names if name in makes]


def _installed(install: Callable[[installing.Say], Path], what: str) -> Path | None:
    """Return where something is, after its installation; None, and a line that says why, if it cannot be installed."""
    try:
        return install(tell)
    except installing.Missing as error:
        tell(f"left out: {what}: {error}")
        return None


class Run:
    """All series of one command."""

    def __init__(self, figures: Sequence[Figure], seconds: float, go_program: Path | None) -> None:
        self._figures = figures
        self._seconds = seconds
        self._go_program = go_program
        self.python: defaultdict[tuple[Column, Row], list[float]] = defaultdict(list)
        self.go: defaultdict[tuple[Column, Row], list[float]] = defaultdict(list)

    async def series(self, make: Make, directory: Path) -> None:
        """Start a broker, measure all figures once, and remove the broker with its data."""
        broker = make()
        column = Column(broker.title, broker.safety, broker.syncs, broker.name == "sybline")
        directory.mkdir()
        try:
            await broker.start(directory)
            for figure in self._figures:
                await self._measure(broker, column, figure)
        except Exception as error:  # of any client; the other brokers go on
            tell(f"{broker.title} ends this series early: {_reason(error)}")
        finally:
            broker.stop()
            shutil.rmtree(directory, ignore_errors=True)

    async def _measure(self, broker: Broker, column: Column, figure: Figure) -> None:
        ways = [(self.python, self._with_python)]
        if figure.in_go and self._go_program:
            ways.append((self.go, self._with_go))
        for results, measure in ways:
            await broker.create_queue(QUEUE)
            try:
                async with asyncio.timeout(FIGURE_S_MAX + 10 * self._seconds):
                    values = await measure(broker, figure)
                for row, value in zip(figure.rows, values, strict=True):
                    results[column, row].append(value)
            except Exception as error:  # of any client; the other figures go on
                tell(f"{broker.title}, {figure.name}: {_reason(error)}")
            await broker.delete_queue(QUEUE)

    async def _with_python(self, broker: Broker, figure: Figure) -> tuple[float, ...]:
        return await figure.measure(broker, QUEUE, self._seconds)

    async def _with_go(self, broker: Broker, figure: Figure) -> tuple[float, ...]:
        assert self._go_program is not None
        client, address = broker.name.partition("-")[0], await broker.address(QUEUE)
        arguments = (client, address, QUEUE, figure.name, str(self._seconds))
        process = await asyncio.create_subprocess_exec(
            self._go_program, *arguments, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE
        )
        try:
            output, errors = await process.communicate()
        finally:
            if process.returncode is None:
                process.kill()
        if process.returncode:
            raise RuntimeError(errors.decode().strip())
        return tuple(map(float, output.split()))


def _reason(error: BaseException) -> str:
    """Return the first error of a group of tasks, or the error itself."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return repr(error)


async def measure(arguments: argparse.Namespace, directory: Path) -> None:
    """Measure what was asked for, and write the tables."""
    start_s = time.monotonic()
    named = arguments.only or []
    makes = install([name for name in BROKERS if name in named] or BROKERS)
    go_program = _installed(installing.build_go_program, "Go clients")
    figures = [figure for figure in FIGURES if figure.name in named] or FIGURES
    command = shlex.join(["python", "-m", "tests.bench.peers", *sys.argv[1:]])
    load = ", ".join(f"{value:.1f}" for value in os.getloadavg())
    say(f"`{command}`, {os.cpu_count()} cores, load before {load}, Python {platform.python_version()}\n")
    run = Run(figures, arguments.seconds, go_program)
    try:
        async with asyncio.timeout(LIMIT_S - (time.monotonic() - start_s)):
            for number in range(1, arguments.series + 1):
                for make in makes:
                    tell(f"series {number}: {make().title}")
                    await run.series(make, directory / "data")
    except TimeoutError:
        say(f"Ended after {LIMIT_S / 60:g} minutes, in series {number} of {arguments.series}.\n")
    rows = [row for figure in figures for row in figure.rows]
    for language, values in (("Python", run.python), ("Go", run.go)):
        if values:
            say(f"**{language} clients**\n")
            table.write(Report(say), list(dict.fromkeys(column for column, _ in values)), rows, values)
            say("")


def main() -> None:
    """Parse, run, and remove the data."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.bench.peers", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    names = [*BROKERS, *(figure.name for figure in FIGURES)]
    parser.add_argument("--only", nargs="+", choices=names, metavar="NAME", help=f"of {', '.join(names)}")
    parser.add_argument("--seconds", type=seconds, default=1.0, help="of each figure")
    parser.add_argument("--series", type=whole_number(1, SERIES_MAX), default=3)
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # a time limit ends it like Ctrl-C
    directory = Path(tempfile.mkdtemp(prefix="sybline-bench-"))
    try:
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            runner.run(measure(arguments, directory))
    except KeyboardInterrupt:
        tell("stopped")
    finally:
        shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    main()
