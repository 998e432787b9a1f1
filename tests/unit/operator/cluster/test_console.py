"""The console's objects follow the spec, and their rejection does not affect the cluster."""

import copy
from collections.abc import Callable
from typing import Any

import pytest

from sybline_operator.cluster.console import reconcile_console
from sybline_operator.cluster.kubernetes_api import ApiError
from sybline_operator.json_object import Json
from sybline_operator.manifests.console import deployment, ingress
from sybline_operator.manifests.network import network_policy
from sybline_operator.planning.reasons import REFUSALS
from sybline_operator.resource.parsing import SpecError
from sybline_operator.status import merge_conditions
from tests.unit.operator.desired import NAMES, wanted

NOW = "2026-01-01T00:10:00Z"
HOST = {"enabled": True, "ingress": {"host": "console.test", "tlsSecretName": "console-tls"}}


class Server:
    """An API server in memory, which may answer everything with an error."""

    def __init__(self, error: int = 0) -> None:
        self.error = error
        self.deleted: list[str] = []
        self.pods: list[Json] = []
        self.applies = 0
        self.webhook: Callable[[Json], Json] = lambda body: body
        self.objects: dict[str, Json] = {}

    def _check(self) -> None:
        if self.error:
            raise ApiError("write", self.error, "no")

    def get(self, _: str, kind: str, *__: str) -> Json | None:
        self._check()
        return self.objects.get(kind)

    def list(self, *_: object) -> list[Json]:
        return self.pods

    def preview_apply(self, body: Json) -> Json:
        return self.webhook(copy.deepcopy(body))

    def apply(self, body: Json) -> Json:
        self._check()
        self.objects[body["kind"]] = self.preview_apply({**body, "metadata": {**body["metadata"], "uid": "1"}})
        self.applies += 1
        return body

    def delete(self, _: str, kind: str, *__: str, uid: str) -> bool:
        del self.objects[kind]
        self.deleted.append(kind)
        return True


def keep(server: Any, **console: Any) -> Any:
    return reconcile_console(server, wanted(console=console), NOW)


def test_console_objects_are_created_when_enabled_and_deleted_when_disabled() -> None:
    server = Server()
    assert keep(server, **HOST).reason == "ConsoleStarting"
    assert server.objects.keys() == {"Deployment", "Service", "Ingress"}
    keep(server, enabled=True)
    assert server.objects.keys() == {"Deployment", "Service"}
    assert keep(server).reason == "NotAsked"
    assert server.objects == {}


def test_console_pods_can_reach_members_but_are_not_selected_as_members() -> None:
    there = wanted(console={"enabled": True}, networkPolicy={"clients": []})
    labels = deployment(there)["spec"]["template"]["metadata"]["labels"]
    assert not NAMES.selector.items() & labels.items()  # users select members by one of these labels alone
    sources = [source for rule in network_policy(there)["spec"]["ingress"] for source in rule.get("from", ())]
    assert {"podSelector": {"matchLabels": NAMES.console_selector}} in sources
    assert NAMES.console_selector.items() <= labels.items()


def test_a_deployment_with_the_selector_of_release_0_2_0_is_replaced() -> None:
    server = Server()
    keep(server, enabled=True)
    old = {"matchLabels": {"app.kubernetes.io/name": "sybline-console", "sybline.io/cluster": "orders"}}
    server.objects["Deployment"]["spec"]["selector"] = old
    keep(server, enabled=True)
    assert server.deleted == ["Deployment"]
    assert server.objects["Deployment"]["spec"]["selector"] == {"matchLabels": NAMES.console_selector}


def test_kubernetes_403_is_reported_as_a_console_failure_only_if_the_console_is_enabled() -> None:
    refused = keep(Server(403), enabled=True)
    assert refused.reason in REFUSALS
    assert [shown["type"] for shown in merge_conditions([refused], [], generation=1, now="now")] == ["Console"]
    assert keep(Server(403)).reason == "NotAsked"


def test_mutual_tls_requires_a_console_certificate() -> None:
    with pytest.raises(SpecError, match=r"spec\.console\.secretName"):
        wanted(console={"enabled": True}, tls={"clientAuth": "Required"})


@pytest.mark.parametrize(
    ("more", "path", "is_https"),
    [
        ({}, "/", True),
        ({"tlsSecretName": "tls", "https": False}, "/", True),
        ({"https": False, "path": "/a/b/"}, "/a/b", False),
    ],
)
def test_ingress_path_and_https_setting_reach_the_console(more: Json, path: str, is_https: bool) -> None:
    there = wanted(console={"enabled": True, "ingress": {"host": "console.test", **more}})
    assert ingress(there)["spec"]["rules"][0]["http"]["paths"][0]["path"] == path
    [container] = deployment(there)["spec"]["template"]["spec"]["containers"]
    assert ("--https" if is_https else "--no-https") in container["args"]


def pod(created: str = NOW, **container: Any) -> Json:
    status = {"containerStatuses": [{"name": "console", "image": "x:1", **container}]}
    return {"metadata": {"name": "orders-console-a", "creationTimestamp": created}, "status": status}


QUOTA = {"conditions": [{"type": "ReplicaFailure", "status": "True", "message": "must specify limits.memory"}]}
NO_IMAGE = pod(state={"waiting": {"reason": "ErrImagePull"}})


@pytest.mark.parametrize(
    ("status", "pods", "is_true", "reason", "words"),
    [
        ({"readyReplicas": 1, "updatedReplicas": 1, "replicas": 1}, [], True, "ConsoleReady", ""),
        ({}, [pod()], False, "ConsoleStarting", ""),
        (QUOTA, [], False, "ConsoleUnavailable", "must specify limits.memory"),
        ({}, [NO_IMAGE], False, "ConsoleUnavailable", "ImagePullBackOff: x:1"),
        ({}, [pod("2026-01-01T00:00:00Z")], False, "ConsoleUnavailable", "kubectl describe pod"),
        ({"readyReplicas": 1, "updatedReplicas": 1, "replicas": 2}, [NO_IMAGE], True, "ConsoleUnavailable", "x:1"),
    ],
)
def test_condition_reflects_the_deployment_status(
    status: Json, pods: list[Json], is_true: bool, reason: str, words: str
) -> None:
    server = Server()
    keep(server, enabled=True)
    server.objects["Deployment"]["status"], server.pods = status, pods
    found = keep(server, enabled=True)
    assert (found.is_true, found.reason) == (is_true, reason)
    assert words in found.message


def test_manual_image_edit_is_reverted_but_a_webhook_rewrite_is_not() -> None:
    def mirror(body: Json) -> Json:
        if body["kind"] == "Deployment":
            body["spec"]["template"]["spec"]["containers"][0]["image"] = "mirror.test/sybline:1"
        return body

    server = Server()
    server.webhook = mirror
    keep(server, enabled=True)
    before = server.applies
    keep(server, enabled=True)
    assert server.applies == before
    server.objects["Deployment"]["spec"]["template"]["spec"]["containers"][0]["image"] = "edited:1"
    keep(server, enabled=True)
    assert server.applies == before + 1
