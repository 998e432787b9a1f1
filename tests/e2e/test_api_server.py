"""The operator against a real API server: schema validation, child objects, and no writes in steady state.

Needs Kubernetes. No pod runs, so no member is called.
"""

import contextlib
import json

import pytest

from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.event_recorder import EventRecorder
from sybline_operator.manifests.network import CLOSED
from sybline_operator.metrics import Metrics
from sybline_operator.names import GROUP, KIND, VERSION, Names
from tests.e2e.api_server import NOWHERE, cluster
from tests.e2e.kube import STEP_S, Json, run, wait_for
from tests.support.reconciling import IMAGE, NOW, reconcile_once, settled, told

pytestmark = pytest.mark.kubernetes


@pytest.mark.parametrize(
    ("spec", "words"),
    [
        ({"replicas": 2}, "even number of members"),
        ({"replicas": 0}, "greater than or equal to 1"),
        ({"service": {"type": "ExternalName"}}, "Unsupported value"),
        ({"amqp": {"virtualHost": "a b"}}, "should match"),
        ({"storage": {"size": "10GB"}}, "a size is a quantity such as 10Gi"),
        ({"tls": {"extraNames": ["münchen.example"]}}, "should match"),
        ({"tls": {"extraNames": ["mq.example:2221"]}}, "should match"),
        ({"storage": {"size": "0"}}, "a size is a quantity such as 10Gi"),
        ({"tls": {"renewBefore": "0h"}}, "at least 5m"),
        ({"definitions": {"key": "all.yaml"}}, "says where the file is"),
        ({"sessions": {"store": "Redis", "realm": "shop"}}, "addresses says where it is"),
        ({"sessions": {"store": "Redis", "redis": {"addresses": ["redis"]}}}, "choose a sessions.realm"),
        ({"sessions": {"redis": {"addresses": ["a", "b"]}}}, "mode is Sentinel or Cluster"),
        ({"sessions": {"redis": {"addresses": ["a"], "mode": "Sentinel"}}}, "masterName is needed"),
        ({"sessions": {"redis": {"addresses": ["redis://me:secret@redis"]}}}, "without user and password"),
        ({"sessions": {"redis": {"addresses": ["a"], "caSecretRef": {"name": "a"}}}}, "must begin with rediss://"),
    ],
)
def test_api_server_rejects_invalid_specs(api: KubernetesApi, names: Names, spec: Json, words: str) -> None:
    with pytest.raises(ApiError, match=words):
        api.apply(cluster(names, **spec))


def test_cluster_name_that_is_invalid_for_pods_is_rejected(api: KubernetesApi, names: Names) -> None:
    for name in ("o" * 53, "0rders", "my.orders"):
        body = cluster(names, image=IMAGE)
        body["metadata"]["name"] = name
        with pytest.raises(ApiError, match="at most 52 characters"):
            api.apply(body)


def test_reducing_the_storage_size_is_rejected(api: KubernetesApi, names: Names) -> None:
    api.apply(cluster(names, storage={"size": "2Gi"}))
    with pytest.raises(ApiError, match="never shrinks"):
        api.apply(cluster(names, storage={"size": "1Gi"}))
    api.apply(cluster(names, storage={"size": "3Gi"}))


def test_unapplied_storage_size_increase_can_be_reverted_but_not_below_the_actual_volume_size(
    api: KubernetesApi, names: Names
) -> None:
    api.apply(cluster(names, image=IMAGE, storage={"size": "2Gi"}))
    settled(api, names)
    # No reconcile in between, so that nothing grows.
    api.apply(cluster(names, image=IMAGE, storage={"size": "200Gi"}))
    with pytest.raises(ApiError, match="never shrinks below what the disks have"):
        api.apply(cluster(names, image=IMAGE, storage={"size": "1Gi"}))
    api.apply(cluster(names, image=IMAGE, storage={"size": "2Gi"}))
    settled(api, names)
    assert told(api, names)["SpecValid"]["status"] == "True"


def test_storage_class_may_change_and_be_removed(api: KubernetesApi, names: Names) -> None:
    api.apply(cluster(names, storage={"className": "slow"}))
    api.apply(cluster(names, storage={"className": "fast"}))
    assert "className" not in api.apply(cluster(names, storage={"size": "10Gi"}))["spec"]["storage"]


