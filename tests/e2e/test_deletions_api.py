"""A real API server shows the deletion of a CRD or a namespace as the unit tests' stub does.

The test has a kind of its own, because other tests use the operator's CRDs meanwhile.
"""

import json
import secrets
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi, connect
from sybline_operator.json_object import Json
from sybline_operator.names import GROUP, VERSION, plural
from sybline_operator.topology.evidence import Evidence
from sybline_operator.topology.index import Deletion
from sybline_operator.topology.resources import API_VERSION
from tests.e2e.definitions import define
from tests.e2e.installation import GONE_S, create_namespace, exists
from tests.e2e.kube import Kube, run, wait_for
from tests.unit.operator.lifecycle import LifecycleKube
from tests.unit.operator.topology_world import InProcess

pytestmark = pytest.mark.kubernetes
HELD = "held"  # A resource whose finalizer keeps its CRD and its namespace terminating.


class Real:
    """A kind and a namespace, and an account with a Role there."""

    def __init__(self, home: Kube) -> None:
        self.kind, self.kube = f"Trial{secrets.randbelow(10**8)}", Kube(f"{home.namespace}-team")
        self.crd, self._home = f"{plural(self.kind)}.{GROUP}", home
        self._account = f"--serviceaccount={home.namespace}:operator"
        home.kubectl("create", "serviceaccount", "operator")
        self.create("crd")
        self.create("namespace")

    def write_kubeconfig(self, path: Path) -> None:
        config = json.loads(run(["kubectl", "config", "view", "--minify", "--flatten", "-o", "json"]))
        config["users"][0]["user"] = {"token": self._home.kubectl("create", "token", "operator").strip()}
        path.write_text(json.dumps(config))

    def create(self, container: str) -> None:
        if container == "namespace":
            create_namespace(self.kube, restricted=False)
            rules = [
                {"apiGroups": [GROUP], "resources": [plural(self.kind)], "verbs": ["list", "watch"]},
                {"apiGroups": [""], "resources": ["namespaces"], "verbs": ["get"]},
            ]
            role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": "operator"}}
            self.kube.apply({**role, "rules": rules})
            self.kube.kubectl("create", "rolebinding", "operator", "--role=operator", self._account)
            return
        version = {"name": VERSION, "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
        names = {"plural": plural(self.kind), "kind": self.kind}
        spec = {"group": GROUP, "scope": "Namespaced", "names": names, "versions": [version]}
        header = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
        define(json.dumps({**header, "metadata": {"name": self.crd}, "spec": spec}), self.crd)

    def put(self, name: str) -> None:
        about = {"name": name, "finalizers": ["sybline.io/test"] if name == HELD else []}
        self.kube.apply({"apiVersion": API_VERSION, "kind": self.kind, "metadata": about})

    def delete(self, name: str, container: str = "") -> Json:
        """Delete a resource, or else its container, and return the resource as the watch event has it."""
        since = self.kube.get(self.crd, name)["metadata"]["resourceVersion"]
        self.kube.kubectl("delete", *(self._name(container) if container else (self.crd, name)), "--wait=false")
        path = f"/apis/{API_VERSION}/namespaces/{self.kube.namespace}/{plural(self.kind)}"
        query = f"watch=true&resourceVersion={since}&fieldSelector=metadata.name={name}&timeoutSeconds={GONE_S:.0f}"
        with subprocess.Popen(["kubectl", "get", "--raw", f"{path}?{query}"], stdout=subprocess.PIPE) as watch:
            try:
                return next(each["object"] for each in map(json.loads, watch.stdout) if each["type"] == "DELETED")
            finally:
                watch.kill()

    def finish_deletion(self, container: str) -> None:
        time.sleep(1.0)  # Timestamps have whole seconds, and the next container must be younger than the resource.
        self.kube.patch(self.crd, HELD, {"metadata": {"finalizers": None}})
        wait_for(f"the {container} is gone", lambda: not exists(*self._name(container)), deadline_s=GONE_S)

    def _name(self, container: str) -> tuple[str, str]:
        return container, self.crd if container == "crd" else self.kube.namespace

    def close(self) -> None:
        release = ["patch", self.crd, HELD, "--type=merge", "-p", '{"metadata": {"finalizers": null}}']
        subprocess.run(["kubectl", "-n", self.kube.namespace, *release], capture_output=True, check=False, timeout=60)
        for container in ("crd", "namespace"):
            run(["kubectl", "delete", *self._name(container), "--wait=false", "--ignore-not-found"])


class Stub:
    """The same in the stub."""

    def __init__(self, kind: str, namespace: str, *, has_only_roles: bool) -> None:
        self.kube, self._names = LifecycleKube(), {"crd": kind, "namespace": namespace}
        self.kube.kinds.append(kind)
        self.kube.has_only_roles, self.kube.may_read_crds = has_only_roles, not has_only_roles
        self._path = f"/apis/{API_VERSION}/namespaces/{namespace}/{plural(kind)}/"

    def create(self, container: str) -> None:
        self.kube.create_again(self._names[container])

    def put(self, name: str) -> None:
        self.kube._store(self._path + name, {"metadata": {"name": name}})

    def delete(self, name: str, container: str = "") -> Json:
        if container:
            self.kube.begin_deletion(self._names[container])
        return self.kube.remove(self._path + name)

    def finish_deletion(self, container: str) -> None:
        self.kube.remove(self._path + HELD)
        self.kube.finish_deletion(self._names[container])


def observe(api: KubernetesApi, kind: str, namespace: str, deleted: Json) -> tuple[object, ...]:
    """Return the names or the error of a list, and the doubts of an operator that saw the deletion or missed it."""
    try:
        listed: object = sorted(each["metadata"]["name"] for each in api.list(API_VERSION, kind, namespace, {}))
    except ApiError as error:
        listed = error.status
    about = deleted["metadata"]
    event = Deletion(about["uid"], about["creationTimestamp"], about["resourceVersion"], "Delete", True, 0.0)
    return listed, *(
        Evidence(api).find_doubt(kind, namespace, event.created, seen, is_listed=isinstance(listed, list))
        for seen in (event, None)
    )


def try_secret(api: KubernetesApi, namespace: str) -> int:
    try:
        api.preview_apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "app", "namespace": namespace}})
    except ApiError as error:
        return error.status
    return 200


