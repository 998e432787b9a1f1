"""One chaos run: a cluster, its load, the rounds, the drain, the verdict."""

import random
import time
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from tests.faults.chaos.fleet import Fleet, running_fleet
from tests.faults.chaos.power import Power
from tests.faults.chaos.rounds import KILL, KILL_ALL, PARTITION, Chaos, Plan, Round
from tests.faults.chaos.streams import LEASE_S, StreamLoad, running_streams
from tests.support.checker import OK, RETURN, SETTLE, Report, check
from tests.support.cluster import Cluster
from tests.support.digests import digests_of
from tests.support.load import Load, running_load
from tests.support.waiting import WaitTimedOut, wait_for, wait_until

CONFIRMED_PER_ROUND_MIN = 50
FURTHER_LOSSES_MAX = 5  # of power, if the planned ones took nothing
FAILOVER_S_MAX = 1.0  # after SIGKILL of the leader, with the members' own timing
POWER_SETTINGS = {"SNAPSHOT_THRESHOLD": "500"}  # checkpoints happen all the time, not once in a run


@dataclass
class Outcome:
    """What a run found, and whether it did enough to count."""

    report: Report
    chaos: Chaos
    missing_activity: list[str]

    @property
    def is_clean(self) -> bool:
        """Return whether the run counts and found nothing."""
        return self.report.is_clean and not self.missing_activity

    @property
    def is_good(self) -> bool:
        """Return whether there was another leader in time after each kill, too; for a machine without other work."""
        return self.is_clean and not late_failovers(self.chaos.rounds)

    def summary(self) -> str:
        """Return the figures of the run."""
        lines = [str(self.report), f"leader changes {self.chaos.leader_changes}"]
        if (power := self.chaos.power) is not None:
            lines.append(f"power losses took writes of {power.lost_writes} files, {power.lost_names} names")
        for title, fault, is_silent in (
            ("killed leader", KILL, False),
            ("leader cut off, its connections closed", PARTITION, False),
            ("leader cut off in silence", PARTITION, True),
        ):
            gaps = sorted(
                each.gap_s
                for each in self.chaos.rounds
                if each.was_leader and (each.fault, each.is_silent) == (fault, is_silent)
            )
            if gaps:
                over = sum(1 for gap in gaps if gap > FAILOVER_S_MAX)
                lines.append(
                    f"{title}: longest gap between two OKs: median {gaps[len(gaps) // 2]:.2f} s, "
                    f"max {gaps[-1]:.2f} s, over {FAILOVER_S_MAX:g} s in {over} of {len(gaps)} rounds"
                )
        lines.append("client errors:")
        lines += [f"  {count:5} {text}" for text, count in self.chaos.load.refusals.most_common(15)]
        lines += [f"not enough activity: {text}" for text in self.missing_activity]
        lines += [f"late failover: {text}" for text in late_failovers(self.chaos.rounds)]
        return "\n".join(lines)


def late_failovers(rounds: list[Round]) -> list[str]:
    """Return the rounds that killed the leader and then had no OK for too long, with the time."""
    return [
        f"round {each.number}, {each.subject} killed: {each.gap_s:.2f} s between two OKs, "
        f"more than {FAILOVER_S_MAX:g} s"
        for each in rounds
        if each.fault == KILL and each.was_leader and each.gap_s > FAILOVER_S_MAX
    ]


