"""Certificates against a real API server: each source, CA rotation and invalid input.

Needs Kubernetes. No pod runs, so the operator waits only for the clients' grace period, on a fake clock.
"""

import base64
import json
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from typing import Any, Final

import pytest

from sybline_operator import limits
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.names import GROUP, KIND, VERSION, Names
from sybline_operator.reconcile import Context, reconcile
from sybline_operator.tls.material import TlsKeyMaterial, key_material_from_secret_data
from sybline_operator.tls.sources import create_or_update
from tests.e2e.api_server import cluster
from tests.e2e.certificates import ISSUER, ORDERS, cert_manager_defined, cert_manager_reserved, issue, secret, sign
from tests.e2e.definitions import is_defined
from tests.e2e.kube import Json, Kube, run, wait_for
from tests.support.certificates import Authority, Pair

pytestmark = pytest.mark.kubernetes
LOOKS_MAX: Final = 12
REPLICAS: Final = 3  # the default


@dataclass
class World:
    """A cluster in one namespace. The test reconciles it itself."""

    api: KubernetesApi
    names: Names
    now: datetime = field(default_factory=lambda: datetime.now(UTC))  # noqa: TID251 - OpenSSL looks at it, too

    def apply(self, **tls: Any) -> None:
        self.api.apply(cluster(self.names, tls=tls))

    def look(self) -> Json:
        """Reconcile once and return the status."""
        context = Context(self.api, "registry.invalid/sybline:none", now=self._now)
        reconcile(context, self.names.namespace, self.names.cluster)
        body = self.api.get(f"{GROUP}/{VERSION}", KIND, self.names.namespace, self.names.cluster)
        assert body is not None
        status: Json = body["status"]
        return status

    def settle(self) -> Json:
        """Reconcile until everything is applied, advancing the clock past the clients' grace period."""
        for _ in range(LOOKS_MAX):
            status = self.look()
            if status["tls"]["phase"] == "Serving" and self.ready(status)["reason"] == "Serving":
                return status
            self.now += timedelta(seconds=limits.TLS_CLIENTS_FOLLOW_S / 2)
        raise AssertionError(status["tls"])

    def knows_pods(self) -> bool:
        """Reconcile, and return whether every pod is reported as unschedulable, which is their final state."""
        rows = self.look().get("members", [])
        return len(rows) == REPLICAS and all(row["trouble"] for row in rows)

    def ready(self, status: Json) -> Json:
        """Return the condition TLSReady."""
        return next(c for c in status["conditions"] if c["type"] == "TLSReady")

    def secret(self, name: str) -> Json:
        found = self.api.get("v1", "Secret", self.names.namespace, name)
        assert found is not None, name
        return found

    def in_force(self) -> TlsKeyMaterial:
        return key_material_from_secret_data(self.secret(self.names.tls_secret)["data"])

    def published(self) -> str:
        found = self.api.get("v1", "ConfigMap", self.names.namespace, self.names.client_ca_config_map)
        assert found is not None
        text: str = found["data"]["ca.crt"]
        return text

    def store(self, name: str, authority: Authority, pair: Pair) -> None:
        """Write a Secret as its owner would."""
        self.kube.apply(secret(name, authority, pair))

    def issue(self, authority: Authority) -> Pair:
        return issue(authority, self.names.namespace, self.names.cluster)

    @property
    def kube(self) -> Kube:
        return Kube(self.names.namespace)

    def told(self) -> Counter[str]:
        """Return how many events there are for each reason."""
        found = run(["kubectl", "-n", self.names.namespace, "get", "events", "-o", "json"])
        told: Counter[str] = Counter()
        for event in json.loads(found)["items"]:
            told[event["reason"]] += event.get("count", 1)
        return told

    def _now(self) -> str:
        return self.now.strftime("%Y-%m-%dT%H:%M:%SZ")


@pytest.fixture
def world(api: KubernetesApi, names: Names) -> World:
    """A cluster in a separate namespace."""
    return World(api, names)


@pytest.fixture
def cert_manager() -> Iterator[None]:
    """cert-manager's definition of a Certificate."""
    with cert_manager_defined():
        yield


