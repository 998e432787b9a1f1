"""Compares the CPU time per message of this tree, in the default virtual host and in another, with that of a commit.

    python -m tests.bench.peers.paired COMMIT [--seconds N] [--series N] [--expressions]
        [--queues N] [--prefetch N…] [--sequential] [--bulk | --latency] [--job-figures]

The three clusters run at the same time on one core, so that a change in that core's speed hits all of them. Each gets a
fleet that saturates it, on the other cores. A fixed rate tells nothing here: each cluster gets the same CPU time.
All have TLS, and the other virtual host has limits. With --bulk, two clusters compare their rates in the bulk rows.
With --latency, two clusters take short turns on all cores, under the whole fleet at the manual's fixed rates.
"""

import argparse
import asyncio
import os
import sys
import tempfile
from collections import defaultdict
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import ExitStack, aclosing
from itertools import product
from pathlib import Path
from statistics import median
from typing import Any

from sybline.cli.arguments import integer_parser, seconds
from sybline.service.call import VHOST_KEY
from sybline.v1 import accounts_pb2, accounts_pb2_grpc, vhosts_pb2, vhosts_pb2_grpc
from tests.bench.peers import fleet
from tests.bench.peers.__main__ import SERIES_MAX, commit, prepare_process, say
from tests.bench.peers.brokers import PREFETCH, Broker
from tests.bench.peers.plans import BULK_ROWS
from tests.bench.peers.scenarios import IN_GO, Setup, tell
from tests.bench.peers.sybline import Sybline, SyblineMembers
from tests.bench.report import Report
from tests.support import installing
from tests.support.filter_model import call_as

VHOST = "bench/other"
OLD, DEFAULT, OTHER = SIDES = ("commit", "default vhost", "other vhost")
CONSUMERS = 15
FLEET = ("-publishers=60", f"-consumers={CONSUMERS}")  # Three of these are about one usual fleet.
# Narrow ones, because `.*` needs no search. They match the fleet's queues and exchanges.
EXPRESSIONS = {"configure": r"^\w+-\d+-\d+$", "write": r"^amq\.(default|fanout)$", "read": r"^(?!amq\.).*-\d+$"}
CALL_S = 30.0
QUEUES_MAX = 50
RATES = (100, 1_000)
TURNS = ((OLD, DEFAULT), (DEFAULT, OLD))  # A steady drift of the machine's speed cancels out.
Figures = Mapping[str, Mapping[str, float]]  # of one run, by side


async def _create_vhost(members: SyblineMembers) -> None:
    async with await members.client() as client:
        request = vhosts_pb2.PutVhostRequest(name=VHOST, limits={"max_bytes": 1 << 40, "max_share": 50})
        await vhosts_pb2_grpc.VhostsStub(client.channel).PutVhost(request, metadata=client.metadata, timeout=CALL_S)


async def _use_expressions(members: SyblineMembers, vhost: str) -> None:
    """Let the fleet log in as a user that has no role, but RabbitMQ's permissions."""
    members.user = "fleet"
    async with await members.client() as client:
        accounts = accounts_pb2_grpc.AccountsStub(client.channel)
        user = accounts_pb2.CreateUserRequest(username=members.user, password=members.password)
        await accounts.CreateUser(user, metadata=client.metadata, timeout=CALL_S)
        request = accounts_pb2.SetPermissionsRequest(username=members.user, permissions=EXPRESSIONS)
        await accounts.SetPermissions(request, metadata=(*client.metadata, (VHOST_KEY, vhost)), timeout=CALL_S)


async def _count_jobs(members: SyblineMembers, queues: int) -> None:
    async with await members.client() as client:
        for number in range(queues):
            await call_as(client, "ConfigureQueue", name=f"flow-{queues}-{number}", options={"job_figures": "always"})


async def _check_vhost_was_used(members: SyblineMembers) -> None:
    async with await members.client() as client:
        listed = await vhosts_pb2_grpc.VhostsStub(client.channel).ListVhosts(
            vhosts_pb2.ListVhostsRequest(), metadata=client.metadata, timeout=CALL_S
        )
    if (used := [vhost.name for vhost in listed.vhosts if vhost.queues]) != [VHOST]:
        raise RuntimeError(f"the fleet's queues are in {used}, not in {VHOST!r}")


