"""An API server whose CRDs and namespaces can be deleted and created again.

tests/e2e/test_deletions_api.py checks that a real one responds in the same way.
"""

import re
from dataclasses import dataclass
from urllib.parse import parse_qs, urlsplit

from sybline_operator.json_object import Json
from sybline_operator.names import GROUP, KIND, plural
from sybline_operator.topology.resources import API_VERSION, KINDS
from tests.unit.operator.api_stub import Answer
from tests.unit.operator.kube import Kube

CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/"
TERMINATING_VERBS = ["delete", "deletecollection", "get", "list", "watch"]
VERBS = [*TERMINATING_VERBS, "create", "patch", "update"]


@dataclass
class Container:
    """A CRD or a namespace, which takes its objects along when it is deleted."""

    since: int = 0  # The resourceVersion of its creation.
    is_terminating: bool = False
    exists: bool = True

    @property
    def is_active(self) -> bool:
        return self.exists and not self.is_terminating

    def show(self) -> Answer:
        ending = {"deletionTimestamp": "now"} if self.is_terminating else {}
        return (200, {"metadata": {"creationTimestamp": _time(self.since), **ending}}) if self.exists else (404, {})


class LifecycleKube(Kube):
    """Each CRD and namespace exists until it is deleted. Their names are kinds, and the names of namespaces."""

    def __init__(self) -> None:
        super().__init__()
        self._containers: dict[str, Container] = {}
        self.kinds = [KIND, *KINDS]
        self.may_read_crds = True
        self.has_only_roles = False  # A terminating namespace then loses the operator's permissions.

    def container(self, name: str) -> Container:
        return self._containers.setdefault(name, Container())

    def begin_deletion(self, name: str) -> list[str]:
        """Make a CRD or a namespace terminate, and return the paths of the objects to `remove`."""
        self.container(name).is_terminating = True
        return self.contents(name)

    def contents(self, name: str) -> list[str]:
        return [path for path in self.objects if name in self._find_containers(path)]

    def finish_deletion(self, name: str) -> None:
        assert not self.contents(name)
        self._containers[name] = Container(exists=False)

    def create_again(self, name: str) -> None:
        assert not self.container(name).exists
        self._version += 1
        self._containers[name] = Container(self._version)

    def remove(self, path: str) -> Json:
        """Delete an object and those that it owns, and return it as the watch event has it."""
        body = self.objects.pop(path)
        self._version += 1
        for other, each in list(self.objects.items()):
            if body["metadata"]["uid"] in [x["uid"] for x in each.get("metadata", {}).get("ownerReferences", ())]:
                self.remove(other)
        return {**body, "metadata": {**body["metadata"], "resourceVersion": str(self._version)}}

    def admit(self, method: str, path: str) -> Answer | None:
        """Return the error of a request that a deleted CRD or namespace makes fail."""
        namespace, kind = self._find_containers(path)
        space = self.container(namespace)
        if (self.has_only_roles and not space.is_active) or (path.startswith(CRDS) and not self.may_read_crds):
            return 403, {}
        if not self.container(kind).exists:
            return 404, {}
        is_new = method == "POST" or (method == "PATCH" and path.removesuffix("/status") not in self.objects)
        if is_new and not space.is_active:
            return (403 if space.exists else 404), {}
        return None

    def answer(self, method: str, target: str, body: Json) -> Answer:
        url = urlsplit(target)
        namespace, kind = self._find_containers(url.path)
        if url.path == f"/apis/{API_VERSION}":
            return self._discover()
        if url.path == f"/api/v1/namespaces/{namespace}":
            return self.container(namespace).show()
        if url.path.startswith(CRDS):
            return self.container(self._find_kind(url.path.removeprefix(CRDS).removesuffix(f".{GROUP}"))).show()
        if "watch" in (query := parse_qs(url.query)):
            is_too_old = int(query["resourceVersion"][0]) < self.container(kind).since
            return 200, {"type": "ERROR", "object": {"code": 410}} if is_too_old else {}
        return super().answer(method, target, body)

    def _discover(self) -> Answer:
        resources = [
            {"name": plural(kind), "verbs": VERBS if self.container(kind).is_active else TERMINATING_VERBS}
            for kind in self.kinds
            if self.container(kind).exists
        ]
        return (200, {"resources": resources}) if resources else (404, {})

    def _find_containers(self, path: str) -> tuple[str, str]:
        """Return the namespace and the custom kind of a path, or "" for each that it lacks."""
        found = re.search(r"/namespaces/([^/]+)/?([^/]*)", path)
        return (found[1], self._find_kind(found[2])) if found else ("", "")

    def _find_kind(self, resource: str) -> str:
        return next((kind for kind in self.kinds if plural(kind) == resource), "")

    def _store(self, path: str, body: Json) -> Json:
        new = {"uid": f"uid-{self._version}", "generation": 0, "creationTimestamp": _time(self._version + 1)}
        created = self.objects.setdefault(path, {"metadata": new})["metadata"]["creationTimestamp"]
        return super()._store(path, {**body, "metadata": {**body["metadata"], "creationTimestamp": created}})


def _time(version: int) -> str:
    """Return a stand-in for a timestamp, which sorts as one does."""
    return f"{version:08}"
