"""Random differential testing: plays the sequences of a seed on RabbitMQ and on the broker under test.

With RabbitMQ as the broker under test, a second node is the reference. That shows whether the check is deterministic.
"""

import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path

from tests.interop.amqp_suites import brokers
from tests.interop.amqp_suites.brokers import Broker
from tests.interop.amqp_suites.outcomes import FAILED, PASSED, Outcomes, Selection
from tests.interop.amqp_suites.sequences.endpoint import VHOSTS, Endpoint
from tests.interop.amqp_suites.sequences.machine import generate
from tests.interop.amqp_suites.sequences.playing import Result, play
from tests.interop.amqp_suites.sequences.steps import Step

AS_INTENDED = "ended at an intended difference"
NOT_REPEATED = "differed only once"
SHORTENED_MAX = 5  # Later failures of a run are reported as they are.
_REPLAY_PAUSES_S = (0.0, 0.02)  # The second lets all that a step has started come to an end.


@dataclass(frozen=True)
class Plan:
    """The sequences of a run."""

    seed: int
    count: int
    seconds: float | None = None  # No sequence begins later.

    def names(self) -> Iterator[tuple[int, str]]:
        end_s = time.monotonic() + (self.seconds or float("inf"))
        for number in range(self.count):
            if time.monotonic() < end_s:
                yield number, f"seed{self.seed}-{number:05}"


def run(plan: Plan, broker: Broker, work_dir: Path, selection: Selection) -> Outcomes:
    print(f"SEED={plan.seed}", flush=True)
    outcomes: Outcomes = {}
    rows: Counter[str] = Counter()
    steps_played = failures = 0
    with brokers.rabbitmq(work_dir / "reference", management=True) as reference:
        for each in (reference, broker):
            assert Endpoint(each, VHOSTS[1]).request("PUT", "vhosts", body={}) == HTTPStatus.CREATED
        for number, name in plan.names():
            if not selection.includes(name):
                continue
            steps, vhost = generate(plan.seed, number), VHOSTS[number % len(VHOSTS)]
            endpoints = Endpoint(reference, vhost), Endpoint(broker, vhost)
            try:
                result = play(steps, endpoints)
            except (OSError, ValueError, AssertionError) as error:  # The next one would meet what it has left.
                error.add_note(f"in the sequence {name}")
                raise
            steps_played += result.played
            rows.update(each.row for each in result.intended)
            outcomes[name] = judge(steps, result, endpoints)
            if outcomes[name] in (FAILED, NOT_REPEATED):
                (work_dir / f"{name}.txt").write_text("\n".join([*result.transcript, *result.difference, ""]))
            if outcomes[name] == FAILED:
                failures += 1
                _report(name, shorten(steps, result, endpoints) if failures <= SHORTENED_MAX else result)
    print(f"{steps_played} steps; intended differences: {dict(rows.most_common())}")
    print(f"differences have transcripts in {work_dir}; to play one again: SEED={plan.seed} N={plan.count} K=its name")
    return outcomes


def judge(steps: list[Step], result: Result, endpoints: tuple[Endpoint, Endpoint]) -> str:
    """Return the outcome of a sequence. It fails only if it differs again, because RabbitMQ's processes race."""
    if not result.has_failed:
        return AS_INTENDED if result.difference else PASSED
    replays = (play(steps[: result.played], endpoints, pause_s=each) for each in _REPLAY_PAUSES_S)
    return FAILED if all(each.has_failed for each in replays) else NOT_REPEATED


def shorten(steps: list[Step], result: Result, endpoints: tuple[Endpoint, Endpoint]) -> Result:
    """Leave out steps for as long as the brokers still differ after the same kind of step."""
    steps, size = steps[: result.played], 8
    while size:
        for end in range(len(steps), 0, -size):
            fewer = steps[: max(0, end - size)] + steps[end:]
            shorter = play(fewer, endpoints, settle_s=0.05)
            if shorter.has_failed and shorter.last_step.split()[1] == result.last_step.split()[1]:
                steps, result = fewer, shorter
        size //= 2
    return result


def _report(name: str, result: Result) -> None:
    print(f"--- {name}: - only RabbitMQ, + only the broker under test, ! its errors")
    print(*(f"> {each}" for each in result.steps), *result.difference, "", sep="\n", flush=True)
