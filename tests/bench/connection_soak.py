"""`make bench ONLY=soak-connections`: the memory of members with TLS, while connections come and go on every listener.

Bounded caches fill at first, so the slope is that of the second half. It fails after an error or an election.
"""

import argparse
import asyncio
import random
import re
import statistics
import tempfile
import time
from collections import Counter
from pathlib import Path

from tests.support.churn import ENDINGS, SILENT_ENDINGS, Churn, build_cluster, list_ports
from tests.support.cluster import STEADY, Cluster, Member

CONNECTIONS_PER_S = 10


def anonymous_mib(member: Member) -> float:
    assert member.process is not None
    return int(re.findall(r"RssAnon:\s+(\d+)", Path(f"/proc/{member.process.pid}/status").read_text())[0]) / 1024


async def read_term(cluster: Cluster) -> float:
    return max([(await cluster.metrics(each))["sybline_raft_term"] for each in cluster.members])


async def visit(churn: Churn, chance: random.Random, outcomes: Counter[str]) -> None:
    listener = chance.choice(list(churn.ports))
    ending = chance.choice(SILENT_ENDINGS if chance.random() < 0.05 else ENDINGS)
    is_busy = ending == "half-open" or chance.random() < 0.5  # An idle HTTP connection would stay for ten minutes.
    try:
        await churn.visit(listener, ending, is_busy=is_busy)
        outcomes["ok"] += 1
    except (AssertionError, OSError, EOFError) as error:
        print(f"{listener}, {ending}: {error!r}")
        outcomes["failed"] += 1


async def soak(cluster: Cluster, minutes: int, seed: int) -> bool:
    await cluster.start_and_wait()
    members, chance, outcomes = cluster.members.values(), random.Random(seed), Counter[str]()
    churns = [Churn(list_ports(each), cluster.trust) for each in members]
    term, began_s, samples = await read_term(cluster), time.monotonic(), []
    async with asyncio.TaskGroup() as visits:
        for minute in range(1, minutes + 1):
            for churn in churns:
                await churn.prepare()
            while time.monotonic() < began_s + 60 * minute:
                visits.create_task(visit(chance.choice(churns), chance, outcomes))
                await asyncio.sleep(1 / CONNECTIONS_PER_S)
            samples.append([round(anonymous_mib(each), 1) for each in members])
            print(f"minute {minute}: {samples[-1]} MiB after {outcomes.total()} connections", flush=True)
    for number, series in enumerate(zip(*samples[minutes // 2 - 1 :], strict=True), 1):
        print(
            f"member {number}: {60 * statistics.linear_regression(range(len(series)), series).slope:+.1f} MiB an hour"
        )
    elections = await read_term(cluster) - term
    print(f"seed {seed}: {outcomes.total()} connections, {outcomes['failed']} failed, {elections:g} elections")
    return not (elections or outcomes["failed"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=int, default=60)
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()
    if arguments.minutes < 2:
        parser.error("a slope needs at least 2 minutes")
    with tempfile.TemporaryDirectory() as directory, build_cluster(Path(directory), members=3, **STEADY) as cluster:
        raise SystemExit(0 if asyncio.run(soak(cluster, arguments.minutes, arguments.seed)) else 1)


if __name__ == "__main__":
    main()
