"""Each guarantee of the README has an assertion, and each assertion finds a forged violation."""

import re
from dataclasses import replace

import pytest

from tests.faults.chaos.guarantees.checker import GUARANTEES, Evidence, Received, find_violations
from tests.support.cluster import ROOT

ONE, TWO = Received("q:1", "c", 0.0), Received("q:2", "c", 0.0)
AGAIN = replace(ONE, is_first=False)
LEASES = [replace(ONE, delivery_count=1), replace(AGAIN, consumer="other", delivery_count=2)]
READ = [Received("s:1", "r", 0.0, offset=0), Received("s:2", "r", 0.0, offset=1)]
CLEAN = Evidence(
    sent={"q:1", "q:2", "q:3", "s:1", "s:2"},
    confirmed={"q:1": 1.0, "q:2": 3.0, "s:1": 1.0, "s:2": 3.0},
    streamed={"s:1", "s:2"},
    received=[ONE, TWO, AGAIN, *READ],
    acks_sent={"q:1", "q:2"},
    acks_confirmed=[("q:1", 4.0)],
    last_readings={1: ["s:1", "s:2"]},
    declared={"q"},
    listed={"q"},
    outages=[("member 1 was killed", 3)],
    crashed_s=2.0,
    errors_at_limits=[("17", "the queue has 17 messages")],
)
FORGED = [
    ("Durability", {"received": [ONE]}),
    ("Durability", {"last_readings": {1: ["s:1", "s:2"], 2: ["s:1"]}}),
    ("Durability", {"received": [ONE, TWO, replace(AGAIN, subscribed_s=5.0)]}),
    ("Durability", {"listed": set()}),
    ("Durability", {"confirmed_by_one_disk": ["q:1"]}),
    ("Durability", {"nacks_confirmed": 2, "delayed": 1}),
    ("At least once", {"received": [*LEASES, TWO], "acked_by": {"q:1": "c"}}),
    ("At least once", {"received": [*LEASES, TWO, replace(AGAIN, delivery_count=2)]}),
    ("At least once", {"acks_sent": {"q:1"}}),
    ("At least once", {"acks_confirmed": [("q:1", 4.0), ("q:1", 4.5)]}),
    ("Fault tolerance", {"outages": [("member 1 was killed", 0)]}),
    ("Crash recovery", {"received": [TWO]}),
    ("Safe retries", {"received": [ONE, TWO, TWO]}),
    ("Safe retries", {"last_readings": {1: ["s:1", "s:1", "s:2"]}}),
    ("Ordering", {"received": [TWO, ONE]}),
    ("Bounded resources", {"errors_at_limits": [("17", "")]}),
    ("Bounded resources", {"errors_at_limits": [("17", "the queue is full")]}),
    ("No silent corruption", {"received": [ONE, replace(TWO, is_intact=False)]}),
    ("No silent corruption", {"received": [ONE, TWO, READ[1]]}),
    ("No silent corruption", {"received": [ONE, TWO, READ[0], Received("s:2", "other", 0.0, offset=0)]}),
    ("No silent corruption", {"unsound": ["member 1: a record is damaged"]}),
    ("No silent corruption", {"false_alarms": ["member 1: file_damaged"]}),
]


def test_each_readme_guarantee_has_a_checker_and_a_test_case_that_violates_it() -> None:
    table = (ROOT / "README.md").read_text(encoding="utf-8").split("## Guarantees")[1].split("\n## ")[0]
    rows = re.findall(r"^\| (\w[^|]*) \|", table, re.MULTILINE)[1:]
    assert set(rows) == set(GUARANTEES) == {name for name, _ in FORGED}


def test_redeliveries_and_loss_of_unconfirmed_messages_are_not_guarantee_violations() -> None:
    assert find_violations(CLEAN) == {}
    assert find_violations(replace(CLEAN, received=[*LEASES, TWO], acked_by={"q:1": "other"})) == {}


@pytest.mark.parametrize(("guarantee", "changes"), FORGED)
def test_injected_violation_is_detected(guarantee: str, changes: dict) -> None:
    assert guarantee in find_violations(replace(CLEAN, **changes))
