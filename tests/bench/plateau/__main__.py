"""`make bench ONLY=plateau`: the memory of three members while all their caches and tables are filled.

Each round replaces contents, and writes enough log for a compaction. The leader serves all clients, so it is the worst
case. The run fails if a table is not filled, the memory still grows, or a member raises an alarm or
could not clear one.

The keyed publishes take most of two slow cores. So they start after a warm-up, and the rounds are judged from the
time that their first keys expire.
"""

import argparse
import asyncio
import contextlib
import itertools
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Final, NamedTuple

import sybline
from sybline import limits
from tests.bench.plateau import declarations, keyed, messages, probe, residents, visitors
from tests.bench.plateau.levels import Levels
from tests.support.client import Client
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT, Cluster, Member
from tests.support.issuer import Issuer
from tests.support.redis_server import RedisServer

FULL_LIMIT_MIB: Final = 1_024  # From here on, every cache has its full size.
SINGLES_PER_MIB: Final = 3  # Of the limit. Two rounds of entries with one message fill the caches of streams and scans.
WARM_UP_S: Final = 480.0  # In it, the first rows expire in the other tables, and the heap fragments.
KEY_LIFETIME_S: Final = limits.IDEMPOTENCY_WINDOW_MS / 1000
JUDGED_ROUNDS_MIN: Final = 6  # A slow machine takes longer, and is not judged by less.
GROWTH_MIB_MAX: Final = 3
COMPACTIONS_MIN: Final = 3
FULL_SHARE: Final = 0.9  # The log tail evicts whole entries, of up to 8% of its size.
STEP_S: Final = 900.0
SETTINGS: Final = {
    "ELECTION_TIMEOUT": "10",
    "SNAPSHOT_THRESHOLD": "500",
    "TOKEN_DURATION": "60",  # Idle sessions and logouts then expire after six minutes.
    "PYTHONPATH": str(ROOT),
}


class Round(NamedTuple):
    used_mib: list[float]  # By member.
    unfilled: list[str]
    compactions: int


def list_unfilled(levels: Levels) -> list[str]:
    shares = {name: size / visitors.HELD.get(name, bound) for name, (size, bound) in levels.items()}
    return [f"{name} {share:.0%}" for name, share in shares.items() if share < FULL_SHARE]


