"""`make bench ONLY=peers`: Sybline beside NATS JetStream and RabbitMQ, in one run, as Markdown.

    python -m tests.bench.peers [--plan NAME] [--only NAME ...] [--release COMMIT] [--seconds N] [--series N]

Each broker gets three members on this machine, one broker after the other, and the same work from its own clients.
`sybline-amqp` is Sybline's AMQP listener with the client code that RabbitMQ gets.
TESTS_GRPC_ENGINE selects the gRPC engine of this tree's members.
Peers and the Python of Sybline's image are installed into build/peers. What cannot be installed is named and left out.
The exit status is 1 if a measurement failed or the time ran out.
"""

import argparse
import asyncio
import functools
import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import ExitStack
from itertools import product
from pathlib import Path

import uvloop

from sybline.cli.arguments import integer_parser, seconds
from tests.bench import machine
from tests.bench.peers import fleet, network_disk, page, plans, table
from tests.bench.peers.brokers import Broker
from tests.bench.peers.redis_node import RedisNode
from tests.bench.peers.scenarios import Scenario, Setup, tell
from tests.bench.peers.sybline import Sybline
from tests.bench.peers.table import Column, Row
from tests.bench.report import Report
from tests.support import installing
from tests.support.cluster import ROOT

SERIES_MAX = 100
MINUTES_MAX = 1_440
Make = Callable[[], Broker]


def say(text: str) -> None:
    """Print a line of the result."""
    print(text, flush=True)


def install(names: Collection[str], python: Path, release: str | None, *, is_slow: bool = False) -> dict[str, Make]:
    """Return how to make the brokers named, as far as they can be installed."""
    makes: dict[str, Make] = {"sybline": functools.partial(Sybline, python)}
    if release:
        makes["release"] = functools.partial(Sybline, python, release)
    if "redis" in names and _installed(lambda _: Path(installing.find_tool("redis-server")), "Redis"):
        makes["redis"] = RedisNode
    peers = set(names) - {*plans.OURS, "redis"}
    if peers and _installed(installing.install_python_clients, "all peers, and Sybline over AMQP") is None:
        peers.clear()
    if "sybline-amqp" in peers:
        from tests.bench.peers.sybline_amqp import SyblineAmqp

        makes["sybline-amqp"] = functools.partial(SyblineAmqp, python)
    if "rabbitmq" in peers and (directory := _installed(installing.install_rabbitmq, "RabbitMQ")):
        from tests.bench.peers.rabbitmq import RabbitMQ

        makes["rabbitmq"] = lambda: RabbitMQ(directory)
    install_nats_server = network_disk.install_nats_server if is_slow else installing.install_nats_server
    if peers - set(plans.OVER_AMQP) and (server := _installed(install_nats_server, "JetStream")):
        from tests.bench.peers.jetstream import JetStream

        makes["jetstream-always"] = lambda: JetStream(server, syncs=True)
        makes["jetstream"] = lambda: JetStream(server, syncs=False)
    return {name: makes[name] for name in plans.BROKERS if name in names and name in makes}


def _installed(install: Callable[[installing.Say], Path], what: str) -> Path | None:
    """Return where something is, after its installation; None, and a line that says why, if it cannot be installed."""
    try:
        return install(tell)
    except installing.Missing as error:
        tell(f"left out: {what}: {error}")
        return None


