"""What the status says of each member, and of the next step."""

import hashlib
from dataclasses import replace
from typing import Any

import pytest

from sybline_operator.planning.decision import Goal
from sybline_operator.planning.plan import make_plan
from sybline_operator.status import build_cluster_status, config_reload_state, member_rows
from tests.unit.operator.planner_loop import settle
from tests.unit.operator.world import World, own_status

FILE = "queues: {lease_s: 5}\n"
STATUS = own_status(1, config_sha256=hashlib.sha256(FILE.encode()).hexdigest())


def may_stop(world: World) -> dict[str, tuple[bool, str]]:
    """Return by name whether a member may be stopped, and what prevents it."""
    rows = member_rows(world.observe())
    return {row["name"]: (row["safeToStop"], row["blockedBy"]) for row in rows}


def test_each_member_reports_whether_it_may_be_stopped_and_why_not() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    leader = next(member.name for member in world.members if member.id == world.leader)
    found = may_stop(world)
    assert found.pop(leader) == (False, "TOO_FEW_HEALTHY")
    assert list(found.values()) == [(True, "")] * 2
    away, left = sorted(found)
    world.unreachable.add(int(away[-1]))
    assert may_stop(world)[left] == (False, "TOO_FEW_HEALTHY")


def test_status_reports_the_next_planned_operation_before_it_runs() -> None:
    world = World("a")
    settle(world, Goal(3, "a"))
    goal, seen = Goal(3, "b"), world.observe()
    plan = make_plan(goal, seen)
    assert build_cluster_status(seen, plan, goal, generation=1)[0]["nextStep"] == "WriteTemplate"


@pytest.mark.parametrize(
    ("changed", "told"),
    [
        ({}, "inForce"),
        ({"config_sha256": "another"}, "pending"),
        ({"settings_pending": ("raft.heartbeat_s",)}, "pending"),
        ({"settings_refused_because": "no such key"}, "no such key"),
        ({"config_sha256": ""}, ""),
    ],
)
def test_member_status_shows_whether_its_config_is_applied(changed: dict[str, Any], told: str) -> None:
    assert config_reload_state(replace(STATUS, **changed), FILE) == told


def test_unresponsive_member_has_no_config_status() -> None:
    assert config_reload_state(None, FILE) == ""
