"""The status shows its age, names OOM kills and low memory limits, and explains a pod that is not scheduled."""

from dataclasses import replace

import pytest

from sybline_operator import limits
from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.cluster.observe import parse_pod
from sybline_operator.json_object import Json
from sybline_operator.manifests.workload import pod_template, template_hash
from sybline_operator.planning.memory import find_memory_warning
from sybline_operator.planning.observation import ObservedCluster
from sybline_operator.planning.troubles import diagnose_pod
from sybline_operator.reconcile import Context, reconcile
from tests.unit.operator.desired import NAMES, wanted
from tests.unit.operator.golden_objects import children, specs
from tests.unit.operator.kube import CLUSTER, NOW, ROOT, WORKLOAD, Kube, reconcile_once, settle

KILLED = {"reason": "OOMKilled", "exitCode": 137, "startedAt": "2025-12-31T20:00:00Z", "finishedAt": NOW}


def seen_with(container: Json, *, limit: str = "", now: str = NOW) -> ObservedCluster:
    declared = {"name": "broker", "resources": {"limits": {"memory": limit}} if limit else {}}
    pod = {
        "metadata": {"name": "orders-0", "uid": "p"},
        "spec": {"containers": [declared]},
        "status": {"containerStatuses": [{"name": "broker", **container}]},
    }
    return ObservedCluster(NAMES, None, (parse_pod(pod, 0, now),))


def test_an_unchanged_status_is_written_once_a_minute(kube: Kube) -> None:
    kube.objects[CLUSTER]["spec"] = {"paused": True}
    reconcile_once(kube)
    api = KubernetesApi(kube.new_client())
    again_s = reconcile(Context(api, "sybline:1", now=lambda: "2026-01-01T00:00:57Z"), "shop", "orders")
    assert (api.writes, again_s) == (0, 3)
    assert kube.objects[CLUSTER]["status"]["observedAt"] == NOW
    reconcile(Context(api, "sybline:1", now=lambda: "2026-01-01T00:01:00Z"), "shop", "orders")
    assert api.writes == 1
    assert kube.objects[CLUSTER]["status"]["observedAt"] == "2026-01-01T00:01:00Z"


@pytest.mark.parametrize(
    "container",
    [
        {"state": {"terminated": KILLED}},
        {"state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": {"terminated": KILLED}},
    ],
)
def test_oom_kill_is_reported_for_a_terminated_or_crash_looping_container(container: Json) -> None:
    assert "OOMKilled (out of memory)" in seen_with(container).pods[0].trouble


def test_an_oom_kill_is_reported_for_a_day_after_the_member_recovered() -> None:
    recovered = {"state": {"running": {}}, "ready": True, "lastState": {"terminated": KILLED}}
    trouble = find_memory_warning(seen_with(recovered, limit="1Gi", now="2026-01-01T23:00:00Z"), "1Gi")
    assert trouble is not None
    assert (trouble.reason, trouble.text) == (
        "OOMKilled",
        f"orders-0: OOMKilled, last at {NOW}; the memory limit is 1Gi: raise spec.resources.limits.memory",
    )
    assert find_memory_warning(seen_with(recovered, limit="1Gi", now="2026-01-02T00:00:00Z"), "1Gi") is None


@pytest.mark.parametrize(("limit", "is_low"), [("128Mi", True), (limits.MEMORY_LIMIT_MIN, False), ("", False)])
def test_low_memory_limit_from_a_limit_range_is_detected(limit: str, is_low: bool) -> None:
    assert (find_memory_warning(seen_with({}, limit=limit), "") is not None) is is_low


def test_low_memory_limit_in_the_spec_only_warns(kube: Kube) -> None:
    kube.objects[CLUSTER]["spec"] = {"resources": {"limits": {"memory": "128Mi"}}, "tls": {"mode": "Disabled"}}
    reconcile_once(kube)
    conditions = reconcile_once(kube)
    assert conditions["MemorySufficient"]["reason"] == "MemoryLimitLow"
    assert "at least 256Mi" in kube.objects[CLUSTER]["status"]["phase"]
    assert WORKLOAD in kube.objects
    warnings = [each["count"] for each in kube.objects.values() if each.get("reason") == "MemoryLimitLow"]
    assert warnings == [1]


@pytest.mark.parametrize(
    ("item", "requests"),
    [
        ({"min": {"memory": "256Mi"}}, {"cpu": "100m"}),
        ({"default": {"cpu": "50m"}}, {"memory": "128Mi"}),
        ({"min": {"memory": "64Mi"}, "default": {"memory": "1Gi"}}, {"cpu": "100m", "memory": "128Mi"}),
    ],
)
def test_default_resource_requests_that_conflict_with_a_limit_range_are_omitted(item: Json, requests: Json) -> None:
    template = pod_template(replace(wanted(), container_limits=(item,)))
    assert template["spec"]["containers"][0]["resources"] == {"requests": requests}
    assert template_hash(template) == template_hash(pod_template(wanted()))


@pytest.mark.slow
def test_degraded_condition_quotes_the_failed_create_event_of_the_statefulset(kube: Kube) -> None:
    settle(kube)
    kube.objects[WORKLOAD]["status"] = {"observedGeneration": kube.objects[WORKLOAD]["metadata"]["generation"]}
    message = "create Pod orders-0 in StatefulSet orders failed error: exceeded quota: few"
    kube.objects[f"{ROOT}/events/a"] = {
        "metadata": {"name": "a"},
        "lastTimestamp": "2027",
        "reason": "FailedCreate",
        "message": message,
    }
    assert reconcile_once(kube)["Degraded"]["message"].endswith("refuses to create the pod: exceeded quota: few")


@pytest.mark.parametrize(
    ("other", "advice", "may_delete"),
    [
        ("1 node(s) didn't match pod topology spread constraints", "spread constraint", False),
        ("1 node(s) didn't match pod anti-affinity rules", "anti-affinity does not allow", False),
        ("1 Insufficient memory", "no room", False),
        ("1 node(s) were unschedulable", "kubectl uncordon", True),
        ("1 node(s) didn't match Pod's node affinity/selector", "gone or excluded", True),
    ],
)
def test_uncordon_and_pvc_deletion_advice_depends_on_the_scheduler_message(
    other: str, advice: str, may_delete: bool
) -> None:
    seen = seen_with({})
    said = f"0/3 nodes are available: {other}, 2 node(s) didn't match PersistentVolume's node affinity."
    trouble = diagnose_pod(replace(seen.pods[0], trouble=said), seen)
    assert trouble is not None
    assert advice in trouble.text
    assert ("uncordon" in trouble.text) is ("uncordon" in advice)
    assert ("delete" in trouble.text) is may_delete


def test_every_service_port_declares_its_protocol_for_istio() -> None:
    known = {"tcp", "tls", "http", "https", "http2", "grpc", "kubernetes.io/h2c"}
    for cluster, spec in specs().values():
        protocols: dict[int, set[str]] = {}
        for service in (body for body in children(cluster, spec) if body["kind"] == "Service"):
            for port in service["spec"]["ports"]:
                protocols.setdefault(port["port"], set()).add(port["appProtocol"])
        # Istio rejects two Services that give one port of a pod different protocols.
        assert all(len(found) == 1 and found <= known for found in protocols.values()), protocols
