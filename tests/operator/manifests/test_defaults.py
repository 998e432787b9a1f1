"""Setting one value of a resource keeps the other defaults."""

import pytest

from sybline_operator.json_object import Json
from sybline_operator.manifests import backup, console
from sybline_operator.manifests.workload import pod_template
from tests.operator.desired import wanted

LIMITED = {"limits": {"memory": "512Mi"}}


def resources_of(pod: Json) -> Json:
    return pod["spec"]["containers"][0]["resources"]


@pytest.mark.parametrize(
    ("given", "requests"),
    [
        (LIMITED, {"cpu": "100m"}),
        ({"limits": {"cpu": "50m"}}, {"memory": "128Mi"}),
        ({"requests": {"cpu": "2"}}, {"cpu": "2", "memory": "128Mi"}),
        ({"limits": {"ephemeral-storage": "1Gi"}}, {"cpu": "100m", "memory": "128Mi"}),
        ({"requests": {}}, {}),
    ],
)
def test_a_member_keeps_the_request_of_each_resource_that_the_spec_omits(given: Json, requests: Json) -> None:
    assert resources_of(pod_template(wanted(resources=given))) == {**given, "requests": requests}


def test_the_console_and_jobs_keep_their_cpu_request_beside_a_memory_limit() -> None:
    store = {"s3": {"url": "s3://bucket/orders", "secretName": "s3"}}
    cluster = wanted(console={"enabled": True, "resources": LIMITED}, jobTemplate={"resources": LIMITED}, backup=store)
    assert resources_of(console.deployment(cluster)["spec"]["template"]) == {**LIMITED, "requests": {"cpu": "20m"}}
    job, _ = backup.store_pod(cluster, cluster.spec.backup.s3, "list")
    assert resources_of(job) == {**LIMITED, "requests": {"cpu": "50m"}}


def test_members_with_a_node_affinity_still_prefer_separate_nodes() -> None:
    def affinity(**given: Json) -> Json:
        return pod_template(wanted(scheduling={"affinity": given}))["spec"]["affinity"]

    assert affinity(nodeAffinity={}) == {**affinity(), "nodeAffinity": {}}
    assert affinity(podAntiAffinity={}) == {"podAntiAffinity": {}}
