"""Which objects are deleted with a SyblineCluster, which stay, and which do not belong to it."""

import copy

import pytest

from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.reconcile import Context, reconcile
from tests.unit.operator.api_stub import Answer
from tests.unit.operator.desired import NAMES
from tests.unit.operator.kube import CLAIM, CLUSTER, ROOT, WORKLOAD, Kube, add_claim, reconcile_once, settle

pytestmark = pytest.mark.slow


def owners(kube: Kube, path: str) -> list[tuple[str, str]]:
    """Return kind and uid of each owner of an object."""
    found = kube.objects[path]["metadata"]["ownerReferences"]
    return [(owner["kind"], owner["uid"]) for owner in found]


def test_retention_policy_delete_makes_the_cluster_resource_own_the_pvcs_instead_of_the_statefulset(kube: Kube) -> None:
    kube.objects[CLUSTER]["spec"] = {"storage": {"retention": {"onDelete": "Delete"}}}
    settle(kube)
    policy = kube.objects[WORKLOAD]["spec"]["persistentVolumeClaimRetentionPolicy"]
    assert policy == {"whenDeleted": "Retain", "whenScaled": "Retain"}
    backup = {"kind": "Backup", "name": "nightly", "uid": "b"}
    earlier = {"kind": "StatefulSet", "name": "orders", "uid": WORKLOAD, "controller": True}
    add_claim(kube, backup, earlier)  # as an earlier operator had it
    settle(kube)
    assert owners(kube, CLAIM) == [("Backup", "b"), ("SyblineCluster", "1")]
    assert "blockOwnerDeletion" not in str(kube.objects[CLAIM]), "OpenShift would reject it"
    kube.objects[CLUSTER]["spec"] = {}
    settle(kube)
    assert owners(kube, CLAIM) == [("Backup", "b")]


def test_retain_policy_applies_even_if_the_spec_is_invalid(kube: Kube) -> None:
    kube.objects[CLUSTER]["spec"] = {"storage": {"retention": {"onDelete": "Delete"}}}
    settle(kube)
    add_claim(kube)
    settle(kube)
    retained = {"storage": {"retention": {"onDelete": "Retain"}}, "config": {"quues": {}}}
    kube.objects[CLUSTER]["spec"] = {**retained, "paused": True}
    reconcile_once(kube)
    assert owners(kube, CLAIM) == [("SyblineCluster", "1")]
    kube.objects[CLUSTER]["spec"] = retained
    assert reconcile_once(kube)["SpecValid"]["status"] == "False"
    assert owners(kube, CLAIM) == []


