"""`make test SUITE=chaos`: real members under SIGKILL, SIGSTOP and partitions, with the checker.

    python -m tests.faults.chaos [--fleet | --features | --amqp | --conservation | --streams | --damages N
                                  | --operations]
        [--power-loss] [--rounds full|quick|leaders|N] [--seed S] [--directory DIR]

N is the number of kills; the other faults follow in the proportion of the full run. `leaders` kills the leader 20
times, and does nothing else. With power loss (`make test SUITE=power`) there are kills only, every second one of all
members, and what was not synced is lost. The seed fixes the faults and their order, not the moments: processes are
real. Exit status 1: something forbidden was found, or the run did too little to count. With `--fleet`, the load is
about 200 pods of three users, each with its own connection and one message at a time. With `--features`, it uses all
delivery features at once and has a checker of its own; its full run has ten rounds. With `--amqp`, the clients speak
AMQP, and the full run has 18 rounds. With `--conservation`, clients use random options under the conservation checker,
for nine rounds. A run without any flag ends with that one. A run with power loss ends with `catch_up.py`. With
`--streams`, clients publish to streams and read them. With `--damages`, members with small files suffer outages,
stalls, hung disks and that many damaged files, and the README's guarantees are checked. A run without any flag begins
with 40 of them, and goes on with what `--operations` runs alone: alarms on one member, and rollbacks of all disks
beside scheduled backups.
"""

import argparse
import asyncio
import secrets
import sys
import tempfile
import time
from dataclasses import replace
from pathlib import Path

from tests.faults.chaos import amqp_run, catch_up, conservation, features, retention
from tests.faults.chaos.alarms import run_alarms
from tests.faults.chaos.fleet import FLEET_LOAD, FleetSize
from tests.faults.chaos.guarantees.run import FAULTS, QUICK_FAULTS, run_guarantees
from tests.faults.chaos.rollbacks import run_rollbacks
from tests.faults.chaos.rounds import LEADERS, POWER, POWER_QUICK, QUICK, Plan
from tests.faults.chaos.run import run_chaos
from tests.support.cluster import started_by_forks