def test_pepper_in_spec_config_is_rejected_until_moved_to_a_secret(api: KubernetesApi, names: Names) -> None:
    """An earlier operator accepted the pepper in `spec.config`, and this one rejects it."""
    api.apply(cluster(names, image=IMAGE, config={"passwords": {"pepper": "of old"}}))
    reconcile_once(api, names)
    assert "spec.pepperSecretRef" in told(api, names)["SpecValid"]["message"]
    api.apply(cluster(names, image=IMAGE, pepperSecretRef={"name": "of-old"}))
    reconcile_once(api, names)
    assert "the Secret of-old does not exist" in told(api, names)["SpecValid"]["message"]
    about = {"name": "of-old", "namespace": names.namespace}
    api.create({"apiVersion": "v1", "kind": "Secret", "metadata": about, "stringData": {"pepper": "of old"}})
    reconcile_once(api, names)
    assert told(api, names)["SpecValid"]["status"] == "True"


def test_new_cluster_gets_its_child_objects_and_a_bootstrap_config_map(api: KubernetesApi, names: Names) -> None:
    api.apply(cluster(names, image=IMAGE))
    for _ in range(3):
        reconcile_once(api, names)
    workload = api.get("apps/v1", "StatefulSet", names.namespace, names.stateful_set)
    assert workload is not None
    assert workload["spec"]["replicas"] == 3
    for kind in ("ConfigMap", "Secret", "Service"):
        found = api.list("v1", kind, names.namespace, names.selector)
        assert found, kind
    seed = api.get("v1", "ConfigMap", names.namespace, names.seed_config_map)
    assert seed is not None
    assert seed["data"] == {"member": names.pod(0), "voters": "2"}


def test_steady_state_causes_no_writes(api: KubernetesApi, names: Names) -> None:
    api.apply(cluster(names, image=IMAGE))
    settled(api, names)
    assert_steady_state(api, names, [NOW] * 5, writes=0)


def test_unowned_service_with_a_conflicting_name_causes_no_repeated_writes(api: KubernetesApi, names: Names) -> None:
    service = {"apiVersion": "v1", "kind": "Service", "spec": {"ports": [{"port": 80}]}}
    where = {"name": names.client_service, "namespace": names.namespace}
    api.create({**service, "metadata": where})
    api.apply(cluster(names, image=IMAGE))
    settled(api, names, pods=0)
    assert told(api, names)["Stalled"]["reason"] == "ForeignObject"
    assert api.get("v1", "Secret", names.namespace, names.admin_secret) is None
    hours = [f"2026-01-02T{hour:02}:00:00Z" for hour in range(3)]
    assert_steady_state(api, names, hours, writes=len(hours))  # Time alone only refreshes status.observedAt.


def test_an_applications_secret_is_used_only_once_it_is_marked_for_the_cluster(
    api: KubernetesApi, names: Names
) -> None:
    where, login = {"name": names.admin_secret, "namespace": names.namespace}, {"username": "a", "password": "b"}
    api.create({"apiVersion": "v1", "kind": "Secret", "metadata": where, "stringData": login})
    api.apply(cluster(names, image=IMAGE))
    settled(api, names, pods=0)
    workload = ("apps/v1", "StatefulSet", names.namespace, names.stateful_set)
    stalled = told(api, names)["Stalled"]
    assert (stalled["reason"], api.get(*workload)) == ("ForeignObject", None)
    run(stalled["message"].split("`")[1].split())
    settled(api, names)
    assert api.get(*workload) is not None


def assert_steady_state(api: KubernetesApi, names: Names, times: list[str], *, writes: int) -> None:
    """Check the writes of some reconciles. The status quotes the scheduler, whose message changes with the nodes."""
    pods = api.list("v1", "Pod", names.namespace, names.selector)
    settled(api, names, pods=len(pods))
    before = api.writes
    for now in times:
        reconcile_once(api, names, now=now)
    pods_changed = pods != api.list("v1", "Pod", names.namespace, names.selector)
    assert writes <= api.writes - before <= writes + pods_changed * len(pods)


