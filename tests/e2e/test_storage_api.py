"""Volume expansion against a real API server, including rejections and operator crashes.

Needs Kubernetes with controllers. No pod runs, so no member is called. The tests act as the provisioner.
"""

import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from sybline_operator.cluster.kubernetes_api import KubernetesApi, connect
from sybline_operator.names import GROUP, KIND, VERSION, Names
from sybline_operator.reconcile import Context, reconcile
from tests.e2e.api_server import cluster
from tests.e2e.installation import create_namespace
from tests.e2e.kube import Json, Kube, run, wait_for

pytestmark = [pytest.mark.kubernetes, pytest.mark.usefixtures("definitions")]
NOW = "2026-01-01T00:00:00Z"
SETTLED_S = 60.0
CLAIM = ("v1", "PersistentVolumeClaim")
WORKLOAD = ("apps/v1", "StatefulSet")
TEMPLATE = "sybline.io/template"


class Crash(BaseException):
    """A simulated crash, which the operator cannot catch."""


class Site:
    """A cluster with provisioned volumes, in its own namespace and storage class."""

    def __init__(self, api: KubernetesApi, names: Names, class_name: str) -> None:
        self.api = api
        self.names = names
        self.class_name = class_name

    def apply(self, size: str, **spec: Any) -> None:
        asked = {"size": size, "className": self.class_name}
        image, tls = "registry.invalid/sybline:none", {"mode": "Disabled"}
        self.api.apply(cluster(self.names, image=image, storage=asked, tls=tls, **spec))

    def reconcile_once(self) -> None:
        reconcile(Context(self.api, "", now=lambda: NOW), self.names.namespace, self.names.cluster)

    def found(self) -> None:
        """Record the cluster as bootstrapped, as the operator does when the first pod runs."""
        key = (f"{GROUP}/{VERSION}", KIND, self.names.namespace, self.names.cluster)
        self.api.patch_status(*key, {"clusterUid": "77"})
        wait_for("the StatefulSet is there", self._is_made, deadline_s=SETTLED_S)

    def _is_made(self) -> bool:
        self.reconcile_once()
        return self.api.get(*WORKLOAD, self.names.namespace, self.names.stateful_set) is not None

    def workload(self) -> Json:
        found = self.api.get(*WORKLOAD, self.names.namespace, self.names.stateful_set)
        assert found is not None
        return found

    def claim(self, ordinal: int) -> Json:
        found = self.api.get(*CLAIM, self.names.namespace, self.names.claim(ordinal))
        assert found is not None
        return found

    def asked(self) -> list[str]:
        """Return the sizes that the claims request."""
        return [self.claim(ordinal)["spec"]["resources"]["requests"]["storage"] for ordinal in range(3)]

    def condition(self, kind: str) -> Json:
        body = self.api.get(f"{GROUP}/{VERSION}", KIND, self.names.namespace, self.names.cluster)
        assert body is not None
        return next(c for c in body["status"]["conditions"] if c["type"] == kind)

    def events(self, reason: str) -> list[str]:
        found = self.api.list("v1", "Event", self.names.namespace, {})
        return [event["message"] for event in found if event["reason"] == reason]

    def pod_uids(self) -> set[str]:
        found = self.api.list("v1", "Pod", self.names.namespace, self.names.selector)
        return {pod["metadata"]["uid"] for pod in found}

    def make_disks(self) -> None:
        """Make a volume for each claim, bound to it."""
        names = [f"{self.names.namespace}-{ordinal}" for ordinal in range(3)]
        for ordinal, name in enumerate(names):
            self.api.create(volume(name, self.names, ordinal, self.class_name))
        # A claim that the controller sees before its volume is bound only at the next resync, up to 15 s later.
        run(["kubectl", "wait", "--for=jsonpath={.status.phase}=Available", *(f"pv/{name}" for name in names)])
        for ordinal, name in enumerate(names):
            self.api.create(claim(name, self.names, ordinal, self.class_name))
        wait_for("all disks are bound", self._are_bound, deadline_s=SETTLED_S)

    def _are_bound(self) -> bool:
        return all(self.claim(at)["status"].get("phase") == "Bound" for at in range(3))

    def provision(self) -> None:
        """Give every disk the size that it asks for, like the storage class's provisioner."""
        for ordinal, asked in enumerate(self.asked()):
            status = {"capacity": {"storage": asked}}
            self.api.patch_status(*CLAIM, self.names.namespace, self.names.claim(ordinal), status)

    def settle(self, size: str) -> None:
        """Reconcile until the StatefulSet gives new disks this size, with a provisioner that is quick."""

        def is_grown() -> bool:
            self.reconcile_once()
            self.provision()
            found = self.api.get(*WORKLOAD, self.names.namespace, self.names.stateful_set)
            return found is not None and size_of(found) == size

        wait_for(f"the StatefulSet has disks of {size}", is_grown, deadline_s=SETTLED_S)