@pytest.fixture
def real(kube: Kube) -> Iterator[Real]:
    with closing(Real(kube)) as found:
        yield found


@pytest.mark.parametrize("container", ["crd", "namespace"])
def test_stub_responds_as_the_api_server_while_a_crd_or_a_namespace_is_replaced(
    real: Real, container: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    kind, namespace, administrator = real.kind, real.kube.namespace, connect()
    real.write_kubeconfig(tmp_path / "kubeconfig")
    with monkeypatch.context() as patched:
        patched.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
        with_role = connect()
    whole, narrow = (Stub(kind, namespace, has_only_roles=each) for each in (False, True))
    servers = real, whole, narrow

    def compare(stage: str, events: list[Json], *, is_request: bool = False) -> None:
        def look(first: KubernetesApi, second: KubernetesApi, *deleted: Json) -> list[object]:
            seen = [observe(api, kind, namespace, each) for api, each in zip((first, second), deleted, strict=True)]
            return [*seen, try_secret(first, namespace)]

        expected, found = look(InProcess(whole.kube), InProcess(narrow.kube), *events[1:]), []

        def agree() -> bool:
            found[:] = look(administrator, with_role, events[0], events[0])
            # Also before the caches of discovery and of RBAC have followed.
            assert is_request or all(found[0][1:] + found[1][1:]), (stage, found)
            return found == expected

        wait_for(lambda: f"{stage}: the stub's {expected}, not {found}", agree, deadline_s=30)
        assert [not each for each in found[0][1:] + found[1][1:2]] == [is_request] * 3

    for server in servers:
        for name in ("asked", "lost", HELD):
            server.put(name)
    compare("deleted by a person", [each.delete("asked") for each in servers], is_request=True)
    events = [each.delete("lost", container) for each in servers]
    compare("terminating", events)
    for server in servers:
        server.finish_deletion(container)
    compare("missing", events)
    for server in servers:
        server.create(container)
    compare("new", events)
