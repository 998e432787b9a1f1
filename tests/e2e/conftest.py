"""Fixtures of the tests against an API server. They need SYBLINE_E2E_KUBECONFIG, which `make e2e` sets."""

from collections.abc import Iterator

import pytest

from sybline_operator.cluster.kubernetes_api import KubernetesApi, connect
from sybline_operator.names import Names
from tests.e2e.api_server import CLUSTER, define_clusters, own_namespace
from tests.e2e.chosen import NOT_CHOSEN, is_chosen, use_chosen_cluster
from tests.e2e.kube import Kube
from tests.support.needs import missing


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Choose the cluster before any other fixture runs, so that none touches the user's current one."""
    for item in items:
        if isinstance(item, pytest.Function) and item.get_closest_marker("kubernetes"):
            item.fixturenames.insert(0, "chosen_cluster")


@pytest.fixture(scope="session")
def chosen_cluster() -> None:
    """KUBECONFIG, set to the cluster that the user chose for the tests."""
    if not is_chosen():
        missing(NOT_CHOSEN)
    use_chosen_cluster()


@pytest.fixture(scope="session")
def definitions() -> None:
    """The resource definitions, which no test may expect from an earlier one."""
    define_clusters()


@pytest.fixture(scope="module")
def api(definitions: None) -> KubernetesApi:
    """A connection, with the resource definition in place."""
    return connect()


@pytest.fixture
def names() -> Iterator[Names]:
    """The names of a cluster in a namespace of its own."""
    with own_namespace() as namespace:
        yield Names(namespace, CLUSTER)


@pytest.fixture
def kube(definitions: None) -> Iterator[Kube]:
    """kubectl in a namespace of its own."""
    with own_namespace() as namespace:
        yield Kube(namespace)
