"""Plays random sequences on streams on RabbitMQ and on the broker under test, and compares the transcripts."""

import difflib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.interop.amqp_suites import brokers
from tests.interop.amqp_suites.brokers import Broker
from tests.interop.amqp_suites.differential.client import MISSING
from tests.interop.amqp_suites.outcomes import FAILED, PASSED, Outcomes, Selection
from tests.interop.amqp_suites.sequences.suite import NOT_REPEATED, Plan
from tests.interop.amqp_suites.streams.player import Player
from tests.interop.amqp_suites.streams.steps import Step, generate

_SHOWN_LINES = 12


def run(plan: Plan, broker: Broker, work_dir: Path, selection: Selection) -> Outcomes:
    print(f"SEED={plan.seed}", flush=True)
    outcomes: Outcomes = {}
    deliveries = 0
    with brokers.rabbitmq(work_dir / "reference") as reference:
        for number, name in plan.names():
            if not selection.includes(name):
                continue
            steps = generate(plan.seed, number)
            expected, difference = _compare(steps, reference, broker)
            deliveries += sum("basic.deliver" in each for each in expected)
            outcomes[name] = PASSED
            if difference:  # It fails only if it differs again, because RabbitMQ's processes race.
                outcomes[name] = FAILED if _compare(steps, reference, broker)[1] else NOT_REPEATED
                (work_dir / f"{name}.txt").write_text("\n".join([*expected, "", *difference, ""]))
                print(f"{name} {outcomes[name]}:", *difference[:_SHOWN_LINES], sep="\n", flush=True)
    print(f"{deliveries} deliveries; differences have transcripts in {work_dir}")
    return outcomes


def _compare(steps: list[Step], reference: Broker, broker: Broker) -> tuple[list[str], list[str]]:
    """Return RabbitMQ's transcript, and how the other one differs."""
    with ThreadPoolExecutor() as threads:
        expected, found = threads.map(lambda each: Player(each.urls[0]).play(steps), (reference, broker))
    difference = list(difflib.unified_diff(expected, found, "RabbitMQ", broker.name, n=1, lineterm=""))
    return expected, difference or [each for each in found if MISSING in each]
