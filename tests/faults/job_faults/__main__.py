"""`make test SUITE=chaos-jobs`: a Django application with Celery, dramatiq or taskiq, on members that fail."""

import argparse
import asyncio
import random
import shutil
import signal
import sys
import tempfile
import time
from dataclasses import replace
from pathlib import Path

from tests.faults.job_faults.plan import LONG, ON_REQUEST, SHORT, Plan, plan_of, with_results_in_cluster
from tests.faults.job_faults.run import Outcome, run_plan
from tests.support.cluster import started_by_forks

_SHOWN_MAX = 25


def _run(plan: Plan, release: str, slack_s: float) -> Outcome:
    directory, began_s = Path(tempfile.mkdtemp(prefix=f"sybline-jobs-{plan.seed}-")), time.monotonic()
    print(f"{plan}; a failure leaves its logs in {directory}", flush=True)
    try:
        outcome = asyncio.run(run_plan(plan, directory, release=release, slack_s=slack_s))
    except (AssertionError, RuntimeError) as error:
        outcome = Outcome([str(error)], {}, "aborted")
    for text in outcome.violations[:_SHOWN_MAX]:
        print(f"  VIOLATION {text}")
    print(f"  {len(outcome.violations)} violations; {outcome.summary}; {time.monotonic() - began_s:.0f} s", flush=True)
    if not outcome.violations:
        shutil.rmtree(directory)
    return outcome


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000), help="the first seed")
    parser.add_argument("--seeds", type=int, default=1, help="the number of seeds")
    parser.add_argument("--release", default="", help="the commit of the members")
    parser.add_argument("--faults", nargs="+", choices=LONG + SHORT, help="in place of those of the seed")
    parser.add_argument("--framework", default="", choices=ON_REQUEST, help="in place of that of the seed")
    parser.add_argument("--backend", choices=["sybline"], help="in place of that of the seed")
    parser.add_argument("--slack", type=float, default=3, help="seconds that are added to each stated time")
    options = parser.parse_args()
    if options.seeds < 1:
        parser.error("--seeds must be at least 1")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    outcomes = {}
    with started_by_forks():
        for seed in range(options.seed, options.seed + options.seeds):
            plan = plan_of(seed, options.framework)
            plan = with_results_in_cluster(plan) if options.backend else plan
            chosen = replace(plan, faults=tuple(options.faults or plan.faults))
            outcomes[plan.seed] = _run(chosen, options.release, options.slack)
    print("The longest call for each fault:")
    for fault, took_s in dict(
        sorted(row for each in outcomes.values() for row in each.longest_calls_s.items())
    ).items():
        print(f"  {fault:36}{took_s:6.1f} s")
    failed = [seed for seed, outcome in outcomes.items() if outcome.violations]
    print(f"FAILED with the seeds {failed}" if failed else "All seeds passed.")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
