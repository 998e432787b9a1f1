"""Times each feature through the interfaces that users call, at two sizes: `make bench ONLY=features`.

A cell is the median wall time, then the CPU time of the client and of all members. The client's includes the console
and the operator's mock of Kubernetes, but not the browser. RabbitMQ's three nodes get the rows of the management API.
"""

import argparse
import asyncio
import contextlib
import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

import aiohttp
import structlog

import sybline
from tests.bench.features.rows import FEATURES, Feature
from tests.bench.features.scene import STEP_S, Inputs, Scene, Site
from tests.bench.machine import describe
from tests.bench.peers import network_disk
from tests.bench.report import Report
from tests.support import browsers, installing
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT, STEADY, SYBLINE, Cluster
from tests.support.ports import free_port
from tests.support.processes import Processes, cpu_s, listens
from tests.support.rabbitmq_nodes import RabbitMQNodes
from tests.support.waiting import wait_for

SOURCES = ("broker/src", "operator/src")


def say(text: str) -> None:
    print(text, file=sys.stderr)


@contextlib.asynccontextmanager
async def running_sybline(inputs: Inputs, directory: Path, *, has_console: bool) -> AsyncIterator[Scene]:
    environment = {name: os.environ[name] for name in ("PYTHONPATH", "LD_PRELOAD") if name in os.environ}
    async with contextlib.AsyncExitStack() as stack:
        cluster = stack.enter_context(Cluster(directory, amqp=True, management=True, settings=STEADY | environment))
        await cluster.start_and_wait()
        pids = [each.process.pid for each in cluster.members.values() if each.process]
        http, first = await stack.enter_async_context(aiohttp.ClientSession()), cluster[1]
        ports, login = (first.amqp_port or 0, first.management_port or 0), (ADMIN, ADMIN_PASSWORD)
        scene = Scene(inputs, http, *ports, login, pids, [], cluster, directory, environment)
        if await cluster.wait_leader() != 1:  # A follower would forward the calls.
            await scene.command("members transfer-leadership 1")
        scene.broker = await stack.enter_async_context(sybline.connect(scene.url()))
        scene.scratch = sybline.connect(scene.url())
        stack.push_async_callback(lambda: scene.scratch.close())  # Rows replace it.
        if has_console:
            console, port = Processes(), free_port()
            stack.callback(console.stop)
            line = [SYBLINE, "console", f"--listen=127.0.0.1:{port}", f"--server={first.address}"]
            console.start(line, directory / "console.log")
            scene.client_pids += console.pids()
            await wait_for(lambda: listens(port), what="the console")
            browser, address = await stack.enter_async_context(browsers.chromium()), f"http://localhost:{port}/"
            scene.browser = await browsers.open_context(browser, address)
            await scene.browser.request.post("api/login", data={"user": ADMIN, "password": ADMIN_PASSWORD})
        yield scene


@contextlib.asynccontextmanager
async def running_rabbitmq(inputs: Inputs, directory: Path) -> AsyncIterator[Site]:
    nodes = RabbitMQNodes(installing.install_rabbitmq(say), 3, management=True)
    try:
        nodes.start_all(directory)
        await wait_for(nodes.all_listen, what="RabbitMQ", deadline_s=STEP_S, poll_s=0.5)
        async with aiohttp.ClientSession() as http:
            ports = nodes.ports[0], nodes.management_ports["m1"]
            yield Site(inputs, http, *ports, ("guest", "guest"), nodes.pids(), [])
    finally:
        nodes.stop()


def read_clocks(site: Site) -> tuple[float, float, float]:
    times = os.times()
    own_s = time.process_time() + times.children_user + times.children_system
    return time.perf_counter(), own_s + sum(map(cpu_s, site.client_pids)), sum(map(cpu_s, site.member_pids))


async def measure(site: Site, feature: Feature, runs: int) -> str:
    """Return a cell. Raises AssertionError for a wrong answer."""
    samples = []
    for _ in range(runs):
        async with asyncio.timeout(STEP_S):
            if feature.prepare:
                await feature.prepare(site)
            before = read_clocks(site)
            result = await feature.work(site)
        samples.append([after - each for each, after in zip(before, read_clocks(site), strict=True)])
        found, expected = feature.answer(result), feature.expected(site.inputs)
        assert found == expected, f"{feature.name}: {found!r:.200}, not {expected!r:.200}, in {result!r:.500}"
    wall_ms, client_ms, members_ms = (1000 * statistics.median(each) for each in zip(*samples, strict=True))
    return f"{wall_ms:,.0f} ({client_ms:,.0f} + {members_ms:,.0f})"


