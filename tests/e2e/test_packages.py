"""A real API server and Helm accept charts, manifest, golden files and examples as they are written.

Needs Kubernetes and Helm. All requests are strict dry runs: nothing runs, and an unknown field is an error.
"""

import pytest
import yaml

from charts import generate
from charts.generate import HELM_TEMPLATE, KUBE_VERSION_FLAG
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.names import GROUP, KIND, VERSION, Names
from sybline_operator.reconcile import Context, reconcile
from tests.e2e import definitions, prometheus_operator
from tests.e2e.api_server import cluster
from tests.e2e.kube import STEP_S, Failed, Json, run, wait_for
from tests.unit.operator.every_pod import CHART, HIGH_MINIMUM, LIMITS, LOW_RATIO, SMALL_DEFAULTS, build_pods
from tests.unit.operator.forbidden import FORBIDDEN, Forbidden
from tests.unit.operator.golden_objects import CHARTS, EXAMPLES, GOLDEN, ROOT, render, specs

pytestmark = pytest.mark.kubernetes
IMAGE = "registry.invalid/sybline:none"
DRY = ["--server-side", "--force-conflicts", "--dry-run=server", "--validate=strict"]
KEDA_MODULE = "github.com/kedacore/keda/v2@v2.20.2"
MONITORS = "monitoring.coreos.com/v1"


@pytest.fixture(scope="module", autouse=True)
def foreign_kinds() -> None:
    """The resource definitions of the Prometheus operator and of KEDA."""
    prometheus_operator.define()
    name, file = "scaledobjects.keda.sh", "config/crd/bases/keda.sh_scaledobjects.yaml"
    if not definitions.is_defined(name):
        definitions.define(definitions.foreign_definition(KEDA_MODULE, file, name, "ScaledObject", "v1alpha1"), name)


def dry_run(objects: list[Json], namespace: str) -> None:
    """Let the API server check objects, in an existing namespace.

    Raises:
        Failed: it refuses one.
    """
    for body in objects:
        if "namespace" in body["metadata"]:
            body["metadata"]["namespace"] = namespace
    run(["kubectl", "apply", *DRY, "-f", "-"], text=yaml.safe_dump_all(objects))


# --- what is generated ---
@pytest.mark.parametrize("name", sorted(CHARTS))
def test_rendered_chart_matches_its_golden_file(name: str) -> None:
    assert render(name) == (GOLDEN / f"chart-{name}.yaml").read_text(), "see golden_objects.py"


def test_install_manifest_matches_the_chart() -> None:
    written, wanted = generate.MANIFEST.read_text(), generate.manifest()
    assert list(yaml.safe_load_all(written)) == list(yaml.safe_load_all(wanted)), "make manifest"


@pytest.mark.parametrize("chart", ["sybline-operator", "sybline-cluster"])
def test_helm_lint_passes(chart: str) -> None:
    run(["helm", "lint", KUBE_VERSION_FLAG, "--strict", str(ROOT / "charts" / chart)])


@pytest.mark.parametrize(
    ("chart", "value", "words"),
    [
        ("sybline-operator", "replica=2", "replica"),
        ("sybline-operator", "replicas=0", "minimum"),
        ("sybline-operator", "logLevel=loud", "logLevel"),
        ("sybline-cluster", "spec.replikas=3", "replikas"),
        ("sybline-cluster", "spec.tls.mode=Maybe", "mode"),
        ("sybline-cluster", "spec.storage.retention.ondelete=Delete", "ondelete"),
    ],
)
def test_helm_rejects_unknown_values(chart: str, value: str, words: str) -> None:
    with pytest.raises(Failed, match=words):
        run([*HELM_TEMPLATE, "x", str(ROOT / "charts" / chart), "--set", value])


# --- what the API server accepts ---
@pytest.mark.parametrize("name", sorted(specs()))
def test_child_objects_pass_strict_validation(api: KubernetesApi, names: Names, name: str) -> None:
    found = list(yaml.safe_load_all((GOLDEN / f"{name}.yaml").read_text()))
    mine = [body for body in found if not body["apiVersion"].startswith("cert-manager.io/")]
    dry_run(mine, names.namespace)


