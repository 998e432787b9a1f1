"""The operator takes no object of another owner, and uses no Secret only because of its name."""

import copy

import pytest
import yaml

from charts.generate import MANIFEST
from sybline_operator.cluster.foreign_objects import list_derived_names
from sybline_operator.json_object import Json
from sybline_operator.manifests.common import Wanted
from sybline_operator.names import FOR_CLUSTER_ANNOTATION, RESET_ADMIN_ANNOTATION, Names, plural
from sybline_operator.planning.observation import ObservedCluster
from sybline_operator.resource.parsing import parse_spec
from tests.support.backup_jobs import BACKUP
from tests.unit.operator.desired import NAMES, OWNER, wanted
from tests.unit.operator.golden_objects import NAMESPACE, children, specs
from tests.unit.operator.kube import CLAIM, CLUSTER, ROOT, WORKLOAD, Kube, add_claim, reconcile_once, recreate, settle

ADMIN, CA = f"{ROOT}/secrets/orders-admin", f"{ROOT}/secrets/orders-ca"
EVERYTHING = {
    "backup": {**BACKUP, "verifySchedule": "@weekly"},
    "bootstrap": {"from": {}},
    "console": {"enabled": True, "ingress": {"host": "console.test", "tlsSecretName": "console"}},
    "externalService": {},
    "monitoring": {"podMonitor": True},
    "service": {"type": "LoadBalancer"},
    "storage": {"className": "fast"},
}
CERT_MANAGER = {"tls": {"mode": "CertManager", "issuerRef": {"name": "house"}}}


def paths(spec: Json) -> set[str]:
    return {
        f"/{'apis' if '/' in version else 'api'}/{version}/namespaces/shop/{plural(kind)}/{name}"
        for version, kind, name in list_derived_names(wanted(**spec))
    }


def add_foreign(kube: Kube, path: str, **more: Json) -> None:
    about = {"name": path.rpartition("/")[2], "uid": "theirs", "generation": 1, "resourceVersion": "1"}
    kube.objects[path] = {"metadata": about, "spec": {}, **more}


def stored(kube: Kube) -> Json:
    return {path: body for path, body in kube.objects.items() if path != CLUSTER and "/events/" not in path}


@pytest.mark.parametrize("example", sorted(specs()))
def test_the_list_has_the_name_of_every_manifest(example: str) -> None:
    cluster, spec = specs()[example]
    desired = Wanted(parse_spec(spec), Names(NAMESPACE, cluster), OWNER, "sybline:1")
    built = {(each["apiVersion"], each["kind"], each["metadata"]["name"]) for each in children(cluster, spec)}
    missing = {name for _, kind, name in built - set(list_derived_names(desired)) if kind != "PodDisruptionBudget"}
    assert missing <= {desired.names.claim(0)}


def test_the_list_has_every_derived_name() -> None:
    derived = {
        getattr(NAMES, name)
        for name, each in vars(Names).items()
        if isinstance(each, property) and each.fget.__annotations__["return"] is str
    }
    addresses = {NAMES.cluster_id, NAMES.client_host, NAMES.peer_identity}
    assert derived - addresses <= {name for _, _, name in list_derived_names(wanted(**EVERYTHING))}


@pytest.mark.slow
@pytest.mark.parametrize("spec", [{}, CERT_MANAGER, EVERYTHING, {**EVERYTHING, "bootstrap": {}}])
def test_the_list_has_every_object_that_the_operator_creates(kube: Kube, spec: Json) -> None:
    kube.objects[CLUSTER]["spec"] = spec
    for uid in ("", "", "", "7", "7"):
        kube.objects[CLUSTER]["status"]["clusterUid"] = uid
        reconcile_once(kube)
    assert stored(kube).keys() - {CLAIM} <= paths(spec)


@pytest.mark.slow
@pytest.mark.parametrize("spec", [CERT_MANAGER, EVERYTHING])
def test_the_operators_role_allows_the_check(kube: Kube, spec: Json) -> None:
    rules = [rule for each in yaml.safe_load_all(MANIFEST.read_text()) if each for rule in each.get("rules", ())]
    readable = {resource for rule in rules if "get" in rule["verbs"] for resource in rule["resources"]}
    kube.objects[CLUSTER]["spec"] = spec
    reconcile_once(kube)
    read = {path.split("/")[-2] for method, path in kube.asked if method == "GET" and path in paths(spec)}
    assert "secrets" in read
    assert read <= readable


@pytest.mark.slow
@pytest.mark.parametrize("spec", [CERT_MANAGER, EVERYTHING])
def test_every_clash_is_named_before_anything_is_created(kube: Kube, spec: Json) -> None:
    kube.objects[CLUSTER]["spec"] = spec
    for path in sorted(paths(spec) if spec is EVERYTHING else paths(spec) - paths({})):
        if "/pods/" in path or "claims/" in path or "/jobs/" in path:
            continue  # The stub's lists ignore selectors.
        add_foreign(kube, path)
        before = copy.deepcopy(stored(kube))
        stalled = reconcile_once(kube)["Stalled"]
        assert (stalled["status"], stalled["reason"], stored(kube)) == ("True", "ForeignObject", before), path
        assert f" {path.rpartition('/')[2]} exists already" in kube.objects[CLUSTER]["status"]["phase"]
        del kube.objects[path]


