"""Fault tolerance as the status reports it. A new cluster accepts messages only once a majority votes."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from sybline_operator.cluster.observe import observe
from sybline_operator.manifests import network
from sybline_operator.planning.decision import Goal, Plan
from sybline_operator.planning.losses import TOO_FEW_VOTERS, FailureTolerance, may_accept_clients, tolerance
from sybline_operator.planning.observation import ObservedCluster
from sybline_operator.planning.plan import make_plan
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.steps import TakeMessages
from sybline_operator.status import Condition, build_cluster_status
from tests.support.observed_clusters import members
from tests.unit.operator.kube import CLUSTER, ROOT, Kube, reconcile_once, settle
from tests.unit.operator.planner_loop import run, strive
from tests.unit.operator.world import NAMES, World

GOAL = Goal(3, "a")
SERVICE = f"{ROOT}/services/orders"


@pytest.fixture
def see(monkeypatch: pytest.MonkeyPatch) -> Callable[[ObservedCluster], None]:
    """Return a function that sets the members which later reconciles observe."""

    def show(members: ObservedCluster) -> None:
        @contextmanager
        def observed(*args: Any, **named: Any) -> Iterator[tuple[ObservedCluster, None]]:
            with observe(*args, **named) as (found, _):
                yield replace(found, membership=members.membership, pods=members.pods, bootstrapped_uid=77), None

        monkeypatch.setattr("sybline_operator.reconcile.observe", observed)

    return show


def facts(seen: ObservedCluster, goal: Goal = GOAL) -> dict[str, Condition]:
    return {fact.type: fact for fact in build_cluster_status(seen, Plan(), goal, generation=1)[1]}


def founded_alone() -> World:
    """Return a new cluster with two unschedulable pods."""
    world = World("a", unreachable={1, 2})
    strive(world, GOAL)
    assert [member.name for member in world.voters()] == [NAMES.pod(0)]
    return world


def test_new_cluster_with_one_voter_is_neither_available_nor_healthy() -> None:
    seen = replace(founded_alone().observe(), is_open=False, was_open=False)
    told = facts(seen)
    for kind in ("Available", "QuorumHealthy"):
        assert (told[kind].is_true, told[kind].reason) == (False, TOO_FEW_VOTERS)
        assert "when 2 of 3 members vote, now 1 does" in told[kind].message


def test_clients_are_admitted_once_a_majority_of_the_replicas_are_voters() -> None:
    world = founded_alone()
    assert not may_accept_clients(3, replace(world.observe(), was_open=False))
    assert may_accept_clients(1, replace(world.observe(), was_open=False)), "one is all that is wanted"
    world.unreachable = set()
    while len(world.voters()) == 1:
        assert not may_accept_clients(3, replace(world.observe(), was_open=False))
        strive(world, GOAL, rounds=1)
    assert may_accept_clients(3, replace(world.observe(), was_open=False))


def test_scaling_a_new_cluster_down_to_one_lifts_the_minimum_voter_count_for_publishes() -> None:
    seen = replace(founded_alone().observe(), was_open=False)
    assert seen.membership is not None
    waits = replace(seen, membership=replace(seen.membership, voters_awaited=2))
    assert not isinstance(make_plan(GOAL, waits).step, TakeMessages)
    assert make_plan(Goal(1, "a"), waits).step == TakeMessages(seen.membership.version)
    assert not isinstance(make_plan(Goal(1, "a"), seen).step, TakeMessages)


@pytest.mark.slow
def test_client_service_selects_pods_only_once_a_majority_have_become_voters(
    kube: Kube, see: Callable[[ObservedCluster], None]
) -> None:
    alone, whole = founded_alone(), World("a")
    run(whole, GOAL)
    see(alone.observe())
    settle(kube)
    assert network.CLOSED.items() <= kube.objects[SERVICE]["spec"]["selector"].items()
    assert reconcile_once(kube)["Available"]["status"] == "False"
    see(whole.observe())
    reconcile_once(kube)
    assert kube.objects[SERVICE]["spec"]["selector"] == NAMES.selector
    assert reconcile_once(kube)["Available"]["status"] == "True"
    see(alone.observe())  # as after a lost quorum: the only member left has every message
    settle(kube)
    del kube.objects[SERVICE]
    reconcile_once(kube)
    assert kube.objects[SERVICE]["spec"]["selector"] == NAMES.selector


def test_client_service_keeps_its_selector_if_an_earlier_operator_reported_the_cluster_as_available(
    kube: Kube, see: Callable[[ObservedCluster], None]
) -> None:
    told = {"type": "Available", "status": "True", "reason": "Serving", "lastTransitionTime": "2026-01-01T00:00:00Z"}
    kube.objects[CLUSTER]["status"] = {"clusterUid": "77", "conditions": [told]}
    see(replace(founded_alone().observe(), membership=None))
    reconcile_once(kube)
    assert kube.objects[SERVICE]["spec"]["selector"] == NAMES.selector


# --- what the status says ---
def test_status_reports_the_state_version_and_what_blocks_its_upgrade() -> None:
    seen = members(3)
    assert seen.membership is not None
    because = "orders-2 knows only version 1"
    newer = replace(seen.membership, state_version=1, state_version_held_back_because=because)
    status, _ = build_cluster_status(replace(seen, membership=newer), Plan(), GOAL, generation=1)
    assert (status["stateVersion"], status["stateVersionHeldBackBecause"]) == (1, because)
    status, _ = build_cluster_status(replace(seen, membership=None), Plan(), GOAL, generation=1)
    assert status["stateVersion"] is None


def placed(*nodes: int, down: int = 0) -> ObservedCluster:
    """Return a cluster of one member for each of these nodes."""
    seen = members(len(nodes), down=down)
    pods = tuple(replace(pod, node=f"node{node}") for pod, node in zip(seen.pods, nodes, strict=True))
    return replace(seen, pods=pods)


@pytest.mark.parametrize(
    ("seen", "nodes", "disks"),
    [
        (placed(1), 0, 0),
        (placed(1, 2), 0, 0),
        (placed(1, 2, 3), 1, 1),
        (placed(1, 1, 2), 0, 1),
        (placed(1, 2, 3, down=1), 0, 0),
        (placed(1, 2, 3, 4, 5), 2, 2),
        (placed(1, 2, 3, 1, 2), 1, 2),
        (placed(1, 1, 1, 2, 3), 0, 2),
        (placed(1, 2, 3, 4, 5, down=1), 1, 1),
        (replace(placed(1, 2, 3), membership=None), 0, 0),
    ],
)
def test_status_reports_tolerated_node_and_disk_failures(seen: ObservedCluster, nodes: int, disks: int) -> None:
    status, _ = build_cluster_status(seen, Plan(), GOAL, generation=1)
    assert (status["tolerates"]["nodes"], status["tolerates"]["disks"]) == (nodes, disks)


@pytest.mark.slow
@given(
    st.lists(st.integers(1, 5), min_size=1, max_size=7),
    st.integers(0, 7),
    st.integers(0, 7),
    st.sets(st.integers(0, 6)),
)
def test_losing_as_many_nodes_or_disks_as_the_reported_fault_tolerance_leaves_a_quorum(
    nodes: list[int], down: int, lagging: int, lost: set[int]
) -> None:
    down = min(down, len(nodes))
    seen = members(len(nodes), down=down, lagging=min(lagging, len(nodes) - down))
    pods = tuple(replace(pod, node=f"node{node}") for pod, node in zip(seen.pods, nodes, strict=True))
    seen = replace(seen, pods=pods)
    assert seen.membership is not None
    fit = [at for at, member in enumerate(seen.membership.members) if member.is_healthy_and_caught_up]
    borne, needed = tolerance(seen), len(nodes) // 2 + 1
    if len(fit) >= needed:
        gone = set(sorted(lost)[: borne.disks])
        assert len([at for at in fit if at not in gone]) >= needed
        off = set(sorted(lost)[: borne.nodes])
        assert len([at for at in fit if nodes[at] not in off]) >= needed
    else:
        assert borne == FailureTolerance(0, 0)


def test_members_sharing_a_node_are_reported_with_a_remedy() -> None:
    told = facts(placed(1, 2, 1))["Degraded"]
    assert (told.is_true, told.reason) == (True, Refusal.NODE_SHARED)
    assert told.message == (
        "orders-0, orders-2 share node1: the cluster survives the loss of no node, not of 1; when another node "
        "has room and all members serve, delete the claim data-orders-2, then the pod orders-2: it gets a new disk "
        "there"
    )
    assert not facts(placed(1, 2, 3))["Degraded"].is_true
    assert not facts(placed(1, 2, 1), replace(GOAL, may_share_nodes=True))["Degraded"].is_true


def test_reduced_fault_tolerance_marks_the_cluster_degraded() -> None:
    for seen in (members(3, down=1), members(3, lagging=1), members(1, learners=2), placed(1, 1, 2)):
        told = facts(seen)["Degraded"]
        assert told.is_true, seen
        assert told.message