async def _run_all(brokers: Mapping[str, Broker], setup: Setup, run_s: float, flags: Sequence[str]) -> Figures:
    async with asyncio.TaskGroup() as tasks:
        runs = {
            side: tasks.create_task(
                fleet.run_flow(broker, setup, run_s, *FLEET, *flags, f"-vhost={VHOST if side == OTHER else ''}")
            )
            for side, broker in brokers.items()
        }
    figures = {side: runs[side].result() for side in SIDES}
    tell(", ".join(f"{side}: {each['members_us']:.0f} µs at {each['per_s']:.0f}/s" for side, each in figures.items()))
    return figures


async def _clusters(
    arguments: argparse.Namespace, setup: Setup, sides: Sequence[str]
) -> AsyncGenerator[tuple[str, dict[str, Any]]]:
    """Yield each protocol with new clusters of all sides, once for each series."""
    # A commit runs on this machine's Python. Another build of Python for this tree would distort the ratios.
    python, cores = Path(sys.executable), sorted(os.sched_getaffinity(0))
    installing.install_python_clients(tell)
    from tests.bench.peers.sybline_amqp import SyblineAmqp

    member_cores, client_cores = (cores, cores) if arguments.latency else (cores[:1], cores[1:] or cores)
    for series in range(arguments.series):
        first = series % len(sides)  # so that no side always starts first
        for protocol, make in (("gRPC", Sybline), ("AMQP", SyblineAmqp)):
            order = (*sides[first:], *sides[:first])
            brokers = {side: make(python, arguments.commit if side == OLD else None) for side in order}
            with ExitStack() as stack:
                os.sched_setaffinity(0, member_cores)  # Child processes inherit it.
                for broker in brokers.values():
                    data = stack.enter_context(tempfile.TemporaryDirectory(dir=setup.directory))
                    stack.callback(broker.stop)
                    await broker.start(Path(data), setup.tls)
                os.sched_setaffinity(0, client_cores)
                tell(f"series {series + 1}: {protocol}")
                yield protocol, brokers


async def measure(arguments: argparse.Namespace, setup: Setup) -> dict[str, list[Figures]]:
    """Return the fleet's runs of each protocol."""
    assert setup.seconds is not None
    results = defaultdict(list)
    spread = f"-queues={arguments.queues}", f"-consumers={max(CONSUMERS, arguments.queues)}"
    loads = {f"prefetch {each}": (*spread, f"-prefetch={each}") for each in arguments.prefetch}
    if arguments.job_figures:
        loads = {title: (*flags, "-job=shop.tasks.send_invoice") for title, flags in loads.items()}
    if arguments.sequential:
        loads["sequential publishes"] = fleet.SEQUENTIAL
    async with aclosing(_clusters(arguments, setup, SIDES)) as clusters:
        async for protocol, brokers in clusters:
            await _create_vhost(brokers[OTHER])
            if arguments.expressions:
                await _use_expressions(brokers[DEFAULT], "/")
                await _use_expressions(brokers[OTHER], VHOST)
            # The first fleet of the newest cluster starts late, and would have the machine to itself at the end.
            await _run_all(brokers, setup, 1.0, next(iter(loads.values())))
            if arguments.job_figures:
                await _count_jobs(brokers[DEFAULT], arguments.queues)
            for title, flags in loads.items():
                results[f"{protocol}, {title}"].append(await _run_all(brokers, setup, setup.seconds, flags))
            await _check_vhost_was_used(brokers[OTHER])
    return results


async def compare_bulk(arguments: argparse.Namespace, setup: Setup, report: Report) -> None:
    """Write this tree's rate divided by the commit's in the same run, for each bulk row."""
    ratios = defaultdict(list)
    async with aclosing(_clusters(arguments, setup, (OLD, DEFAULT))) as clusters:
        async for protocol, brokers in clusters:
            scenarios = [each for each in IN_GO if each.name in BULK_ROWS]
            # A first login can be late, and the other cluster would have the core to itself meanwhile.
            await asyncio.gather(*(scenarios[0].measure(each, setup) for each in brokers.values()))
            for scenario in scenarios:
                async with asyncio.TaskGroup() as tasks:
                    runs = {side: tasks.create_task(scenario.measure(each, setup)) for side, each in brokers.items()}
                for row, rate in runs[DEFAULT].result().items():
                    ratios[protocol, row.title].append(rate / runs[OLD].result()[row])
    _write_ratios(report, ratios)