async def run_chaos(directory: Path, plan: Plan, seed: int, *, power: bool = False) -> Outcome:
    """Run the plan on three new members in `directory`, print each round, and judge.

    `power`: whoever is killed loses what it had not synced.
    """
    rng = random.Random(seed)
    settings = {"NODE_TTL": f"{plan.load.lease_s:g}", **(POWER_SETTINGS if power else {})}
    with Cluster(directory, settings=settings) as cluster:
        disks = Power(cluster, rng) if power else None
        await cluster.start_and_wait()
        load = Load(cluster.addresses, plan.load, seed=seed)
        async with (
            running_load(load),
            running_fleet(load, plan.fleet) if plan.fleet else running_streams(load) as workers,
        ):
            chaos = Chaos(cluster, load, plan, rng, disks)
            try:
                await run_rounds(chaos, plan.faults(rng))
                if isinstance(workers, Fleet):
                    await workers.wait_all_served()
            except WaitTimedOut, AssertionError:
                print(cluster.log_tails(), flush=True)
                raise
            await wait_for(lambda: _has_done_enough(load, len(chaos.rounds)), what="enough work of clients", poll_s=0.5)
            report = await judge(cluster, load, workers)
    return Outcome(report, chaos, _missing_activity(report, chaos))


async def judge(cluster: Cluster, load: Load, workers: Fleet | StreamLoad) -> Report:
    """Stop the load, drain the queues, and check the history."""
    await load.stop_publishing()
    await load.stop()
    await workers.stop()
    await _leases_end(cluster)
    drained = await load.drain(quiet_s=1.0)  # nothing is leased any more
    return check(load.history, drained=drained, lease_s=load.settings.lease_s, digests=await digests_of(cluster))


def _has_done_enough(load: Load, rounds: int) -> bool:
    """Return whether the run will count. On a slow machine, clients do little during the rounds."""
    done = Counter(answer.kind for answer in load.history.answers if answer.outcome == OK)
    least = rounds * CONFIRMED_PER_ROUND_MIN
    return min(load.confirmed, done[SETTLE]) >= least and done[RETURN] >= rounds  # each of these comes again


async def _leases_end(cluster: Cluster) -> None:
    """Wait until no message is leased: those of streams that broke may be for LEASE_S, longer than a drain waits."""

    async def nothing_is_leased() -> bool:
        pages = [await cluster.metrics(member) for member in cluster.members]
        leased = [page[name] for page in pages for name in page if 'state="leased"' in name]
        return bool(leased) and not any(leased)

    await wait_until(nothing_is_leased, what="the ends of all leases", deadline_s=3 * LEASE_S, poll_s=0.2)


async def run_rounds(chaos: Chaos, faults: list[str]) -> None:
    """Carry out the faults one after the other, and print each round."""
    for fault in faults:
        if fault == PARTITION and chaos.cluster.network is None:
            await _move_behind_proxies(chaos.cluster)
        each = await chaos.run_round(fault)
        print(each.line(len(faults)), flush=True)
    for _ in range(FURTHER_LOSSES_MAX):
        if chaos.power is None or chaos.power.has_taken:
            break
        print((await chaos.run_round(KILL_ALL)).line(len(chaos.rounds)), flush=True)


async def _move_behind_proxies(cluster: Cluster) -> None:
    """Restart all members so that they reach each other through proxies; the load goes on."""
    began = time.monotonic()
    await cluster.stop_all()
    cluster.route_through_proxies()
    await cluster.start_and_wait()
    print(f"all members moved behind proxies in {time.monotonic() - began:.1f} s", flush=True)


def _missing_activity(report: Report, chaos: Chaos) -> list[str]:
    rounds = len(chaos.rounds)
    leaders_killed = sum(1 for r in chaos.rounds if r.fault == KILL and r.was_leader)
    wanted = {
        "confirmed": rounds * CONFIRMED_PER_ROUND_MIN,
        "settled": rounds * CONFIRMED_PER_ROUND_MIN,
        "returned": rounds,
        "redeliveries": rounds,
    }
    missing = [
        f"{name} {report.counts[name]} < {least}" for name, least in wanted.items() if report.counts[name] < least
    ]
    if chaos.power is not None and not chaos.power.has_taken:
        missing.append("no power loss took anything")
    if chaos.leader_changes < leaders_killed // 2:  # one that starts again in time may lead again
        missing.append(f"leader changes {chaos.leader_changes}, leaders killed {leaders_killed}")
    return missing