def judge(cluster: Cluster, judged: list[Round], limit_mib: int) -> list[str]:
    findings = []
    if 2 * sum(bool(each.unfilled) for each in judged) > len(judged):  # Rows may expire just after a round's refill.
        findings.append("in most rounds, a table was not filled")
    if (compactions := judged[-1].compactions - judged[0].compactions) < COMPACTIONS_MIN:
        findings.append(f"only {compactions} compactions")
    clears_mib = limit_mib * limits.MEMORY_HIGH_MARK_RATIO_DEFAULT * limits.MEMORY_RECOVERED_FACTOR
    for member, used in zip(
        cluster.members.values(), zip(*(each.used_mib for each in judged), strict=True), strict=True
    ):
        if (growth := max(used[len(used) // 2 :]) - max(used[: len(used) // 2])) > GROWTH_MIB_MAX:
            findings.append(f"member {member.id} grew by {growth:.1f} MiB")
        if max(used) >= clears_mib:
            findings.append(f"member {member.id} used {max(used):.1f} MiB, and an alarm clears at {clears_mib:.1f}")
        if "resource_short" in member.log_text():
            findings.append(f"member {member.id} raised an alarm")
    return findings


@contextlib.asynccontextmanager
async def loading(member: Member, issuer: Issuer, limit_mib: int) -> AsyncIterator[Callable[[], Awaitable[Levels]]]:
    """Connect the clients, and yield a function that runs a round and returns the levels after it."""
    async with contextlib.AsyncExitStack() as stack:
        enter = stack.enter_async_context
        broker = await enter(sybline.connect(member.address, username=ADMIN, password=ADMIN_PASSWORD))
        load, queues = messages.Messages(member, broker), declarations.Declarations(member, broker)
        guests = visitors.Visitors(await enter(Client(member.address)), broker, issuer)
        await queues.run_round(declarations.CACHED_MAX)  # Later, each of its policies is matched with all queues.
        await load.declare()
        await guests.declare()
        await residents.move_in(member, broker, stack)
        tasks = await enter(asyncio.TaskGroup())
        for queue in messages.CONSUMED:
            stack.callback(tasks.create_task(load.consume(queue)).cancel)
        numbers = itertools.count()

        async def run_round() -> Levels:
            producers = limits.PRODUCERS_MAX // (4 if next(numbers) else 1)
            async with asyncio.timeout(STEP_S):
                await asyncio.gather(  # These mostly wait for commits, so they take far longer in turn.
                    queues.run_round(declarations.CACHED_MAX // 16),
                    load.send_jobs(producers),
                    load.send_bulk(),
                    load.send_singles(SINGLES_PER_MIB * min(limit_mib, FULL_LIMIT_MIB)),
                )
                await guests.top_up(await probe.read_levels(member))
                levels = await probe.read_levels(member, after_filling=True)
                await guests.send_wrong_passwords()
            return levels

        yield run_round


async def measure(cluster: Cluster, issuer: Issuer, limit_mib: int, judged_s: float) -> list[str]:
    """Print a row for each round, and return the findings."""
    began_s = time.monotonic()
    leader = await cluster.start_and_wait()
    members = cluster.members.values()
    print(f"Member {leader} leads.\n")
    titles = ["second", "phase", "checkpoints", "rewritten files"]
    titles += [f"member {each.id}, MiB (peak)" for each in members]
    print("|", " | ".join(titles), "| not filled |\n" + "| --- " * (len(titles) + 1) + "|", flush=True)
    for member in members:  # The caches of followers would otherwise fill during the whole run.
        await probe.read_levels(member, after_filling=True)
    peaks_mib = dict[int, float]()
    watching = asyncio.create_task(probe.watch_peaks(cluster, peaks_mib))

    async def run_phase(phase: str, until_s: float, rounds_min: int = 1) -> list[Round]:
        rounds = list[Round]()
        while time.monotonic() < until_s or len(rounds) < rounds_min:
            unfilled = list_unfilled(await run_round())
            used_mib = await asyncio.gather(*map(probe.measure_lasting_mib, members))
            metrics = await cluster.metrics(leader)
            counts = int(metrics["sybline_checkpoint_seconds_count"]), int(metrics["sybline_log_rewrites_total"])
            rounds.append(Round(used_mib, unfilled, min(counts)))
            cells = [f"{now:.1f} ({peak:.0f})" for now, peak in zip(used_mib, peaks_mib.values(), strict=True)]
            row = round(time.monotonic() - began_s), phase, *counts, *cells, ", ".join(unfilled)
            print("|", " | ".join(map(str, row)), "|", flush=True)
        return rounds

    async with loading(cluster[leader], issuer, limit_mib) as run_round:
        await run_phase("warm-up", began_s + WARM_UP_S)
        async with keyed.running(cluster[leader].address):
            filled_s = time.monotonic() + KEY_LIFETIME_S
            await run_phase("keys fill", filled_s)
            judged = await run_phase("judged", filled_s + judged_s, JUDGED_ROUNDS_MIN)
    watching.cancel()
    return judge(cluster, judged, limit_mib)


def start_redis(folder: Path, stack: contextlib.ExitStack) -> dict[str, str]:
    """Start Redis, and return the members' settings for it."""
    stack.callback((redis := RedisServer(folder)).stop)
    store = {"SYBLINE_SESSIONS__STORE": "redis", "SYBLINE_SESSIONS__REALM": "plateau"}
    return store | {"REDIS_IP": f"redis://127.0.0.1:{redis.start().port}"}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--limit", type=int, default=256, help="of each member's memory, in MiB")
    parser.add_argument("--minutes", type=int, default=12, help="for which the rounds are judged")
    parser.add_argument("--redis", action="store_true", help="add sessions in Redis and their logouts; beyond 256 MiB")
    arguments = parser.parse_args()
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        issuer = stack.enter_context(Issuer(folder / "issuer"))
        logins = issuer.environment() | (start_redis(folder / "redis", stack) if arguments.redis else {})
        groups = stack.enter_context(contextlib.ExitStack())  # They are removed after their members have ended.
        cluster = stack.enter_context(Cluster(folder, settings=SETTINGS | logins, amqp=True, management=True))
        ways = {probe.limit_memory(each, arguments.limit * limits.MIB, groups) for each in cluster.members.values()}
        print(f"A limit of {arguments.limit} MiB through {' or '.join(ways)}, with Python {sys.version.split()[0]}")
        try:
            findings = asyncio.run(measure(cluster, issuer, arguments.limit, 60 * arguments.minutes))
        except BaseException:  # The logs are deleted with the folder.
            print(cluster.log_tails())
            raise
    print(
        "\n"
        + ("\n".join(findings) or "All tables were filled, the memory was flat, and no alarm was raised or could last.")
    )
    return bool(findings)


if __name__ == "__main__":
    sys.exit(main())
