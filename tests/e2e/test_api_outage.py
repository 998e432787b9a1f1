"""The operator survives a broken, frozen or partly forbidden API connection without a restart.

Needs Kubernetes. A proxy injects the faults, and no pod runs. The tests change a Service, and the operator reverts
it.
"""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from sybline_operator import limits
from tests.e2e.api_proxy import ApiProxy
from tests.e2e.host_operator import HostOperator
from tests.e2e.kube import Json, Kube, run, wait_for

pytestmark = pytest.mark.kubernetes
SERVICE = "orders-peers"
MENDED_S = limits.ERROR_BACKOFF_MAX_S + 30.0


@pytest.fixture
def proxy(tmp_path: Path) -> Iterator[ApiProxy]:
    with ApiProxy(Path(os.environ["KUBECONFIG"]), tmp_path) as proxy:
        yield proxy


@pytest.fixture
def operator(kube: Kube, proxy: ApiProxy, tmp_path: Path) -> Iterator[HostOperator]:
    operator = HostOperator(
        kube.namespace, log_file=tmp_path / "operator.log", environment={"KUBECONFIG": str(proxy.kubeconfig)}
    )
    try:
        yield operator
    finally:
        operator.kill()


def cluster(name: str) -> Json:
    return {
        "apiVersion": "sybline.io/v1alpha1",
        "kind": "SyblineCluster",
        "metadata": {"name": name},
        "spec": {"image": "registry.invalid/sybline:none", "tls": {"mode": "Disabled"}},
    }


def service_of(kube: Kube, name: str) -> bool:
    return any(body["metadata"]["name"] == f"{name}-peers" for body in kube.list("service"))


def drift(kube: Kube) -> None:
    kube.patch("service", SERVICE, {"spec": {"publishNotReadyAddresses": False}})


def is_repaired(kube: Kube) -> bool:
    return kube.get("service", SERVICE)["spec"].get("publishNotReadyAddresses") is True


@pytest.fixture
def watching(kube: Kube, operator: HostOperator) -> HostOperator:
    """An operator that has made a cluster's objects."""
    kube.apply(cluster("orders"))
    operator.start()
    wait_for("the objects are made", lambda: service_of(kube, "orders"), deadline_s=MENDED_S)
    return operator


def has_failed(operator: HostOperator) -> bool:
    return any(line.get("event") == "reconcile_failed" for line in operator.log_lines())


@pytest.mark.parametrize("fault", ["cut", "silence"])
def test_changes_during_an_api_server_outage_are_reconciled_afterwards(
    kube: Kube, proxy: ApiProxy, watching: HostOperator, fault: str
) -> None:
    {"cut": proxy.cut, "silence": proxy.silence}[fault]()
    drift(kube)  # not through the proxy, so the watch does not report it
    kube.apply(cluster("invoices"))
    # A reconcile that is due while nothing answers fails and is logged. A watch that is cut causes none.
    wait_for(
        "a reconcile has failed",
        lambda: has_failed(watching),
        deadline_s=limits.RECONCILE_IDLE_S + 2 * limits.API_TIMEOUT_S,
    )
    proxy.heal()
    wait_for("the drift is mended", lambda: is_repaired(kube), deadline_s=MENDED_S)
    wait_for("the new one is seen", lambda: service_of(kube, "invoices"), deadline_s=MENDED_S)
    assert watching.is_running


def test_operator_waits_for_the_api_server_at_startup(kube: Kube, proxy: ApiProxy, operator: HostOperator) -> None:
    proxy.cut()
    kube.apply(cluster("orders"))
    operator.start()
    lines = operator.log_lines
    wait_for("it waits", lambda: any(line.get("event") == "crd_not_found" for line in lines()), deadline_s=60.0)
    proxy.heal()
    wait_for("the objects are made", lambda: service_of(kube, "orders"), deadline_s=MENDED_S)
    assert operator.is_running


def kubeconfig_of_account(kube: Kube, directory: Path) -> Path:
    """Return the kubeconfig of an account with full permissions in only one namespace."""
    kube.kubectl("create", "serviceaccount", "narrow")
    account = f"--serviceaccount={kube.namespace}:narrow"
    kube.kubectl("create", "rolebinding", "narrow", "--clusterrole=cluster-admin", account)
    file = directory / "narrow"
    file.write_text(Path(os.environ["KUBECONFIG"]).read_text())
    file.chmod(0o600)
    config = ["kubectl", "config", "--kubeconfig", str(file)]
    run([*config, "set-credentials", "narrow", f"--token={kube.kubectl('create', 'token', 'narrow')}"])
    run([*config, "set-context", "--current", "--user=narrow"])
    return file


def test_forbidden_namespace_does_not_block_other_namespaces(kube: Kube, tmp_path: Path) -> None:
    environment = {"KUBECONFIG": str(kubeconfig_of_account(kube, tmp_path))}
    kube.apply(cluster("orders"))
    with HostOperator(
        "deleted-long-ago",
        log_file=tmp_path / "operator.log",
        environment=environment,
        arguments=("--namespace", kube.namespace),
    ):
        wait_for("the objects are made", lambda: service_of(kube, "orders"), deadline_s=MENDED_S)
