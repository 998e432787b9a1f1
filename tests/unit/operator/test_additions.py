"""Sidecars, extra volumes, the NetworkPolicy and the PodMonitor."""

from typing import Any

import pytest

from sybline_operator.cluster.observe import parse_pod
from sybline_operator.json_object import Json
from sybline_operator.manifests import network, workload
from sybline_operator.manifests.monitoring import pod_monitor
from sybline_operator.names import Names
from sybline_operator.resource import pod_rules
from sybline_operator.resource.parsing import SpecError, check_references, parse_spec
from sybline_operator.resource.spec import ClusterSpec
from tests.unit.operator.desired import wanted
from tests.unit.operator.forbidden import FORBIDDEN

CLIENT, HTTP, PEER = 2221, 7878, 1111
MEMBERS = {"podSelector": {"matchLabels": Names("shop", "orders").selector}}
SHOP = {"podSelector": {"matchLabels": {"app": "shop"}}}


def peers(body: Json, port: int) -> list[Json] | None:
    """Return the peers that may reach a port; None: all."""
    found: list[Json] = []
    for rule in body["spec"]["ingress"]:
        if port in [allowed["port"] for allowed in rule["ports"]]:
            if "from" not in rule:
                return None
            assert rule["from"], "in a NetworkPolicy, an empty list allows every peer"
            found += rule["from"]
    return found


# --- containers beside the broker ---
@pytest.mark.parametrize("case", FORBIDDEN, ids=lambda case: str(case.name))
def test_unsafe_pod_template_settings_and_reserved_names_are_rejected(case: Any) -> None:
    with pytest.raises(SpecError, match=case.words):
        parse_spec(case.spec)


@pytest.mark.parametrize(
    ("extra", "words"),
    [
        ({"volumes": [{"name": "x", "secret": {"secretName": "orders-ca"}}]}, "Secret orders-ca"),
        (
            {"volumes": [{"name": "x", "projected": {"sources": [{"secret": {"name": "orders-peer"}}]}}]},
            "Secret orders-peer",
        ),
        ({"volumes": [{"name": "x", "persistentVolumeClaim": {"claimName": "data-orders-0"}}]}, "claim data-orders-0"),
        (
            {"containers": [{"name": "a", "image": "a", "envFrom": [{"secretRef": {"name": "orders-admin"}}]}]},
            "Secret orders-admin",
        ),
    ],
)
def test_sidecars_cannot_mount_member_secrets_or_data(extra: Json, words: str) -> None:
    spec = parse_spec({"podTemplate": extra})
    with pytest.raises(SpecError, match=words):
        check_references(spec, Names("shop", "orders"))
    check_references(spec, Names("shop", "others"))  # their Secrets and disks have other names


def test_tls_secret_name_that_refers_to_an_operator_managed_secret_is_rejected() -> None:
    spec = parse_spec({"tls": {"mode": "Secret", "secretName": "orders-tls"}})
    with pytest.raises(SpecError, match=r"Secret orders-tls .* name another one"):
        check_references(spec, Names("shop", "orders"))
    check_references(spec, Names("shop", "others"))


@pytest.mark.parametrize("source", ["dataSource", "dataSourceRef"])
def test_extra_volume_cannot_clone_a_member_volume(source: str) -> None:
    def asking(name: str) -> ClusterSpec:
        claim = {"spec": {source: {"kind": "PersistentVolumeClaim", "name": name}}}
        volume = {"name": "x", "ephemeral": {"volumeClaimTemplate": claim}}
        return parse_spec({"podTemplate": {"volumes": [volume]}})

    with pytest.raises(SpecError, match="the claim data-orders-0 is a member's disk, which may not be copied"):
        check_references(asking("data-orders-0"), Names("shop", "orders"))
    check_references(asking("price-list"), Names("shop", "orders"))


def test_sidecar_gets_the_restricted_security_context_by_default() -> None:
    desired = wanted(podTemplate={"containers": [{"name": "audit", "image": "audit:1"}]})
    broker, audit = workload.pod_template(desired)["spec"]["containers"]
    assert broker["name"] == pod_rules.BROKER
    assert audit["securityContext"] == broker["securityContext"]


def test_sidecar_keeps_its_compliant_security_settings() -> None:
    context = {"runAsUser": 4711, "capabilities": {"add": ["NET_BIND_SERVICE"], "drop": []}}
    desired = wanted(podTemplate={"containers": [{"name": "a", "image": "a:1", "securityContext": context}]})
    found = workload.pod_template(desired)["spec"]["containers"][1]["securityContext"]
    assert found["runAsUser"] == 4711
    assert found["capabilities"] == {"add": ["NET_BIND_SERVICE"], "drop": ["ALL"]}
    assert found["allowPrivilegeEscalation"] is False


