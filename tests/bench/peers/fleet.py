"""The load of a fleet: runs `go/fleet` against a broker, and reads what the members use in each of its phases."""

import asyncio
import json
import os
import signal
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import mean

from tests.bench.machine import resident_mib
from tests.bench.peers.brokers import MEMBERS, Broker
from tests.bench.peers.scenarios import Scenario, Setup, Values, tell
from tests.bench.peers.table import Row
from tests.support.processes import cpu_s

FLEET, COST, CONSUMERS = "Fleet", "Cost per message", "Many consumers"
CAPACITY, CONNECTIONS = "Capacity", "Cost of connections"  # of docs/sizing.md; only Sybline has them
ONE_QUEUE, MANY_QUEUES, UNARY = "1 queue", "20 queues", "1 queue, `SubmitMessage`"
FLOW_S = 3.0
IDLE_S = 10.0  # of each phase; longer than any interval of keepalives and lease renewals
RUN_S_MAX = 480.0  # besides the measured phases; the program's own timeouts are shorter
IDLE_CONSUMERS, FAILOVER_CONSUMERS = 10_000, 2_000
OnMark = Callable[[str], None] | None
SEQUENTIAL = ("-publishers=1", "-consumers=0")
WAITING = ("-queues=20", "-prefetch=1")


@dataclass(frozen=True)
class Mark:
    """The counters at the start of a phase."""

    at_s: float
    members_cpu_s: Sequence[float]  # the leader first
    client_cpu_s: float
    largest_mib: float
    log_index: float | None  # only Sybline has one log


async def command(broker: Broker, program: Path) -> list[str]:
    """Return the command that aims the load program at all members."""
    addresses = ",".join(member.address for member in await broker.members())
    login = [f"-user={broker.user}", f"-password={broker.password}"]
    return [str(program), f"-protocol={broker.protocol}", f"-addresses={addresses}", *login]


async def _run(
    broker: Broker, setup: Setup, seconds: float, *flags: str, on_mark: OnMark = None
) -> tuple[dict[str, float], dict[str, Mark]]:
    """Return the figures of the load program, and the counters at each of its marks.

    Raises:
        RuntimeError: the program failed; it has printed why.
    """
    pids = [member.pid for member in await broker.members()]
    arguments = [*await command(broker, setup.go_program("fleet")), f"-seconds={seconds}", *flags]
    load = await asyncio.create_subprocess_exec(
        *arguments, stdin=asyncio.subprocess.PIPE, stdout=asyncio.subprocess.PIPE
    )
    assert load.stdin is not None
    assert load.stdout is not None
    figures: dict[str, float] = {}
    marks: dict[str, Mark] = {}
    try:
        async with asyncio.timeout(RUN_S_MAX + 2 * seconds):
            async for line in load.stdout:
                if not line.startswith(b"mark "):
                    figures = json.loads(line)
                    continue
                name = line.split()[1].decode()
                if on_mark is not None:
                    on_mark(name)
                if name == "kill":
                    os.killpg(pids[0], signal.SIGKILL)
                    load.stdin.write(b"\n")
                elif "-scenario=failover" not in flags:
                    marks[name] = await _mark(broker, pids, load.pid)
            await load.wait()
    finally:
        if load.returncode is None:
            load.kill()
            await load.wait()
    if load.returncode:
        raise RuntimeError(f"the load program ended with code {load.returncode}")
    return figures, marks


async def _mark(broker: Broker, pids: Sequence[int], client: int) -> Mark:
    used = [cpu_s(pid) for pid in pids]
    return Mark(time.monotonic(), used, cpu_s(client), max(map(resident_mib, pids)), await broker.log_index())


def flow_figures(
    counted: Mapping[str, float], first: Mark, last: Mark, *, has_consumers: bool = True
) -> dict[str, float]:
    """Return the rate, the latencies and the costs of a message that is published, delivered and acked.

    Raises:
        RuntimeError: nothing was confirmed or received.
    """
    passed = [counted["confirmed"], counted["received"]] if has_consumers else [counted["confirmed"]]
    if not all(passed):
        raise RuntimeError(f"no message passed in {counted['seconds']:.1f} s")
    messages = mean(passed)
    used = [
        1e6 * (late - early) / messages for early, late in zip(first.members_cpu_s, last.members_cpu_s, strict=True)
    ]
    figures = {"per_s": messages / counted["seconds"]}
    figures |= {name: value for name, value in counted.items() if name.endswith("_ms")}
    figures |= {"members_us": sum(used), "leader_us": used[0], "follower_us": mean(used[1:])}
    figures |= {"client_us": 1e6 * (last.client_cpu_s - first.client_cpu_s) / messages, "mib": last.largest_mib}
    if first.log_index is not None and last.log_index is not None:
        figures["entries"] = (last.log_index - first.log_index) / messages
        figures["per_core_s"] = 1e6 / max(used)
    return figures


async def run_flow(
    broker: Broker, setup: Setup, seconds: float, *flags: str, on_mark: OnMark = None
) -> dict[str, float]:
    """Run publishers and consumers with TLS and these flags of the load program, and return `flow_figures`."""
    counted, marks = await _run(broker, setup, seconds, *flags, setup.tls_flag, on_mark=on_mark)
    return flow_figures(counted, marks["flow"], marks["end"], has_consumers="-consumers=0" not in flags)