# --- our own CA ---
def test_unowned_tls_secret_is_neither_used_nor_overwritten(world: World) -> None:
    authority = Authority()
    world.store(world.names.tls_secret, authority, authority.issue())
    theirs = world.secret(world.names.tls_secret)
    world.apply()
    for _ in range(3):
        found = world.ready(world.look())
    assert (found["status"], found["reason"]) == ("False", "ForeignObject")
    assert f"the Secret {world.names.tls_secret} exists already" in found["message"]
    assert world.secret(world.names.tls_secret) == theirs
    world.api.delete("v1", "Secret", world.names.namespace, world.names.tls_secret)
    world.settle()


def test_operator_issues_ca_certificate_and_client_bundle_by_default(world: World) -> None:
    world.apply()
    status = world.look()
    material = world.in_force()
    assert world.ready(status)["status"] == "True"
    assert status["tls"]["serial"] == material.leaf.serial
    assert status["secrets"]["clientCAConfigMap"] == "orders-ca"
    assert world.published().encode() == material.bundle
    assert "tls.key" in world.secret(world.names.ca_secret)["data"]
    assert "ownerReferences" not in world.secret(world.names.ca_secret)["metadata"]


def test_requested_ca_rotation_trusts_the_new_ca_before_using_it_and_records_completion(world: World) -> None:
    world.apply()
    before = world.settle()["tls"]["serial"]
    world.apply(rotateCA="please")
    status = world.look()
    assert (world.published().count("BEGIN"), status["tls"]["serial"]) == (2, before)
    assert status["tls"]["rotateCA"] == ""
    after = world.settle()
    assert after["tls"]["serial"] != before
    assert after["tls"]["rotateCA"] == "please"
    assert world.published().count("BEGIN") == 1
    done = {"CACreated", "CertificateIssued", "CATrusted", "CertificateReplaced", "CADropped"}
    assert done <= set(world.told())
    assert world.settle()["tls"] == after["tls"]


def test_recreated_cluster_reuses_its_ca(world: World) -> None:
    world.apply()
    world.settle()
    before = world.published()
    where = (world.names.namespace, world.names.cluster)
    world.api.delete(f"{GROUP}/{VERSION}", KIND, *where)
    # As Kubernetes' garbage collector does after a while.
    for name in (world.names.tls_secret, world.names.issued_secret):
        world.api.delete("v1", "Secret", world.names.namespace, name)
    world.apply()
    world.settle()
    assert world.published() == before


def test_tls_secret_write_based_on_a_stale_read_fails_with_a_conflict(world: World) -> None:
    world.apply()
    world.settle()
    old = world.secret(world.names.tls_secret)
    world.apply(rotateCA="please")
    world.settle()
    body = {key: old[key] for key in ("apiVersion", "kind", "type", "data")}
    body["metadata"] = {"name": world.names.tls_secret, "namespace": world.names.namespace}
    for found in (old, None):
        with pytest.raises(ApiError) as refused:
            create_or_update(world.api, body, found)
        assert refused.value.status == 409
    assert world.in_force().leaf.serial != key_material_from_secret_data(old["data"]).leaf.serial


def test_rotation_completes_even_if_its_phase_timestamp_was_deleted(world: World) -> None:
    world.apply()
    before = world.settle()["tls"]["serial"]
    world.apply(rotateCA="please")
    world.look()
    bare = {"metadata": {"annotations": None}}
    world.api.patch("v1", "Secret", world.names.namespace, world.names.tls_secret, bare)
    assert world.settle()["tls"]["serial"] != before


def test_a_damaged_ca_is_neither_used_nor_overwritten(world: World) -> None:
    world.apply()
    serial = world.settle()["tls"]["serial"]
    key = base64.b64encode(Authority().issue().key).decode()
    world.api.patch("v1", "Secret", world.names.namespace, world.names.ca_secret, {"data": {"tls.key": key}})
    status = world.look()
    assert world.ready(status)["reason"] == "CertificateUnusable"
    assert status["tls"]["serial"] == serial
    assert world.secret(world.names.ca_secret)["data"]["tls.key"] == key


def test_a_paused_cluster_keeps_its_certificates_as_they_are(world: World) -> None:
    world.apply()
    world.settle()
    body = {"spec": {"paused": True, "tls": {"rotateCA": "please"}}}
    where = (world.names.namespace, world.names.cluster)
    world.api.patch(f"{GROUP}/{VERSION}", KIND, *where, body)
    before = world.secret(world.names.ca_secret)
    for _ in range(3):
        world.look()
    assert world.secret(world.names.ca_secret) == before


