"""A small API server with what the operator uses, and whole reconciles against it. No pod ever runs there."""

from urllib.parse import urlsplit

from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.json_object import Json
from sybline_operator.reconcile import Context, reconcile
from tests.unit.operator.api_stub import Answer, ApiStub
from tests.unit.operator.desired import NAMES

ROOT = "/api/v1/namespaces/shop"
CLAIM = f"{ROOT}/persistentvolumeclaims/data-orders-0"
ROUNDS_MAX = 20
NOW = "2026-01-01T00:00:00Z"
WORKLOAD = "/apis/apps/v1/namespaces/shop/statefulsets/orders"
CLUSTER = "/apis/sybline.io/v1alpha1/namespaces/shop/syblineclusters/orders"


class Kube(ApiStub):
    """An `ApiStub` that also has lists, applies, the status, uids and generations."""

    def _store(self, path: str, body: Json) -> Json:
        before = self.objects.get(path, {"metadata": {"uid": path, "generation": 0}})
        is_changed = body.get("spec") != before.get("spec")
        about = {"uid": before["metadata"]["uid"], "generation": before["metadata"]["generation"] + is_changed}
        return super()._store(path, {**body, "metadata": {**body["metadata"], **about}})

    def answer(self, method: str, target: str, body: Json) -> Answer:
        url = urlsplit(target)
        path = url.path.removesuffix("/status")
        if method == "GET" and "labelSelector" in url.query:
            found = [each for name, each in self.objects.items() if name.startswith(f"{path}/")]
            if "FailedCreate" in url.query:  # the only field selector that matters here
                found = [each for each in found if each.get("reason") == "FailedCreate"]
            return 200, {"items": found}
        if method == "PATCH" and path not in self.objects:
            return self.instead(method, path) or (201, self._store(path, body))
        if "fieldManager" in url.query and "spec" in self.objects[path]:
            # An apply removes what an earlier apply had and this one does not have. A merge patch does not.
            kept = {key: value for key, value in self.objects[path]["spec"].items() if key not in body.get("spec", {})}
            self.objects[path] = {**self.objects[path], "spec": kept}
        return super().answer(method, path, body)


def reconcile_once(kube: Kube, now: str = NOW) -> dict[str, Json]:
    """Reconcile once and return the conditions."""
    context = Context(KubernetesApi(kube.new_client()), "sybline:1", now=lambda: now)
    reconcile(context, "shop", "orders")
    return {each["type"]: each for each in kube.objects[CLUSTER]["status"]["conditions"]}


def settle(kube: Kube) -> int:
    """Reconcile until nothing is written, and return how many reconciles wrote something."""
    for rounds in range(ROUNDS_MAX):
        before = len(kube.asked)
        reconcile_once(kube)
        if {method for method, _ in kube.asked[before:]} == {"GET"}:
            return rounds
    raise AssertionError(f"it never rests: {kube.asked[before:]}")


def recreate(kube: Kube) -> None:
    """Delete the resource with the objects that it owns, and apply it again."""
    about = kube.objects[CLUSTER]["metadata"]
    for path, body in [*kube.objects.items()]:
        if any(each["uid"] == about["uid"] for each in body["metadata"].get("ownerReferences", ())):
            del kube.objects[path]
    about["uid"] += "-again"
    kube.objects[CLUSTER]["status"] = {}


def add_claim(kube: Kube, *owners: Json) -> None:
    """Store the claim of the first pod, as the StatefulSet makes it."""
    kube.objects[CLAIM] = {
        "metadata": {
            "name": "data-orders-0",
            "uid": "c",
            "generation": 0,
            "resourceVersion": "1",
            "labels": NAMES.selector,
            "ownerReferences": list(owners),
        },
        "spec": {"resources": {"requests": {"storage": "10Gi"}}},
    }