def test_unowned_config_map_named_like_the_bootstrap_config_map_is_neither_used_nor_deleted(
    api: KubernetesApi, names: Names
) -> None:
    where = {"name": names.seed_config_map, "namespace": names.namespace}
    theirs = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": where, "data": {"rows": "1,2"}}
    api.create(theirs)
    api.apply(cluster(names, image=IMAGE))
    for _ in range(3):
        reconcile_once(api, names)
    assert told(api, names)["Progressing"]["reason"] == "ForeignObject"
    found = api.get("v1", "ConfigMap", names.namespace, names.seed_config_map)
    assert found is not None
    assert found["data"] == theirs["data"]
    assert api.get("apps/v1", "StatefulSet", names.namespace, names.stateful_set) is None


def test_service_rejected_by_a_resource_quota_is_reported_and_the_statefulset_is_still_created(
    api: KubernetesApi, names: Names
) -> None:
    quota = {"hard": {"services.loadbalancers": "0"}}
    where = {"name": "none", "namespace": names.namespace}
    api.create({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": where, "spec": quota})

    def is_enforced() -> bool:
        found = api.get("v1", "ResourceQuota", names.namespace, "none")
        return found is not None and "hard" in found.get("status", {})

    wait_for("the quota is enforced", is_enforced, deadline_s=STEP_S)
    api.apply(cluster(names, image=IMAGE, service={"type": "LoadBalancer"}))

    def is_made() -> bool:
        reconcile_once(api, names)
        return api.get("apps/v1", "StatefulSet", names.namespace, names.stateful_set) is not None

    wait_for("the StatefulSet is made", is_made, deadline_s=STEP_S)
    found = told(api, names)["SpecValid"]
    assert (found["status"], found["reason"]) == ("False", "SpecRefused")
    assert "services.loadbalancers" in found["message"]


def test_volume_retention_policy_can_be_changed(api: KubernetesApi, names: Names) -> None:
    def owners() -> list[str]:
        found = api.get("v1", "PersistentVolumeClaim", names.namespace, names.claim(0))
        assert found is not None
        return [owner["kind"] for owner in found["metadata"].get("ownerReferences", ())]

    api.apply(cluster(names, image=IMAGE, storage={"retention": {"onDelete": "Delete"}}))
    settled(api, names)
    assert owners() == [KIND]
    api.apply(cluster(names, image=IMAGE, storage={"retention": {"onDelete": "Retain"}}))
    settled(api, names)
    assert owners() == []


def test_delete_retention_policy_deletes_pvcs_with_the_cluster_but_not_with_the_statefulset(
    api: KubernetesApi, names: Names
) -> None:
    def disk() -> str:
        found = api.get("v1", "PersistentVolumeClaim", names.namespace, names.claim(0))
        return "" if found is None else str(found["metadata"]["uid"])

    def has_a_new_disk() -> bool:
        reconcile_once(api, names)
        return disk() not in ("", before)

    body = cluster(names, image=IMAGE, storage={"retention": {"onDelete": "Delete"}})
    api.apply(body)
    settled(api, names)
    before = disk()
    api.delete("apps/v1", "StatefulSet", names.namespace, names.stateful_set)
    settled(api, names)
    assert disk() == before
    api.delete(f"{GROUP}/{VERSION}", KIND, names.namespace, names.cluster)
    api.apply(body)
    wait_for("the new cluster has a disk of its own", has_a_new_disk, deadline_s=STEP_S)


def test_deleted_admin_secret_is_reported_and_not_regenerated(api: KubernetesApi, names: Names) -> None:
    api.apply(cluster(names, image=IMAGE))
    settled(api, names)
    api.delete("v1", "Secret", names.namespace, names.admin_secret)
    reconcile_once(api, names)
    assert api.get("v1", "Secret", names.namespace, names.admin_secret) is None
    assert f"the Secret {names.admin_secret} is missing" in told(api, names)["SpecValid"]["message"]


def test_manual_changes_to_the_peer_and_client_services_are_reverted(api: KubernetesApi, names: Names) -> None:
    api.apply(cluster(names, image=IMAGE))
    settled(api, names)
    run(
        [
            "kubectl",
            "-n",
            names.namespace,
            "patch",
            "service",
            names.peer_service,
            "--type=merge",
            "-p",
            '{"spec":{"publishNotReadyAddresses":false}}',
        ]
    )
    another_label = '{"spec":{"selector":{"app":"shop"}}}'
    run(
        [
            "kubectl",
            "-n",
            names.namespace,
            "patch",
            "service",
            names.client_service,
            "--type=merge",
            "-p",
            another_label,
        ]
    )
    reconcile_once(api, names)
    service = api.get("v1", "Service", names.namespace, names.peer_service)
    assert service is not None
    assert service["spec"]["publishNotReadyAddresses"] is True
    service = api.get("v1", "Service", names.namespace, names.client_service)
    assert service is not None
    assert service["spec"]["selector"] == {**names.selector, **CLOSED}, "no member votes here"


@pytest.mark.parametrize(
    ("version", "kind", "change"),
    [
        ("policy/v1", "PodDisruptionBudget", {"minAvailable": None, "maxUnavailable": 1}),
        ("v1", "Service", {"ports": [{"name": "grpc", "port": 443, "targetPort": "grpc"}]}),
    ],
    ids=["another field", "another entry"],
)
def test_conflicting_manual_patch_of_a_child_object_is_reverted_in_one_reconcile(
    api: KubernetesApi, names: Names, version: str, kind: str, change: Json
) -> None:
    api.apply(cluster(names, image=IMAGE))
    settled(api, names)
    key = (version, kind, names.namespace, names.cluster)
    before = api.get(*key)
    patch = json.dumps({"spec": change})
    run(["kubectl", "-n", names.namespace, "patch", kind, names.cluster, "--type=merge", "-p", patch])
    reconcile_once(api, names)
    after = api.get(*key)
    assert before is not None
    assert after is not None
    assert after["spec"] == before["spec"]


def test_drift_in_the_statefulset_is_repaired(api: KubernetesApi, names: Names) -> None:
    api.apply(cluster(names, image=IMAGE))
    settled(api, names)
    before = template(api, names)
    workload = f"statefulset/{names.stateful_set}"
    kubectl = ["kubectl", "-n", names.namespace]
    run([*kubectl, "set", "image", workload, "broker=elsewhere/other:1"])
    run([*kubectl, "set", "env", workload, "SYBLINE_LOG__LEVEL=debug"])
    beside = {"spec": {"template": {"spec": {"containers": [{"name": "x", "image": "x"}]}}}}
    run([*kubectl, "patch", workload, "-p", json.dumps(beside)])
    rolling = {"spec": {"updateStrategy": {"type": "RollingUpdate"}}}
    run([*kubectl, "patch", workload, "--type=merge", "-p", json.dumps(rolling)])
    settled(api, names)
    assert template(api, names)["spec"] == before["spec"]
    found = api.get("apps/v1", "StatefulSet", names.namespace, names.stateful_set)
    assert found is not None
    assert found["spec"]["updateStrategy"] == {"type": "OnDelete"}


def test_generated_passwords_are_never_generated_again(api: KubernetesApi, names: Names) -> None:
    api.apply(cluster(names, image=IMAGE))
    reconcile_once(api, names)
    first = api.get("v1", "Secret", names.namespace, names.admin_secret)
    for _ in range(3):
        reconcile_once(api, names)
    again = api.get("v1", "Secret", names.namespace, names.admin_secret)
    assert first is not None
    assert again is not None
    assert first["data"] == again["data"]


def test_invalid_spec_sets_a_condition_and_changes_nothing(api: KubernetesApi, names: Names) -> None:
    api.apply(cluster(names, image=IMAGE))
    settled(api, names)
    before = template(api, names)
    api.apply(cluster(names, image=f"{IMAGE}-2", config={"member": {"id": 9}}))
    reconcile_once(api, names)
    found = told(api, names)["SpecValid"]
    assert found["status"] == "False"
    assert "spec.config.member" in found["message"]
    assert template(api, names) == before


def test_status_is_updated_while_the_spec_is_invalid(api: KubernetesApi, names: Names) -> None:
    api.apply(cluster(names, image=IMAGE))
    settled(api, names)
    api.apply(cluster(names, image=IMAGE, config={"member": {"id": 9}}))
    settled(api, names)
    workload = ("apps/v1", "StatefulSet", names.namespace, names.stateful_set)
    api.delete(*workload)
    wait_for("its pods are gone", lambda: not api.list("v1", "Pod", names.namespace, names.selector), deadline_s=STEP_S)
    reconcile_once(api, names)
    facts = told(api, names)
    assert (facts["Degraded"]["status"], facts["Degraded"]["reason"]) == ("True", "PodsMissing")
    assert facts["SpecValid"]["status"] == "False"
    assert api.get(*workload) is None, "nothing is done before the spec is right"
    api.apply(cluster(names, image=IMAGE))
    settled(api, names)
    assert told(api, names)["SpecValid"]["status"] == "True"
    assert api.get(*workload) is not None


def template(api: KubernetesApi, names: Names) -> Json:
    """Return the template of new pods."""
    found = api.get("apps/v1", "StatefulSet", names.namespace, names.stateful_set)
    assert found is not None
    made: Json = found["spec"]["template"]
    return made


def test_unowned_statefulset_is_reported_and_not_modified(api: KubernetesApi, names: Names) -> None:
    pod = {"containers": [{"name": "shop", "image": IMAGE}], **NOWHERE}
    labels = {"app": "shop"}
    theirs = api.apply(
        {
            "apiVersion": "apps/v1",
            "kind": "StatefulSet",
            "metadata": {"name": names.stateful_set, "namespace": names.namespace},
            "spec": {
                "serviceName": "shop",
                "replicas": 0,
                "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": pod},
            },
        }
    )
    api.apply(cluster(names, image=IMAGE))
    for _ in range(3):
        reconcile_once(api, names)
    found = told(api, names)["Progressing"]
    assert found["reason"] == "ForeignObject"
    assert found["message"].startswith(f"the StatefulSet {names.stateful_set} exists already")
    now = api.get("apps/v1", "StatefulSet", names.namespace, names.stateful_set)
    assert now is not None
    assert now["metadata"]["generation"] == theirs["metadata"]["generation"]
    api.delete("apps/v1", "StatefulSet", names.namespace, names.stateful_set)
    settled(api, names)


def test_a_paused_cluster_is_not_modified(api: KubernetesApi, names: Names) -> None:
    api.apply(cluster(names, image=IMAGE, paused=True))
    reconcile_once(api, names)
    assert api.get("apps/v1", "StatefulSet", names.namespace, names.stateful_set) is None
    assert api.get("v1", "ConfigMap", names.namespace, names.config_map) is None


def test_deleting_the_namespace_never_hangs_without_an_operator(api: KubernetesApi, names: Names) -> None:
    api.apply(cluster(names, image=IMAGE))
    reconcile_once(api, names)
    run(["kubectl", "delete", "namespace", names.namespace, "--timeout=60s"])


def test_repeated_event_increments_its_count(api: KubernetesApi, names: Names) -> None:
    api.apply(cluster(names, image=IMAGE))
    body = api.get(f"{GROUP}/{VERSION}", KIND, names.namespace, names.cluster)
    assert body is not None
    for _ in range(3):
        EventRecorder(api, Metrics(), body, lambda: NOW).record_step("RestartPod", "Restarting orders-1")
    found = run(["kubectl", "-n", names.namespace, "get", "events", "-o", "json"])
    [event] = [item for item in json.loads(found)["items"] if item["reason"] == "RestartPod"]
    assert (event["count"], event["type"]) == (3, "Normal")
    described = run(["kubectl", "-n", names.namespace, "describe", "syb", names.cluster])
    assert "(x3 over" in described
    assert "Restarting orders-1" in described


class SimulatedCrash(BaseException):
    """A simulated crash, which the operator cannot catch."""


def test_operator_converges_despite_crashing_after_every_write(
    api: KubernetesApi, names: Names, monkeypatch: pytest.MonkeyPatch
) -> None:
    def ends_after_a_write(point: str) -> None:
        if point == "after-write":
            raise SimulatedCrash

    monkeypatch.setattr("sybline_operator.cluster.kubernetes_api.reach_crash_point", ends_after_a_write)
    with contextlib.suppress(SimulatedCrash):
        api.apply(cluster(names, image=IMAGE))

    def is_permitted() -> bool:
        with contextlib.suppress(SimulatedCrash):
            reconcile_once(api, names)
        return api.get("v1", "ConfigMap", names.namespace, names.seed_config_map) is not None

    wait_for("the permission to found the cluster", is_permitted, deadline_s=STEP_S)
    with contextlib.suppress(SimulatedCrash):  # as its members would have reported
        api.patch_status(f"{GROUP}/{VERSION}", KIND, names.namespace, names.cluster, {"clusterUid": "77"})
    wait_for("the permission is taken back", lambda: not is_permitted(), deadline_s=STEP_S)
