"""The operator reverts manual changes to the StatefulSet, because a recreated pod would inherit them."""

from collections.abc import Iterator

import pytest

from sybline_operator.cluster.execute import repair_stateful_set
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.cluster.observe import _parse_stateful_set
from sybline_operator.json_object import Json
from sybline_operator.manifests import workload
from sybline_operator.names import LEFT_ANNOTATION
from sybline_operator.planning.observation import ObservedCluster
from tests.unit.operator.api_stub import ApiStub
from tests.unit.operator.desired import NAMES, OWNER, wanted

PATH = "/apis/apps/v1/namespaces/shop/statefulsets/orders"


@pytest.fixture
def stub() -> Iterator[ApiStub]:
    with ApiStub().serving() as stub:
        yield stub


def intended() -> Json:
    """Return the StatefulSet as a reconcile leaves it."""
    desired = wanted()
    return workload.stateful_set(
        desired,
        replicas=3,
        template=workload.pod_template(desired),
        storage_size="10Gi",
        storage_class=None,
        generation=1,
    )


def store(stub: ApiStub, generation: int) -> Json:
    """Store it as the API server has it, and return it, so that a test can change it."""
    body = intended()
    body["metadata"] |= {"uid": "u", "generation": generation, "resourceVersion": "1"}
    stub.objects[PATH] = body
    return body


def mend(stub: ApiStub, found: Json) -> None:
    seen = ObservedCluster(NAMES, _parse_stateful_set(found, OWNER.uid))
    template = workload.pod_template(wanted())
    repair_stateful_set(KubernetesApi(stub.new_client()), wanted(), seen, template=template)


def test_drift_repair_removes_manually_added_containers_and_env_vars_but_keeps_statefulset_annotations(
    stub: ApiStub,
) -> None:
    found = store(stub, generation=2)  # another client changed it
    pod = found["spec"]["template"]["spec"]
    pod["containers"].append({"name": "beside", "image": "beside:1"})
    pod["containers"][0]["env"].append({"name": "SYBLINE_LOG__LEVEL", "value": "debug"})
    found["metadata"]["annotations"]["backup.example/last"] = "today"
    mend(stub, found)
    written = stub.objects[PATH]
    assert ("PUT", PATH) in stub.asked, "an apply leaves what others added"
    assert written["spec"] == intended()["spec"]
    assert written["metadata"]["annotations"]["backup.example/last"] == "today"
    assert written["metadata"]["annotations"][LEFT_ANNOTATION].startswith("2-")


def test_nothing_is_written_without_drift(stub: ApiStub) -> None:
    mend(stub, store(stub, generation=1))
    assert stub.asked == []


def test_drift_repair_fails_with_a_conflict_if_the_object_changed_concurrently(stub: ApiStub) -> None:
    found = store(stub, generation=2)
    stub.objects[PATH] = {**found, "metadata": {**found["metadata"], "generation": 3}}
    with pytest.raises(ApiError) as refused:
        mend(stub, found)
    assert refused.value.status == 409
