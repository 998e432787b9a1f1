"""The checker accepts a correct history, and names each way in which one can be wrong."""

import math
import re
from dataclasses import replace

import pytest

from tests.faults.job_faults.checker import HURRIED, History, Note, Period, check
from tests.faults.job_faults.plan import LONG, POOLS, SHORT, plan_of
from tests.support.repository import ROOT

JOB, BODY = "single-web1-1", "joined-web1-0"
PARTS = [f"{BODY}/{number}" for number in range(4)]
HANG, ALARM = Period("hang", False, 0, 40), Period("alarm", True, -20, 2)
GOOD = {
    "call": Note("call", BODY, "web1", 1),
    "return": Note("return", BODY, "web1", 14, [BODY]),
    **{each: Note("end", each, "worker1", 20) for each in PARTS},
    "start": Note("start", BODY, "worker1", 21, PARTS),
    "other": Note("start", "single-web2-0", "worker2", 22, []),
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
        ("other", {"at_s": 32}, "worker2 stood still"),
        ("other", {"name": BODY, "value": PARTS}, "stored 2 times"),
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


LINKED = "linked-web1-0"


@pytest.mark.parametrize(
    ("callback", "last_state", "is_dead", "expected"),
    [
        ("success", "SUCCESS", False, []),
        ("none", "SUCCESS", False, ["has lost its success callback"]),
        ("error", "SUCCESS", False, ["has lost its success callback", "has run its error callback"]),
        ("success", "PENDING", False, ["has the untrue result PENDING 7"]),
        ("success", "FAILURE", True, ["has succeeded, but is a dead letter", "has the untrue result FAILURE 7"]),
    ],
)
def test_succeeded_job_stays_so_and_runs_its_callback(callback, last_state, is_dead, expected: list[str]) -> None:
    notes = [
        Note("return", LINKED, "web1", 1, [LINKED]),
        Note("start", LINKED, "worker1", 11, []),
        Note("end", LINKED, "worker1", 12, 7),
        *run_notes("worker1", 13, 14, f"{LINKED}/{callback}", is_first=True),
        *(Note("result", LINKED, "web1", 20, (state, 7)) for state in ("SUCCESS", last_state)),
    ]
    found = check(
        History(notes, 100), [Period("lost-majority", True, 10, 30)], {LINKED} if is_dead else set(), math.inf
    )
    assert [each.removeprefix(f"{LINKED} ") for each in found] == expected


def run_notes(process: str, began_s: float, ended_s: float, name: str = JOB, *, is_first: bool = False) -> list[Note]:
    return [Note("start", name, process, began_s, [], not is_first), Note("end", name, process, ended_s)]


def repeats(
    fault: str, *later: Note, first: tuple[float, float] = (9, 40), name: str = JOB, is_dead: bool = False
) -> str:
    """Return the violations of a job whose first run is in worker1, with a fault from 10 s to 30 s."""
    history = History([*run_notes("worker1", *first, name, is_first=True), *later], 100)
    found = check(history, [Period(fault, False, 10, 30)], {name} if is_dead else set(), slack_s=math.inf)
    return "\n".join(found)


@pytest.mark.parametrize("fault", LONG + SHORT)
def test_job_repeats_only_after_a_lost_majority(fault: str) -> None:
    may_repeat = fault == "lost-majority"
    assert repeats(fault) == ""
    for again in (run_notes("worker2", 25, 26), run_notes("worker1", 41, 42)):
        assert ("started 2 times" in repeats(fault, *again)) != may_repeat
    assert ("is a dead letter" in repeats(fault, is_dead=True)) != may_repeat


@pytest.mark.parametrize("fault", LONG + SHORT)
def test_no_fault_excuses_a_second_copy_in_one_worker(fault: str) -> None:
    assert "worker1 at 25.0, which was still running it" in repeats(fault, *run_notes("worker1", 25, 26))


@pytest.mark.parametrize(
    ("first_s", "again_s", "is_excused"), [(1, 3, False), (8, 12, True), (33, 36, True), (35, 37, False)]
)
def test_lost_majority_excuses_only_the_jobs_that_it_can_have_met(
    first_s: float, again_s: float, is_excused: bool
) -> None:
    found = repeats("lost-majority", *run_notes("worker2", again_s, again_s + 1), first=(first_s, first_s + 1))
    assert (found == "") == is_excused


def test_lost_majority_excuses_no_earlier_repeat_of_a_job_that_is_still_running() -> None:
    assert "started 2 times" in repeats("lost-majority", *run_notes("worker2", 5, 40), first=(1, 40))


def test_job_may_requeue_itself_or_fail() -> None:
    name = "requeued-web1-0"
    assert repeats("hang", *run_notes("worker2", 41, 42, name), name=name, is_dead=True) == ""
    name = "failing-web1-0"
    assert repeats("hang", name=name, is_dead=True) == ""
    assert "started 2 times" in repeats("hang", *run_notes("worker2", 41, 42, name), name=name, is_dead=True)


def test_link_of_a_chain_starts_once_for_each_run_of_the_link_before_it() -> None:
    name, link = "chained-web1-0", "chained-web1-0/0"
    starts = [Note("start", name, "worker2", at_s, [link]) for at_s in (41, 42, 43)]
    again = run_notes("worker2", 25, 26, link)
    assert repeats("lost-majority", *again, *starts[:2], name=link) == ""
    assert "started 3 times" in repeats("lost-majority", *again, *starts, name=link)


@pytest.mark.parametrize(
    ("name", "was_early", "later", "expected"),
    [
        ("cancelled-web1-0", True, [], ""),
        ("cancelled-web1-0", True, [("start", "", 49)], "but was cancelled"),
        ("cancelled-web1-0", True, [("result", "", 60, ("PENDING", None))], "instead of REVOKED"),
        ("retrying-web1-0", False, [("start", "", 49), ("start", "", 50.1)], ""),
        ("retrying-web1-0", False, [("start", "", 50.1), ("start", "", 50.5)], "but was cancelled"),
        ("retrying-web1-0", False, [("start", "", 55)], "but was cancelled"),
        ("retrying-web1-0", False, [("end", "", 49), ("result", "", 60, ("SUCCESS", 1))], "has the results"),
        ("abandoned-web1-0/0", True, [("start", "/0", 55)], "the body of its chord has started"),
        ("abandoned-web1-0/0", True, [("return", "/0", 51, ["abandoned-web1-0"])], "has a body that has the results"),
        ("resent-web1-0/cancelled", True, [("return", "/cancelled", 51, ["resent-web1-0"])], "has neither run nor"),
    ],
)
def test_cancelled_job_stays_so_and_a_later_one_with_its_id_runs(name, was_early, later, expected: str) -> None:
    notes = [
        Note("cancel", name, "web1", 50, was_early),
        Note("return", name, "web1", 50, [name]),
        Note("result", name, "web1", 51, ("REVOKED", None)),
        *(Note(event, name.removesuffix(suffix), "worker1", *rest) for event, suffix, *rest in later),
    ]
    found = "\n".join(check(History(notes, 100), [], set(), slack_s=1))
    assert expected in found if expected else not found


def test_twenty_seeds_give_each_application_each_fault() -> None:
    met = {(plan.framework, plan.backend, fault) for plan in map(plan_of, range(1, 21)) for fault in plan.faults}
    assert len(met) == 4 * len(LONG + SHORT)


def test_twenty_seeds_give_each_result_backend_each_pool() -> None:
    met = {(plan.framework, plan.backend, pool) for plan in map(plan_of, range(1, 21)) for pool in plan.pools}
    assert len(met) == 3 * len(POOLS["celery"]) + len(POOLS["dramatiq"])


def test_manual_names_a_test_for_each_guarantee() -> None:
    def read_rows(page: str) -> dict[str, str]:
        table = (ROOT / page).read_text().split("| Guarantee |")[1].split("\n\n")[0]
        return dict(re.findall(r"^\| \[?(\w[\w ]*\w)[^|]*\|(.*)", table, re.MULTILINE))

    rows = read_rows("docs/internals/testing.md")
    assert list(rows) == list(read_rows("README.md"))
    for text in rows.values():
        assert {(ROOT / each).exists() for each in re.findall(r"`(tests/.*?)`", text)} == {True}, text
