"""`spec.amqp`: it opens one port on request, and restarts the members for it."""

from pathlib import Path

import pytest
import yaml

from sybline import limits
from sybline_operator.json_object import Json
from sybline_operator.manifests import workload
from sybline_operator.manifests.configuration import (
    CONFIG_KEY,
    OPTIONAL_CONFIG_KEY,
    config_map,
    settings_requiring_restart,
)
from sybline_operator.planning.decision import Goal
from sybline_operator.planning.restarts import RestartCause, assess_restart
from sybline_operator.planning.steps import RestartPod
from sybline_operator.resource.parsing import SpecError, parse_spec
from sybline_operator.resource.restarts import Restarts
from tests.support.observed_clusters import NOON, running, wish
from tests.support.operator_specs import ON, SCHEMA, SHOP, files, member_settings, objects
from tests.unit.operator import kube as api
from tests.unit.operator.desired import wanted
from tests.unit.operator.planner_loop import settle
from tests.unit.operator.world import World


@pytest.mark.parametrize("spec", [{}, {"amqp": {}}, {"amqp": {"enabled": False, "virtualHost": "shop"}}])
def test_no_amqp_configuration_is_rendered_unless_enabled(spec: Json) -> None:
    built = objects(wanted(**spec))
    assert built == objects(wanted())
    assert not [word for word in ("amqp", "5671", "5672") if word in str(built)]


@pytest.mark.parametrize(("tls", "port", "protocol"), [({}, 5671, "tls"), ({"mode": "Disabled"}, 5672, "tcp")])
def test_amqp_port_matches_across_pods_services_and_network_policy(
    tls: Json, port: int, protocol: str, tmp_path: Path
) -> None:
    desired = wanted(amqp=ON, tls=tls, networkPolicy={"clients": [SHOP]})
    template, clients, peers, policy, _ = objects(desired)
    assert member_settings(desired, tmp_path).amqp_port == port
    assert {"name": "amqp", "containerPort": port, "protocol": "TCP"} in template["spec"]["containers"][0]["ports"]
    served = {"name": "amqp", "port": port, "targetPort": "amqp", "protocol": "TCP", "appProtocol": protocol}
    assert [served in service["spec"]["ports"] for service in (clients, peers)] == [True, True]
    rules = policy["spec"]["ingress"]
    assert [rule.get("from") for rule in rules if {"protocol": "TCP", "port": port} in rule["ports"]] == [[SHOP]]


def test_amqp_settings_reach_the_member_without_changing_the_main_config_file(tmp_path: Path) -> None:
    desired = wanted(amqp={**ON, "virtualHost": "0123", "maxConnections": 70})
    amqp = member_settings(desired, tmp_path).amqp
    assert (amqp.enabled, amqp.virtual_host, amqp.max_connections) == (True, "0123", 70)
    assert files(desired)[CONFIG_KEY] == files(wanted())[CONFIG_KEY]


@pytest.mark.parametrize(
    ("before", "after", "change"),
    [
        ({}, ON, "amqp.enabled"),
        (ON, {}, "amqp.enabled"),
        (ON, {**ON, "virtualHost": "shop"}, "amqp.virtual_host"),
        (ON, {**ON, "maxConnections": 70}, "amqp.max_connections"),
    ],
)
def test_amqp_change_restarts_every_member_and_is_reported(before: Json, after: Json, change: str) -> None:
    old, new = wanted(amqp=before), wanted(amqp=after)
    pending = assess_restart(wish(new), running(old), Restarts(), approved_with="", now=NOON)
    assert pending is not None
    assert (pending.cause, pending.changes, pending.may_restart) == (RestartCause.SPEC, (f"config: {change}",), True)
    world = World(wish(old).hash)
    settle(world, Goal(3, wish(old).hash))
    assert sum(isinstance(step, RestartPod) for step in settle(world, Goal(3, wish(new).hash))) == 3


@pytest.mark.parametrize(("before", "after"), [({}, ON), (ON, {})])
def test_amqp_config_file_is_unchanged_until_the_restart_begins(before: Json, after: Json) -> None:
    old = wanted(amqp=before)
    written = config_map(wanted(amqp=after), "", starting_with=settings_requiring_restart(old))
    assert written["data"][OPTIONAL_CONFIG_KEY] == files(old)[OPTIONAL_CONFIG_KEY]


@pytest.mark.slow
def test_amqp_config_and_endpoint_stay_unchanged_while_a_restart_awaits_approval(kube: api.Kube) -> None:
    kube.objects[api.CLUSTER]["spec"] = {"amqp": ON}
    api.settle(kube)
    kube.objects[api.CLUSTER]["spec"] = {"amqp": {**ON, "virtualHost": "shop"}, "restarts": {"policy": "Approval"}}
    kube.objects[api.CLUSTER]["status"]["clusterUid"] = "77"
    api.settle(kube)
    optional = kube.objects[f"{api.ROOT}/configmaps/orders-config"]["data"][OPTIONAL_CONFIG_KEY]
    assert yaml.safe_load(optional)["amqp"] == ON
    assert kube.objects[api.CLUSTER]["status"]["endpoints"]["amqp"] == "orders.shop.svc:5671"


@pytest.mark.parametrize(
    ("spec", "words"),
    [
        ({"config": {"amqp.enabled": True}}, "spec.config.amqp is set by the operator: spec.amqp"),
        ({"amqp": {**ON, "virtualHost": "a b"}}, "spec.amqp.virtualHost: 'a b' is not allowed"),
        ({"amqp": {**ON, "maxConnections": 0}}, "spec.amqp.maxConnections: '0' is not allowed"),
    ],
)
def test_invalid_amqp_spec_error_names_the_field(spec: Json, words: str) -> None:
    with pytest.raises(SpecError, match=words):
        parse_spec(spec)


@pytest.mark.parametrize("port", [{"containerPort": 5671}, {"containerPort": 9000, "name": "amqp"}])
def test_sidecar_may_use_the_amqp_port_only_while_amqp_is_disabled(port: Json) -> None:
    pods = {"containers": [{"name": "bridge", "image": "bridge:1", "ports": [port]}]}
    assert workload.amqp_port_of(workload.pod_template(wanted(podTemplate=pods))) is None
    with pytest.raises(SpecError, match=r"containers\.bridge: with spec\.amqp, the port 5671"):
        parse_spec({"podTemplate": pods, "amqp": ON})


def test_crd_has_the_defaults_and_limits_of_the_broker() -> None:
    fields = SCHEMA["properties"]["spec"]["properties"]["amqp"]["properties"]
    defaults = {name: field["default"] for name, field in fields.items() if "default" in field}
    assert wanted(amqp=defaults) == wanted()
    assert fields["drainTurns"]["maximum"] == limits.AMQP_DRAIN_TURNS_MAX
    assert fields["maxConnections"]["maximum"] == limits.AMQP_CONNECTIONS_MAX
    assert f"Defaults to {limits.AMQP_CONNECTIONS_DEFAULT}." in fields["maxConnections"]["description"]
