"""Whole reconciles against a small API server, where no pod runs. `tests/e2e/test_api_server.py` uses a real one."""

import base64
import copy
from datetime import datetime, timedelta
from unittest.mock import Mock

import pytest

from sybline_operator import limits
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.event_recorder import EventRecorder
from sybline_operator.json_object import Json
from sybline_operator.metrics import Metrics
from sybline_operator.planning.decision import Plan
from sybline_operator.planning.observation import ObservedCluster, ObservedMember, ObservedMembership
from sybline_operator.planning.steps import PromoteMember, RestartPod, Step
from sybline_operator.reconcile import Context, reconcile
from sybline_operator.tls.reconciler import CertificateReconciler
from tests.unit.operator.api_stub import Answer
from tests.unit.operator.desired import NAMES, wanted
from tests.unit.operator.kube import CLAIM, CLUSTER, NOW, ROOT, WORKLOAD, Kube, add_claim, reconcile_once, settle

pytestmark = pytest.mark.slow

POLICY = "/apis/networking.k8s.io/v1/namespaces/shop/networkpolicies/orders"


def test_statefulset_drift_is_reverted_without_a_reconcile_loop(kube: Kube) -> None:
    settle(kube)
    intended = kube.objects[WORKLOAD]["spec"]
    changed = copy.deepcopy(kube.objects[WORKLOAD])
    changed["spec"]["template"]["spec"]["containers"].append({"name": "beside"})
    kube._store(WORKLOAD, changed)
    assert settle(kube) == 2  # the second notes that the first change was its own
    assert kube.objects[WORKLOAD]["spec"] == intended


def test_disruption_budget_covers_the_member_pods_and_allows_no_eviction_before_they_run(kube: Kube) -> None:
    settle(kube)
    [budget] = (each["spec"] for path, each in kube.objects.items() if "/poddisruptionbudgets/" in path)
    assert budget["selector"] == kube.objects[WORKLOAD]["spec"]["selector"]
    assert budget["minAvailable"] == 3


