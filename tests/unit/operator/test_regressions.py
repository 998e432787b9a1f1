"""Regression tests for defects of the original Sybline's chart."""

from collections.abc import Iterator
from typing import Any

import yaml

from tests.unit.operator.golden_objects import SECRET, children

Object = dict[str, Any]


def of_kind(objects: list[Object], kind: str) -> Object:
    [found] = [each for each in objects if each["kind"] == kind]
    return found


def settings_of(objects: list[Object]) -> Object:
    """Return the configuration file of the members."""
    [text] = [each["data"]["sybline.yaml"] for each in objects if "sybline.yaml" in _data(each)]
    return yaml.safe_load(text)


def _data(each: Object) -> Object:
    return each.get("data", {})


def selectors(value: object) -> Iterator[dict[str, str]]:
    """Yield every selector of the cluster's pods, wherever it stands."""
    if isinstance(value, dict):
        for key, inner in value.items():
            if key in ("selector", "labelSelector", "podSelector"):
                labels = inner.get("matchLabels", inner)
                if labels.get("app.kubernetes.io/name") == "sybline":
                    yield labels
            yield from selectors(inner)
    elif isinstance(value, list):
        for inner in value:
            yield from selectors(inner)


def test_two_clusters_in_a_namespace_have_distinct_object_names_selectors_and_cluster_ids() -> None:
    both = [children(name, {}) for name in ("orders", "orders-2")]
    names = [{(each["kind"], each["metadata"]["name"]) for each in one} for one in both]
    assert names[0].isdisjoint(names[1])
    for one, other in (both, reversed(both)):
        foreign = of_kind(other, "StatefulSet")["spec"]["template"]["metadata"]["labels"]
        found = list(selectors(one))
        assert len(found) > 5
        assert not any(selector.items() <= foreign.items() for selector in found)
    ids = {settings_of(one)["member"]["cluster_id"] for one in both}
    assert len(ids) == 2, "else members of one would join the other (C-11)"


def test_member_data_directory_is_on_the_persistent_volume() -> None:
    objects = children("orders", {})
    workload = of_kind(objects, "StatefulSet")["spec"]
    [claim] = workload["volumeClaimTemplates"]
    mounts = workload["template"]["spec"]["containers"][0]["volumeMounts"]
    [mount] = [each for each in mounts if each["name"] == claim["metadata"]["name"]]
    assert settings_of(objects)["member"]["data_dir"].startswith(mount["mountPath"] + "/")


def test_credentials_are_in_secrets_and_pods_have_probes_spreading_and_security_context() -> None:
    objects = children("orders", {})
    pod = of_kind(objects, "StatefulSet")["spec"]["template"]["spec"]
    broker = pod["containers"][0]
    assert {"livenessProbe", "readinessProbe", "startupProbe"} <= broker.keys()
    assert pod["securityContext"]["runAsNonRoot"]
    assert broker["securityContext"]["readOnlyRootFilesystem"]
    assert pod["affinity"]["podAntiAffinity"]
    assert of_kind(objects, "PodDisruptionBudget")
    assert {each["name"] for each in pod["volumes"] if "secret" in each} == {"tls", "peer", "admin"}
    assert not any(SECRET in str(each) for each in objects if each["kind"] != "Secret")
