"""Runs test suites of AMQP clients, and real programs, against Sybline or RabbitMQ on loopback: `make test SUITE=amqp`.

The clients' suites are fetched into build/amqp-suites. There, outcomes/ has the last outcome of each test, and work/
the logs of the last run.
"""

import argparse
import secrets
import shutil
import signal
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from tests.interop.amqp_suites import brokers, go_suite, outcomes, python_suites
from tests.interop.amqp_suites.brokers import BROKERS, BUILD, Broker
from tests.interop.amqp_suites.differential import comparing
from tests.interop.amqp_suites.management import suite as management
from tests.interop.amqp_suites.migration import suite as migration
from tests.interop.amqp_suites.outcomes import Outcomes, Selection
from tests.interop.amqp_suites.permissions import suite as permissions
from tests.interop.amqp_suites.programs import suite as programs
from tests.interop.amqp_suites.queues import suite as queues
from tests.interop.amqp_suites.sequences import suite as sequences
from tests.interop.amqp_suites.streams import suite as streams
from tests.support import releases

SUITES: dict[str, Callable[[Broker, Path, Selection], Outcomes]] = {
    "differential": comparing.run,
    "py-amqp": python_suites.run_py_amqp,
    "go": go_suite.run,
    "kombu": python_suites.run_kombu,
    "aio-pika": python_suites.run_aio_pika,
    "programs": programs.run,
    "migration": migration.run,
}
# These suites also take a plan, and need one member.
RANDOM = {"sequences": sequences.run, "queues": queues.run, "permissions": permissions.run, "streams": streams.run}
MANAGEMENT = "management"  # This one also takes the seed.
NAMES = (*RANDOM, *SUITES, MANAGEMENT)


def run(arguments: argparse.Namespace, suite: str, selection: Selection) -> Outcomes:
    """Run a suite against a broker of its own, so that it meets nothing that another suite has left behind."""
    broker_name, start = arguments.broker, BROKERS[arguments.broker]
    if broker_name == "sybline":
        release = releases.installed(arguments.release) if arguments.release else releases.THIS
        start = partial(brokers.sybline, members=1 if suite in RANDOM else 3, program=release.program)
    plan = sequences.Plan(arguments.seed, arguments.sequences, arguments.seconds)
    seeded = {name: partial(each, plan) for name, each in RANDOM.items()}
    seeded[MANAGEMENT] = partial(management.run, arguments.seed)
    run_suite = seeded.get(suite) or SUITES[suite]
    print(f"=== {suite} on {broker_name}", flush=True)
    work_dir = BUILD / "work" / f"{broker_name}-{suite}"
    shutil.rmtree(work_dir, ignore_errors=True)
    work_dir.mkdir(parents=True)
    with start(work_dir / "broker", management=suite in (MANAGEMENT, "migration", *RANDOM)) as broker:
        return outcomes.record(broker_name, suite, selection, run_suite(broker, work_dir, selection))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("only", nargs="*", help=f"some of: {' '.join(NAMES)}")
    parser.add_argument("--broker", choices=BROKERS, default="sybline")
    parser.add_argument("-k", default="", metavar="EXPRESSION", help="only the tests that match, as in pytest")
    parser.add_argument("--failed", action="store_true", help="only the tests whose last run failed on either broker")
    parser.add_argument("--release", metavar="COMMIT", help="run Sybline from this commit")
    parser.add_argument(
        "--seed", type=int, default=secrets.randbelow(10**6), help="of the sequences and the random requests"
    )
    parser.add_argument("--sequences", type=int, default=200, metavar="COUNT")
    parser.add_argument("--seconds", type=float, help="begin no sequence after this time")
    arguments = parser.parse_intermixed_args()
    if unknown := set(arguments.only) - set(NAMES):
        parser.error(f"unknown: {' '.join(sorted(unknown))}; choose from: {' '.join(NAMES)}")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the brokers are stopped
    summary, failed, ran = [], 0, 0
    for suite in arguments.only or NAMES:
        selection = Selection(arguments.k, outcomes.last_failures(suite) if arguments.failed else None)
        if selection.ids is not None and not selection.ids:
            continue
        started = time.monotonic()
        results = run(arguments, suite, selection)
        summary.append(f"{suite}: {outcomes.counts(results)} in {time.monotonic() - started:.0f} s")
        summary += [f"  FAILED {test}" for test in outcomes.failures(results)]
        failed += len(outcomes.failures(results))
        ran += len(results)
    print(f"=== {arguments.broker}; each test's outcome is in {BUILD / 'outcomes'}", *summary, sep="\n")
    if not ran:
        print("no test was selected")
    return int(bool(failed or not ran))


if __name__ == "__main__":
    sys.exit(main())