def plan_of(text: str, *, power_loss: bool) -> Plan:
    """Return the plan that `--rounds` names."""
    if text == "full":
        return POWER if power_loss else Plan()
    if text == "quick":
        return POWER_QUICK if power_loss else QUICK
    if text == "leaders":
        return LEADERS
    kills = int(text)
    if power_loss:
        return replace(POWER, kills=kills // 2, kills_of_all=kills - kills // 2)
    share = -(-kills // 6)
    return Plan(kills=kills, pauses=share, kills_of_all=share, restarts=share, partitions=share)


def main() -> int:
    """Run, print, and return the exit status."""
    parser = argparse.ArgumentParser(prog="python -m tests.faults.chaos", description=__doc__)
    parser.add_argument("--fleet", action="store_true", help="the load of many pods")
    parser.add_argument("--features", action="store_true", help="a load with all delivery features")
    parser.add_argument("--amqp", action="store_true", help="a load of AMQP clients")
    parser.add_argument("--conservation", action="store_true", help="only the load with random options")
    parser.add_argument("--streams", action="store_true", help="publishers and readers of streams")
    parser.add_argument("--damages", type=int, metavar="N", help="only the check of the guarantees, with N damages")
    parser.add_argument("--operations", action="store_true", help="only alarms, and rollbacks beside backups")
    parser.add_argument("--power-loss", action="store_true", help="who is killed loses its power")
    parser.add_argument("--rounds", default="full", help="full, quick, leaders or N kills")
    parser.add_argument("--seed", type=int, default=secrets.randbelow(1_000_000))
    parser.add_argument("--directory", type=Path, help="keep data and logs here")
    arguments = parser.parse_args()
    plan = plan_of(arguments.rounds, power_loss=arguments.power_loss)
    if arguments.features and (arguments.fleet or arguments.power_loss):
        parser.error("--features cannot be combined with --fleet or --power-loss")
    if arguments.amqp and (arguments.fleet or arguments.features or arguments.power_loss):
        parser.error("--amqp cannot be combined with --fleet, --features or --power-loss")
    has_other = arguments.fleet or arguments.features or arguments.amqp or arguments.power_loss
    if arguments.conservation and has_other:
        parser.error("--conservation cannot be combined with --fleet, --features, --amqp or --power-loss")
    if arguments.streams and (has_other or arguments.conservation):
        parser.error("--streams cannot be combined with another load or --power-loss")
    has_load = has_other or arguments.conservation or arguments.streams
    if arguments.damages is not None and (has_load or arguments.damages < 1):
        parser.error("--damages must be at least 1, and cannot be combined with another load or --power-loss")
    if arguments.operations and (has_load or arguments.damages):
        parser.error("--operations cannot be combined with another load, --damages or --power-loss")
    if arguments.fleet:
        plan = replace(plan, load=FLEET_LOAD, fleet=FleetSize())
    directory = arguments.directory or Path(tempfile.mkdtemp(prefix="sybline-chaos-"))
    print(f"seed {arguments.seed}, data and logs in {directory}", flush=True)
    began = time.monotonic()
    if not (has_load or arguments.operations):
        check_guarantees(arguments, directory / "guarantees")
    if not (has_load or arguments.damages):
        check_operations(arguments, directory.absolute())
    is_one_part = arguments.damages or arguments.operations
    is_good = arguments.conservation or is_one_part or run_chosen(arguments, plan, directory)
    if not (has_other or arguments.streams or is_one_part):
        plan = conservation.PLAN if arguments.rounds == "full" else plan
        outcome = asyncio.run(conservation.run_conservation(directory / "conservation", plan, arguments.seed))
        print(outcome.summary())
        is_good = is_good and outcome.is_clean
    if arguments.power_loss:
        asyncio.run(catch_up.run_catch_up(directory / "catch-up", arguments.seed, rounds=1 + plan.kills // 15))
    verdict = "clean" if is_good else "NOT CLEAN"
    print(f"{verdict}: seed {arguments.seed}, {time.monotonic() - began:.0f} s")
    return 0 if is_good else 1


def check_guarantees(arguments: argparse.Namespace, directory: Path) -> None:
    """Run outages and damages, and print the figures. A violation raises an error."""
    faults, damages = (QUICK_FAULTS, 8) if arguments.rounds == "quick" else (FAULTS, 40)
    with started_by_forks():
        run = run_guarantees(directory.absolute(), arguments.seed, damages=arguments.damages or damages, faults=faults)
        print(", ".join(f"{name} {count:,}" for name, count in sorted(asyncio.run(run).items())))


def check_operations(arguments: argparse.Namespace, directory: Path) -> None:
    """Run alarms and rollbacks, and print the figures. A violation raises an error."""
    seed, (alarms, rollbacks) = arguments.seed, (2, 1) if arguments.rounds == "quick" else (8, 4)
    with started_by_forks():
        done = asyncio.run(run_alarms(directory / "alarms", seed, rounds=alarms))
        for members in (3, 1):
            done += asyncio.run(
                run_rollbacks(directory / f"rollbacks-{members}", seed, members=members, rounds=rollbacks)
            )
    print(", ".join(f"{name} {count:,}" for name, count in sorted(done.items())))


def run_chosen(arguments: argparse.Namespace, plan: Plan, directory: Path) -> bool:
    """Run the load that the flags choose, print its figures, and return whether it was good."""
    if arguments.streams:
        plan = retention.PLAN if arguments.rounds == "full" else replace(plan, partitions=0)
        print(dict(asyncio.run(retention.run_retention(directory, plan, arguments.seed))))
        return True
    if arguments.features:
        plan = features.PLAN if arguments.rounds == "full" else plan
        outcome = asyncio.run(features.run_features(directory, plan, arguments.seed))
    elif arguments.amqp:
        plan = amqp_run.PLAN if arguments.rounds == "full" else plan
        outcome = asyncio.run(amqp_run.run_amqp(directory, plan, arguments.seed))
    else:
        outcome = asyncio.run(run_chaos(directory, plan, arguments.seed, power=arguments.power_loss))
    print(outcome.summary())
    # A member that reads its whole disk again after a power loss takes time from the others.
    return outcome.is_clean if arguments.power_loss or arguments.features or arguments.amqp else outcome.is_good


if __name__ == "__main__":
    sys.exit(main())