def size_of(workload: Json) -> str:
    size: str = workload["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"]
    return size


def volume(name: str, names: Names, ordinal: int, class_name: str) -> Json:
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": name},
        "spec": {
            "capacity": {"storage": "1Gi"},
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": class_name,
            "persistentVolumeReclaimPolicy": "Retain",
            "hostPath": {"path": f"/var/lib/{name}"},
            "claimRef": {
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "namespace": names.namespace,
                "name": names.claim(ordinal),
            },
        },
    }


def claim(name: str, names: Names, ordinal: int, class_name: str) -> Json:
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": names.claim(ordinal), "namespace": names.namespace, "labels": names.selector},
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": class_name,
            "volumeName": name,
            "resources": {"requests": {"storage": "1Gi"}},
        },
    }


def storage_class(name: str, *, may_grow: bool) -> Json:
    return {
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": name},
        "provisioner": "sybline.test/played-by-the-test",
        "allowVolumeExpansion": may_grow,
    }


@contextmanager
def a_site(*, may_grow: bool) -> Iterator[Site]:
    name = f"sybline-{secrets.token_hex(4)}"
    api = connect()
    create_namespace(Kube(name), restricted=False)
    api.create(storage_class(name, may_grow=may_grow))
    site = Site(api, Names(name, "orders"), name)
    try:
        site.apply("1Gi")
        site.make_disks()
        site.reconcile_once()
        site.found()
        wait_for("the pods are there", lambda: len(site.pod_uids()) == 3, deadline_s=SETTLED_S)
        yield site
    finally:
        run(["kubectl", "delete", "namespace", name, "--wait=false", "--ignore-not-found"])
        api.delete("storage.k8s.io/v1", "StorageClass", "", name)
        for ordinal in range(3):
            api.delete("v1", "PersistentVolume", "", f"{name}-{ordinal}")


@pytest.fixture
def site() -> Iterator[Site]:
    """A cluster whose volumes can be expanded."""
    with a_site(may_grow=True) as made:
        yield made


def test_volume_expansion_recreates_the_statefulset_and_keeps_its_pods(site: Site) -> None:
    pods, before = site.pod_uids(), site.workload()["metadata"]["uid"]
    site.apply("2Gi")
    site.settle("2Gi")
    assert site.asked() == ["2Gi"] * 3
    assert site.workload()["metadata"]["uid"] != before
    assert site.pod_uids() == pods
    assert len(site.events("ExpandClaim")) == 3
    assert len(site.events("ReplaceWorkload")) == 1


def test_statefulset_is_recreated_only_after_volumes_are_expanded(site: Site) -> None:
    site.apply("2Gi")
    before = site.workload()["metadata"]["uid"]
    for _ in range(8):
        site.reconcile_once()
    assert site.asked() == ["2Gi"] * 3
    assert site.workload()["metadata"]["uid"] == before
    site.settle("2Gi")


def test_non_expandable_storage_class_is_reported_once_and_changes_nothing() -> None:
    with a_site(may_grow=False) as site:
        site.apply("2Gi")
        for _ in range(4):
            site.reconcile_once()
        assert site.asked() == ["1Gi"] * 3
        assert size_of(site.workload()) == "1Gi"
        told = site.events("DiskCannotGrow")
        found = site.condition("Progressing")
        assert (found["status"], found["reason"]) == ("True", "DiskCannotGrow")
        assert "storageclass" in found["message"]
        assert len(told) == 1
        site.api.patch("storage.k8s.io/v1", "StorageClass", "", site.class_name, {"allowVolumeExpansion": True})
        site.settle("2Gi")


def test_service_type_change_is_applied_while_volume_expansion_is_blocked() -> None:
    with a_site(may_grow=False) as site:
        site.apply("2Gi", service={"type": "NodePort"})
        site.reconcile_once()
        service = site.api.get("v1", "Service", site.names.namespace, site.names.client_service)
        assert service is not None
        assert service["spec"]["type"] == "NodePort"


def test_volume_expansion_blocked_by_a_resource_quota_is_reported(site: Site) -> None:
    site.api.create(
        {
            "apiVersion": "v1",
            "kind": "ResourceQuota",
            "metadata": {"name": "small", "namespace": site.names.namespace},
            "spec": {"hard": {"requests.storage": "3Gi"}},
        }
    )

    def is_refused() -> bool:
        site.apply("2Gi")
        site.reconcile_once()
        return site.condition("Progressing")["reason"] == "DiskCannotGrow"

    wait_for("the quota refuses", is_refused, deadline_s=SETTLED_S)
    assert "quota" in site.condition("Progressing")["message"]


