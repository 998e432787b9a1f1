"""The CRD matches the operator and is documented for `kubectl explain`."""

import math
import re
from collections.abc import Iterator

import pytest
import yaml

from sybline_operator import limits
from sybline_operator.json_object import Json
from sybline_operator.planning.decision import Goal, Plan
from sybline_operator.planning.observation import ObservedCluster
from sybline_operator.status import build_cluster_status
from tests.support.operator_specs import SCHEMA, SCHEMAS, VERSION
from tests.support.releases import LATEST
from tests.support.repository import ROOT, read_earlier
from tests.unit.operator.desired import NAMES


def fields(schema: Json, path: str = "") -> Iterator[tuple[str, Json]]:
    """Yield every field with its path."""
    for name, part in schema.get("properties", {}).items():
        yield f"{path}.{name}", part
        yield from fields(part, f"{path}.{name}")
    if isinstance(schema.get("items"), dict):
        yield from fields(schema["items"], f"{path}[]")


@pytest.mark.parametrize("kind", SCHEMAS)
def test_every_field_has_a_description(kind: str) -> None:
    assert [path for path, part in fields(SCHEMAS[kind]) if not part["description"]] == []


def losses(old: Json, new: Json, path: str = "") -> Iterator[str]:
    """Yield where a schema accepts or defaults less than an older one. Patterns and rules cannot be compared."""
    kept = {
        "required": set(new.get("required", ())) <= set(old.get("required", ())),
        "enum": "enum" not in new or set(new["enum"]) >= set(old.get("enum", ["any"])),
        "default": "default" not in old or old["default"] == new.get("default"),
        **{key: old.get(key) == new.get(key) for key in ("type", "x-kubernetes-preserve-unknown-fields")},
        **{key: new[key] >= old.get(key, math.inf) for key in new if key.startswith("max")},
        **{key: new[key] <= old.get(key, -math.inf) for key in new if key.startswith("min")},
    }
    yield from (f"{path}: {key}" for key, is_kept in kept.items() if not is_kept)
    for name, part in old.get("properties", {}).items():
        yield from losses(part, new.get("properties", {}).get(name, {}), f"{path}.{name}")
    for key in old.keys() & {"items", "additionalProperties"}:
        yield from losses(old[key], new.get(key, {}), f"{path}[]")


@pytest.mark.slow
def test_crd_schemas_accept_what_those_of_the_last_release_did() -> None:
    """That release has accepted what the one before it did, so the resources of every release stay valid."""
    [manifest] = read_earlier(LATEST, ROOT / "operator/install.yaml")
    objects = yaml.load_all(manifest, yaml.CSafeLoader)
    definitions = [each["spec"] for each in objects if each and each["kind"] == "CustomResourceDefinition"]
    assert len(definitions) >= 8
    for released in definitions:
        [version] = released["versions"]
        found = set(losses(version["schema"]["openAPIV3Schema"], SCHEMAS[released["names"]["kind"]]))
        assert found <= {".spec.oidc.scopePermissions: default"}, "only that unsafe default has changed"


def test_crd_fields_inside_list_items_have_no_defaults() -> None:
    """Argo CD compares whole lists. If the API server added a default, a cluster would be out of sync for ever."""
    assert [path for path, part in fields(SCHEMA) if "[]" in path and "default" in part] == []


def test_every_status_field_is_in_the_crd() -> None:
    """The API server silently drops fields that are not in it."""
    status, _ = build_cluster_status(ObservedCluster(NAMES, None), Plan(), Goal(3, "a"), generation=1)
    assert set(status) <= set(SCHEMA["properties"]["status"]["properties"])


def test_pepper_secret_may_be_added_after_creation() -> None:
    """Members refuse to start with another pepper, so a wrong change stops at the first pod."""
    rules = SCHEMA["properties"]["spec"]["x-kubernetes-validations"]
    assert not [rule for rule in rules if "pepper" in rule["rule"]]


def test_minimum_renew_before_exceeds_the_reconcile_interval_plus_the_time_clients_get_to_trust_a_new_ca() -> None:
    rules = SCHEMA["properties"]["spec"]["properties"]["tls"]["x-kubernetes-validations"]
    floor = re.compile(r"duration\(self\.renewBefore\) >= duration\('(\d+)m'\)")
    [minutes] = [int(m[1]) for rule in rules if (m := floor.fullmatch(rule["rule"]))]
    assert minutes * 60 > limits.RECONCILE_IDLE_S + limits.TLS_CLIENTS_FOLLOW_S


def test_cluster_crd_declares_the_default_and_wide_columns_for_kubectl_get() -> None:
    columns = [column["name"] for column in VERSION["additionalPrinterColumns"]]
    shown = [c["name"] for c in VERSION["additionalPrinterColumns"] if not c.get("priority")]
    assert shown == ["Members", "Ready", "Available", "Leader", "Tolerates", "Observed", "Status", "Age"]
    assert {"Restart", "Certificate until", "Image"} <= set(columns)
