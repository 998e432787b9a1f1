"""The steps of a recovery and a real API server: what is written, and what is deleted. Each step is done twice.

Needs Kubernetes. No member runs. The planner's tests and the end-to-end scenario have the members' side.
"""

import pytest

from sybline_operator.cluster.execute import execute_step
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.cluster.recovery_record import read_recovery
from sybline_operator.manifests.common import Owner, Wanted
from sybline_operator.manifests.configuration import ORDER_KEY
from sybline_operator.names import CLUSTER_LABEL, GROUP, KIND, VERSION, Names
from sybline_operator.planning import recovery
from sybline_operator.planning.observation import FenceTarget, ObservedCluster, ObservedRecovery, RecoveryRecord
from sybline_operator.planning.steps import (
    BeginRecovery,
    CancelRecovery,
    FenceMember,
    FinishRecovery,
    OrderRecovery,
    Step,
)
from sybline_operator.resource.spec import ClusterSpec
from sybline_operator.status import has_changed
from tests.e2e.api_server import cluster
from tests.e2e.kube import Json, wait_for

pytestmark = pytest.mark.kubernetes
NOW = "2026-01-01T00:00:00Z"


class Place:
    """A namespace with a SyblineCluster, one unscheduled pod and its claim."""

    def __init__(self, api: KubernetesApi, names: Names) -> None:
        self.api, self.names = api, names
        uid = api.apply(cluster(names, paused=True))["metadata"]["uid"]
        self.wanted = Wanted(ClusterSpec(), names, Owner(names.cluster, uid), "registry.invalid/sybline:none")
        self.pod, self.claim = names.pod(1), names.claim(1)
        self.pod_uid, self.claim_uid = self._make_pod(), self._make_claim()

    def do(self, step: Step) -> str:
        return execute_step(step, self.api, None, self.wanted, ObservedCluster(self.names, None))

    def seen(self) -> ObservedRecovery:
        return read_recovery(self.api, self.names, {}, NOW)

    def resource(self) -> Json:
        found = self.api.get(f"{GROUP}/{VERSION}", KIND, self.names.namespace, self.names.cluster)
        assert found is not None
        return found

    def is_there(self, kind: str, name: str) -> bool:
        found = self.api.get("v1", kind, self.names.namespace, name)
        return found is not None and "deletionTimestamp" not in found["metadata"]

    def _make_pod(self) -> str:
        body = {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": self.pod, "namespace": self.names.namespace, "labels": {CLUSTER_LABEL: "orders"}},
            "spec": {
                "nodeSelector": {"no/such": "node"},
                "containers": [{"name": "broker", "image": "registry.invalid/sybline:none"}],
            },
        }
        return str(self.api.apply(body)["metadata"]["uid"])

    def _make_claim(self) -> str:
        body = {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
            "metadata": {"name": self.claim, "namespace": self.names.namespace},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
        }
        return str(self.api.apply(body)["metadata"]["uid"])


@pytest.fixture
def place(api: KubernetesApi, names: Names) -> Place:
    """A cluster of which two members lost their disks."""
    return Place(api, names)


def record_of(place: Place, victim: FenceTarget) -> RecoveryRecord:
    return RecoveryRecord("r", place.names.pod(0), "pod uid", 1 << 60, 5, (1 << 63) - 1, 4, 100, (victim,))


def test_recovery_steps_are_idempotent_and_their_progress_can_be_read_back_from_kubernetes(place: Place) -> None:
    victim = FenceTarget(place.pod, place.pod_uid, place.claim, place.claim_uid)
    record = record_of(place, victim)
    for _ in range(2):
        place.do(BeginRecovery(record))
        assert place.seen() == ObservedRecovery(record)
    place.do(BeginRecovery(record_of(place, FenceTarget("another", "", "", ""))))
    assert place.seen() == ObservedRecovery(record), "what was begun stays"
    for _ in range(2):
        place.do(FenceMember(victim))
        assert not place.is_there("Pod", place.pod)
        assert not place.is_there("PersistentVolumeClaim", place.claim)
    for _ in range(2):
        place.do(OrderRecovery(record))
        assert place.seen() == ObservedRecovery(record, is_ordered=True)
    for _ in range(2):
        place.do(FinishRecovery(7, "r"))
        assert place.seen() == ObservedRecovery()


def test_cancelled_recovery_request_stays_recorded_until_it_is_removed_from_the_spec(place: Place) -> None:
    place.do(BeginRecovery(record_of(place, FenceTarget("", "", "", ""))))
    for _ in range(2):
        place.do(CancelRecovery("a quorum answers", "r"))
        assert place.seen() == ObservedRecovery(cancelled_request="r")
    place.do(CancelRecovery("its request is gone"))
    assert place.seen() == ObservedRecovery()


def test_fencing_does_not_delete_a_pod_or_pvc_with_a_different_uid(place: Place) -> None:
    place.do(FenceMember(FenceTarget(place.pod, "another", place.claim, "another")))
    assert place.is_there("Pod", place.pod)
    assert place.is_there("PersistentVolumeClaim", place.claim)


def test_writing_the_recovery_file_fails_if_the_recovery_config_map_does_not_exist(place: Place) -> None:
    record = record_of(place, FenceTarget("", "", "", ""))
    with pytest.raises(ApiError, match="not found"):
        place.do(OrderRecovery(record))
    place.do(CancelRecovery("nothing was begun"))
    assert place.seen() == ObservedRecovery()


def test_beginning_a_quorum_recovery_creates_its_config_map_without_the_recovery_file(place: Place) -> None:
    place.do(BeginRecovery(record_of(place, FenceTarget("", "", "", ""))))
    found = place.api.get("v1", "ConfigMap", place.names.namespace, place.names.recovery_config_map)
    assert found is not None
    assert ORDER_KEY not in found["data"]


def test_crd_schema_preserves_the_recovery_status(place: Place) -> None:
    told = recovery.completed_recovery_status("orders-0/5/9223372036854775807/4-100")
    told["survivors"] = [{"name": "orders-0", "memberId": "1", "lastTerm": 4, "lastIndex": 1 << 60, "commitIndex": 100}]
    told["missing"] = ["orders-1"]
    key = (f"{GROUP}/{VERSION}", KIND, place.names.namespace, place.names.cluster)
    place.api.patch_status(*key, {"recovery": told})
    wait_for(
        "the status is stored",
        lambda: not has_changed({"recovery": told}, place.resource().get("status", {})),
        deadline_s=60.0,
    )