@pytest.mark.parametrize("end", ["is gone", "is being deleted", "is another one"])
def test_owner_references_are_not_restored_if_the_cluster_is_deleted_during_a_reconcile(kube: Kube, end: str) -> None:
    """With `--cascade=orphan`, the owner references go first, then the resource, with objects that still have one."""
    settle(kube)

    def orphan(method: str, path: str) -> Answer | None:
        if (method, path) == ("GET", f"{ROOT}/secrets/orders-admin"):
            kube.objects[WORKLOAD]["metadata"]["ownerReferences"] = []
            if end == "is gone":
                kube.objects.pop(CLUSTER, None)
            elif end == "is being deleted":
                kube.objects[CLUSTER]["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z"
            else:
                kube.objects[CLUSTER]["metadata"]["uid"] = "2"
        return None

    kube.instead = orphan
    before = len(kube.asked)
    context = Context(KubernetesApi(kube.new_client()), "sybline:1", now=lambda: "2026-01-01T00:00:00Z")
    reconcile(context, "shop", "orders")
    assert owners(kube, WORKLOAD) == []
    assert {method for method, _ in kube.asked[before:]} == {"GET"}


def test_unlabelled_unused_pvc_gets_no_owner_reference(kube: Kube) -> None:
    kube.objects[CLUSTER]["spec"] = {"storage": {"retention": {"onDelete": "Delete"}}}
    settle(kube)
    add_claim(kube)
    other = kube.objects.pop(CLAIM)
    other["metadata"] |= {"name": "data-orders-7", "labels": {}}
    kube.objects[f"{ROOT}/persistentvolumeclaims/data-orders-7"] = other
    settle(kube)
    assert other["metadata"]["ownerReferences"] == []


def test_unlabelled_member_pvc_gets_an_owner_reference_only_after_bootstrap(kube: Kube) -> None:
    """The disk may belong to another program of the same name."""
    kube.objects[CLUSTER]["spec"] = {"storage": {"retention": {"onDelete": "Delete"}}}
    settle(kube)
    add_claim(kube)
    kube.objects[CLAIM]["metadata"]["labels"] = {}
    settle(kube)
    assert owners(kube, CLAIM) == []
    kube.objects[CLUSTER]["status"]["clusterUid"] = "77"
    settle(kube)
    assert owners(kube, CLAIM) == [("SyblineCluster", "1")]


def test_argo_cd_tracking_label_is_removed_from_old_secrets(kube: Kube) -> None:
    settle(kube)
    kube.objects[CLUSTER]["status"]["clusterUid"] = "77"
    label = {"app.kubernetes.io/instance": "orders"}
    paths = [f"{ROOT}/secrets/orders-{which}" for which in ("admin", "peer", "ca")]
    for path in paths:
        kube.objects[path]["metadata"]["labels"] |= label
    own = f"{ROOT}/secrets/orders-peer"
    kube.objects[own]["metadata"]["labels"] = label  # a user's object, from Git
    before = copy.deepcopy(kube.objects)
    settle(kube)
    for path in paths:
        after = kube.objects[path]
        assert after["metadata"]["labels"] == (label if path == own else NAMES.labels)
        assert after.get("data") == before[path].get("data")


def test_objects_owned_by_a_deleted_cluster_of_the_same_name_are_not_adopted(kube: Kube) -> None:
    """If it were adopted, it would be half of a cluster, because its disks may be gone already."""
    kube.objects[CLUSTER]["spec"] = {"storage": {"retention": {"onDelete": "Delete"}}}
    settle(kube)
    add_claim(kube)
    settle(kube)
    kube.objects[CLUSTER] |= {"status": {}}
    kube.objects[CLUSTER]["metadata"]["uid"] = "2"
    told = reconcile_once(kube)["Progressing"]
    assert (told["reason"], told["message"]) == ("Waiting", "the StatefulSet is being deleted")
    assert owners(kube, WORKLOAD) == owners(kube, CLAIM) == [("SyblineCluster", "1")]
    del kube.objects[WORKLOAD]
    assert "data-orders-0" in reconcile_once(kube)["Progressing"]["message"]
    assert WORKLOAD not in kube.objects
    del kube.objects[CLAIM]
    settle(kube)
    assert owners(kube, WORKLOAD) == [("SyblineCluster", "2")]


def test_retained_objects_are_adopted_by_a_recreated_cluster(kube: Kube) -> None:
    """`kubectl delete --cascade=orphan` removes only the owner references from the StatefulSet."""
    kube.objects[CLUSTER]["spec"] = {"storage": {"retention": {"onDelete": "Delete"}}}
    settle(kube)
    before = copy.deepcopy(kube.objects[WORKLOAD]["spec"])
    add_claim(kube)
    kube.objects[CLAIM]["status"] = {"phase": "Bound"}
    certificates = [f"{ROOT}/secrets/orders-{which}" for which in ("tls", "issued")]
    for path in (WORKLOAD, *certificates):
        kube.objects[path]["metadata"]["ownerReferences"] = []
    kube.objects[CLUSTER] |= {"status": {}}
    kube.objects[CLUSTER]["metadata"]["uid"] = "2"
    # The API server would refuse every write of a StatefulSet with other claim templates.
    kube.objects[CLUSTER]["spec"]["storage"]["className"] = "another"
    for _ in range(3):  # Each one tries, in a dry run, whether the StatefulSet could be replaced.
        reconcile_once(kube)
    for path in (WORKLOAD, CLAIM, *certificates):
        assert owners(kube, path) == [("SyblineCluster", "2")]
    assert kube.objects[WORKLOAD]["spec"] == before
