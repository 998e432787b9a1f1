"""The operator is upgraded and removed, which no member notices. The examples do what they say."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import yaml

from tests.e2e import prometheus_operator
from tests.e2e.certificates import issue, secret
from tests.e2e.installation import (
    CHARTS,
    GONE_S,
    OPERATOR_CHART,
    RELEASE,
    create_namespace,
    delete_namespace,
    helm,
    upgrade_operator,
)
from tests.e2e.kube import Failed, Json, Kube, run, wait_for
from tests.e2e.life import SETTLED_S, Life, Scenario, reason_in
from tests.e2e.scenarios.disks import claims
from tests.support.certificates import Authority

CLUSTER_CHART: Final = str(CHARTS / "sybline-cluster")
EXAMPLES: Final = CHARTS.parent / "examples"
SCRAPE: Final = """
import http.client, ssl
member = http.client.HTTPSConnection("localhost", 7878, context=ssl._create_unverified_context())
member.request("GET", "/metrics", headers={"X-Prometheus-Scrape-Timeout-Seconds": "10"})
assert member.getresponse().status == 200
"""


# --- upgrades and removal of the operator ---
@contextmanager
def unnoticed(life: Life) -> Iterator[None]:
    """Check that what happens meanwhile restarts no member."""
    before = life.uids()
    yield
    life.settle(len(before))
    assert life.uids() == before, "a pod was restarted"


def upgrade(life: Life) -> None:
    """Upgrade the release to two replicas and back, as another version would be rolled out."""
    with unnoticed(life):
        upgrade_operator(life.kube, "replicas=2", "logLevel=debug")
        upgrade_operator(life.kube, "replicas=1", "logLevel=info")


def _values(life: Life) -> Json:
    """Return the values with which the release was installed."""
    found: Json = json.loads(run(["helm", "get", "values", RELEASE, "-n", life.kube.namespace, "-o", "json"]))
    return found


def uninstall_operator(life: Life) -> None:
    """Remove the operator, and install it again. Meanwhile members serve, and a lost pod comes back by itself."""
    values = _values(life)
    before = life.uids()
    life.settle(len(before))
    lost = life.member("voter")["name"]  # while the operator still updates the status
    helm(life.kube, "uninstall", RELEASE)
    assert life.uids() == before, "a pod went with the operator"
    life.kube.kubectl("delete", "pod", lost)
    wait_for(
        f"{lost} serves again without an operator",
        lambda: _is_ready(life.pods().get(lost, {})) and life.uids()[lost] != before[lost],
        deadline_s=SETTLED_S,
    )
    with unnoticed(life):
        sets = [word for key, value in values.items() for word in ("--set-json", f"{key}={json.dumps(value)}")]
        helm(life.kube, "install", RELEASE, OPERATOR_CHART, *sets)


def _is_ready(pod: Json) -> bool:
    conditions = pod.get("status", {}).get("conditions", [])
    return any(c["type"] == "Ready" and c["status"] == "True" for c in conditions)


# --- a cluster by its chart ---
def install_cluster(life: Life) -> None:
    """Install a cluster by its chart, let it grow by an upgrade, uninstall it, and delete what is left by hand."""
    there = Life(life.kube, life.image, "by-chart")
    spec = {**there.resource(1)["spec"], "storage": {"size": "1Gi"}}
    release = (there.name, CLUSTER_CHART)
    helm(life.kube, "install", *release, "--set-json", f"spec={json.dumps(spec)}")
    there.settle(1)
    helm(life.kube, "upgrade", *release, "--reuse-values", "--set", "spec.replicas=3")
    there.settle(3)
    helm(life.kube, "uninstall", there.name)
    wait_for("all pods are gone", lambda: not there.pods(), deadline_s=GONE_S)
    assert len(claims(there)) == 3, "disks are kept unless the values say otherwise"
    life.kube.kubectl("delete", "pvc,secret", "-l", f"sybline.io/cluster={there.name}")


def stand_beside(life: Life) -> None:
    """Ask for a PodMonitor and no NetworkPolicy, and then for the opposite. Members and clients notice nothing."""
    prometheus_operator.define()
    with unnoticed(life):
        for wanted in (True, False):
            monitoring, policy = {"podMonitor": wanted}, {"enabled": not wanted}
            life.patch({"monitoring": monitoring, "networkPolicy": policy})
            life.settle(3)
            assert _exists(life, "podmonitor") is wanted
            assert _exists(life, "networkpolicy") is not wanted


# --- examples ---
@contextmanager
def namespace_beside(life: Life, name: str) -> Iterator[Kube]:
    """Yield a further namespace that the operator watches meanwhile."""
    kube = Kube(f"{life.kube.namespace}-{name}")
    watched = _values(life).get("watchNamespaces", [])
    create_namespace(kube)
    try:
        if watched:
            both = ",".join([*watched, kube.namespace])
            upgrade_operator(life.kube, f"watchNamespaces={{{both}}}")
        yield kube
    finally:
        if watched:
            upgrade_operator(life.kube, f"watchNamespaces={{{','.join(watched)}}}")
        delete_namespace(kube)


def example(life: Life, file: str) -> None:
    """Apply an example as it is, wait until its cluster is at rest, and check what it asks for."""
    path = EXAMPLES / f"{file}.yaml"
    body = next(found for found in yaml.safe_load_all(path.read_text()) if found["kind"] == "SyblineCluster")
    spec = body["spec"]
    with namespace_beside(life, file) as kube:
        there = Life(kube, life.image, body["metadata"]["name"], tls=spec.get("tls", {}).get("mode") != "Disabled")
        _provide(there, spec)
        kube.kubectl("apply", "-f", str(path))
        there.settle(spec.get("replicas", 3))
        _check(there, spec)
        there.uninstall()
        kube.kubectl("delete", "-f", str(path), "--ignore-not-found")  # what is not in a namespace


def _provide(there: Life, spec: Json) -> None:
    """Make the objects that an example needs."""
    name = spec.get("tls", {}).get("secretName")
    if name:
        authority = Authority()
        pair = issue(authority, there.kube.namespace, there.name)
        there.kube.apply(secret(name, authority, pair))
    if spec.get("monitoring", {}).get("podMonitor"):
        prometheus_operator.define()


def _scrape(there: Life) -> None:
    """Read each member's metrics as Prometheus does, until the status says so."""

    def is_monitored() -> bool:
        for pod in there.pods():
            there.kube.kubectl("exec", pod, "--", "python3", "-c", SCRAPE)
        return there.condition("Monitored") == "True"

    wait_for("the members are monitored", is_monitored, deadline_s=SETTLED_S)


