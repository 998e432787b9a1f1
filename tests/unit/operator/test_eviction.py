"""Restart by eviction: a concurrent drain stops no second member, and the budget cannot block forever."""

from collections.abc import Iterator
from dataclasses import replace

import pytest

from sybline_operator.cluster.execute import execute_step
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.json_object import Json
from sybline_operator.manifests.common import Wanted
from sybline_operator.planning.decision import Goal
from sybline_operator.planning.observation import ObservedCluster
from sybline_operator.planning.steps import RestartPod
from sybline_operator.resource.parsing import parse_spec
from tests.unit.operator.api_stub import Answer, ApiStub
from tests.unit.operator.desired import OWNER
from tests.unit.operator.planner_loop import settle
from tests.unit.operator.world import NAMES, World

POD = "/api/v1/namespaces/here/pods/orders-1"
BUDGET = "/apis/policy/v1/namespaces/here/poddisruptionbudgets/orders"
EVICTION, DELETION, LOOK = ("POST", f"{POD}/eviction"), ("DELETE", POD), ("GET", BUDGET)
CALM = {"observedGeneration": 2, "currentHealthy": 3, "disruptionsAllowed": 0}


@pytest.fixture
def stub() -> Iterator[ApiStub]:
    with ApiStub().serving() as stub:
        stub.objects[POD] = {"metadata": {"name": "orders-1"}}
        yield stub


def cluster(replicas: int) -> ObservedCluster:
    world = World("a")
    settle(world, Goal(replicas, "a"))
    return world.observe()


def restart(stub: ApiStub, seen: ObservedCluster) -> str:
    step = RestartPod("orders-1", seen.pods[1].uid, "a new image")
    wanted = Wanted(parse_spec({}), NAMES, OWNER, "sybline:1", "")
    return execute_step(step, KubernetesApi(stub.new_client()), None, wanted, seen)


def refuse(stub: ApiStub, code: int, *, http_status: int = 0) -> None:
    """Refuse evictions."""
    failure = {"kind": "Status", "status": "Failure", "code": code, "message": "no"}

    def answer(method: str, path: str) -> Answer | None:
        return (http_status or code, failure) if (method, path) == EVICTION else None

    stub.instead = answer


def test_restart_evicts_the_pod_with_a_uid_precondition(stub: ApiStub) -> None:
    seen = cluster(3)
    assert restart(stub, seen) == "Restarting orders-1: a new image"
    assert stub.asked == [EVICTION]
    [sent] = [body for path, body in stub.objects.items() if "eviction" in path]
    assert sent["deleteOptions"]["preconditions"] == {"uid": seen.pods[1].uid}


@pytest.mark.parametrize(
    "told",
    [
        {"currentHealthy": 2},
        {"disruptedPods": {"orders-2": "2026-01-01T00:00:00Z"}},
        {"observedGeneration": 1},
        {"disruptionsAllowed": 1},  # in the meantime
    ],
)
def test_denied_eviction_postpones_the_restart_if_the_pdb_status_is_stale_or_shows_another_disruption(
    stub: ApiStub, told: Json
) -> None:
    stub.objects[BUDGET] = {"metadata": {"generation": 2}, "status": CALM | told}
    refuse(stub, 429)
    assert restart(stub, cluster(3)) == ""
    assert stub.asked == [EVICTION, LOOK]


@pytest.mark.parametrize("guests", [0, 1])
def test_pod_is_deleted_if_the_disruption_budget_denies_eviction_in_a_healthy_cluster(
    stub: ApiStub, guests: int
) -> None:
    """`guests`: the number of members outside of the StatefulSet, which no budget counts."""
    stub.objects[BUDGET] = {"metadata": {"generation": 2}, "status": CALM}
    refuse(stub, 429)
    seen = cluster(3)
    assert seen.membership is not None
    guest = replace(seen.membership.members[2], id=99, name="vm-1")
    members = (*seen.membership.members, *[guest] * guests)
    assert restart(stub, replace(seen, membership=replace(seen.membership, members=members)))
    assert stub.asked == [EVICTION, LOOK, DELETION]


@pytest.mark.parametrize("http_status", [500, 201])
def test_pod_is_deleted_if_a_second_budget_prevents_its_eviction(stub: ApiStub, http_status: int) -> None:
    refuse(stub, 500, http_status=http_status)
    assert restart(stub, cluster(3))
    assert stub.asked == [EVICTION, DELETION]


@pytest.mark.parametrize("code", [403, 504])
def test_an_eviction_that_is_denied_or_has_no_result_is_not_followed_by_a_deletion(stub: ApiStub, code: int) -> None:
    refuse(stub, code)
    with pytest.raises(ApiError):
        restart(stub, cluster(3))
    assert stub.asked == [EVICTION]


def test_restart_bypasses_the_pdb_in_a_two_member_cluster_or_for_an_unready_pod(stub: ApiStub) -> None:
    three = cluster(3)
    unready = replace(three, pods=tuple(replace(pod, ready=False) for pod in three.pods))
    for seen in (cluster(2), unready):
        stub.asked.clear()
        assert restart(stub, seen)
        assert stub.asked == [DELETION]