# --- a Secret of the user ---
def test_missing_tls_secret_is_reported_and_used_once_it_exists(world: World) -> None:
    world.apply(mode="Secret", secretName="mine")
    condition = world.ready(world.look())
    assert condition["reason"] == "CertificateMissing"
    assert "the Secret mine does not exist" in condition["message"]
    authority = Authority()
    pair = world.issue(authority)
    world.store("mine", authority, pair)
    assert world.settle()["tls"]["serial"] == pair.serial


def test_invalid_tls_secret_is_reported_once_and_the_current_certificate_is_kept(world: World) -> None:
    authority = Authority()
    good = world.issue(authority)
    world.store("mine", authority, good)
    world.apply(mode="Secret", secretName="mine")
    world.settle()
    world.store("mine", authority, Pair(world.issue(authority).certificate, good.key))
    status = world.look()
    assert world.ready(status)["reason"] == "CertificateUnusable"
    assert "tls.key: the private key does not match" in world.ready(status)["message"]
    assert status["tls"]["serial"] == good.serial
    for _ in range(3):
        again = world.look()
        assert again["tls"] == status["tls"]
        assert world.ready(again) == world.ready(status)
    assert world.told()["CertificateUnusable"] == 1


# --- cert-manager ---
@pytest.mark.usefixtures("cert_manager")
def test_certificate_is_requested_from_cert_manager_and_served(world: World) -> None:
    world.apply(mode="CertManager", issuerRef={"name": ISSUER}, extraNames=["mq.test", "10.0.0.7"])
    condition = world.ready(world.look())
    assert condition["reason"] == "CertificateMissing"
    assert "its issuer has not responded yet" in condition["message"]
    authority = Authority()
    first = sign(world.kube, world.names.cluster, authority)
    assert world.settle()["tls"]["serial"] == first.serial
    wait_for("the scheduler has told of every pod", world.knows_pods, deadline_s=60.0)
    renewed = sign(world.kube, world.names.cluster, authority)
    world.look()
    assert world.in_force().leaf.serial == renewed.serial
    writes = world.api.writes
    world.settle()
    world.look()
    assert world.api.writes - writes <= 1  # the status, once


@pytest.mark.usefixtures("cert_manager")
def test_new_issuer_ca_is_trusted_before_its_certificate_is_served(world: World) -> None:
    world.apply(mode="CertManager", issuerRef={"name": ISSUER})
    world.look()
    old, new = Authority(), Authority()
    first = sign(world.kube, world.names.cluster, old)
    world.settle()
    second = sign(world.kube, world.names.cluster, new)
    assert world.look()["tls"]["serial"] == first.serial
    assert world.published().count("BEGIN") == 2
    assert world.settle()["tls"]["serial"] == second.serial
    assert world.published().encode() == new.pem


@pytest.mark.usefixtures("cert_manager")
def test_cert_manager_certificate_is_deleted_when_the_tls_mode_changes(world: World) -> None:
    world.apply(mode="CertManager", issuerRef={"name": ISSUER})
    world.look()
    issued = sign(world.kube, world.names.cluster, Authority())
    world.settle()
    world.apply(mode="SelfSigned")
    assert world.settle()["tls"]["serial"] != issued.serial
    names = world.names
    order = world.api.get("cert-manager.io/v1", "Certificate", names.namespace, names.cluster)
    assert order is None


def test_missing_cert_manager_sets_a_condition_and_keeps_the_current_certificate(world: World) -> None:
    world.apply()
    world.settle()
    before = world.in_force()
    world.apply(mode="CertManager", issuerRef={"name": ISSUER})
    with cert_manager_reserved():
        for _ in range(3):
            status = world.look()
        # If the cluster has cert-manager after all, there is an order that no issuer answers.
        assert world.ready(status)["reason"] == ("CertificateMissing" if is_defined(ORDERS) else "CertificateRefused")
    assert world.in_force() == before


def test_new_cluster_in_cert_manager_mode_creates_no_pods_without_a_certificate(world: World) -> None:
    world.apply(mode="CertManager", issuerRef={"name": ISSUER})
    with cert_manager_reserved():
        for _ in range(3):
            status = world.look()
    assert world.ready(status)["status"] == "False"
    names = world.names
    assert world.api.get("apps/v1", "StatefulSet", names.namespace, names.stateful_set) is None
