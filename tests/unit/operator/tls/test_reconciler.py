"""Which pods and members a CA rotation waits for when none of them responds."""

import base64
from collections.abc import Iterator
from dataclasses import replace
from datetime import datetime, timedelta

import pytest

from sybline_operator.cluster.broker_session import Credentials
from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.event_recorder import EventRecorder
from sybline_operator.json_object import Json
from sybline_operator.metrics import Metrics
from sybline_operator.planning.observation import (
    ObservedCluster,
    ObservedMember,
    ObservedMembership,
    ObservedPod,
    ObservedStatefulSet,
)
from sybline_operator.tls.reconciler import CertificateReconciler, cas_for_probing
from tests.unit.operator.api_stub import Answer, ApiStub
from tests.unit.operator.desired import NAMES, wanted
from tests.unit.operator.tls_world import BELOW, ROOT, through

NOW = "2026-01-01T00:00:00Z"
CLUSTER: Json = {
    "apiVersion": "sybline.io/v1alpha1",
    "kind": "SyblineCluster",
    "metadata": {"name": "orders", "namespace": "shop", "uid": "1"},
}
SILENT = ObservedPod(
    "orders-0", 0, "p", "127.250.0.1", "node", ready=False, terminating=False, running=True, template="", is_lost=True
)
PENDING = replace(SILENT, ip="", node="", running=False, is_lost=False)
EVICTED = replace(SILENT, terminating=True)
CUT_OFF = ObservedMember(1, "orders-0", "orders-0:1111", True, False, False, False, False, None)
CONNECTED = replace(CUT_OFF, connected=True)


class Kube(ApiStub):
    """An API server that stores an applied object if it does not exist."""

    def _patch(self, path: str, body: Json) -> Answer:
        return super()._patch(path, body) if path in self.objects else (201, self._store(path, body))


@pytest.fixture
def kube() -> Iterator[Kube]:
    with Kube().serving() as kube:
        yield kube


def rotate(kube: Kube, pod: ObservedPod, *members: ObservedMember, replicas: int = 1) -> tuple[str, bool]:
    """Ask for a new CA, reconcile for a quarter of an hour, and return the phase, and whether nothing more happens."""
    api = KubernetesApi(kube.new_client())
    membership = ObservedMembership(1, 77, True, 1, members) if members else None
    workload = ObservedStatefulSet(replicas, {}, "", "1Gi")
    seen = ObservedCluster(NAMES, workload, (pod,), membership)
    tell = EventRecorder(api, Metrics(), CLUSTER, lambda: NOW)
    for minutes in range(0, 20, 3):
        now = datetime.fromisoformat(NOW) + timedelta(minutes=minutes)
        asked = wanted(tls={"rotateCA": "please"} if minutes else {})
        upkeep = CertificateReconciler(api, asked, tell, now=now, before={}, may_write=True)
        upkeep.prepare()
        report = upkeep.finish(seen)
    assert report.status is not None
    return report.status["phase"], report.is_quiet


@pytest.mark.slow
@pytest.mark.parametrize(
    "pod", [PENDING, replace(PENDING, node="node"), EVICTED], ids=["pending", "stopped", "evicted"]
)
def test_ca_rotation_skips_and_reports_a_pending_stopped_or_evicted_pod(kube: Kube, pod: ObservedPod) -> None:
    assert rotate(kube, pod, CUT_OFF) == ("Serving", True)
    told = {e["reason"]: e["message"] for path, e in kube.objects.items() if "/events/" in path}
    for reason in ("CertificateReplaced", "CADropped"):
        assert "; not waited for: orders-0 (" in told[reason]


@pytest.mark.parametrize(
    ("pod", "member"),
    [(SILENT, CUT_OFF), (PENDING, CONNECTED), (EVICTED, CONNECTED)],
    ids=["silent node", "outdated word of a kubelet", "ending, and still at work"],
)
def test_ca_rotation_waits_for_a_member_that_may_be_running(
    kube: Kube, pod: ObservedPod, member: ObservedMember
) -> None:
    phase, rests = rotate(kube, pod, member)
    assert phase.startswith("Waiting until every member trusts the new CA: orders-0 (")
    assert rests is pod.is_lost, "a node that comes back is news, which wakes a reconcile"


def test_ca_rotation_skips_an_unreachable_pod_left_by_a_scale_down(kube: Kube) -> None:
    assert rotate(kube, EVICTED, replicas=0) == ("Serving", True)


def test_operator_does_not_fall_back_to_plaintext_before_a_certificate_is_installed(kube: Kube) -> None:
    api = KubernetesApi(kube.new_client())
    tell = EventRecorder(api, Metrics(), CLUSTER, lambda: NOW)
    now = datetime.fromisoformat(NOW)
    upkeep = CertificateReconciler(api, wanted(), tell, now=now, before={}, may_write=True)
    assert upkeep.new_admin(["127.0.0.1:2221"], Credentials("sybline", "secret")) is None


def test_reconcile_strips_a_byte_order_mark_from_the_certificate_in_the_tls_secret(kube: Kube) -> None:
    api = KubernetesApi(kube.new_client())
    tell = EventRecorder(api, Metrics(), CLUSTER, lambda: NOW)
    path = f"/api/v1/namespaces/{NAMES.namespace}/secrets/{NAMES.tls_secret}"

    def reconcile() -> dict[str, str]:
        upkeep = CertificateReconciler(api, wanted(), tell, now=datetime.fromisoformat(NOW), before={}, may_write=True)
        upkeep.prepare()
        upkeep.finish(ObservedCluster(NAMES, ObservedStatefulSet(1, {}, "", "1Gi"), (PENDING,), None))
        return dict(kube.objects[path]["data"])

    plain = reconcile()
    with_mark = b"\xef\xbb\xbf" + base64.b64decode(plain["tls.crt"])
    kube.objects[path]["data"]["tls.crt"] = base64.b64encode(with_mark).decode()
    assert reconcile() == plain


def test_probe_verifies_with_the_current_cas_until_the_new_certificate_chain_is_applied() -> None:
    """With only the new root, no member's certificate would be valid, and the change would wait for ever."""
    in_force = through(0, BELOW, trusting=(ROOT,))
    given = through(0, trusting=(BELOW,))
    assert given.leaf == in_force.leaf
    assert cas_for_probing(given, in_force) == in_force.authorities
    follows = given.with_trusted_cas(given.authorities | in_force.authorities)
    assert cas_for_probing(given, follows) == given.authorities
