"""REST is reached by those whom `networkPolicy.clients` allows, and members of older releases are not disturbed."""

from pathlib import Path
from typing import Any

import pytest
import yaml

from sybline.config.loader import optional_config_path, validate_settings_tree
from sybline_operator.manifests import network, workload
from sybline_operator.manifests.common import Wanted
from sybline_operator.manifests.configuration import CONFIG_KEY, config_map, settings_file
from sybline_operator.names import CLIENT_PORT, HTTP_PORT, REST_PORT
from tests.unit.operator.desired import wanted

SHOP = {"podSelector": {"matchLabels": {"app": "shop"}}}
PROMETHEUS = {"podSelector": {"matchLabels": {"app": "prometheus"}}}


def optional_settings(desired: Wanted) -> Any:
    text = config_map(desired, "")["data"][str(optional_config_path(Path(CONFIG_KEY)))]
    return validate_settings_tree({"development": True, **yaml.safe_load(text)}, under="optional")


@pytest.mark.parametrize(
    ("policy", "is_on_http_port"),
    [
        ({}, True),
        ({"metrics": [PROMETHEUS]}, True),
        ({"clients": [SHOP], "enabled": False}, True),
        ({"clients": [SHOP], "metrics": []}, True),
        ({"clients": [SHOP, PROMETHEUS], "metrics": [PROMETHEUS]}, True),
        ({"clients": [SHOP]}, False),
        ({"clients": []}, False),
        ({"clients": [SHOP], "metrics": [SHOP, PROMETHEUS]}, False),
    ],
)
def test_rest_is_served_on_the_metrics_port_only_if_that_does_not_bypass_the_client_allow_list(
    policy: dict[str, Any], is_on_http_port: bool
) -> None:
    settings = optional_settings(wanted(networkPolicy=policy))
    assert (settings.listen.rest_port, settings.rest.on_http_port) == (REST_PORT, is_on_http_port)


def test_the_spec_can_keep_rest_on_the_metrics_port() -> None:
    desired = wanted(networkPolicy={"clients": [SHOP]}, config={"rest": {"on_http_port": True}})
    assert optional_settings(desired).rest.on_http_port


def test_network_policy_opens_the_rest_port_only_to_the_client_allow_list() -> None:
    rules = network.network_policy(wanted(networkPolicy={"clients": [SHOP]}))["spec"]["ingress"]
    assert [rule.get("from") for rule in rules if {"protocol": "TCP", "port": REST_PORT} in rule["ports"]] == [[SHOP]]


def test_client_allow_list_changes_neither_the_pod_template_nor_listeners_in_the_main_config_file() -> None:
    closed = wanted(networkPolicy={"clients": [SHOP]})
    assert workload.pod_template(closed) == workload.pod_template(wanted())
    assert not {"listen", "rest"} & yaml.safe_load(settings_file(closed, starting_with=None, present="")).keys()


@pytest.mark.parametrize(
    ("service", "ports"),
    [
        ({}, [CLIENT_PORT, REST_PORT]),
        ({"rest": False}, [CLIENT_PORT]),
        ({"type": "LoadBalancer"}, [CLIENT_PORT]),
        ({"type": "NodePort", "rest": True}, [CLIENT_PORT, REST_PORT]),
    ],
)
def test_load_balancer_and_node_port_services_expose_rest_only_if_explicitly_enabled(
    service: dict[str, Any], ports: list[int]
) -> None:
    assert [port["port"] for port in network.client_service(wanted(service=service))["spec"]["ports"]] == ports


def test_rest_port_is_remapped_if_a_sidecar_already_uses_it() -> None:
    side = {"name": "side", "image": "side:1", "ports": [{"containerPort": REST_PORT}]}
    desired = wanted(podTemplate={"containers": [side]})
    _, rest = network.client_service(desired)["spec"]["ports"]
    assert (rest["port"], rest["targetPort"]) == (REST_PORT, REST_PORT + 1)
    assert optional_settings(desired).listen.rest_port == REST_PORT + 1


@pytest.mark.parametrize(("tls", "http"), [({}, "tls"), ({"mode": "Disabled"}, "http")])
def test_peer_and_client_services_declare_the_same_app_protocols(tls: dict[str, Any], http: str) -> None:
    peers, clients = (
        {port["port"]: port.get("appProtocol") for port in build(wanted(tls=tls))["spec"]["ports"]}
        for build in (network.peer_service, network.client_service)
    )
    assert clients.items() <= peers.items()
    assert (peers[HTTP_PORT], peers[REST_PORT]) == (http, http)
