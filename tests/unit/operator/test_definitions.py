"""`spec.definitions`: members start with the file, restart when it has changed, and never with one that is wrong."""

import base64
from pathlib import Path

import pytest
import yaml

from sybline.definitions.startup import load_definitions
from sybline_operator.json_object import Json
from sybline_operator.manifests import workload
from sybline_operator.planning.decision import Plan
from sybline_operator.planning.steps import WriteTemplate
from sybline_operator.resource.parsing import SpecError, check_references, parse_spec
from tests.unit.operator.desired import NAMES, wanted
from tests.unit.operator.golden_objects import EXAMPLES
from tests.unit.operator.kube import CLUSTER, ROOT, WORKLOAD, Kube, reconcile_once, settle

pytestmark = pytest.mark.slow

BOTH: Json = {"configMapName": "queues", "secretName": "passwords"}
FILE = "users: {shop: {password_file: ./shop}}"


def store(kube: Kube, kind: str, name: str, **data: str) -> None:
    about = {"name": name, "uid": name, "resourceVersion": "1"}
    kube.objects[f"{ROOT}/{kind}/{name}"] = {"metadata": about, "data": data}


def store_both(kube: Kube, file: str = FILE, password: str = "secret") -> None:
    store(kube, "configmaps", "queues", **{"definitions.yaml": file})
    store(kube, "secrets", "passwords", shop=base64.b64encode(password.encode()).decode())


def template(kube: Kube) -> Json:
    found: Json = kube.objects[WORKLOAD]["spec"]["template"]
    return found


@pytest.fixture
def founded(kube: Kube, monkeypatch: pytest.MonkeyPatch) -> Kube:
    """Return a cluster whose members restart for each new template."""
    store_both(kube)
    kube.objects[CLUSTER]["spec"] = {"definitions": BOTH}
    settle(kube)
    kube.objects[CLUSTER]["status"]["clusterUid"] = "77"
    monkeypatch.setattr("sybline_operator.reconcile.make_plan", lambda *_: Plan(WriteTemplate("as the spec says")))
    return kube


def test_definitions_file_and_passwords_are_mounted_in_one_projected_volume() -> None:
    pod = workload.pod_template(wanted(definitions={**BOTH, "key": "all.yaml"}))["spec"]
    broker = pod["containers"][0]
    [mount] = [each for each in broker["volumeMounts"] if each["name"] == "definitions"]
    [volume] = [each for each in pod["volumes"] if each["name"] == "definitions"]
    [variable] = [each for each in broker["env"] if each["name"] == "SYBLINE_DEFINITIONS_FILE"]
    assert variable["value"] == f"{mount['mountPath']}/all.yaml"
    assert volume["projected"]["sources"] == [{"secret": {"name": "passwords"}}, {"configMap": {"name": "queues"}}]


@pytest.mark.parametrize(
    ("spec", "words"),
    [
        ({"definitions": {}}, r"spec\.definitions: name the ConfigMap or the Secret"),
        ({"config": {"definitions_file": "x"}}, r"spec\.config\.definitions_file .* spec\.definitions"),
        (
            {"definitions": BOTH, "podTemplate": {"volumes": [{"name": "definitions", "emptyDir": {}}]}},
            r"volumes\.definitions: this volume is the operator's",
        ),
        ({"definitions": {"secretName": "orders-admin"}}, r"secretName: the Secret orders-admin is the operator's"),
    ],
)
def test_invalid_definitions_spec_error_names_the_field(spec: Json, words: str) -> None:
    with pytest.raises(SpecError, match=words):
        check_references(parse_spec(spec), NAMES)


@pytest.mark.parametrize(
    ("file", "words"),
    [
        (None, "the ConfigMap queues does not exist"),
        ("queues: {orders: {limit: 5}}", "definitions.yaml line 1: queues: orders: 'limit' is unknown"),
        ("queues: [", "definitions.yaml line 2, column 1: not valid YAML"),
        (
            "users: {ann: {password_file: ann}}",
            "definitions.yaml line 1: users: ann: neither the ConfigMap nor",
        ),
        ('queues: {"a\\tb": {}}', "definitions.yaml: queue name must not contain control"),
        ("roles: {clerk: {Fetch: {allow: ['*']}}}", "definitions.yaml: invalid field found: 'Fetch'"),
        (
            "settings: {queues.lease_s: 9999}",
            "definitions.yaml line 1: settings: queues.lease_s: '9999' is not allowed",
        ),
    ],
)
def test_missing_or_invalid_definitions_file_is_reported_and_restarts_no_member(
    founded: Kube, file: str | None, words: str
) -> None:
    before = template(founded)
    if file is None:
        del founded.objects[f"{ROOT}/configmaps/queues"]
    else:
        store_both(founded, file)
    told = reconcile_once(founded)
    assert (told["SpecValid"]["status"], told["SpecValid"]["reason"]) == ("False", "SpecRefused")
    assert f"spec.definitions: {words}" in told["SpecValid"]["message"]
    assert template(founded) == before


def test_definitions_file_change_restarts_members_but_a_password_change_does_not(founded: Kube) -> None:
    before = template(founded)
    store_both(founded, password="another")
    reconcile_once(founded)
    assert founded.objects[CLUSTER]["status"].get("pendingRestart") is None
    assert template(founded) == before
    store_both(founded, file=f"{FILE}\nqueues: {{orders: }}")
    reconcile_once(founded)
    assert founded.objects[CLUSTER]["status"]["pendingRestart"]["changes"] == ["definitions"]
    assert workload.template_hash(template(founded)) != workload.template_hash(before)


def test_example_definitions_manifest_is_accepted_by_the_broker_and_the_operator(kube: Kube, tmp_path: Path) -> None:
    given, cluster = yaml.safe_load_all((EXAMPLES / "definitions.yaml").read_text())
    for name, text in {**given["data"], "shop": "secret"}.items():
        (tmp_path / name).write_text(text)
    assert load_definitions(tmp_path / "definitions.yaml")
    store(kube, "configmaps", given["metadata"]["name"], **given["data"])
    store(kube, "secrets", "orders-passwords", shop="c2hvcA==")
    kube.objects[CLUSTER]["spec"] = cluster["spec"]
    settle(kube)
    assert WORKLOAD in kube.objects