def test_null_security_setting_counts_as_unset() -> None:
    names = (
        "seLinuxOptions",
        "appArmorProfile",
        "seccompProfile",
        "capabilities",
        "procMount",
        "allowPrivilegeEscalation",
    )
    for context in (None, dict.fromkeys(names), {"capabilities": {"add": None}}):
        extra = {"name": "a", "image": "a:1", "securityContext": context}
        desired = wanted(podTemplate={"containers": [extra]})
        broker, beside = workload.pod_template(desired)["spec"]["containers"]
        assert beside["securityContext"] == broker["securityContext"]


def test_wrongly_typed_pod_template_values_are_left_to_kubernetes_to_validate() -> None:
    context = {"appArmorProfile": "RuntimeDefault", "seLinuxOptions": "level"}
    container = {"name": "a", "image": "a", "securityContext": context}
    secret = {"name": "a", "secret": {"secretName": ["orders-ca"]}}
    spec = parse_spec({"podTemplate": {"containers": [container], "volumes": [secret]}})
    check_references(spec, Names("shop", "orders"))


def test_reserved_volume_names_match_the_member_pod_volumes() -> None:
    pod = workload.pod_template(wanted())["spec"]
    claims = {"data"}
    assert {volume["name"] for volume in pod["volumes"]} | claims == pod_rules.OWN_VOLUMES


def test_running_sidecar_does_not_hide_a_broker_container_that_cannot_start() -> None:
    statuses = [
        {"name": "audit", "state": {"running": {}}},  # the kubelet sorts them by name
        {"name": "broker", "state": {"waiting": {"reason": "ImagePullBackOff"}}},
    ]
    pod = {"metadata": {"name": "orders-0", "uid": "1"}, "spec": {}, "status": {"containerStatuses": statuses}}
    seen = parse_pod(pod, 0, "2026-01-01T00:00:00Z")
    assert seen.running is False
    assert "ImagePullBackOff" in seen.trouble


# --- which peers may reach members ---
def test_only_members_reach_the_peer_port() -> None:
    assert peers(network.network_policy(wanted()), PEER) == [MEMBERS]


def test_client_and_metrics_ports_are_open_without_an_allow_list() -> None:
    policy = network.network_policy(wanted())
    assert peers(policy, CLIENT) is None
    assert peers(policy, HTTP) is None


def test_network_policy_admits_only_listed_sources_plus_members_and_the_operator() -> None:
    policy = network.network_policy(wanted(networkPolicy={"clients": [SHOP], "metrics": []}))
    operator = {
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "sybline-system"}},
        "podSelector": {"matchLabels": {"app.kubernetes.io/name": "sybline-operator"}},
    }
    assert peers(policy, CLIENT) == [MEMBERS, operator, SHOP]
    assert peers(policy, HTTP) == [MEMBERS, operator]


def test_cidr_is_written_without_host_bits() -> None:
    """Otherwise Kubernetes refuses the whole policy, from 1.36 on."""
    peer = {"ipBlock": {"cidr": "192.0.2.5/24", "except": ["192.0.2.9/30"]}}
    policy = network.network_policy(wanted(networkPolicy={"clients": [peer]}))
    [written] = [each for rule in policy["spec"]["ingress"] for each in rule.get("from", ()) if "ipBlock" in each]
    assert written["ipBlock"] == {"cidr": "192.0.2.0/24", "except": ["192.0.2.8/30"]}


def test_empty_network_policy_allow_list_admits_only_members() -> None:
    policy = network.network_policy(wanted(operator="", networkPolicy={"clients": [], "metrics": []}))
    assert peers(policy, CLIENT) == [MEMBERS]
    assert peers(policy, HTTP) == [MEMBERS]


# --- monitoring ---
def test_pod_monitor_has_the_ca_of_the_members() -> None:
    asked = {"podMonitor": True, "labels": {"release": "p"}, "interval": "15s"}
    body = pod_monitor(wanted(monitoring=asked))
    endpoint = body["spec"]["podMetricsEndpoints"][0]
    assert body["metadata"]["labels"]["release"] == "p"
    assert endpoint["interval"] == "15s"
    assert endpoint["scheme"] == "https"
    assert endpoint["tlsConfig"] == {
        "ca": {"configMap": {"name": "orders-ca", "key": "ca.crt"}},
        "serverName": "orders.shop.svc",
    }


def test_pod_monitor_has_a_client_certificate_for_mutual_tls() -> None:
    asked = {"podMonitor": True, "secretName": "prometheus"}
    strict = {"metrics": {"require_client_cert": True}}
    body = pod_monitor(wanted(monitoring=asked, config=strict))
    tls = body["spec"]["podMetricsEndpoints"][0]["tlsConfig"]
    assert tls["cert"] == {"secret": {"name": "prometheus", "key": "tls.crt"}}
    assert tls["keySecret"] == {"name": "prometheus", "key": "tls.key"}


def test_pod_monitor_uses_http_without_tls() -> None:
    endpoint = pod_monitor(wanted(tls={"mode": "Disabled"}))["spec"]["podMetricsEndpoints"][0]
    assert endpoint["scheme"] == "http"
    assert "tlsConfig" not in endpoint
