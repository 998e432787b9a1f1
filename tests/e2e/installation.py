"""Installs the operator by its chart in a separate namespace, and prints the state if a run fails there."""

import json
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

import yaml

from charts.generate import HELM_TEMPLATE
from tests.e2e.kube import Failed, Kube, run, wait_for

RELEASE: Final = "sybline-operator"
CHARTS: Final = Path(__file__).parents[2] / "charts"
OPERATOR_CHART: Final = str(CHARTS / "sybline-operator")
OPERATOR_VALUES: Final = Path(OPERATOR_CHART) / "values.yaml"
CRD: Final = "syblineclusters.sybline.io"
# On the namespaces of runs, so that leftovers can be found.
LABEL: Final = "sybline.io/end-to-end"
ENFORCED: Final = {"pod-security.kubernetes.io/enforce": "restricted"}
INSTALLED_S: Final = 180
GONE_S: Final = 120.0
LEFT_BEHIND: Final = timedelta(hours=3)
STATE: Final = (
    ("get", "syb,statefulsets,pods,pvc", "-o", "wide"),
    ("get", "syb", "-o", 'jsonpath={range .items[*]}{.metadata.name}: {.status}{"\\n"}{end}'),
    ("get", "events", "--sort-by=.lastTimestamp"),
    ("describe", "pods"),
    ("logs", "-l", f"app.kubernetes.io/name={RELEASE}", "--tail=80", "--prefix"),
    ("logs", "-l", f"app.kubernetes.io/name={RELEASE}", "--tail=40", "--prefix", "--previous"),
    ("logs", "-l", "app.kubernetes.io/name=sybline", "--tail=30", "--prefix"),
    ("logs", "-l", "batch.kubernetes.io/job-name", "--all-containers", "--tail=30", "--prefix"),
)


def create_namespace(kube: Kube, *, restricted: bool = True) -> None:
    """Create a namespace of a run. `restricted`: Kubernetes refuses all pods but restricted ones."""
    labels = {LABEL: "true", **(ENFORCED if restricted else {})}
    metadata = {"name": kube.namespace, "labels": labels}
    body = {"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}
    run(["kubectl", "create", "-f", "-"], text=json.dumps(body))


def delete_leftovers() -> None:
    """Delete the namespaces of killed runs: those that are three hours old, because no run takes as long."""
    selector = ["get", "namespaces", "-l", f"{LABEL}=true", "-o", "json"]
    now = datetime.now(UTC)  # noqa: TID251 - to compare with the API server's
    for found in json.loads(run(["kubectl", *selector]))["items"]:
        made = datetime.fromisoformat(found["metadata"]["creationTimestamp"])
        if now - made > LEFT_BEHIND:
            name = found["metadata"]["name"]
            run(["kubectl", "delete", "namespace", name, "--wait=false", "--ignore-not-found"])


def delete_namespace(kube: Kube) -> None:
    """Delete the namespace, and wait until it is gone.

    Raises:
        Failed: it is still there after a while.
    """
    run(["kubectl", "delete", "namespace", kube.namespace, "--wait=false", "--ignore-not-found"])
    wait_for(f"namespace {kube.namespace} is gone", lambda: not exists("namespace", kube.namespace), deadline_s=GONE_S)


def install_operator(kube: Kube, image: str, broker_image: str, *settings: str) -> None:
    """Install the chart for this namespace only, so that runs do not disturb each other, and wait until it runs.

    All runs share the resource definition. So it is no part of a release, and comes from the working tree.
    """
    repository, _, tag = image.rpartition(":")
    show = [*HELM_TEMPLATE, RELEASE, OPERATOR_CHART, "--show-only", "templates/crd.yaml"]
    apply = ["kubectl", "apply", "--server-side", "--force-conflicts", "-f", "-"]
    run(apply, text=run(show))
    grant_crd_reads(kube)
    values = [
        f"image.repository={repository}",
        f"image.tag={tag}",
        f"brokerImage={broker_image}",
        f"watchNamespaces={{{kube.namespace}}}",
        "crd.install=false",
        "replicas=1",  # so that its metrics and log are in one pod; scenarios/failover.py runs the default
        *settings,
    ]
    helm(kube, "install", RELEASE, OPERATOR_CHART, *_sets(values))


def grant_crd_reads(kube: Kube) -> None:
    """Give a namespace's operator the ClusterRole that a release without the CRDs lacks. It goes with the namespace."""
    show = [*HELM_TEMPLATE, RELEASE, OPERATOR_CHART, "-n", kube.namespace, "--show-only", "templates/crd-reader.yaml"]
    uid = kube.get("namespace", kube.namespace)["metadata"]["uid"]
    owner = {"apiVersion": "v1", "kind": "Namespace", "name": kube.namespace, "uid": uid}
    for body in filter(None, yaml.safe_load_all(run(show))):
        kube.apply({**body, "metadata": {"name": body["metadata"]["name"], "ownerReferences": [owner]}})


def upgrade_operator(kube: Kube, *values: str) -> None:
    """Change values of the chart, and wait until the operator runs with them."""
    helm(kube, "upgrade", RELEASE, OPERATOR_CHART, "--reuse-values", *_sets(values))


def helm(kube: Kube, *arguments: str) -> None:
    """Change a release, and wait until that is done.

    Raises:
        Failed: it is refused, or not done in time.
    """
    waiting = ["-n", kube.namespace, "--wait", "--timeout", f"{INSTALLED_S}s"]
    run(["helm", *arguments, *waiting], deadline_s=INSTALLED_S + 20.0)


def _sets(values: Iterable[str]) -> list[str]:
    return [word for value in values for word in ("--set", value)]


def exists(kind: str, name: str) -> bool:
    """Return whether an object without a namespace, or of the default one, is there."""
    return bool(run(["kubectl", "get", kind, name, "--ignore-not-found", "-o", "name"]))


def tell_state(kube: Kube) -> None:
    """Print everything that may explain a failure."""
    for arguments in STATE:
        print(f"--- kubectl {' '.join(arguments)}", flush=True)
        try:
            print(kube.kubectl(*arguments), flush=True)
        except Failed as error:
            print(error, flush=True)
