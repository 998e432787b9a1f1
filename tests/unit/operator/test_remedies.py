"""Every reason in a status says what the operator waits for or names the next step, as the manual does."""

import ast
import re

import pytest

from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.remedies import AWAITED, NEXT_STEP
from sybline_operator.planning.troubles import DegradedReason
from sybline_operator.status import Condition, stalled_condition
from sybline_operator.topology.resources import Reason
from tests.support.repository import ROOT
from tests.unit.operator.conditions import HEALTHY

SECTION = (ROOT / "docs/operations/troubleshooting.md").read_text().partition("\n## Reasons in the status\n")[2]


def listed_under(heading: str) -> set[str]:
    table = SECTION.partition(f"### {heading}\n")[2].partition("\n#")[0]
    return {name for row in re.findall(r"^\| (`.*?) \|", table, re.MULTILINE) for name in re.findall(r"`(\w+)`", row)}


def test_every_problem_has_a_remedy_and_stands_in_the_matching_table_of_the_manual() -> None:
    assert {*Refusal, *DegradedReason} - {DegradedReason.ALL_FIT} <= {*NEXT_STEP, *AWAITED}
    assert listed_under("Stalled") == set(NEXT_STEP)
    assert listed_under("Waiting") == set(AWAITED)


def test_every_other_reason_is_on_the_page() -> None:
    found = set()
    for path in (ROOT / "operator/src").rglob("*.py"):
        for call in ast.walk(ast.parse(path.read_text())):
            if isinstance(call, ast.Call) and getattr(call.func, "id", "") == "Condition" and len(call.args) > 2:
                found |= {each.value for each in ast.walk(call.args[2]) if isinstance(each, ast.Constant)}
    assert {"Serving", "Waking", "NotScraped"} <= found
    assert [reason for reason in found if isinstance(reason, str) and f"`{reason}`" not in SECTION] == []
    resources = (ROOT / "docs/reference/operator.md").read_text()
    assert [reason for reason in Reason if f"`{reason}`" not in resources] == []


@pytest.mark.parametrize("reason", sorted({*NEXT_STEP, *AWAITED}))
def test_stalled_names_the_next_step_or_what_is_awaited(reason: str) -> None:
    facts = [*HEALTHY, Condition("Degraded", True, reason, "x" * 2_000)]
    stalled = stalled_condition(facts)
    if reason in AWAITED:
        assert (stalled.is_true, stalled.message) == (False, f"waiting for {AWAITED[reason]}")
    if reason in NEXT_STEP:
        stalled = stalled_condition(facts, certain={reason}) if reason in AWAITED else stalled
        assert (stalled.is_true, stalled.reason) == (True, reason)
        assert stalled.message[:1_000].endswith(f"Next step: {NEXT_STEP[reason]}")


def test_a_wait_does_not_hide_a_problem_that_needs_the_user() -> None:
    facts = [*HEALTHY, Condition("SpecValid", False, "SpecRefused"), Condition("Degraded", True, "MessagesLost")]
    assert stalled_condition(facts).reason == "MessagesLost"


def test_a_cluster_is_not_stalled_while_the_operator_works_on_it() -> None:
    facts = [*HEALTHY, Condition("Progressing", True, "RemoveMember"), Condition("Degraded", True, "NodeShared")]
    assert not stalled_condition(facts).is_true
