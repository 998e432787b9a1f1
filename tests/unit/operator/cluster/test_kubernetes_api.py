"""The Kubernetes client: paths, missing objects, rejections and timeouts."""

import socket
from collections.abc import Iterator
from urllib.parse import parse_qs, urlsplit

import pytest

from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.names import plural
from tests.unit.operator.api_stub import ApiStub

SETTINGS = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings", "namespace": "here"}}


@pytest.fixture
def stub() -> Iterator[ApiStub]:
    with ApiStub().serving() as stub:
        yield stub


@pytest.fixture
def answers() -> list[tuple[str, int]]:
    return []


@pytest.fixture
def api(stub: ApiStub, answers: list[tuple[str, int]]) -> KubernetesApi:
    return KubernetesApi(stub.new_client(), on_response=lambda *answer: answers.append(answer), timeout_s=60.0)


@pytest.mark.parametrize(
    ("kind", "word"),
    [
        ("Pod", "pods"),
        ("NetworkPolicy", "networkpolicies"),
        ("StorageClass", "storageclasses"),
        ("SyblineCluster", "syblineclusters"),
    ],
)
def test_resource_paths_use_the_plural_of_the_kind(kind: str, word: str) -> None:
    assert plural(kind) == word


def test_get_returns_none_for_a_missing_object_and_raises_on_http_403(stub: ApiStub, api: KubernetesApi) -> None:
    assert api.get("v1", "ConfigMap", "here", "settings") is None
    stub.instead = lambda *_: (403, {"message": "you may not"})
    with pytest.raises(ApiError, match="you may not") as refused:
        api.get("v1", "ConfigMap", "here", "settings")
    assert refused.value.status == 403


def test_create_is_idempotent(stub: ApiStub, api: KubernetesApi) -> None:
    assert api.create(SETTINGS)
    assert not api.create(SETTINGS)
    assert list(stub.objects) == ["/api/v1/namespaces/here/configmaps/settings"]


def test_cluster_scoped_kind_has_no_namespace_in_its_path(stub: ApiStub, api: KubernetesApi) -> None:
    api.get("storage.k8s.io/v1", "StorageClass", "", "fast")
    assert stub.asked == [("GET", "/apis/storage.k8s.io/v1/storageclasses/fast")]


def test_delete_ignores_a_missing_or_recreated_object(stub: ApiStub, api: KubernetesApi) -> None:
    assert not api.delete("v1", "Pod", "here", "orders-0")
    stub.instead = lambda *_: (409, {"message": "the UID in the precondition does not match"})
    assert not api.delete("v1", "Pod", "here", "orders-0", uid="old")
    with pytest.raises(ApiError):
        api.delete("v1", "Pod", "here", "orders-0")


def test_write_is_not_sent_if_the_leadership_check_fails(stub: ApiStub) -> None:
    def forbid() -> None:
        raise ApiError("write", 0, "another replica holds the Lease")

    api = KubernetesApi(stub.new_client(), before_write=forbid)
    with pytest.raises(ApiError, match="another replica"):
        api.create(SETTINGS)
    assert api.get("v1", "ConfigMap", "here", "settings") is None
    assert [method for method, _ in stub.asked] == ["GET"]


def test_unreachable_api_server_raises(stub: ApiStub, answers: list[tuple[str, int]]) -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))  # and does not listen; nothing else can
        stub.url = f"http://127.0.0.1:{unused.getsockname()[1]}"
        lost = KubernetesApi(stub.new_client(), on_response=lambda *a: answers.append(a))
        with pytest.raises(ApiError) as error:
            lost.list("v1", "Pod", "here", {})
    assert error.value.status == 0
    assert answers == [("list", 0)]


def test_a_server_that_never_responds_causes_a_timeout(stub: ApiStub) -> None:
    with socket.create_server(("127.0.0.1", 0)) as mute:
        stub.url = f"http://127.0.0.1:{mute.getsockname()[1]}"
        silent = KubernetesApi(stub.new_client(), timeout_s=0.1)
        with pytest.raises(ApiError, match="timed out"):
            silent.get("v1", "Pod", "here", "orders-0")


def test_server_side_request_timeout_is_shorter_than_the_client_timeout(
    stub: ApiStub, api: KubernetesApi, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked: list[str] = []
    monkeypatch.setattr(stub, "answer", lambda _method, target, _body: asked.append(target) or (201, SETTINGS))
    api.create(SETTINGS)
    assert parse_qs(urlsplit(asked[0]).query)["timeout"] == ["48000ms"]  # of 60,000


def test_error_text_is_stable_when_only_ports_timeouts_and_timestamps_differ(stub: ApiStub, api: KubernetesApi) -> None:
    """Otherwise each reconcile would write another status, which starts the next one."""
    answers = iter(
        f"failed calling webhook: Post https://hook:443/?timeout={left}s: {why}"
        for left, why in (
            (9, "read tcp 10.0.0.1:40312->10.0.0.2:443: reset"),
            (8, "read tcp 10.0.0.1:51877->10.0.0.2:443: reset"),
            (9, "x509: certificate has expired: current time 2026-01-01T00:00:00Z is after 2025-12-31T00:00:00Z"),
            (8, "x509: certificate has expired: current time 2026-01-01T00:00:09Z is after 2025-12-31T00:00:00Z"),
        )
    )
    stub.instead = lambda *_: (500, {"message": next(answers)})
    told = []
    for _ in range(4):
        with pytest.raises(ApiError, match=r"https://hook:443.*(10\.0\.0\.2:443: reset|expired)") as error:
            api.create(SETTINGS)
        told.append(str(error.value))
    assert (told[0], told[2]) == (told[1], told[3])


def test_a_response_that_is_not_json_is_an_error(stub: ApiStub, api: KubernetesApi) -> None:
    stub.instead = lambda *_: (200, b"<html>a proxy says hello</html>")
    with pytest.raises(ApiError):
        api.get("v1", "Pod", "here", "orders-0")


def test_requests_are_never_retried_implicitly(stub: ApiStub, api: KubernetesApi) -> None:
    stub.instead = lambda *_: (503, {"message": "etcd is away"})
    with pytest.raises(ApiError, match="etcd is away"):
        api.list("v1", "Pod", "here", {})
    assert len(stub.asked) == 1
