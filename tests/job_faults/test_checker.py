"""The checker accepts a correct history, and names each way in which one can be wrong."""

import re
from dataclasses import replace

import pytest

from tests.job_faults.checker import HURRIED, History, Note, Period, check
from tests.job_faults.plan import LONG, SHORT, plan_of
from tests.support.repository import ROOT

BODY = "joined-web1-0"
PARTS = [f"{BODY}/{number}" for number in range(4)]
HANG, ALARM = Period("hang", False, 0, 40), Period("alarm", True, -20, 2)
GOOD = {
    "call": Note("call", BODY, "web1", 1),
    "return": Note("return", BODY, "web1", 14, [BODY]),
    **{each: Note("end", each, "worker1", 20) for each in PARTS},
    "start": Note("start", BODY, "worker1", 21, PARTS),
    "again": Note("start", BODY, "worker2", 22, PARTS, is_redelivered=True),
    "end": Note("end", BODY, "worker1", 23, "total"),
    "result": Note("result", BODY, "web1", 24, ("SUCCESS", "total")),
}
RAISED = {"event": "raise", "value": "OperationalError: timed out"}


def violations(key: str, changes: dict[str, object], period: Period = HANG) -> str:
    notes = GOOD | {key: replace(GOOD[key], **changes)}
    return "\n".join(check(History(notes.values(), 100), [period], set(), slack_s=1))


def test_correct_history_passes() -> None:
    assert violations("call", {}) == violations("return", RAISED, ALARM) == ""


@pytest.mark.parametrize(
    ("key", "changes", "expected"),
    [
        ("return", {"at_s": 18}, "web1 waited 17.0 s"),
        ("return", {"event": "none"}, "has not returned"),
        ("return", RAISED, "failed after 13.0 s"),
        ("call", {"process": HURRIED}, "despite its deadline"),
        ("again", {"at_s": 32}, "worker2 stood still"),
        ("again", {"is_redelivered": False}, "stored 2 times"),
        ("start", {"value": PARTS[:2] * 2}, "got the results of"),
        (PARTS[3], {"at_s": 22}, "before its parts"),
        ("end", {"event": "none"}, "neither run nor"),
        ("result", {"event": "none"}, "no final result"),
        ("result", {"value": ("SUCCESS", "other")}, "untrue result"),
        ("result", {"value": ("FAILURE", "ChordError")}, "untrue result"),
        ("result", {"value": ("REVOKED", "duplicate")}, "untrue result"),
    ],
)
def test_wrong_history_is_named(key: str, changes: dict[str, object], expected: str) -> None:
    assert expected in violations(key, changes)


def test_twenty_seeds_give_each_application_each_fault() -> None:
    met = {(plan.framework, plan.backend, fault) for plan in map(plan_of, range(1, 21)) for fault in plan.faults}
    assert len(met) == 4 * len(LONG + SHORT)


def test_manual_names_a_test_for_each_guarantee() -> None:
    def read_rows(page: str) -> dict[str, str]:
        table = (ROOT / page).read_text().split("| Guarantee |")[1].split("\n\n")[0]
        return dict(re.findall(r"^\| \[?(\w[\w ]*\w)[^|]*\|(.*)", table, re.MULTILINE))

    rows = read_rows("docs/internals/testing.md")
    assert list(rows) == list(read_rows("README.md"))
    for text in rows.values():
        assert {(ROOT / each).exists() for each in re.findall(r"`(tests/.*?)`", text)} == {True}, text
