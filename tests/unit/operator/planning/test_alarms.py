"""Resource alarms in the choice of the next leader, and in the status."""

from dataclasses import replace

import pytest

from sybline_operator.planning.observation import ObservedCluster
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.rolling import transfer_leadership
from sybline_operator.planning.steps import HandOver
from sybline_operator.status import member_rows
from tests.support.observed_clusters import well
from tests.unit.operator.world import NAMES, own_status


def with_alarms(alarms: dict[int, str]) -> ObservedCluster:
    statuses = {NAMES.pod(member - 1): own_status(member, alarms=(name,)) for member, name in alarms.items()}
    return replace(well(), statuses={**well().statuses, **statuses})


@pytest.mark.parametrize(
    ("alarms", "successor"),
    [
        ({2: "disk"}, 3),
        ({1: "disk", 2: "memory"}, 3),
        ({2: "open_files"}, 2),
        ({1: "disk", 2: "disk", 3: "disk"}, 2),
        ({2: "disk", 3: "memory"}, None),
    ],
)
def test_next_leader_has_an_alarm_only_if_all_have_one(alarms: dict[int, str], successor: int | None) -> None:
    seen = with_alarms(alarms)
    plan = transfer_leadership(seen.members[0], seen, seen.membership, "why")
    expected = (HandOver(successor, "why"), None) if successor else (None, Refusal.NOBODY_TO_LEAD)
    assert (plan.step, plan.refusal) == expected


def test_status_lists_the_alarms_of_each_member() -> None:
    assert [row.get("alarms") for row in member_rows(with_alarms({2: "disk"}))] == [None, ["disk"], None]
