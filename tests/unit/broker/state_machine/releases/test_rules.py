"""Each versioned rule has a scenario whose released log replays only while the rule's guards work.

A guard is a comparison of the state version with a rule of `versions.py`. If one slips, an upgraded member applies an
entry differently from the members that still run the earlier release.
"""

import ast

import msgspec
import pytest

from sybline.state_machine import versions
from sybline.state_machine.checkpoints.checkpoint import Root
from tests.support.checkpoints import Checkpoint
from tests.support.code_edits import find_places, replaced
from tests.support.released_logs import replay
from tests.support.releases import LATEST_VERSION
from tests.unit.broker.state_machine.releases.script import compared_entries, load_scenarios

SCENARIOS = load_scenarios()
# No log entry reaches these, so they cannot make members diverge.
OUTSIDE_APPLY = ("reads/", "invariants.py", "permissions/topology.py SendAmqpMethod.check")
OUTSIDE_APPLY += ("dedup/producers.py Producers.set_version",)  # It only cuts pages; see `test_packed_producers.py`.
FORMAT_LIMITS = ("FIRST", "KNOWN")


def is_version(node):
    return ast.unparse(node).endswith("version") and "format" not in ast.unparse(node)


def bounds_of_versions(node):
    """Yield what a state version is compared with."""
    operands = [node.left, *node.comparators] if isinstance(node, ast.Compare) else []
    if any(map(is_version, operands)):
        yield from (each for each in operands if not is_version(each))


def is_unreleased_migration(bound):
    """No release can write its log yet."""
    version = getattr(versions, getattr(bound.node, "attr", ""), versions.FIRST)
    return bound.function == "decide_raise_version" and version > LATEST_VERSION


BOUNDS = [each for each in find_places(bounds_of_versions) if each.file != "versions.py"]
GUARDS = [
    each
    for each in BOUNDS
    if getattr(each.node, "attr", "") not in FORMAT_LIMITS
    and not f"{each.file} {each.function}".startswith(OUTSIDE_APPLY)
    and not is_unreleased_migration(each)
]


def restart(machine):
    checkpoint = Checkpoint(machine)
    root = msgspec.msgpack.decode(checkpoint.root, type=Root)
    assert versions.required_state_version(root) <= machine.version, "its release could not read this checkpoint"
    return checkpoint.load()


def replay_scenario(scenario):
    """Replay twice, because a restart both rebuilds what a checkpoint omits and hides a fault in maintaining it."""
    log = scenario.released_log()
    states = compared_entries(len(msgspec.msgpack.decode(log, type=list[msgspec.Raw])))
    with scenario.lowering_limits():
        replay(log, states=states)
        replay(log, states=states, before_state=restart)


def slow_if_long(scenarios, value):
    return pytest.param(value, marks=[pytest.mark.slow] if any(each.is_long for each in scenarios) else [])


def rule_of(guard):
    return ast.unparse(guard.node).removeprefix("versions.")


def scenarios_of(rule):
    return [each for each in SCENARIOS if each.rule == rule]


def fails_a_replay(rule):
    for scenario in (each for each in scenarios_of(rule) if each.path.exists()):
        try:
            replay_scenario(scenario)
        except AssertionError, LookupError:  # A reply or a state differs, or the member would stop.
            return True
    return False


def test_state_version_is_compared_only_with_named_rules():
    assert [str(each) for each in BOUNDS if not ast.unparse(each.node).startswith("versions.")] == []


@pytest.mark.parametrize("scenario", [slow_if_long([each], each) for each in SCENARIOS], ids=lambda each: each.name)
def test_released_log_replays_and_is_that_of_its_scenario(scenario):
    assert scenario.is_pinned(), "the steps have changed: make rule-logs"
    replay_scenario(scenario)


@pytest.mark.parametrize("guard", [slow_if_long(scenarios_of(rule_of(each)), each) for each in GUARDS], ids=str)
def test_a_replay_fails_without_the_guard(guard):
    with replaced(guard, 0):  # The rule then applies in every version, and no upgrade migrates to it.
        assert fails_a_replay(rule_of(guard)), f"no scenario shows what this guard of {rule_of(guard)} preserves"


# Where this rule makes a difference, release 0.3.0 stops or corrupts the queue, so it has no valid log to show that.
RULES = sorted(set(map(rule_of, GUARDS)) - {"DROPS_SPARE_LATE_NACKS"})


@pytest.mark.parametrize("rule", [slow_if_long(scenarios_of(each), each) for each in RULES])
def test_a_replay_fails_without_all_guards_of_the_rule(rule, monkeypatch):
    """Guards that depend on each other may each be noticed alone, and still hide a change of the rule."""
    monkeypatch.setattr(versions, rule, 0)
    assert fails_a_replay(rule)