@pytest.mark.parametrize("name", sorted(CHARTS))
def test_chart_objects_pass_strict_validation(api: KubernetesApi, names: Names, name: str) -> None:
    found = list(yaml.safe_load_all((GOLDEN / f"chart-{name}.yaml").read_text()))
    dry_run(found, names.namespace)


def test_install_manifest_passes_strict_validation(api: KubernetesApi, names: Names) -> None:
    found = list(yaml.safe_load_all(generate.MANIFEST.read_text()))
    dry_run(found, names.namespace)


@pytest.mark.parametrize("example", sorted(str(path.relative_to(EXAMPLES)) for path in EXAMPLES.rglob("*.yaml")))
def test_examples_pass_strict_validation(api: KubernetesApi, names: Names, example: str) -> None:
    for body in yaml.safe_load_all((EXAMPLES / example).read_text()):
        if body["kind"] == "Pod" and (account := body["spec"].get("serviceAccountName")):  # A dry run creates none.
            run(["kubectl", "-n", names.namespace, "create", "serviceaccount", account])
    run(["kubectl", "-n", names.namespace, "apply", *DRY, "-f", str(EXAMPLES / example)])


@pytest.mark.parametrize("case", [case for case in FORBIDDEN if case.by_definition], ids=lambda case: str(case.name))
def test_crd_rejects_unsafe_specs(api: KubernetesApi, names: Names, case: Forbidden) -> None:
    with pytest.raises(ApiError, match=r"operator's|broker|sidecar|hostPath|setting"):
        api.apply(cluster(names, **case.spec))


@pytest.mark.parametrize(
    ("resources", "words"), [({"requests": {"cpu": "much"}}, "should match"), ({"requests": {"cpu": True}}, "must be")]
)
def test_crd_rejects_invalid_quantities(api: KubernetesApi, names: Names, resources: Json, words: str) -> None:
    with pytest.raises(ApiError, match=words):
        api.apply(cluster(names, resources=resources))
    api.apply(cluster(names, resources={"requests": {"cpu": 1, "memory": "1.5Gi"}}))


def test_kubectl_explain_describes_every_field(api: KubernetesApi) -> None:
    said = run(["kubectl", "explain", "syb", "--recursive", "--api-version", f"{GROUP}/{VERSION}"])
    assert "networkPolicy" in said
    said = run(["kubectl", "explain", "syb.spec.networkPolicy.clients"])
    assert "DESCRIPTION: NetworkPolicy peers" in " ".join(said.split())


# --- the operator's result ---
def reconcile_once(api: KubernetesApi, names: Names) -> Json:
    reconcile(Context(api, IMAGE, now=lambda: "2026-01-01T00:00:00Z"), names.namespace, names.cluster)
    body = api.get(f"{GROUP}/{VERSION}", KIND, names.namespace, names.cluster)
    assert body is not None
    return {found["type"]: found for found in body["status"]["conditions"]}


def test_pod_monitor_is_created_when_enabled_and_deleted_when_disabled(api: KubernetesApi, names: Names) -> None:
    key = (MONITORS, "PodMonitor", names.namespace, names.pod_monitor)
    api.apply(cluster(names, image=IMAGE, monitoring={"podMonitor": True}))
    assert reconcile_once(api, names)["Monitored"]["reason"] == "NotScraped"
    assert api.get(*key) is not None
    api.apply(cluster(names, image=IMAGE))
    assert reconcile_once(api, names)["Monitored"]["reason"] == "NotAsked"
    assert api.get(*key) is None