async def run(arguments: argparse.Namespace) -> None:
    """Print the table, and each cell to standard error as soon as it is known."""
    features = [each for each in FEATURES if any(part in each.name for part in arguments.only)]
    shared = [each for each in features if each.name.startswith("management") and not arguments.no_rabbitmq]
    has_console, columns = any(each.name.startswith("console") for each in features), dict[str, dict[str, str]]()
    for divisor in arguments.divisors:
        inputs = Inputs(arguments.seed, arguments.jobs // divisor, arguments.queues // divisor)
        for broker, own in (("Sybline", features), ("RabbitMQ", shared))[: 1 + bool(shared)]:
            cells = columns[f"{broker}, {len(inputs.jobs):,} jobs in {len(inputs.queues):,} queues"] = {}
            with tempfile.TemporaryDirectory() as name:
                ours = running_sybline(inputs, Path(name), has_console=has_console)
                async with ours if broker == "Sybline" else running_rabbitmq(inputs, Path(name)) as site:
                    await asyncio.wait_for(site.fill(), 3 * STEP_S)
                    say(f"{[*columns][-1]}; members {site.member_pids}, management port {site.management_port}")
                    for feature in own:
                        cells[feature.name] = await measure(site, feature, arguments.runs)
                        say(f"  {feature.name}: {cells[feature.name]}")
    report = Report(print)
    report.table("wall time (CPU time of the client + the members), ms", *columns)
    for feature in features:
        report.row(feature.name, *(each.get(feature.name, "") for each in columns.values()))


def parse(words: Sequence[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", nargs="+", default=[""], metavar="TEXT", help="rows with any of these in their name")
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000))
    parser.add_argument("--runs", type=int, default=1)
    parser.add_argument("--jobs", type=int, default=50_000, help="of the large size")
    parser.add_argument("--queues", type=int, default=300, help="of the large size")
    parser.add_argument("--large", dest="divisors", action="store_const", const=[1], default=[10, 1], help="only that")
    parser.add_argument("--commit", help="measure its members, clients and operator, with this tree's packages")
    parser.add_argument("--network-disk", action="store_true", help=network_disk.REMARK)
    parser.add_argument("--no-rabbitmq", action="store_true")
    parser.add_argument("--is-prepared", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args(words)
    if unknown := [part for part in arguments.only if not any(part in each.name for each in FEATURES)]:
        parser.error(f"no row has {unknown[0]!r} in its name")
    return arguments


def prepare(arguments: argparse.Namespace, directory: Path) -> dict[str, str]:
    """Return the environment in which all processes use the chosen source and disk."""
    if arguments.commit:
        archive = subprocess.check_output(["git", "archive", arguments.commit, *SOURCES], cwd=ROOT, timeout=STEP_S)
        subprocess.run(["tar", "x"], cwd=directory, input=archive, check=True, timeout=STEP_S)
    sources = [str((directory if arguments.commit else ROOT) / each) for each in SOURCES]
    subprocess.run([sys.executable, "-m", "compileall", "-q", *sources], check=True, timeout=STEP_S)  # As installed.
    disk = {"LD_PRELOAD": str(network_disk.build_library(say))} if arguments.network_disk else {}
    return os.environ | disk | {"PYTHONPATH": os.pathsep.join(sources)}


def main() -> int:
    arguments = parse(sys.argv[1:])
    if arguments.is_prepared:
        structlog.configure(wrapper_class=structlog.make_filtering_bound_logger("error"))  # The operator's.
        asyncio.run(run(arguments))
        return 0
    with tempfile.TemporaryDirectory() as name:
        print(f"{arguments.commit or 'This tree'}, seed {arguments.seed}, medians of {arguments.runs} runs.")
        print(describe(Path(name)), network_disk.REMARK * arguments.network_disk, "\n", flush=True)
        again = [sys.executable, "-m", __package__, *sys.argv[1:], f"--seed={arguments.seed}", "--is-prepared"]
        return subprocess.call(again, env=prepare(arguments, Path(name)))


if __name__ == "__main__":
    sys.exit(main())
