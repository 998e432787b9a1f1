"""Which tests of a suite run, and the files that keep the last outcome of each test on each broker."""

from collections import Counter
from dataclasses import dataclass
from pathlib import Path

from _pytest.mark.expression import Expression  # not public, but -k must mean the same in all suites

from tests.interop.amqp_suites.brokers import BROKERS, BUILD
from tests.interop.amqp_suites.known_failures import reason_for

PASSED, FAILED, SKIPPED, KNOWN = "passed", "failed", "skipped", "known failure"
Outcomes = dict[str, str]  # by test id


@dataclass(frozen=True)
class Selection:
    """The tests to run."""

    expression: str = ""  # as for `pytest -k`
    ids: frozenset[str] | None = None  # None: all

    def includes(self, test: str) -> bool:
        if self.ids is not None and test not in self.ids:
            return False
        return not self.expression or Expression.compile(self.expression).evaluate(
            lambda word, **_: word.lower() in test.lower()
        )


def path_of(broker: str, suite: str) -> Path:
    return BUILD / "outcomes" / f"{broker}-{suite}.tsv"


def read(path: Path) -> Outcomes:
    """Return the outcomes in a file with the lines `outcome<tab>test`; none if it is missing."""
    lines = path.read_text().splitlines() if path.exists() else []
    return {test: outcome for outcome, test in (line.split("\t", 1) for line in lines)}


def failures(outcomes: Outcomes) -> list[str]:
    return sorted(test for test, outcome in outcomes.items() if outcome == FAILED)


def last_failures(suite: str) -> frozenset[str]:
    """Return the tests that failed unexpectedly in their last run on either broker."""
    return frozenset(test for broker in BROKERS for test in failures(read(path_of(broker, suite))))


def record(broker: str, suite: str, selection: Selection, outcomes: Outcomes) -> Outcomes:
    """Store the outcomes of a run, and return them with the known failures marked."""
    marked = {
        test: KNOWN if outcome == FAILED and reason_for(broker, suite, test) else outcome
        for test, outcome in outcomes.items()
    }
    path = path_of(broker, suite)
    earlier = {} if selection == Selection() else read(path)
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("".join(f"{outcome}\t{test}\n" for test, outcome in sorted((earlier | marked).items())))
    return marked


def counts(outcomes: Outcomes) -> str:
    return ", ".join(f"{count} {outcome}" for outcome, count in Counter(outcomes.values()).most_common()) or "no tests"