def test_rejected_child_object_does_not_block_the_others(api: KubernetesApi, names: Names) -> None:
    wrong = {"service": {"annotations": {"not a name": "x"}}}
    api.apply(cluster(names, image=IMAGE, **wrong))
    found = reconcile_once(api, names)
    assert found["SpecValid"]["status"] == "False"
    assert f"/services/{names.client_service}:" in found["SpecValid"]["message"]
    assert api.get("v1", "Service", names.namespace, names.peer_service) is not None
    assert api.get("v1", "ConfigMap", names.namespace, names.config_map) is not None
    api.apply(cluster(names, image=IMAGE))
    assert reconcile_once(api, names)["SpecValid"]["status"] == "True"


def test_unowned_service_with_the_cluster_name_is_not_modified(api: KubernetesApi, names: Names) -> None:
    spec: Json = {"selector": {"app": "shop"}, "ports": [{"port": 80}]}
    key = ("v1", "Service", names.namespace, names.client_service)
    name = {"name": names.client_service, "namespace": names.namespace}
    api.apply({"apiVersion": "v1", "kind": "Service", "metadata": name, "spec": spec})
    api.apply(cluster(names, image=IMAGE))
    found = reconcile_once(api, names)["SpecValid"]
    assert found["status"] == "False"
    assert "belongs to another owner" in found["message"]
    service = api.get(*key)
    assert service is not None
    assert service["spec"]["selector"] == {"app": "shop"}


@pytest.mark.parametrize("peer", [{}, {"podSelektor": {}}, {"podSelector": {}, "ipBlock": {"cidr": "192.0.2.0/24"}}])
def test_invalid_network_policy_peer_is_rejected(api: KubernetesApi, names: Names, peer: Json) -> None:
    with pytest.raises(ApiError, match=r"a peer is either|field not declared"):
        api.apply(cluster(names, networkPolicy={"clients": [peer]}))


def test_disabled_network_policy_is_deleted_but_an_unowned_one_is_kept(api: KubernetesApi, names: Names) -> None:
    key = ("networking.k8s.io/v1", "NetworkPolicy", names.namespace, names.network_policy)
    api.apply(cluster(names, image=IMAGE))
    reconcile_once(api, names)
    assert api.get(*key) is not None
    api.apply(cluster(names, image=IMAGE, networkPolicy={"enabled": False}))
    reconcile_once(api, names)
    assert api.get(*key) is None
    name = {"name": names.network_policy, "namespace": names.namespace}
    api.apply({"apiVersion": key[0], "kind": key[1], "metadata": name, "spec": {"podSelector": {}}})
    reconcile_once(api, names)
    assert api.get(*key) is not None


class _Unique(yaml.SafeLoader):
    """Rejects duplicate keys, as kustomize and Flux do."""

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> Json:
        found = super().construct_mapping(node, deep)
        assert len(found) == len(node.value), f"a key is there twice{node.start_mark}"
        return found


@pytest.mark.parametrize(
    ("chart", "value"),
    [
        ("sybline-operator", "crd.install=false,podLabels"),
        ("sybline-operator", "crd.install=false,podMonitor.enabled=true,podMonitor.labels"),
        ("sybline-operator", "crd.install=false,prometheusRule.enabled=true,prometheusRule.labels"),
        ("sybline-cluster", "labels"),
    ],
)
def test_chart_labels_are_not_duplicated(chart: str, value: str) -> None:
    sets = f"{value}.app\\.kubernetes\\.io/managed-by=platform"
    text = run([*HELM_TEMPLATE, "x", str(ROOT / "charts" / chart), "--set", sets])
    assert "platform" not in text, "the chart's own labels win"
    list(yaml.load_all(text, _Unique))


def render_spec(chart: str, file: str, values: str) -> Json:
    command = [
        *HELM_TEMPLATE,
        str(generate.CHARTS / chart),
        f"--show-only=templates/{file}.yaml",
        f"--set-string={values}",
    ]
    return next(each["spec"] for each in yaml.safe_load_all(run(command)) if each["kind"] != "PodDisruptionBudget")


