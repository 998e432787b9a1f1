"""The operator writes an object only if it differs from what the API server has stored."""

from typing import Any

import pytest

from sybline_operator.cluster.idempotent_apply import apply_if_changed
from sybline_operator.json_object import Json
from sybline_operator.manifests.network import network_policy
from tests.unit.operator.desired import NAMES, wanted


class Server:
    """An API server that drops labels and lists that are empty, as it does for all its own kinds."""

    def __init__(self) -> None:
        self.found: Json | None = None
        self.writes = 0

    def get(self, *_: str) -> Json | None:
        return self.found

    def apply(self, body: Json) -> None:
        self.writes += 1
        self.found = stored(body)


def stored(value: Any) -> Any:
    if isinstance(value, list):
        return [stored(each) for each in value]
    if not isinstance(value, dict):
        return value
    return {key: stored(inner) for key, inner in value.items() if inner != [] and (key, inner) != ("matchLabels", {})}


def keep(server: Any, peer: Json) -> Json:
    """Apply a NetworkPolicy with this peer for clients, and return the peer as it is stored."""
    body = network_policy(wanted(networkPolicy={"clients": [peer]}))
    apply_if_changed(server, NAMES, body)
    found: Json = server.found["spec"]["ingress"][2]["from"][0]
    return found


@pytest.mark.parametrize("kind", ["podSelector", "namespaceSelector"])
@pytest.mark.parametrize("selector", [{}, {"matchLabels": {}}, {"matchExpressions": []}])
def test_network_policy_with_an_empty_selector_is_rewritten_only_after_drift(kind: str, selector: Json) -> None:
    server = Server()
    for _ in range(3):
        peer = keep(server, {kind: selector})
    assert (peer, server.writes) == ({kind: {}}, 1)
    peer[kind] = {"matchLabels": {"app": "shop"}}
    assert keep(server, {kind: selector}) == {kind: {}}
    del server.found["spec"]["ingress"][2]["from"][0][kind]  # it is there
    assert keep(server, {kind: selector}) == {kind: {}}
    assert server.writes == 3


def test_ip_block_with_an_empty_except_list_is_written_only_once() -> None:
    server = Server()
    for _ in range(3):
        keep(server, {"ipBlock": {"cidr": "10.0.0.0/8", "except": []}})
    assert server.writes == 1
