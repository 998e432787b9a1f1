"""Setting one value of a resource keeps the other defaults."""

import pytest

from sybline_operator.json_object import Json
from sybline_operator.manifests import backup, console
from sybline_operator.manifests.workload import pod_template
from tests.unit.operator.desired import wanted
from tests.unit.operator.every_pod import CHART, HIGH_MINIMUM, LIMITS, LOW_RATIO, SMALL_DEFAULTS, build_pods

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


def resources_by_pod(given: Json, *ranges: Json) -> dict[str, Json]:
    return {name: pod["containers"][0]["resources"] for name, pod in build_pods(given, *ranges).items()}


@pytest.mark.parametrize("ranges", [(), (HIGH_MINIMUM,), (LOW_RATIO,)])
def test_the_members_limits_satisfy_a_quota_for_every_pod(ranges: tuple[Json, ...]) -> None:
    for name, resources in resources_by_pod({"limits": LIMITS}, *ranges).items():
        assert resources.get("limits") == LIMITS, name


def test_under_small_default_limits_the_chart_gives_the_pods_of_an_empty_spec() -> None:
    assert resources_by_pod(CHART, SMALL_DEFAULTS) == resources_by_pod({}, SMALL_DEFAULTS)


@pytest.mark.parametrize(
    ("given", "ranges", "requests"),
    [
        (CHART, (), {"cpu": "250m", "memory": "256Mi"}),
        ({**CHART, "limits": LIMITS}, (SMALL_DEFAULTS,), {"cpu": "250m", "memory": "256Mi"}),
        ({**CHART, "limits": LIMITS}, (LOW_RATIO,), {"memory": "256Mi"}),
        (CHART, (HIGH_MINIMUM,), {"memory": "256Mi"}),
        ({"requests": {"cpu": "300m"}}, (SMALL_DEFAULTS,), {"cpu": "300m", "memory": "128Mi"}),
    ],
)
def test_a_request_yields_only_if_it_is_the_charts_and_would_be_rejected(
    given: Json, ranges: tuple[Json, ...], requests: Json
) -> None:
    assert resources_by_pod(given, *ranges)["member"]["requests"] == requests


@pytest.mark.parametrize(
    ("ranges", "expected"),
    [
        ((), {"requests": {"cpu": "20m", "memory": "64Mi"}, "limits": LIMITS}),
        ((HIGH_MINIMUM,), {"requests": {"cpu": "300m", "memory": "64Mi"}, "limits": LIMITS}),
        ((SMALL_DEFAULTS,), {"requests": {"cpu": "20m", "memory": "64Mi"}}),
    ],
)
def test_the_members_limits_raise_no_request_of_the_console(ranges: tuple[Json, ...], expected: Json) -> None:
    assert resources_by_pod({"limits": {**LIMITS, "ephemeral-storage": "9Gi"}}, *ranges)["console"] == expected