def test_statefulset_is_not_recreated_if_admission_would_reject_it(site: Site) -> None:
    before = site.workload()["metadata"]["uid"]
    with no_new_statefulsets(site):
        site.apply("2Gi")

        def is_told() -> bool:
            site.reconcile_once()
            return "no more of them" in site.condition("Progressing")["message"]

        wait_for("the policy is told of", is_told, deadline_s=SETTLED_S)
        site.provision()
        site.reconcile_once()
        assert site.condition("Progressing")["reason"] == "DiskCannotGrow"
        assert site.workload()["metadata"]["uid"] == before
    site.settle("2Gi")


@contextmanager
def no_new_statefulsets(site: Site) -> Iterator[None]:
    """Let a policy refuse every new StatefulSet in the namespace."""
    name = site.names.namespace
    creations = {"operations": ["CREATE"], "apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["statefulsets"]}
    spec = {
        "matchConstraints": {
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}},
            "resourceRules": [creations],
        },
        "validations": [{"expression": "false", "message": "no more of them"}],
    }
    about = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": name}}
    binding = {"policyName": name, "validationActions": ["Deny"]}
    site.api.create({**about, "kind": "ValidatingAdmissionPolicy", "spec": spec})
    site.api.create({**about, "kind": "ValidatingAdmissionPolicyBinding", "spec": binding})
    try:
        yield
    finally:
        for kind in ("ValidatingAdmissionPolicyBinding", "ValidatingAdmissionPolicy"):
            site.api.delete("admissionregistration.k8s.io/v1", kind, "", name)


def test_volume_expansion_succeeds_under_a_resource_quota_of_one_statefulset(site: Site) -> None:
    about = {"name": "one", "namespace": site.names.namespace}
    quota = {"hard": {"count/statefulsets.apps": "1"}}
    site.api.create({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": about, "spec": quota})

    def is_used_up() -> bool:
        found = site.api.get("v1", "ResourceQuota", site.names.namespace, "one")
        return found is not None and found.get("status", {}).get("used") == {"count/statefulsets.apps": "1"}

    wait_for("the quota is used up", is_used_up, deadline_s=SETTLED_S)
    site.apply("2Gi")
    site.settle("2Gi")


@pytest.mark.parametrize("point", ["before-write", "after-write"])
def test_volume_expansion_resumes_after_an_operator_crash_at_any_api_write(
    site: Site, monkeypatch: pytest.MonkeyPatch, point: str
) -> None:
    pods = site.pod_uids()
    in_force = template_hash(site.workload())
    for gibibytes, at in enumerate(range(1, 9), start=2):
        site.apply(f"{gibibytes}Gi")
        with monkeypatch.context() as patched:
            patched.setattr("sybline_operator.cluster.kubernetes_api.reach_crash_point", Crashing(point, at))
            with pytest.raises(Crash):
                site.settle(f"{gibibytes}Gi")
        site.settle(f"{gibibytes}Gi")
        assert site.pod_uids() == pods
        assert template_hash(site.workload()) == in_force


class Crashing:
    """Crash points. One of them ends the operator when it is reached for the n-th time."""

    def __init__(self, point: str, at: int) -> None:
        self._point = point
        self._left = at

    def __call__(self, name: str) -> None:
        self._left -= name == self._point
        if not self._left:
            raise Crash


def template_hash(workload: Json) -> str:
    found: str = workload["spec"]["template"]["metadata"]["annotations"][TEMPLATE]
    return found


def test_deleted_statefulset_is_recreated_unchanged_and_adopts_its_pods(site: Site) -> None:
    pods, before = site.pod_uids(), site.workload()
    run(["kubectl", "-n", site.names.namespace, "delete", "statefulset", site.names.stateful_set, "--cascade=orphan"])
    site.apply("1Gi", podTemplate={"annotations": {"changed": "meanwhile"}})
    site.reconcile_once()
    after = site.workload()
    assert template_hash(after) == template_hash(before)
    assert "changed" not in after["spec"]["template"]["metadata"]["annotations"]
    wait_for("the pods are adopted", lambda: owners(site) == {after["metadata"]["uid"]}, deadline_s=SETTLED_S)
    assert site.pod_uids() == pods


def owners(site: Site) -> set[str]:
    found = site.api.list("v1", "Pod", site.names.namespace, site.names.selector)
    return {owner["uid"] for pod in found for owner in pod["metadata"].get("ownerReferences", [])}


def test_reconcile_makes_no_api_writes_after_volume_expansion_completes(site: Site) -> None:
    site.apply("2Gi")
    site.settle("2Gi")

    def is_quiet() -> bool:
        before = site.api.writes
        site.reconcile_once()
        return site.api.writes == before

    wait_for("a reconcile that writes nothing", is_quiet, deadline_s=SETTLED_S)
