"""Common labels and annotations are added to and removed from every object without a restart."""

import pytest
import yaml

from sybline_operator.json_object import Json
from sybline_operator.manifests.common import pod_metadata
from sybline_operator.manifests.user_metadata import KEYS_ANNOTATION, user_metadata_patch
from sybline_operator.manifests.workload import pod_template
from sybline_operator.resource.metadata import CommonMetadata, Metadata
from sybline_operator.resource.parsing import SpecError, parse_minimal_spec
from tests.unit.operator.desired import NAMES, wanted
from tests.unit.operator.golden_objects import SPECS, children, specs
from tests.unit.operator.kube import CLAIM, CLUSTER, ROOT, WORKLOAD, Kube, add_claim, reconcile_once, settle

COMMON = {"labels": {"team": "shop"}, "annotations": {"example.com/cost": "4711"}}
POD = f"{ROOT}/pods/orders-0"


def all_metadata(body: Json) -> list[Json]:
    """Return the metadata of an object, and of the objects that are made from its templates."""
    spec = body.get("spec", {})
    templates = [*spec.get("volumeClaimTemplates", ()), *([spec["template"]] if "template" in spec else [])]
    secret = [spec["secretTemplate"]] if "secretTemplate" in spec else []
    return [body["metadata"], *(each["metadata"] for each in templates), *secret]


def has_common(about: Json) -> bool:
    return all(entries.items() <= about.get(section, {}).items() for section, entries in COMMON.items())


def set_spec(kube: Kube, **spec: Json) -> None:
    kube.objects[CLUSTER]["spec"] = spec
    for _ in range(3):  # The StatefulSet is deleted, recreated, and then repaired.
        reconcile_once(kube)


def test_every_object_and_template_has_the_common_metadata() -> None:
    spec = {**yaml.safe_load((SPECS / "everything.yaml").read_text()), "commonMetadata": COMMON}
    del spec["podTemplate"], spec["monitoring"]["labels"]
    objects = children("orders", spec)
    assert {"Deployment", "Certificate", "PodMonitor", "Ingress"} <= {body["kind"] for body in objects}
    assert [body["kind"] for body in objects if not all(map(has_common, all_metadata(body)))] == []


def test_non_member_pods_do_not_have_the_member_selector_labels() -> None:
    for cluster, spec in specs().values():
        for body in children(cluster, {**spec, "console": {**spec.get("console", {}), "enabled": True}}):
            if body["kind"] != "StatefulSet" and "template" in body.get("spec", {}):
                assert "sybline.io/cluster" not in body["spec"]["template"]["metadata"]["labels"]
    assert not pod_metadata(wanted(), "backup")["labels"].items() & NAMES.selector.items()


def test_common_metadata_causes_no_restart() -> None:
    assert pod_template(wanted(commonMetadata=COMMON)) == pod_template(wanted())


@pytest.mark.slow
def test_common_metadata_is_added_to_and_removed_from_an_existing_cluster(kube: Kube) -> None:
    settle(kube)
    set_spec(kube, commonMetadata=COMMON)
    stored = {path: body for path, body in kube.objects.items() if path != CLUSTER and "/events/" not in path}
    assert sum("/secrets/" in path for path in stored) == len(NAMES.secrets)
    lacking = [path for path, body in stored.items() if not all(map(has_common, all_metadata(body)))]
    assert lacking == []
    assert settle(kube) <= 1
    set_spec(kube)
    for path in (WORKLOAD, *(f"{ROOT}/secrets/{name}" for name in NAMES.secrets)):
        assert "team" not in str(kube.objects[path])


@pytest.mark.slow
def test_patching_pods_and_pvcs_keeps_labels_set_by_others(kube: Kube) -> None:
    settle(kube)
    add_claim(kube)
    labels = {**NAMES.selector, "injected": "yes", "tier": "own"}
    kube.objects[POD] = {"metadata": {"name": "orders-0", "uid": "p", "generation": 0, "labels": labels}, "spec": {}}
    own = {"labels": {"tier": "own"}}
    set_spec(kube, commonMetadata={"labels": {"team": "shop", "tier": "common"}}, podTemplate=own)
    assert kube.objects[POD]["metadata"]["labels"] == {**labels, "team": "shop"}
    assert kube.objects[CLAIM]["metadata"]["labels"] == {**NAMES.selector, "team": "shop", "tier": "common"}
    set_spec(kube, podTemplate=own)
    assert kube.objects[POD]["metadata"]["labels"] == labels
    assert kube.objects[CLAIM]["metadata"]["labels"] == NAMES.selector


@pytest.mark.parametrize("edited", ["", "[]", '{"labels": 3}'])
def test_annotation_listing_operator_managed_labels_is_restored_after_a_manual_edit(edited: str) -> None:
    about = {"uid": "u", "labels": {"team": "shop"}, "annotations": {KEYS_ANNOTATION: edited}}
    patch = user_metadata_patch(about, Metadata(labels={"team": "shop"}))
    assert patch == {"metadata": {"uid": "u", "annotations": {KEYS_ANNOTATION: '{"labels":["team"]}'}}}


@pytest.mark.parametrize(
    ("section", "key", "value", "why"),
    [
        ("labels", "sybline.io/cluster", "a", "the operator's"),
        ("labels", "app.kubernetes.io/name", "a", "set by the operator"),
        ("labels", "app.kubernetes.io/instance", "a", "Argo CD"),
        ("labels", "controller-revision-hash", "a", "managed by Kubernetes"),
        ("labels", "my team", "a", "not a valid key"),
        ("labels", "team", "a b", "not a valid label value"),
        ("annotations", "a/b/c", "", "not a valid key"),
        ("annotations", "volume.kubernetes.io/selected-node", "a", "managed by Kubernetes"),
    ],
)
def test_invalid_or_reserved_common_labels_and_annotations_are_rejected(
    section: str, key: str, value: str, why: str
) -> None:
    with pytest.raises(SpecError, match=rf"spec\.commonMetadata\.{section}.*{why}"):
        wanted(commonMetadata={section: {key: value}})


def test_valid_common_metadata_is_still_parsed_from_an_otherwise_invalid_spec() -> None:
    assert parse_minimal_spec({"commonMetadata": COMMON, "image": "a b"}).common_metadata.labels == COMMON["labels"]
    assert parse_minimal_spec({"commonMetadata": {"labels": {"a b": ""}}}).common_metadata == CommonMetadata()
