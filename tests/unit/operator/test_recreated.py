"""A SyblineCluster that is deleted and applied again over its claims."""

import pytest

from sybline_operator.manifests.network import selects_members
from tests.unit.operator.kube import (
    CLAIM,
    CLUSTER,
    NOW,
    ROOT,
    WORKLOAD,
    Kube,
    add_claim,
    reconcile_once,
    recreate,
    settle,
)

pytestmark = pytest.mark.slow


def is_open(kube: Kube) -> bool:
    return selects_members(kube.objects[f"{ROOT}/services/orders"])


def run_and_recreate(kube: Kube, reason: str = "Serving") -> None:
    settle(kube)
    add_claim(kube)
    available = {"type": "Available", "status": "False", "reason": reason, "lastTransitionTime": NOW}
    kube.objects[CLUSTER]["status"] = {"clusterUid": "7", "conditions": [available]}
    settle(kube)
    recreate(kube)


@pytest.mark.parametrize(("reason", "expected"), [("Serving", True), ("TooFewVoters", False)])
def test_the_service_is_open_from_the_start_if_the_cluster_has_served(kube: Kube, reason: str, expected: bool) -> None:
    run_and_recreate(kube, reason)
    reconcile_once(kube)
    assert is_open(kube) is expected
    settle(kube)
    assert (is_open(kube), kube.objects[WORKLOAD]["spec"]["replicas"]) == (expected, 3)
    kube.objects[CLUSTER]["status"]["clusterUid"] = "7"
    settle(kube)
    assert is_open(kube) is expected


def test_claims_that_are_being_deleted_open_nothing(kube: Kube) -> None:
    run_and_recreate(kube)
    kube.objects[CLAIM]["metadata"]["deletionTimestamp"] = NOW
    settle(kube)
    assert not is_open(kube)


def test_a_new_cluster_on_emptied_disks_waits_for_its_majority(kube: Kube) -> None:
    settle(kube)
    seed = kube.objects[f"{ROOT}/configmaps/orders-seed"]
    run_and_recreate(kube)
    settle(kube)
    seed["metadata"]["ownerReferences"] = []
    kube.objects[f"{ROOT}/configmaps/orders-seed"] = seed
    reconcile_once(kube)
    assert not is_open(kube)
    kube.objects[CLUSTER]["status"]["clusterUid"] = "8"
    settle(kube)
    assert not is_open(kube)