class Run:
    """All series of one command."""

    def __init__(self, setup: Setup, *, is_slow: bool = False) -> None:
        self._setup = setup
        self._is_slow = is_slow  # The brokers have the simulated network disk.
        self.results: defaultdict[tuple[Column, Row], list[float]] = defaultdict(list)
        self.failures: list[str] = []

    async def follow(self, plan: plans.Plan, makes: Mapping[str, Make]) -> None:
        """Measure the brokers in turn in each series, so that a slow minute of the machine does not hit only one."""
        if plans.is_only_jobs(plan):
            await self._on_running_clusters(plan, {name: make() for name, make in makes.items()})
            return
        for series in range(1, max(part.series for part in plan) + 1):
            for name, make in makes.items():
                scenarios = plans.scenarios_of(plan, name, series)
                while scenarios:
                    tell(f"series {series}: {make().title}")
                    scenarios = await self._on_new_cluster(make(), scenarios)

    async def _on_running_clusters(self, plan: plans.Plan, brokers: Mapping[str, Broker]) -> None:
        """Start all brokers once, and let them take turns in each scenario."""
        with ExitStack() as stack:
            for name, broker in brokers.items():
                (directory := self._setup.directory / name).mkdir()
                stack.callback(broker.stop)
                await broker.start(directory)
                tell(await _pids(broker))
            for series, scenario in product(range(1, max(part.series for part in plan) + 1), plans.SCENARIOS):
                for name, broker in brokers.items():
                    if scenario in plans.scenarios_of(plan, name, series):
                        await self._measure(broker, scenario)

    async def _on_new_cluster(self, broker: Broker, scenarios: list[Scenario]) -> list[Scenario]:
        """Start a cluster, measure until a scenario spoils it or needs another, and return the remaining ones."""
        directory = self._setup.directory / "data"
        directory.mkdir()
        has_tls = scenarios[0].has_tls
        try:
            await broker.start(directory, self._setup.tls if has_tls else None)
            tell(await _pids(broker))
            for number, scenario in enumerate(scenarios, 1):
                if scenario.has_tls != has_tls:
                    return scenarios[number - 1 :]
                if not await self._measure(broker, scenario) or scenario.spoils_cluster:
                    return scenarios[number:]
        except Exception as error:  # of any client; the other brokers go on
            self._fail(f"{broker.title} did not start", error)
        finally:
            broker.stop()
            shutil.rmtree(directory, ignore_errors=True)
        return []

    async def _measure(self, broker: Broker, scenario: Scenario) -> bool:
        try:
            values = await scenario.measure(broker, self._setup)
            values = network_disk.check_and_move(values, syncs=broker.kind != "single") if self._is_slow else values
        except Exception as error:  # of any client; the other scenarios go on
            self._fail(f"{broker.title}, {scenario.name}", error)
            return False
        for row, value in values.items():
            self.results[Column(broker.title, broker.kind), row].append(value)
        return True

    def _fail(self, what: str, error: BaseException) -> None:
        while isinstance(error, BaseExceptionGroup):
            error = error.exceptions[0]
        self.failures.append(f"{what}: {error!r}")
        tell(self.failures[-1])


async def _pids(broker: Broker) -> str:
    """Return the line that a profiler needs."""
    return f"pids, the leader first: {' '.join(str(member.pid) for member in await broker.members())}"


async def hold(broker: Broker, setup: Setup, *, has_tls: bool) -> None:
    """Run a cluster until Ctrl-C, and print what a profiler and the load program need."""
    try:
        await broker.start(setup.directory, setup.tls if has_tls else None)
        say(await _pids(broker))
        command = await fleet.command(broker, setup.go_program("fleet"))
        say(shlex.join([*command, setup.tls_flag] if has_tls else command))
        await asyncio.Event().wait()
    finally:
        broker.stop()