async def compare_latency(arguments: argparse.Namespace, setup: Setup, report: Report) -> None:
    """Write the commit's latency and CPU time divided by this tree's in the adjacent turn: above 1 is faster."""
    ratios = defaultdict(list)
    async with aclosing(_clusters(arguments, setup, (OLD, DEFAULT))) as clusters:
        async for protocol, brokers in clusters:
            await asyncio.gather(*(fleet.run_flow(each, setup, 1.0, *FLEET) for each in brokers.values()))  # Warm up.
            for rate, turns in product(RATES, TURNS):
                runs = {
                    side: await fleet.run_flow(brokers[side], setup, setup.seconds, f"-rate={rate}") for side in turns
                }
                for name in ("received_p50_ms", "received_p99_ms", "members_us"):
                    tell(f"{rate}/s, {name}: {OLD} {runs[OLD][name]:.1f}, this tree {runs[DEFAULT][name]:.1f}")
                    ratios[protocol, f"{rate:,}/s offered, {name}"].append(runs[OLD][name] / runs[DEFAULT][name])
    _write_ratios(report, ratios)


def _write_ratios(report: Report, ratios: Mapping[tuple[str, str], Sequence[float]]) -> None:
    report.table("", "", "ratio")
    for titles, values in ratios.items():
        report.row(*titles, _with_range(values))


def _with_range(ratios: Sequence[float]) -> str:
    return f"{median(ratios):.3f} ({min(ratios):.2f}\N{EN DASH}{max(ratios):.2f})"


def write(report: Report, results: Mapping[str, Sequence[Figures]]) -> None:
    """Write the median CPU times, and the commit's time divided by this tree's in the same run: above 1 is faster."""
    report.table("", *(f"{side}, µs" for side in SIDES), *(f"ratio, {side}" for side in SIDES[1:]), "members' cores")
    for title, runs in results.items():
        costs = [f"{median(run[side]['members_us'] for run in runs):,.0f}" for side in SIDES]
        ratios = [sorted(run[OLD]["members_us"] / run[side]["members_us"] for run in runs) for side in SIDES[1:]]
        cores = median(sum(each["members_us"] * each["per_s"] for each in run.values()) / 1e6 for run in runs)
        report.row(title, *costs, *map(_with_range, ratios), f"{cores:.2f}")


def main() -> int:
    """Parse, measure, and return the exit status."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.bench.peers.paired", description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("commit", type=commit)
    parser.add_argument("--seconds", type=seconds, help="of each run (default: 10, or 2 with --bulk and --latency)")
    parser.add_argument("--series", type=integer_parser(1, SERIES_MAX), default=6, help="new clusters (default: 6)")
    parser.add_argument("--expressions", action="store_true", help="this tree's user has RabbitMQ's permissions")
    parser.add_argument("--queues", type=integer_parser(1, QUEUES_MAX), default=1, help="of the fleet (default: 1)")
    parser.add_argument(
        "--prefetch", type=integer_parser(1, PREFETCH), nargs="+", default=[10], help="of the fleet (default: 10)"
    )
    parser.add_argument("--sequential", action="store_true", help="also measure one publish at a time")
    parser.add_argument("--job-figures", action="store_true", help="turn them on in this tree's default vhost")
    rows = parser.add_mutually_exclusive_group()
    rows.add_argument("--bulk", action="store_true", help="measure the bulk rows instead of the fleet")
    rows.add_argument("--latency", action="store_true", help="measure the fleet's rows with a fixed rate instead")
    arguments = parser.parse_args()
    prepare_process()
    with tempfile.TemporaryDirectory(prefix="sybline-bench-") as directory:
        each_s = arguments.seconds or (2.0 if arguments.bulk or arguments.latency else 10.0)
        setup = Setup(Path(directory), installing.build_go_programs(tell), each_s)
        if arguments.bulk:
            asyncio.run(compare_bulk(arguments, setup, Report(say)))
        elif arguments.latency:
            asyncio.run(compare_latency(arguments, setup, Report(say)))
        else:
            write(Report(say), asyncio.run(measure(arguments, setup)))
    return 0


if __name__ == "__main__":
    sys.exit(main())
