"""If a cluster does not start, the column STATUS and the condition Ready name the cause, where users look first."""

import pytest

from sybline_operator.json_object import Json
from tests.unit.operator.kube import CLAIM, CLUSTER, ROOT, WORKLOAD, Kube, add_claim, reconcile_once, settle

pytestmark = pytest.mark.slow

LATER = "2026-01-01T00:01:00Z"


def add_pod(kube: Kube, status: Json, node: str = "") -> None:
    """Store the first pod, as its controller, the scheduler and the kubelet write it."""
    template = kube.objects[WORKLOAD]["spec"]["template"]
    about = {"name": "orders-0", "uid": "p", "resourceVersion": "1", "creationTimestamp": "2026-01-01T00:00:00Z"}
    kube.objects[f"{ROOT}/pods/orders-0"] = {
        "metadata": {**template["metadata"], **about},
        "spec": {"nodeName": node} if node else {},
        "status": status,
    }


def shown(kube: Kube) -> tuple[str, str]:
    """Return the column STATUS, and why the cluster is not ready."""
    ready = reconcile_once(kube, LATER)["Ready"]
    assert ready["status"] == "False"
    return kube.objects[CLUSTER]["status"]["phase"], f"{ready['reason']}: {ready['message']}"


def test_a_missing_secret_with_certificates_is_reported_and_no_pod_starts_without_it(kube: Kube) -> None:
    """This happens after `kubectl apply -f examples/production.yaml` without the Secret that it needs."""
    kube.objects[CLUSTER]["spec"] = {"tls": {"mode": "Secret", "secretName": "orders-certificate"}}
    settle(kube)
    column, ready = shown(kube)
    assert column.startswith("spec.tls.secretName: the Secret orders-certificate does not exist")
    assert ready.startswith("CertificateMissing: spec.tls.secretName: the Secret orders-certificate does not exist")
    assert WORKLOAD not in kube.objects


@pytest.mark.parametrize(
    ("storage_class", "words"),
    [
        ("fast", "there is no disk of the storage class 'fast'"),
        (None, "there is no disk, because Kubernetes has no default"),
    ],
)
def test_a_storage_class_that_does_not_exist_is_reported(kube: Kube, storage_class: str | None, words: str) -> None:
    settle(kube)
    add_claim(kube)
    kube.objects[CLAIM]["spec"] |= {"storageClassName": storage_class}
    message = "0/3 nodes are available: pod has unbound immediate PersistentVolumeClaims. not found"
    unplaced = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message}
    add_pod(kube, {"conditions": [unplaced]})
    for text in shown(kube):
        assert f"orders-0: {words}" in text


def test_rejected_pod_creation_is_reported_with_a_debugging_hint(kube: Kube) -> None:
    """This happens if the priority class of examples/production.yaml was left out, or a quota is used up."""
    settle(kube)
    assert reconcile_once(kube)["Degraded"]["reason"] == "PodsMissing", "the StatefulSet is not acted on yet"
    workload = kube.objects[WORKLOAD]
    workload["status"] = {"observedGeneration": workload["metadata"]["generation"]}
    for text in shown(kube):
        assert "orders-0, orders-1, orders-2: Kubernetes refuses to create the pod" in text
        assert "kubectl describe statefulset orders" in text


def test_briefly_unbound_pvc_is_not_reported_as_a_storage_failure(kube: Kube) -> None:
    settle(kube)
    add_claim(kube)
    message = "0/3 nodes are available: pod has unbound immediate PersistentVolumeClaims."
    unplaced = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message}
    add_pod(kube, {"conditions": [unplaced]})
    assert reconcile_once(kube, "2026-01-01T00:00:03Z")["Degraded"]["reason"] == "PodsMissing"


def test_pvc_that_the_scheduler_has_not_seen_is_reported_only_if_that_lasts(kube: Kube) -> None:
    settle(kube)
    add_claim(kube)
    message = '0/3 nodes are available: persistentvolumeclaim "data-orders-0" not found. not found'
    unplaced = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message}
    add_pod(kube, {"conditions": [unplaced]})
    assert reconcile_once(kube, "2026-01-01T00:00:03Z")["Degraded"]["reason"] == "PodsMissing"
    for text in shown(kube):
        assert '"data-orders-0" not found' in text


def test_broker_that_exits_at_startup_is_reported(kube: Kube) -> None:
    """This happens with the operator's image instead of the broker's."""
    settle(kube)
    add_claim(kube)
    ended = {"terminated": {"exitCode": 2}}
    broker = {"name": "broker", "state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": ended}
    add_pod(kube, {"containerStatuses": [broker]}, "node1")
    kube.objects[CLUSTER]["status"]["clusterUid"] = "77"
    settle(kube)
    for text in shown(kube):
        assert "orders-0: CrashLoopBackOff: exited with status 2" in text
