"""`spec.management`: it opens one port on request."""

from pathlib import Path

import pytest

from sybline_operator.json_object import Json
from sybline_operator.manifests.configuration import CONFIG_KEY
from sybline_operator.planning.restarts import RestartCause, assess_restart
from sybline_operator.resource.parsing import SpecError, parse_spec
from sybline_operator.resource.restarts import Restarts
from tests.support.observed_clusters import NOON, running, wish
from tests.support.operator_specs import ON, SHOP, files, member_settings, objects
from tests.unit.operator.desired import wanted


@pytest.mark.parametrize(("tls", "port", "protocol"), [({}, 15671, "tls"), ({"mode": "Disabled"}, 15672, "http")])
def test_management_port_matches_across_pods_services_and_network_policy(
    tls: Json, port: int, protocol: str, tmp_path: Path
) -> None:
    desired = wanted(management=ON, tls=tls, networkPolicy={"clients": [SHOP]})
    template, clients, peers, policy, _ = objects(desired)
    assert member_settings(desired, tmp_path).management_port == port
    name = "management"
    assert {"name": name, "containerPort": port, "protocol": "TCP"} in template["spec"]["containers"][0]["ports"]
    served = {"name": name, "port": port, "targetPort": name, "protocol": "TCP", "appProtocol": protocol}
    assert [served in service["spec"]["ports"] for service in (clients, peers)] == [True, True]
    rules = policy["spec"]["ingress"]
    assert [rule.get("from") for rule in rules if {"protocol": "TCP", "port": port} in rule["ports"]] == [[SHOP]]


@pytest.mark.parametrize("rest", [{}, {"rest": True}])
def test_load_balancer_exposes_the_management_port_only_if_it_exposes_the_rest_api(rest: Json) -> None:
    clients = objects(wanted(management=ON, service={"type": "LoadBalancer", **rest}))[1]
    assert ("management" in [port["name"] for port in clients["spec"]["ports"]]) == bool(rest)


def test_enabling_the_management_api_restarts_members_and_leaves_the_main_config_file_unchanged() -> None:
    assert objects(wanted(management={"enabled": False})) == objects(wanted())
    pending = assess_restart(wish(wanted(management=ON)), running(wanted()), Restarts(), approved_with="", now=NOON)
    assert pending is not None
    assert (pending.cause, pending.changes) == (RestartCause.SPEC, ("config: management.enabled",))
    assert files(wanted(management=ON))[CONFIG_KEY] == files(wanted())[CONFIG_KEY]


def test_management_setting_and_port_are_reserved_by_the_operator() -> None:
    with pytest.raises(SpecError, match=r"spec\.config\.management is set by the operator"):
        parse_spec({"config": {"management.enabled": True}})
    pods = {"containers": [{"name": "bridge", "image": "bridge:1", "ports": [{"containerPort": 15671}]}]}
    with pytest.raises(SpecError, match=r"with spec\.management, the port 15671"):
        parse_spec({"podTemplate": pods, "management": ON})