async def measure(arguments: argparse.Namespace, plan: plans.Plan, directory: Path) -> Sequence[str]:
    """Measure what was asked for, write the tables, and return what failed."""
    python = arguments.python or _installed(installing.install_member_python, "the image's Python")
    python = (python or Path(sys.executable)).absolute()
    names, is_slow = (
        {name for part in plan if part.scenarios for name in part.brokers},
        arguments.plan in (network_disk.PLAN, network_disk.CELERY_PLAN),
    )
    makes = install(names, python, arguments.release, is_slow=is_slow)
    needs_go = arguments.hold or not plans.is_only_jobs(plan)
    setup = Setup(
        directory, _installed(installing.build_go_programs, "Go clients") if needs_go else None, arguments.seconds
    )
    if is_slow:
        if (library := _installed(network_disk.build_library, "the simulated disk")) is None:
            return ["the simulated disk could not be built"]
        os.environ["LD_PRELOAD"] = str(library)  # For all brokers. The clients sync nothing.
    if arguments.hold:
        name, make = next(iter(makes.items()))
        await hold(make(), setup, has_tls=plans.scenarios_of(plan, name, 1)[0].has_tls)
    command = shlex.join(["python", "-m", "tests.bench.peers", *sys.argv[1:]])
    version = subprocess.run([python, "--version"], capture_output=True, text=True, check=True).stdout.strip()
    where, load = f"{machine.describe(directory)}, with {version}.", os.getloadavg()[0]
    run = Run(setup, is_slow=is_slow)
    try:
        async with asyncio.timeout(60 * arguments.minutes):
            await run.follow(plan, makes)
    except TimeoutError:
        run.failures.append(f"the run ended early, after {arguments.minutes} minutes")
    finally:  # also after Ctrl-C
        rows = [row for scenario in plans.SCENARIOS for row in scenario.rows]
        rows += list(filter(None, map(network_disk.move_row, rows)))
        results = page.merge(arguments.results, run.results) if arguments.results else run.results
        say(f"`{command}`\n\nMeasured at load {load:.1f} on {where} {network_disk.REMARK if is_slow else ''}\n")
        table.write_all(Report(say), rows, results)
        for failure in run.failures:
            say(f"Failed: {failure}")
    if arguments.docs and not run.failures:  # Otherwise the pages would claim runs that did not happen.
        try:
            page.update_docs(ROOT, where, rows, results)
        except ValueError as error:
            tell(str(error))
            return [str(error)]
    return run.failures


def commit(text: str) -> str:
    """Parse an argument that names a commit."""
    if subprocess.run(["git", "cat-file", "-e", f"{text}^{{commit}}"], cwd=ROOT, capture_output=True).returncode:
        raise argparse.ArgumentTypeError(f"this repository has no commit {text!r}")
    return text


def _parse() -> tuple[argparse.Namespace, plans.Plan]:
    parser = argparse.ArgumentParser(
        prog="python -m tests.bench.peers", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    names = [*plans.BROKERS, *(scenario.name for scenario in plans.SCENARIOS)]
    parser.add_argument("--plan", choices=plans.PLANS, default="headline", help="see plans.py (default: %(default)s)")
    parser.add_argument("--only", nargs="+", choices=names, default=[], metavar="NAME", help=f"of {', '.join(names)}")
    parser.add_argument("--release", type=commit, metavar="COMMIT", help="also measure the members of this commit")
    parser.add_argument(
        "--seconds", type=seconds, help="of each measurement (default: 10 for jobs, 3 for a fleet, else 1)"
    )
    parser.add_argument("--series", type=integer_parser(1, SERIES_MAX), help="runs of each measurement")
    parser.add_argument("--minutes", type=integer_parser(1, MINUTES_MAX), default=180, help="time limit (default: 180)")
    parser.add_argument("--python", type=Path, help="runs the members (default: the version of the image)")
    parser.add_argument("--results", type=Path, metavar="FILE", help="add to the results in this file, and print all")
    parser.add_argument("--docs", action="store_true", help="replace all tables of README and manual; needs --results")
    parser.add_argument("--hold", action="store_true", help="only run the first broker, for profiling, until Ctrl-C")
    arguments = parser.parse_args()
    if "release" in arguments.only and not arguments.release:
        parser.error("--only release needs --release COMMIT")
    plan = plans.narrowed(plans.PLANS[arguments.plan], arguments.only, arguments.series)
    if not any(part.brokers and part.scenarios for part in plan):
        parser.error(f"the plan {arguments.plan} has nothing of --only {' '.join(arguments.only)}")
    return arguments, plan


def prepare_process() -> None:
    """Make it safe to start clients, and let signals end the run with its clean-up."""
    # uvloop forks to start a client, and gRPC's fork handler can deadlock while channels are open.
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell ignores it for commands in the background
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))  # a time limit ends it like Ctrl-C


def main() -> int:
    """Parse, run, remove the data, and return the exit status."""
    arguments, plan = _parse()
    prepare_process()
    directory = Path(tempfile.mkdtemp(prefix="sybline-bench-"))
    try:
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            return 1 if runner.run(measure(arguments, plan, directory)) else 0
    except KeyboardInterrupt:
        tell("stopped")
        return 1
    finally:
        shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    sys.exit(main())