@pytest.mark.slow
def test_a_name_that_the_spec_does_not_need_is_no_clash_until_it_does(kube: Kube) -> None:
    add_foreign(kube, f"{ROOT}/services/orders-console")
    settle(kube)
    kube.objects[CLUSTER]["status"]["clusterUid"] = "7"
    settle(kube)
    kube.objects[CLUSTER]["spec"] = {"console": {"enabled": True}}
    del kube.objects[WORKLOAD]
    assert (reconcile_once(kube)["Stalled"]["reason"], WORKLOAD in kube.objects) == ("ForeignObject", True)


@pytest.mark.slow
@pytest.mark.parametrize("how", ["annotation", "spec"])
def test_a_users_secret_becomes_the_administrator_only_on_request(kube: Kube, how: str) -> None:
    add_foreign(kube, ADMIN, data={"username": "YQ==", "password": "Yg=="})
    kube.objects[ADMIN]["metadata"]["annotations"] = {FOR_CLUSTER_ANNOTATION: "another"}
    assert f"annotate secret orders-admin {FOR_CLUSTER_ANNOTATION}=orders" in reconcile_once(kube)["Stalled"]["message"]
    if how == "spec":
        kube.objects[CLUSTER]["spec"] = {"adminSecretName": "orders-admin"}
    else:
        kube.objects[ADMIN]["metadata"]["annotations"] = {FOR_CLUSTER_ANNOTATION: "orders"}
    before = copy.deepcopy(kube.objects[ADMIN])
    settle(kube)
    assert (WORKLOAD in kube.objects, kube.objects[ADMIN]) == (True, before)


@pytest.mark.slow
@pytest.mark.parametrize("claim", ["of the cluster", "not bootstrapped", "of another program"])
def test_only_an_existing_cluster_keeps_unmarked_secrets_over_its_claims(kube: Kube, claim: str) -> None:
    settle(kube)
    add_claim(kube)
    for name in NAMES.retained_secrets:
        kube.objects[f"{ROOT}/secrets/{name}"]["metadata"]["labels"] = {}
    if claim == "of another program":
        kube.objects[CLAIM]["metadata"]["labels"] = {}
    if claim != "not bootstrapped":
        recreate(kube)
    settle(kube)
    conditions = reconcile_once(kube)
    is_kept = claim == "of the cluster"
    assert (conditions["Stalled"]["reason"] != "ForeignObject", conditions["SpecValid"]["status"]) == (
        is_kept,
        str(is_kept),
    )
    assert not is_kept or conditions["TLSReady"]["status"] == "True"


@pytest.mark.slow
def test_an_applications_secret_bootstraps_no_cluster_on_empty_disks(
    kube: Kube, monkeypatch: pytest.MonkeyPatch
) -> None:
    settle(kube)
    add_claim(kube)
    recreate(kube)
    add_foreign(kube, ADMIN, data={"username": "YQ==", "password": "Yg=="})
    monkeypatch.setattr(ObservedCluster, "is_new", lambda *_: True)  # The member reports an empty disk.
    settle(kube)
    seed = f"{ROOT}/configmaps/{NAMES.seed_config_map}"
    assert (reconcile_once(kube)["Stalled"]["reason"], seed in kube.objects) == ("ForeignObject", False)
    kube.objects[ADMIN]["metadata"]["annotations"] = {FOR_CLUSTER_ANNOTATION: "orders"}
    settle(kube)
    assert seed in kube.objects


@pytest.mark.slow
def test_a_reset_neither_uses_nor_fills_an_applications_secret(kube: Kube) -> None:
    settle(kube)
    kube.objects[CLUSTER]["status"]["clusterUid"] = "7"
    kube.objects[CLUSTER]["metadata"]["annotations"] = {RESET_ADMIN_ANNOTATION: "1"}
    add_foreign(kube, ADMIN, data={"token": "YQ=="})
    before = copy.deepcopy(kube.objects[ADMIN])
    settle(kube)
    assert kube.objects[ADMIN] == before


@pytest.mark.slow
def test_running_members_get_another_ca_only_from_a_marked_secret(kube: Kube) -> None:
    settle(kube)
    theirs = {**kube.objects[CA], "metadata": {"name": "orders-ca", "uid": "theirs"}}
    for path in stored(kube):
        del kube.objects[path]
    settle(kube)
    kube.objects[CLUSTER]["status"]["clusterUid"] = "7"
    kube.objects[CA], mounted = theirs, kube.objects[f"{ROOT}/secrets/orders-tls"]["data"]
    assert reconcile_once(kube)["Stalled"]["reason"] == "ForeignObject"
    assert kube.objects[f"{ROOT}/secrets/orders-tls"]["data"] == mounted
    theirs["metadata"]["annotations"] = {FOR_CLUSTER_ANNOTATION: "orders"}
    assert reconcile_once(kube)["TLSReady"]["reason"] == "Replacing"


@pytest.mark.slow
def test_cert_manager_is_not_asked_to_overwrite_an_applications_secret(kube: Kube) -> None:
    settle(kube)
    kube.objects[CLUSTER]["status"]["clusterUid"] = "7"
    add_foreign(kube, f"{ROOT}/secrets/orders-issued")
    kube.objects[CLUSTER]["spec"] = CERT_MANAGER
    assert reconcile_once(kube)["Stalled"]["reason"] == "ForeignObject"
    assert not [path for path in kube.objects if "/certificates/" in path]
