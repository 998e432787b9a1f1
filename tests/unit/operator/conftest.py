"""Fixtures that several of these tests use."""

from collections.abc import Iterator

import pytest

from tests.unit.operator.kube import CLUSTER, Kube


@pytest.fixture
def kube() -> Iterator[Kube]:
    with Kube().serving() as kube:
        about = {"name": "orders", "namespace": "shop", "uid": "1", "generation": 1}
        kube.objects[CLUSTER] = {
            "apiVersion": "sybline.io/v1alpha1",
            "kind": "SyblineCluster",
            "metadata": {**about, "resourceVersion": "0"},
            "spec": {},
            "status": {},
        }
        yield kube