def test_planned_but_unexecuted_reconcile_step_sets_the_progressing_condition_and_emits_no_event(
    kube: Kube, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sybline_operator.reconcile.execute_step", lambda *_: "")
    reconcile_once(kube)  # makes the certificate, which comes first
    assert reconcile_once(kube)["Progressing"]["reason"] == "PermitFounding"
    events = [each["reason"] for path, each in kube.objects.items() if "/events/" in path]
    assert not [reason for reason in events if reason.startswith("PermitFounding")]


def test_statefulset_write_conflict_is_not_reported_as_a_rejection(kube: Kube) -> None:
    """The reconcile makes one change before its step. So the step finds another StatefulSet than was observed."""
    settle(kube)
    unplaced = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
    kube.objects[f"{ROOT}/pods/orders-0"] = {
        "metadata": {"name": "orders-0", "uid": "p"},
        "spec": {},
        "status": {"conditions": [unplaced]},
    }
    add_claim(kube)
    changed = copy.deepcopy(kube.objects[WORKLOAD])
    changed["spec"]["revisionHistoryLimit"] = 10
    kube._store(WORKLOAD, changed)
    kube.objects[CLUSTER]["spec"] = {"image": "sybline:2"}
    settle(kube)
    events = [each["reason"] for path, each in kube.objects.items() if "/events/" in path]
    assert not [reason for reason in events if reason.endswith("Refused")]
    workload = kube.objects[WORKLOAD]["spec"]
    assert workload["revisionHistoryLimit"] == 3
    assert workload["template"]["spec"]["containers"][0]["image"] == "sybline:2"


def test_new_cluster_waits_while_a_quota_blocks_its_secrets(kube: Kube) -> None:
    """If disks existed, the operator would take a missing Secret for a lost one, and never make it."""
    secrets = f"{ROOT}/secrets"
    refused = {"message": "exceeded quota: secrets"}

    def refuse(method: str, path: str) -> Answer | None:
        return (403, refused) if (method, path) == ("POST", secrets) else None

    kube.instead = refuse
    for _ in range(3):
        told = reconcile_once(kube)
    for condition in ("SpecValid", "Progressing"):
        assert told[condition]["reason"] == "SpecRefused"
        assert "exceeded quota" in told[condition]["message"]
    assert WORKLOAD not in kube.objects
    kube.instead = lambda _method, _path: None
    settle(kube)
    assert WORKLOAD in kube.objects
    assert f"{secrets}/orders-admin" in kube.objects


def test_spec_rejected_by_the_api_server_is_reported_without_a_retry_loop(kube: Kube) -> None:
    why = "must be less than or equal to memory limit of 1Gi"

    def refuse(method: str, path: str) -> Answer | None:
        return (422, {"message": why}) if (method, f"{path}/orders") == ("POST", WORKLOAD) else None

    kube.instead = refuse
    for _ in range(3):
        told = reconcile_once(kube)
    assert told["SpecValid"]["reason"] == told["Ready"]["reason"] == "SpecRefused"
    assert why in told["SpecValid"]["message"]
    context = Context(KubernetesApi(kube.new_client()), "sybline:1", now=lambda: NOW)
    assert reconcile(context, "shop", "orders") == limits.RECONCILE_DEGRADED_S


@pytest.mark.parametrize(
    ("spec", "status", "address"),
    [
        ({"type": "NodePort", "ports": [{"name": "grpc", "port": 2221, "nodePort": 31999}]}, {}, "<any node>:31999"),
        ({"type": "LoadBalancer"}, {"loadBalancer": {}}, None),
        ({"type": "LoadBalancer"}, {"loadBalancer": {"ingress": [{"ip": "fd00::7"}]}}, "[fd00::7]:2221"),
        ({"type": "LoadBalancer"}, {"loadBalancer": {"ingress": [{"hostname": "lb.shop"}]}}, "lb.shop:2221"),
    ],
)
def test_the_status_reports_where_clients_outside_kubernetes_connect(
    kube: Kube, spec: Json, status: Json, address: str | None
) -> None:
    settle(kube)
    service = kube.objects[f"{ROOT}/services/orders"]
    assert "outside" not in kube.objects[CLUSTER]["status"]["endpoints"]
    kube.objects[CLUSTER]["spec"] = {"service": {"type": spec["type"]}}
    settle(kube)
    kube.objects[f"{ROOT}/services/orders"] = {**service, "spec": {**service["spec"], **spec}, "status": status}
    reconcile_once(kube)
    assert kube.objects[CLUSTER]["status"]["endpoints"].get("outside") == address


@pytest.mark.parametrize(
    ("change", "image"), [({}, "sybline:1"), ({"resources": {"requests": {"cpu": "2"}}}, "sybline:2")]
)
def test_unschedulable_pod_bypasses_restart_approval_only_if_scheduling_fields_change(
    kube: Kube, change: Json, image: str
) -> None:
    kube.objects[CLUSTER]["spec"] = {"restarts": {"policy": "Approval"}}
    settle(kube)
    kube.objects[CLUSTER]["status"]["clusterUid"] = "77"
    template = kube.objects[WORKLOAD]["spec"]["template"]
    unplaced = {"type": "PodScheduled", "status": "False", "reason": "Unschedulable"}
    kube.objects[f"{ROOT}/pods/orders-0"] = {
        "metadata": {**template["metadata"], "name": "orders-0", "uid": "p", "resourceVersion": "1"},
        "spec": {},
        "status": {"conditions": [unplaced]},
    }
    kube.objects[CLUSTER]["spec"] |= {"image": "sybline:2", **change}
    settle(kube)
    [broker] = kube.objects[WORKLOAD]["spec"]["template"]["spec"]["containers"]
    assert broker["image"] == image


# --- one object that cannot be written ---
WEBHOOK_DOWN = {"message": "failed calling webhook: connection refused"}
SERVICE = f"{ROOT}/services/orders"


def fail(kube: Kube, method: str, path: str, status: int = 500) -> None:
    """Answer every such request as the API server does while a webhook is down."""
    kube.instead = lambda *asked: (status, WEBHOOK_DOWN) if asked == (method, path) else None


def test_admin_session_is_closed_even_if_the_api_server_fails(kube: Kube, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise each reconcile of an outage would leave a session and its connections behind."""
    members = Mock(refused_at=set(), is_refused=False)
    members.membership.return_value = members.member_status.return_value = None
    monkeypatch.setattr("sybline_operator.tls.reconciler.GrpcAdmin", lambda *_: members)
    settle(kube)
    kube.objects[f"{ROOT}/pods/orders-0"] = {
        "metadata": {"name": "orders-0", "uid": "p"},
        "spec": {},
        "status": {"podIP": "192.0.2.1", "containerStatuses": [{"name": "broker", "state": {"running": {}}}]},
    }
    login = {key: base64.b64encode(b"a").decode() for key in ("username", "password")}
    kube.objects[f"{ROOT}/secrets/orders-admin"]["data"] = login
    kube.objects[CLUSTER]["status"]["clusterUid"] = "77"
    fail(kube, "GET", f"{ROOT}/configmaps/orders-config")
    with pytest.raises(ApiError):
        reconcile_once(kube)
    members.membership.assert_called_once()
    members.close.assert_called_once()


def test_webhook_outage_for_a_service_is_reported_and_does_not_block_certificate_renewal(kube: Kube) -> None:
    settle(kube)
    certificate = kube.objects[f"{ROOT}/secrets/orders-tls"]["data"]["tls.crt"]
    kube.objects[CLUSTER]["spec"] = {"replicas": 5, "service": {"type": "LoadBalancer"}}
    kube.objects[CLUSTER]["metadata"]["generation"] = 2
    fail(kube, "PATCH", SERVICE)
    told = reconcile_once(kube, "2026-03-15T00:00:00Z")  # 17 days before its end
    assert (told["Degraded"]["reason"], told["SpecValid"]["status"]) == ("ObjectNotWritten", "True")
    assert "failed calling webhook" in told["Degraded"]["message"]
    assert kube.objects[CLUSTER]["status"]["observedGeneration"] == 2
    assert kube.objects[f"{ROOT}/secrets/orders-tls"]["data"]["tls.crt"] != certificate
    kube.instead = lambda _method, _path: None
    settle(kube)
    assert kube.objects[SERVICE]["spec"]["type"] == "LoadBalancer"
    assert "failed calling webhook" not in str(reconcile_once(kube))


def test_a_new_cluster_does_not_wait_for_a_service_whose_webhook_is_down(kube: Kube) -> None:
    fail(kube, "PATCH", SERVICE)
    for _ in range(3):
        reconcile_once(kube)
    assert WORKLOAD in kube.objects
    assert SERVICE not in kube.objects


def test_new_cluster_reports_an_unavailable_cert_manager_webhook(kube: Kube) -> None:
    order = "/apis/cert-manager.io/v1/namespaces/shop/certificates/orders"
    issuer = {"mode": "CertManager", "issuerRef": {"name": "shop"}}
    kube.objects[CLUSTER]["spec"] = {"tls": issuer}
    fail(kube, "PATCH", order)
    told = reconcile_once(kube)["TLSReady"]
    assert (told["status"], told["reason"]) == ("False", "CertificateRefused")
    assert "failed calling webhook" in told["message"]
    assert f"{ROOT}/secrets/orders-admin" in kube.objects


def test_leftover_self_signed_secret_is_not_mistaken_for_one_issued_by_cert_manager(kube: Kube) -> None:
    """Otherwise the operator would not renew it, and no condition would say so before it ends."""
    settle(kube)
    issuer = {"mode": "CertManager", "issuerRef": {"name": "shop"}}
    kube.objects[CLUSTER]["spec"] = {"tls": issuer}
    told = reconcile_once(kube)["TLSReady"]
    assert (told["status"], told["reason"]) == ("False", "CertificateMissing")
    assert "the issuer shop has issued no certificate yet" in told["message"]
    issued = kube.objects[f"{ROOT}/secrets/orders-issued"]
    issued["metadata"]["annotations"] = {"cert-manager.io/issuer-name": "shop"}
    assert reconcile_once(kube)["TLSReady"]["reason"] != "CertificateMissing"


@pytest.mark.parametrize(
    ("ready", "issuer", "common_name"),
    [("True", "shop", None), ("False", "shop", "orders.shop.svc"), ("True", "vault", "orders.shop.svc")],
)
def test_certificate_of_an_earlier_operator_gets_a_common_name_unless_it_works_without(
    kube: Kube, ready: str, issuer: str, common_name: str | None
) -> None:
    """cert-manager issues a new certificate for each change."""
    order = "/apis/cert-manager.io/v1/namespaces/shop/certificates/orders"
    kube.objects[CLUSTER]["spec"] = {"tls": {"mode": "CertManager", "issuerRef": {"name": "shop"}}}
    reconcile_once(kube)
    del kube.objects[order]["spec"]["commonName"]
    kube.objects[order]["status"] = {"conditions": [{"type": "Ready", "status": ready}]}
    kube.objects[CLUSTER]["spec"]["tls"]["issuerRef"]["name"] = issuer
    reconcile_once(kube)
    assert kube.objects[order]["spec"].get("commonName") == common_name


def grow(kube: Kube) -> None:
    """Ask for a larger disk than the first pod has."""
    settle(kube)
    add_claim(kube)
    kube.objects[CLAIM]["status"] = {"phase": "Bound", "capacity": {"storage": "10Gi"}}
    kube.objects[CLUSTER]["status"]["clusterUid"] = "77"
    settle(kube)
    kube.objects[CLUSTER]["spec"] = {"storage": {"size": "20Gi"}, "service": {"type": "NodePort"}}


def test_webhook_outage_for_a_pvc_is_reported_and_does_not_block_service_updates(kube: Kube) -> None:
    grow(kube)
    fail(kube, "PATCH", CLAIM)
    told = reconcile_once(kube)["Progressing"]
    assert told["reason"] == "DiskCannotGrow"
    assert "failed calling webhook" in told["message"]
    assert kube.objects[SERVICE]["spec"]["type"] == "NodePort"


def test_volume_expansion_does_not_delete_a_statefulset_that_cannot_be_recreated(kube: Kube) -> None:
    """This happens if a policy is newer than the StatefulSet. Pods that are lost later would stay away."""
    grow(kube)
    kube.objects[CLAIM]["spec"]["resources"]["requests"]["storage"] = "20Gi"
    kube.objects[CLAIM]["status"]["capacity"]["storage"] = "20Gi"
    fail(kube, "POST", WORKLOAD.rpartition("/")[0], 403)
    for _ in range(3):
        told = reconcile_once(kube)["Progressing"]
        assert WORKLOAD in kube.objects
    assert told["reason"] == "DiskCannotGrow"
    kube.instead = lambda _method, _path: None
    settle(kube)
    [claim] = kube.objects[WORKLOAD]["spec"]["volumeClaimTemplates"]
    assert claim["spec"]["resources"]["requests"]["storage"] == "20Gi"


@pytest.mark.parametrize(("used", "stays"), [(1, False), (2, True)])
def test_statefulset_is_kept_if_the_quota_would_block_recreating_it(kube: Kube, used: int, stays: bool) -> None:
    """A quota may be newer than the objects that it counts."""
    grow(kube)
    kube.objects[CLAIM]["spec"]["resources"]["requests"]["storage"] = "20Gi"
    kube.objects[CLAIM]["status"]["capacity"]["storage"] = "20Gi"
    what = "count/statefulsets.apps"
    text = f"exceeded quota: one, requested: {what}=1, used: {what}={used}, limited: {what}=1"
    refused = {"message": f'statefulsets.apps "orders" is forbidden: {text}'}
    collection = WORKLOAD.rpartition("/")[0]
    kube.instead = lambda *asked: (403, refused) if asked == ("POST", collection) else None
    reconcile_once(kube)
    assert (WORKLOAD in kube.objects) == stays


def test_http_429_on_pvc_resize_is_not_reported_as_a_permanent_resize_failure(kube: Kube) -> None:
    grow(kube)
    fail(kube, "PATCH", CLAIM, 429)
    with pytest.raises(ApiError):
        reconcile_once(kube)
    assert "DiskCannotGrow" not in str(kube.objects)


def test_failed_kubernetes_get_request_aborts_the_reconcile(kube: Kube) -> None:
    settle(kube)
    before = copy.deepcopy(kube.objects)
    kube.objects[CLUSTER]["spec"] = {"replicas": 5}
    fail(kube, "GET", f"{ROOT}/serviceaccounts/orders", 503)
    with pytest.raises(ApiError):
        reconcile_once(kube)
    assert kube.objects[WORKLOAD] == before[WORKLOAD]


@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize("step", [RestartPod("orders-0", "p", "its template changed"), PromoteMember(4, "orders-3", 7)])
def test_no_member_restarts_or_joins_while_the_config_map_update_fails(
    kube: Kube, monkeypatch: pytest.MonkeyPatch, step: Step, is_down: bool
) -> None:
    """Otherwise a member would start with old settings, or the disruption budget would not count it."""
    settle(kube)
    taken: list[Step] = []
    monkeypatch.setattr("sybline_operator.reconcile.make_plan", lambda *_: Plan(step))
    monkeypatch.setattr("sybline_operator.reconcile.execute_step", lambda step, *_: taken.append(step) or "")
    kube.objects[CLUSTER]["spec"] = {"config": {"log": {"level": "debug"}}}
    if is_down:
        fail(kube, "PATCH", f"{ROOT}/configmaps/orders-config")
    told = reconcile_once(kube)["Progressing"]
    assert taken == ([] if is_down else [step])
    assert ("failed calling webhook" in told["message"]) == is_down


def test_pausing_during_a_reconcile_keeps_the_operator_from_undoing_a_manual_scale_to_zero(kube: Kube) -> None:
    """backup.md says so: pause, then scale the StatefulSet to 0. A reconcile may be under way."""
    settle(kube)
    add_claim(kube)
    kube.objects[CLUSTER]["status"]["clusterUid"] = "77"
    settle(kube)

    def pause(method: str, path: str) -> Answer | None:
        if path == f"{ROOT}/configmaps/orders-seed":
            kube.instead = lambda _method, _path: None
            kube._store(CLUSTER, {**kube.objects[CLUSTER], "spec": {"paused": True}})
            workload = kube.objects[WORKLOAD]
            kube._store(WORKLOAD, {**workload, "spec": {**workload["spec"], "replicas": 0}})
        return None

    kube.instead = pause
    for _ in range(3):
        reconcile_once(kube)
    assert kube.objects[WORKLOAD]["spec"]["replicas"] == 0


def test_a_new_cluster_waits_for_its_network_policy(kube: Kube) -> None:
    """Without it, every pod could reach the members, also on the port between them."""
    fail(kube, "PATCH", POLICY)
    for _ in range(3):
        told = reconcile_once(kube)
    assert WORKLOAD not in kube.objects
    assert "without the NetworkPolicy orders every pod could connect" in told["Progressing"]["message"]


def test_forbidden_network_policy_read_is_reported(kube: Kube) -> None:
    kube.instead = lambda _, path: (403, {"message": "forbidden"}) if path == POLICY else None
    assert "forbidden" in reconcile_once(kube)["SpecValid"]["message"]


# --- owners of objects ---
def test_certificates_are_renewed_while_the_rest_of_the_spec_is_rejected(kube: Kube) -> None:
    reconcile_once(kube, "2026-01-01T00:00:00Z")
    before = kube.objects[f"{ROOT}/secrets/orders-tls"]["data"]
    kube.objects[CLUSTER]["spec"] = {"config": {"quues": {}}}
    told = reconcile_once(kube, "2026-03-15T00:00:00Z")  # 17 days before their end
    assert told["SpecValid"]["status"] == "False"
    after = kube.objects[f"{ROOT}/secrets/orders-tls"]["data"]
    assert after["tls.crt"] != before["tls.crt"]
    assert after["ca.crt"] == before["ca.crt"]


def test_ca_rotation_does_not_wait_for_a_member_outside_kubernetes(kube: Kube) -> None:
    """The operator does not know where such a member gets its certificates."""
    settle(kube)
    guest = ObservedMember(9, "vm-1", "vm-1:1111", True, False, True, True, True, 0)
    seen = ObservedCluster(NAMES, None, membership=ObservedMembership(1, 77, True, 1, (guest,)))
    api, asked = KubernetesApi(kube.new_client()), wanted(tls={"rotateCA": "please"})
    for minutes in (0, 5, 10, 15):
        now = datetime.fromisoformat(NOW) + timedelta(minutes=minutes)
        tell = EventRecorder(api, Metrics(), kube.objects[CLUSTER], lambda: NOW)
        upkeep = CertificateReconciler(api, asked, tell, now=now, before={}, may_write=True)
        upkeep.prepare()
        report = upkeep.finish(seen)
    assert report.status is not None
    assert report.status["phase"] == "Serving"
    assert report.status["rotateCA"] == "please"


def test_certificates_of_a_user_provided_ca_are_renewed_and_the_ca_is_kept(kube: Kube) -> None:
    settle(kube)
    del kube.objects[f"{ROOT}/secrets/orders-ca"]["metadata"]["labels"]  # a user's
    kube.objects[CLUSTER]["status"]["clusterUid"] = "77"
    kube.objects[CLUSTER]["spec"] = {"tls": {"rotateCA": "please"}}
    before = kube.objects[f"{ROOT}/secrets/orders-tls"]["data"]
    told = reconcile_once(kube, "2026-03-15T00:00:00Z")["TLSReady"]  # 17 days before their end
    assert (told["status"], told["reason"]) == ("False", "CertificateRefused")
    assert "the Secret orders-ca was not created by this operator" in told["message"]
    after = kube.objects[f"{ROOT}/secrets/orders-tls"]["data"]
    assert after["tls.crt"] != before["tls.crt"]
    assert after["ca.crt"] == before["ca.crt"]


def test_tls_secret_is_recreated_with_all_trusted_cas(kube: Kube) -> None:
    """In the middle of a rotation, members serve certificates of both CAs."""
    settle(kube)
    kube.objects[CLUSTER]["spec"] = {"tls": {"rotateCA": "please"}}
    reconcile_once(kube)
    before = kube.objects.pop(f"{ROOT}/secrets/orders-tls")["data"]
    reconcile_once(kube)
    assert kube.objects[f"{ROOT}/secrets/orders-tls"]["data"]["ca.crt"] == before["ca.crt"]


def test_paused_cluster_keeps_its_tls_secret_although_a_new_certificate_was_issued(kube: Kube) -> None:
    reconcile_once(kube, "2026-01-01T00:00:00Z")
    before = copy.deepcopy(kube.objects[f"{ROOT}/secrets/orders-tls"])
    reconcile_once(kube, "2026-03-15T00:00:00Z")  # makes another
    kube.objects[f"{ROOT}/secrets/orders-tls"] = before
    kube.objects[CLUSTER]["spec"] = {"paused": True}
    told = reconcile_once(kube, "2026-03-15T00:00:00Z")["TLSReady"]
    assert (told["status"], told["reason"]) == ("True", "Serving")
    assert kube.objects[CLUSTER]["status"]["tls"]["phase"] == "Serving"
    assert kube.objects[f"{ROOT}/secrets/orders-tls"] == before


@pytest.mark.parametrize(("ordered_as", "is_kept"), [("shop-website", True), ("orders", False)])
def test_secret_of_another_cert_manager_certificate_is_not_overwritten(
    kube: Kube, ordered_as: str, *, is_kept: bool
) -> None:
    theirs: Json = {
        "apiVersion": "v1",
        "kind": "Secret",
        "data": {"tls.key": "a2V5"},
        "metadata": {
            "name": "orders-issued",
            "namespace": "shop",
            "uid": "w",
            "resourceVersion": "1",
            "generation": 1,
            "annotations": {"cert-manager.io/certificate-name": ordered_as},
        },
    }
    kube.objects[f"{ROOT}/secrets/orders-issued"] = copy.deepcopy(theirs)
    kube.objects[CLUSTER]["status"]["clusterUid"] = "77"
    reconcile_once(kube)
    assert (kube.objects[f"{ROOT}/secrets/orders-issued"]["data"] == theirs["data"]) is is_kept


def test_leader_in_the_status_is_updated_before_planning(kube: Kube, monkeypatch: pytest.MonkeyPatch) -> None:
    settle(kube)
    kube.objects[CLUSTER]["status"]["leader"] = "orders-0"
    later: list[str] = []

    def plan(*_: object) -> Plan:
        later.append(kube.objects[CLUSTER]["status"]["leader"])
        return Plan()

    monkeypatch.setattr("sybline_operator.reconcile.make_plan", plan)
    reconcile_once(kube)
    assert later == [""]
