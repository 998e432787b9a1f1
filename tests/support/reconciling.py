"""Reconciles a cluster on a real API server that has no nodes."""

from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.names import GROUP, KIND, VERSION, Names
from sybline_operator.reconcile import Context, reconcile
from tests.e2e.kube import STEP_S, Json, wait_for

IMAGE = "registry.invalid/sybline:none"
NOW = "2026-01-01T00:00:00Z"


def reconcile_once(api: KubernetesApi, names: Names, *, now: str = NOW) -> float | None:
    return reconcile(Context(api, IMAGE, now=lambda: now), names.namespace, names.cluster)


def settled(api: KubernetesApi, names: Names, *, pods: int = 3) -> None:
    """Reconcile until nothing is written and every pod is reported as unschedulable."""

    def is_quiet() -> bool:
        before = api.writes
        reconcile_once(api, names)
        body = api.get(f"{GROUP}/{VERSION}", KIND, names.namespace, names.cluster)
        assert body is not None
        rows = body["status"].get("members", [])
        return api.writes == before and len(rows) == pods and all(row["trouble"] for row in rows)

    wait_for("a reconcile that writes nothing", is_quiet, deadline_s=STEP_S)


def told(api: KubernetesApi, names: Names) -> dict[str, Json]:
    """Return the conditions."""
    body = api.get(f"{GROUP}/{VERSION}", KIND, names.namespace, names.cluster)
    assert body is not None
    return {condition["type"]: condition for condition in body["status"]["conditions"]}
