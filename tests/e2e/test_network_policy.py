"""Which pods reach which port of the members, on a Kubernetes that enforces NetworkPolicies.

The pods here have the labels of members, of the operator, or none of these, and listen on all ports.
"""

import ast
import os
from collections.abc import Iterator
from typing import Final

import pytest

from charts.generate import VERSION
from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.manifests.common import Wanted
from sybline_operator.manifests.network import network_policy
from sybline_operator.names import CLIENT_PORT, HTTP_PORT, OPERATOR_LABELS, PEER_PORT, REST_PORT, Names
from sybline_operator.resource.parsing import parse_spec
from tests.e2e.api_server import own_namespace
from tests.e2e.kube import Failed, Json, Kube, wait_for
from tests.support.needs import missing
from tests.unit.operator.desired import OWNER

pytestmark = [pytest.mark.kubernetes, pytest.mark.network_policies]

IMAGE: Final = os.environ.get("SYBLINE_E2E_IMAGE", f"sybline:{VERSION}")
PYTHON: Final = "/opt/sybline/bin/python"
PORTS: Final = [CLIENT_PORT, HTTP_PORT, PEER_PORT, REST_PORT]
LISTEN: Final = f"""\
import select, socket
listening = [socket.create_server(("", port)) for port in {PORTS}]
while True:
    for listener in select.select(listening, [], [])[0]:
        listener.accept()[0].close()
"""
CONNECT: Final = f"""\
import socket, sys
def is_open(port):
    try:
        socket.create_connection((sys.argv[1], port), timeout=2.0).close()
    except OSError:
        return False
    return True
print([port for port in {PORTS} if is_open(port)])
"""
STARTED_S: Final = 110.0
EFFECTIVE_S: Final = 120.0  # from a changed policy to the nodes' filters; one probe of all ports takes some 15 seconds
ENFORCED_S: Final = 30.0
SERVED: Final = [CLIENT_PORT, HTTP_PORT, REST_PORT]  # to others than members


class ProbePod:
    """A pod that listens, and connects to others."""

    def __init__(self, kube: Kube, name: str, labels: dict[str, str]) -> None:
        self._kube, self.name = kube, name
        container = {"name": "probe", "image": IMAGE, "command": [PYTHON, "-c", LISTEN]}
        kube.apply(
            {
                "apiVersion": "v1",
                "kind": "Pod",
                "metadata": {"name": name, "labels": labels},
                "spec": {"containers": [container], "terminationGracePeriodSeconds": 1},
            }
        )

    def address(self) -> str:
        """Return where it listens.

        Raises:
            Failed: it does not run in time.
        """
        seconds = f"--timeout={STARTED_S:g}s"
        self._kube.kubectl("wait", "--for=condition=Ready", f"pod/{self.name}", seconds)
        address: str = self._kube.get("pod", self.name)["status"]["podIP"]
        return address

    def reaches(self, address: str) -> list[int]:
        """Return the ports of another pod that it can connect to."""
        command = [self.name, "--", PYTHON, "-c", CONNECT, address]
        return list(ast.literal_eval(self._kube.kubectl("exec", *command)))


@pytest.fixture
def elsewhere() -> Iterator[Kube]:
    """The operator's namespace, which also has other pods."""
    with own_namespace() as namespace:
        yield Kube(namespace)


def policy(names: Names, operator: str, **allowed: list[Json]) -> Json:
    """Return the policy of a cluster, without the owner that it does not have here."""
    spec = parse_spec({"networkPolicy": allowed})
    body = network_policy(Wanted(spec, names, OWNER, IMAGE, operator))
    del body["metadata"]["ownerReferences"]
    return body


def require_enforcement(kube: Kube, client: ProbePod, address: str) -> None:
    """Skip unless a policy that denies everything has an effect. On some kernels, kind's network ignores policies."""
    wait_for("all ports are open without a policy", lambda: client.reaches(address) == PORTS, deadline_s=EFFECTIVE_S)
    header = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "deny-all"}}
    kube.apply({**header, "spec": {"podSelector": {}, "policyTypes": ["Ingress"]}})
    try:
        wait_for("no port is open", lambda: not client.reaches(address), deadline_s=ENFORCED_S)
    except Failed:
        missing("this cluster does not enforce NetworkPolicies; kind needs a kernel with CONFIG_NFT_QUEUE")
    kube.kubectl("delete", "networkpolicy", "deny-all")


def test_network_policy_opens_client_ports_by_default_and_empty_allow_lists_admit_only_members_and_operator(
    api: KubernetesApi, names: Names, elsewhere: Kube
) -> None:
    here = Kube(names.namespace)
    member, other = (ProbePod(here, f"member-{at}", names.selector) for at in range(2))
    impostor = ProbePod(here, "impostor", OPERATOR_LABELS)
    operator = ProbePod(elsewhere, "operator", OPERATOR_LABELS)
    client = ProbePod(elsewhere, "client", {})
    address = other.address()
    for pod in (member, impostor, operator, client):
        pod.address()
    require_enforcement(here, client, address)

    def reached() -> list[list[int]]:
        return [pod.reaches(address) for pod in (member, operator, client, impostor)]

    api.apply(policy(names, elsewhere.namespace))
    open_to_all = [PORTS, SERVED, SERVED, SERVED]
    wait_for(lambda: f"{open_to_all}, not {reached()}", lambda: reached() == open_to_all, deadline_s=EFFECTIVE_S)
    api.apply(policy(names, elsewhere.namespace, clients=[], metrics=[]))
    open_to_none = [[CLIENT_PORT, HTTP_PORT, PEER_PORT], [CLIENT_PORT, HTTP_PORT], [], []]
    wait_for(lambda: f"{open_to_none}, not {reached()}", lambda: reached() == open_to_none, deadline_s=EFFECTIVE_S)