def _check(there: Life, spec: Json) -> None:
    asked = spec.get("monitoring", {}).get("podMonitor", False)
    assert reason_in(there.status(), "Monitored") in (("NotScraped", "ScrapesMissed") if asked else ("NotAsked",))
    if asked:
        _scrape(there)
    assert there.condition("TLSReady") == ("True" if there.tls else "False")
    assert _exists(there, "podmonitor") is asked if prometheus_operator.is_defined() else not asked
    assert _exists(there, "networkpolicy") is spec.get("networkPolicy", {}).get("enabled", True)
    wanted = spec.get("scheduling", {})
    pods = list(there.pods().values())
    for pod in pods:
        named = pod["spec"].get("priorityClassName", "")
        assert named == wanted.get("priorityClassName", "")
    if wanted.get("topologySpreadConstraints"):
        nodes = {pod["spec"]["nodeName"] for pod in pods}
        assert len(nodes) == len(pods), "two members share a node"


def _exists(there: Life, kind: str) -> bool:
    try:
        there.kube.get(kind, there.name)
    except Failed:
        return False
    return True


SCENARIOS = (
    Scenario("operator upgraded", upgrade, unnoticed=True),
    Scenario("operator uninstalled, installed again", uninstall_operator, unnoticed=True),
    Scenario("charts/sybline-cluster", install_cluster, unnoticed=True),
    Scenario("PodMonitor and NetworkPolicy", stand_beside, unnoticed=True),
    Scenario("examples/minimal.yaml", lambda life: example(life, "minimal")),
    Scenario("examples/production.yaml", lambda life: example(life, "production")),
    Scenario("examples/development.yaml", lambda life: example(life, "development")),
)
