"""The Helm charts match the operator's CRD, schema and permissions."""

import json
import re
from typing import Any

import pytest
import yaml

from charts import generate
from tests.support.repository import ROOT

CHARTS = ROOT / "charts"
ALERTS = CHARTS / "sybline-operator/files/alerts.yaml"


def test_chart_contains_the_current_crd() -> None:
    assert generate.DEFINITION.read_text() == generate.definition(), "make manifest"


def test_cluster_chart_values_use_the_spec_schema() -> None:
    assert generate.SCHEMA.read_text() == generate.values_schema(), "make manifest"


@pytest.mark.parametrize("chart", ["sybline-operator", "sybline-cluster"])
def test_every_value_of_a_chart_is_in_its_schema_and_every_schema_is_strict(chart: str) -> None:
    values = yaml.safe_load((CHARTS / chart / "values.yaml").read_text())
    schema = json.loads((CHARTS / chart / "values.schema.json").read_text())
    assert schema["additionalProperties"] is False
    of_a_parent = {"global", "enabled"}  # a parent chart passes these on
    assert of_a_parent <= set(schema["properties"])
    missing = set(schema["properties"]) - set(values) - of_a_parent
    assert not missing, "users do not find a value without a default in values.yaml"
    _check(values, schema, chart)


def _check(values: Any, schema: Any, path: str) -> None:
    if not isinstance(values, dict) or "properties" not in schema:
        return
    assert set(values) <= set(schema["properties"]), path
    for key, value in values.items():
        _check(value, schema["properties"][key], f"{path}.{key}")


def test_strict_schema_forbids_unknown_keys_and_drops_kubernetes_extensions() -> None:
    spec = generate.strict({"type": "object", "properties": {"a": {"type": "integer", "x-kubernetes-validations": []}}})
    assert spec == {"type": "object", "properties": {"a": {"type": "integer"}}, "additionalProperties": False}


@pytest.mark.slow
def test_the_installed_operator_may_not_list_or_delete_secrets() -> None:
    rules = [rule for body in yaml.safe_load_all(generate.MANIFEST.read_text()) for rule in body.get("rules", ())]
    verbs = {verb for rule in rules if {"secrets", "*"} & set(rule.get("resources", ())) for verb in rule["verbs"]}
    assert verbs == {"get", "create", "patch"}


# --- alerts ---
def test_every_alert_has_a_severity_and_a_description() -> None:
    for group in yaml.safe_load(ALERTS.read_text())["groups"]:
        for rule in group["rules"]:
            assert rule["labels"]["severity"] in ("warning", "critical"), rule["alert"]
            assert rule["annotations"]["summary"], rule["alert"]


def test_the_page_on_monitoring_has_advice_for_each_alert_that_links_to_it() -> None:
    page = (CHARTS.parent / "docs/operations/monitoring.md").read_text()
    advised = set(re.findall(r"`(\w+)`", "".join(re.findall(r"^\| (`Sybline[^|]+)\| [^|\s]", page, re.MULTILINE))))
    rules = [rule for group in yaml.safe_load(ALERTS.read_text())["groups"] for rule in group["rules"]]
    linking = {rule["alert"] for rule in rules if "monitoring.md" in rule["annotations"]["runbook_url"]}
    assert linking <= advised <= {rule["alert"] for rule in rules}


@pytest.mark.slow
def test_crd_is_protected_from_pruning() -> None:
    """Argo CD and Flux ignore Helm's policy when they delete what is no longer in Git."""
    text = generate.definition().split("\n", 1)[1].removesuffix("{{- end }}\n")
    for crd in yaml.safe_load_all(text):
        annotations = crd["metadata"]["annotations"]
        assert annotations["helm.sh/resource-policy"] == "keep"
        assert annotations["argocd.argoproj.io/sync-options"] == "Prune=false"
        assert annotations["kustomize.toolkit.fluxcd.io/prune"] == "disabled"


@pytest.mark.slow
def test_aggregated_view_and_edit_roles_grant_read_and_write_verbs() -> None:
    found = [body for body in yaml.safe_load_all(generate.MANIFEST.read_text()) if body["kind"] == "ClusterRole"]
    given = {
        label.rpartition("-")[2]: {verb for rule in body["rules"] for verb in rule["verbs"]}
        for body in found
        for label in body["metadata"]["labels"]
        if label.startswith("rbac.authorization.k8s.io/aggregate-to-")
    }
    assert given["view"] == {"get", "list", "watch"}
    assert {"create", "update", "patch", "delete"} <= given["edit"]


def test_alert_for_a_missing_operator_leader_is_evaluated_per_namespace_and_job() -> None:
    groups = yaml.safe_load(ALERTS.read_text())["groups"]
    rules = {rule["alert"]: rule["expr"] for group in groups for rule in group["rules"]}
    assert "unless max by (namespace, job)" in rules["SyblineOperatorNobodyActs"]


def test_charts_examples_and_docs_name_the_version_of_the_package() -> None:
    for path, text in generate.versioned_files().items():
        assert path.read_text() == text, f"make manifest: {path}"
    assert f"image: sybline-operator:{generate.VERSION}" in generate.MANIFEST.read_text()