def _scenario_values(broker: Broker, name: str, figures: Mapping[str, float], rows: Mapping[str, Row]) -> Values:
    """Print all figures of a run, and return those that have a row."""
    shown = (f"{key}={value:.{0 if value >= 100 else 2}f}" for key, value in figures.items())
    tell(f"{broker.title}, {name}: {' '.join(shown)}")
    return {row: figures[key] for key, row in rows.items() if key in figures}


def flow_rows(title: str, *, has_rate: bool = False) -> dict[str, Row]:
    """Return the rows of a flow, by the names of `flow_figures`."""
    if has_rate:
        rows = {f"received_{p}_ms": Row(f"{title}: publish to receive, {p}", "ms", FLEET) for p in ("p50", "p99")}
    else:
        rows = {"per_s": Row(title, "/s", FLEET), "per_core_s": Row(f"{title}: messages per core", "/s", CAPACITY)}
    rows["members_us"] = Row(f"{title}: CPU of all members", "µs", COST)
    rows["entries"] = Row(f"{title}: log entries", "", COST)
    return rows


def _flow(name: str, title: str, *flags: str, rate: int = 0) -> Scenario:
    rows = flow_rows(title, has_rate=rate > 0)

    async def measure(broker: Broker, setup: Setup) -> Values:
        figures = await run_flow(broker, setup, setup.seconds or FLOW_S, f"-rate={rate}", *flags)
        values = dict(_scenario_values(broker, name, figures, rows))
        if title == ONE_QUEUE and broker.kind == "peer":  # It has no other way to publish.
            values[flow_rows(UNARY)["per_s"]] = figures["per_s"]
        return values

    return Scenario(name, tuple(rows.values()), measure, has_tls=True)


def _idle(name: str, consumers: int) -> Scenario:
    rows = {"connect_s": Row(f"{consumers:,} consumers of one user, with TLS: connect and log in", "s", CONSUMERS)}
    for phase, text in (("wait", "while they wait"), ("hold", "while each holds a message")):
        rows[f"{phase}_entries"] = Row(f"… log entries per second {text}", "", CONSUMERS)
        rows[f"{phase}_cores"] = Row(f"… CPU of all members {text}", "cores", CONSUMERS)
    rows["mib_before"] = Row("… largest member before they connect", "MiB", CONSUMERS)
    rows["mib"] = Row("… largest member at the end", "MiB", CONSUMERS)
    rows["per_core"] = Row("connections of a member per core", "consumers", CONNECTIONS)
    rows["per_mib"] = Row("connections of a member per MiB", "consumers", CONNECTIONS)

    async def measure(broker: Broker, setup: Setup) -> Values:
        flags = ("-scenario=idle", f"-consumers={consumers}", *WAITING, setup.tls_flag)
        figures, marks = await _run(broker, setup, IDLE_S, *flags)
        for phase, following in (("wait", "serve"), ("hold", "end")):
            first, last = marks[phase], marks[following]
            seconds = last.at_s - first.at_s
            figures[f"{phase}_cores"] = (sum(last.members_cpu_s) - sum(first.members_cpu_s)) / seconds
            if first.log_index is not None and last.log_index is not None:
                figures[f"{phase}_entries"] = (last.log_index - first.log_index) / seconds
        figures |= {"mib_before": marks["connect"].largest_mib, "mib": marks["end"].largest_mib}
        if broker.kind == "ours":
            figures["per_core"] = consumers / figures["hold_cores"]
            figures["per_mib"] = consumers / MEMBERS / (figures["mib"] - figures["mib_before"])
        return _scenario_values(broker, name, figures, rows)

    return Scenario(name, tuple(rows.values()), measure, spoils_cluster=True, has_tls=True)


def _failover(name: str, consumers: int) -> Scenario:
    rows = {
        "served_s": Row(f"{consumers:,} consumers, one member killed: until all are served again", "s", CONSUMERS),
        "served": Row("… served within 90 s", "consumers", CONSUMERS),
    }

    async def measure(broker: Broker, setup: Setup) -> Values:
        figures, _ = await _run(broker, setup, 0, "-scenario=failover", f"-consumers={consumers}", *WAITING)
        return _scenario_values(broker, name, figures, rows)

    return Scenario(name, tuple(rows.values()), measure, spoils_cluster=True)


FLOWS = (
    _flow("fleet-1", ONE_QUEUE),
    _flow("fleet-1-prefetch-1", "1 queue, prefetch 1", "-prefetch=1"),
    _flow("fleet-1-unary", UNARY, "-unary"),
    _flow("rate-100", "100/s offered", rate=100),
    _flow("rate-1000", "1,000/s offered", rate=1_000),
    _flow("rate-2000", "2,000/s offered", rate=2_000),
    _flow("fleet-20", MANY_QUEUES, "-queues=20"),
    _flow("fleet-20-prefetch-1", "20 queues, prefetch 1", "-queues=20", "-prefetch=1"),
    _flow("fleet-20-unary", "20 queues, `SubmitMessage`", "-queues=20", "-unary"),
)
MANY_CONSUMERS = (_failover("failover", FAILOVER_CONSUMERS), _idle("consumers", IDLE_CONSUMERS))
