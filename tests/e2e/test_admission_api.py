"""A cluster in a namespace whose LimitRange or admission policy would reject its objects. No pod ever runs."""

import pytest

from sybline_operator.cluster.idempotent_apply import try_write
from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.names import Names
from tests.e2e.api_server import cluster
from tests.e2e.kube import STEP_S, wait_for
from tests.support.reconciling import IMAGE, settled, told

pytestmark = pytest.mark.kubernetes


def test_default_requests_are_raised_to_the_limit_range_minimum(api: KubernetesApi, names: Names) -> None:
    about = {"name": "large", "namespace": names.namespace}
    item = {"type": "Container", "min": {"memory": "256Mi"}}
    api.create({"apiVersion": "v1", "kind": "LimitRange", "metadata": about, "spec": {"limits": [item]}})
    api.apply(cluster(names, image=IMAGE))
    settled(api, names)
    pods = api.list("v1", "Pod", names.namespace, names.selector)
    assert [pod["spec"]["containers"][0]["resources"]["requests"]["memory"] for pod in pods] == ["256Mi"] * 3


def test_cluster_passes_an_admission_policy_that_requires_labels(api: KubernetesApi, names: Names) -> None:
    groups = ["", "apps", "policy", "networking.k8s.io"]
    rules = [{"operations": ["CREATE"], "apiGroups": groups, "apiVersions": ["v1"], "resources": ["*"]}]
    ours = "has(object.metadata.labels) && object.metadata.labels.exists(key, key.startsWith('sybline.io/'))"
    spec = {
        "matchConstraints": {
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": names.namespace}},
            "resourceRules": rules,
        },
        "matchConditions": [{"name": "ours", "expression": ours}],
        "validations": [{"expression": "'team' in object.metadata.labels", "message": "a team is required"}],
    }
    about = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": names.namespace}}
    binding = {"policyName": names.namespace, "validationActions": ["Deny"]}
    probe = {"apiVersion": "v1", "kind": "ConfigMap"}
    probe_about = {"name": "probe", "namespace": names.namespace, "labels": names.selector}

    def is_enforced() -> bool:
        return try_write(lambda: api.create({**probe, "metadata": probe_about}, dry_run=True)) is not None

    api.create({**about, "kind": "ValidatingAdmissionPolicy", "spec": spec})
    api.create({**about, "kind": "ValidatingAdmissionPolicyBinding", "spec": binding})
    try:
        wait_for("the policy is enforced", is_enforced, deadline_s=STEP_S)
        api.apply(cluster(names, image=IMAGE, commonMetadata={"labels": {"team": "shop"}}, console={"enabled": True}))
        settled(api, names)
        assert told(api, names)["SpecValid"]["status"] == "True"
        wait_for(
            "4 pods", lambda: len(api.list("v1", "Pod", names.namespace, {"team": "shop"})) == 4, deadline_s=STEP_S
        )
    finally:
        for kind in ("ValidatingAdmissionPolicyBinding", "ValidatingAdmissionPolicy"):
            api.delete("admissionregistration.k8s.io/v1", kind, "", names.namespace)