@pytest.mark.parametrize(("limits", "requests"), [("0.2 200M", "0.2 200M"), ("1 1Gi", "250m 256Mi")])
def test_the_cluster_chart_requests_no_more_than_a_limit(limits: str, requests: str) -> None:
    values = "spec.resources.limits.cpu={},spec.resources.limits.memory={}".format(*limits.split())
    assert [*render_spec("sybline-cluster", "cluster", values)["resources"]["requests"].values()] == requests.split()


@pytest.mark.parametrize(("part", "memory"), [("requests", "1Gi"), ("limits", "100Mi")])
def test_the_operator_chart_fits_its_defaults_to_the_given_values(part: str, memory: str) -> None:
    values = f"resources.{part}.memory={memory},resources.limits.cpu=20m,affinity.nodeAffinity.a=b"
    pod = render_spec("sybline-operator", "deployment", values)["template"]
    assert pod["spec"]["containers"][0]["resources"] == {
        each: {"cpu": "20m", "memory": memory} for each in ("requests", "limits")
    }
    assert pod["spec"]["affinity"].keys() == {"nodeAffinity", "podAntiAffinity"}


@pytest.mark.parametrize(
    ("ranges", "resources", "operator_values"),
    [
        ((), {"limits": LIMITS}, "resources.limits.cpu=1"),
        ((SMALL_DEFAULTS,), {}, ""),
        ((HIGH_MINIMUM,), {"limits": LIMITS}, "resources.limits.cpu=1,resources.requests.cpu=300m"),
        ((LOW_RATIO,), {"limits": LIMITS}, "resources.limits.cpu=100m,resources.limits.memory=256Mi"),
    ],
)
def test_every_pod_is_admitted_under_a_quota_and_a_limit_range(
    api: KubernetesApi, names: Names, ranges: tuple[Json, ...], resources: Json, operator_values: str
) -> None:
    common = {"apiVersion": "v1", "metadata": {"name": "team", "namespace": names.namespace}}
    hard = {"requests.cpu": "9", "limits.cpu": "9", "requests.memory": "9Gi", "limits.memory": "9Gi"}

    def find_rejection(pod: Json) -> str:
        containers = [
            {"name": each["name"], "image": IMAGE, "resources": each["resources"]} for each in pod["containers"]
        ]
        try:
            api.create({**common, "kind": "Pod", "spec": {"containers": containers}}, dry_run=True)
        except ApiError as error:
            return str(error)
        return ""

    for item in ranges:
        api.create({**common, "kind": "LimitRange", "spec": {"limits": [item]}})
    api.create({**common, "kind": "ResourceQuota", "spec": {"hard": hard}})
    large = {"containers": [{"name": "large", "resources": {"limits": {"cpu": "10", "memory": "1Gi"}}}]}
    wait_for("the quota is enforced", lambda: "exceeded quota" in find_rejection(large), deadline_s=STEP_S)
    pods = build_pods(resources, *ranges)
    pods |= {f"{name} of the chart": pod for name, pod in build_pods(CHART | resources, *ranges).items()}
    pods["operator"] = render_spec("sybline-operator", "deployment", operator_values)["template"]["spec"]
    assert {name: why for name, pod in pods.items() if (why := find_rejection(pod))} == {}


@pytest.mark.parametrize(("values", "secret"), [("", "orders-admin"), ("spec.adminSecretName=ours", "ours")])
def test_the_cluster_charts_notes_name_the_administrators_secret(api: KubernetesApi, values: str, secret: str) -> None:
    notes = run(["helm", "install", "orders", str(generate.CHARTS / "sybline-cluster"), "--dry-run", f"--set={values}"])
    assert f"the Secret {secret}:" in notes
    assert f"get secret {secret} " in notes


def test_a_second_tool_applies_the_operators_deployment_without_conflicts(names: Names) -> None:
    spec = render_spec("sybline-operator", "deployment", "") | {"replicas": 0}
    body = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "twice"}, "spec": spec}
    for tool in ("helm", "argocd"):
        apply = ["kubectl", "apply", "--server-side", f"--field-manager={tool}", "-n", names.namespace, "-f", "-"]
        run(apply, text=yaml.safe_dump(body))
