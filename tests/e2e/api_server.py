"""Helpers of the tests against an API server: the resource definition, a namespace for each test, a SyblineCluster."""

import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import yaml

from sybline_operator.names import GROUP, KIND, VERSION, Names
from sybline_operator.resource.definitions import read_crds
from tests.e2e.definitions import define
from tests.e2e.installation import create_namespace
from tests.e2e.kube import Json, Kube, run

CLUSTER = "orders"
NOWHERE = {"nodeSelector": {"sybline.io/no-such-node": "true"}}


def define_clusters() -> None:
    """Put the operator's own resource definitions in place."""
    for crd in read_crds():
        define(crd, yaml.safe_load(crd)["metadata"]["name"])


@contextmanager
def own_namespace() -> Iterator[str]:
    """Make a namespace for one test, and delete it afterwards."""
    namespace = f"sybline-{secrets.token_hex(4)}"
    create_namespace(Kube(namespace), restricted=False)
    try:
        yield namespace
    finally:
        run(["kubectl", "delete", "namespace", namespace, "--wait=false", "--ignore-not-found"])


def cluster(names: Names, **spec: Any) -> Json:
    """Return a SyblineCluster; its pods fit no node unless `scheduling` says otherwise."""
    return {
        "apiVersion": f"{GROUP}/{VERSION}",
        "kind": KIND,
        "metadata": {"name": names.cluster, "namespace": names.namespace},
        "spec": {"scheduling": NOWHERE, **spec},
    }
