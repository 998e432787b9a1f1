"""Generated manifests: restricted pods, stable names and stable pod templates."""

import asyncio
import itertools
import sys
from types import SimpleNamespace
from typing import Any

import pytest

from sybline import limits
from sybline.http.app import build_app
from sybline.http.server import HttpServer
from sybline.telemetry.metrics import Metrics
from sybline_operator.manifests import configuration, network, workload
from sybline_operator.manifests.configuration import broker_settings
from sybline_operator.manifests.template_summary import TEMPLATE_SUMMARY_ANNOTATION, read_template_summary
from sybline_operator.names import HTTP_PORT
from sybline_operator.resource.parsing import SpecError, parse_spec
from tests.support.ports import free_port
from tests.unit.operator.desired import NAMES, OWNER, wanted


def test_pods_fit_the_restricted_pod_security_standard() -> None:
    pod = workload.pod_template(wanted())["spec"]
    container = pod["containers"][0]
    assert pod["securityContext"]["runAsNonRoot"] is True
    assert pod["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
    assert container["securityContext"] == {
        "allowPrivilegeEscalation": False,
        "readOnlyRootFilesystem": True,
        "capabilities": {"drop": ["ALL"]},
    }
    assert pod["automountServiceAccountToken"] is False


def test_members_have_default_resource_requests() -> None:
    def resources(**spec: Any) -> Any:
        return workload.pod_template(wanted(**spec))["spec"]["containers"][0]["resources"]

    assert set(resources()["requests"]) == {"cpu", "memory"}, "else pods are BestEffort"
    own = {"limits": {"memory": "64Mi"}}  # less than the default requests
    assert resources(resources=own) == {**own, "requests": {"cpu": "100m"}}


def test_adding_default_resource_requests_does_not_trigger_a_pod_restart(monkeypatch: pytest.MonkeyPatch) -> None:
    after = workload.pod_template(wanted())
    monkeypatch.setattr(workload, "DEFAULT_REQUESTS", {})  # as an earlier operator had it
    before = workload.pod_template(wanted())
    assert before != after
    assert before["metadata"] == after["metadata"]


def test_liveness_probe_does_not_depend_on_quorum() -> None:
    container = workload.pod_template(wanted())["spec"]["containers"][0]
    assert container["livenessProbe"]["httpGet"]["path"] == "/livez"
    assert container["readinessProbe"]["httpGet"]["path"] == "/readyz"


def test_statefulset_uses_on_delete_updates_and_parallel_startup() -> None:
    desired = wanted()
    found = workload.stateful_set(
        desired,
        replicas=3,
        template=workload.pod_template(desired),
        storage_size="1Gi",
        storage_class=None,
        generation=1,
    )
    assert found["spec"]["updateStrategy"] == {"type": "OnDelete"}
    assert found["spec"]["podManagementPolicy"] == "Parallel"
    assert found["spec"]["serviceName"] == NAMES.peer_service
    assert found["metadata"]["ownerReferences"][0]["uid"] == OWNER.uid


def test_peer_service_publishes_unready_addresses() -> None:
    service = network.peer_service(wanted())
    assert service["spec"]["clusterIP"] == "None"
    assert service["spec"]["publishNotReadyAddresses"] is True


def test_service_ip_families_follow_the_spec() -> None:
    """The families are always written: otherwise a Service keeps a second one that the spec no longer has."""
    assert network.client_service(wanted())["spec"]["ipFamilyPolicy"] == "SingleStack"
    both = wanted(service={"ipFamilyPolicy": "PreferDualStack"})
    assert network.client_service(both)["spec"]["ipFamilyPolicy"] == "PreferDualStack"


def test_client_source_addresses_are_preserved_if_configured() -> None:
    """Otherwise clients come through a NodePort with a node's address, and no NetworkPolicy can distinguish them."""
    usual = network.client_service(wanted(service={"type": "NodePort"}))["spec"]
    assert not {"externalTrafficPolicy", "loadBalancerSourceRanges"} & usual.keys()
    service = {"type": "LoadBalancer", "externalTrafficPolicy": "Local", "loadBalancerSourceRanges": ["192.0.2.5/24"]}
    found = network.client_service(wanted(service=service))["spec"]
    assert found["externalTrafficPolicy"] == "Local"
    assert found["loadBalancerSourceRanges"] == ["192.0.2.0/24"]


@pytest.mark.parametrize(("chosen", "grace_s"), [({}, 40), ({"drain_s": 120}, 157), ({"drain_s": "0.5"}, 38)])
def test_termination_grace_period_exceeds_the_grpc_drain_time(chosen: dict[str, Any], grace_s: int) -> None:
    pod = workload.pod_template(wanted(config={"grpc": chosen}))["spec"]
    assert pod["terminationGracePeriodSeconds"] == grace_s


@pytest.mark.slow
@pytest.mark.parametrize(
    ("live", "joins_after", "waits_s", "status"), [("", 6, 240, 0), ("", 1_000_000, 0, 0), ("stuck", 0, 240, 1)]
)
async def test_startup_probe_waits_for_a_member_that_is_live_but_not_ready(
    live: str, joins_after: int, waits_s: int, status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise each failed probe would emit a Warning. The member is ready after `joins_after` checks."""
    monkeypatch.setattr(limits, "HTTP_READY_S", 0.01)
    port, looks = free_port(), itertools.count()
    body = workload.pod_template(wanted(tls={"mode": "Disabled"}))
    [_, *words] = body["spec"]["containers"][0]["startupProbe"]["exec"]["command"]
    command = [word.replace(str(HTTP_PORT), str(port)).replace("+ 240", f"+ {waits_s}") for word in words]
    probe = await asyncio.create_subprocess_exec(sys.executable, *command)
    health = SimpleNamespace(live=lambda: live, ready=lambda: "it joins" if next(looks) < joins_after else "")
    server = HttpServer(build_app(metrics=Metrics(), health=health), "127.0.0.1", port)
    await server.start()
    try:
        async with asyncio.timeout(60.0):
            assert await probe.wait() == status
        assert next(looks) > joins_after or not waits_s
    finally:
        await server.stop()


def test_pods_mark_their_local_volumes_as_safe_to_evict_for_the_cluster_autoscaler() -> None:
    """It keeps nodes whose pods have local volumes, unless an annotation says that these may be deleted."""
    for mine, movable in (("", "tmp"), ("cache", "cache,tmp")):
        annotations = {workload.MOVABLE_ANNOTATION: mine} if mine else {}
        pod = workload.pod_template(wanted(podTemplate={"annotations": annotations}))
        assert pod["metadata"]["annotations"][workload.MOVABLE_ANNOTATION] == movable
        local = {volume["name"] for volume in pod["spec"]["volumes"] if "emptyDir" in volume}
        assert local <= set(movable.split(","))


@pytest.mark.parametrize(
    "change",
    [
        {"image": "sybline:2"},
        {"resources": {"requests": {"cpu": "1"}}},
        {"config": {"raft": {"heartbeat_s": 0.2}}},
        {"scheduling": {"nodeSelector": {"disk": "fast"}}},
        {"podTemplate": {"labels": {"team": "shop"}}},
    ],
)
def test_changing_image_resources_config_scheduling_or_labels_changes_the_pod_template_hash(
    change: dict[str, Any],
) -> None:
    before = workload.template_hash(workload.pod_template(wanted()))
    assert workload.template_hash(workload.pod_template(wanted(**change))) != before


@pytest.mark.parametrize("change", [{"replicas": 5}, {"service": {"type": "NodePort"}}, {"storage": {"size": "20Gi"}}])
def test_changing_replicas_service_type_or_storage_size_keeps_the_pod_template_hash(change: dict[str, Any]) -> None:
    before = workload.template_hash(workload.pod_template(wanted()))
    assert workload.template_hash(workload.pod_template(wanted(**change))) == before


@pytest.mark.parametrize(
    ("spec", "template", "written"),
    [
        ({}, "5af0e05e77371b42", "38d57cefd5b9fb04"),
        ({"tls": {"mode": "Disabled"}}, "39256003cc8d2e7d", "a645fb6b3434d41a"),
    ],
)
def test_pod_template_hash_is_stable_across_operator_versions(
    spec: dict[str, Any], template: str, written: str
) -> None:
    """A change of this hash restarts every member of every cluster. If it is necessary, the changelog must say so.

    If the digest of the user's spec changes, they even restart without an approval, as if the user had changed it.
    """
    pod = workload.pod_template(wanted(**spec))
    found = read_template_summary(pod["metadata"]["annotations"][TEMPLATE_SUMMARY_ANNOTATION])
    assert found is not None
    assert (workload.template_hash(pod), found.spec) == (template, written)


def test_user_labels_never_override_selector_labels() -> None:
    desired = wanted(podTemplate={"labels": {"app.kubernetes.io/name": "other", "team": "shop"}})
    labels = workload.pod_template(desired)["metadata"]["labels"]
    assert labels["app.kubernetes.io/name"] == "sybline"
    assert labels["team"] == "shop"


def test_admin_and_peer_secrets_have_no_owner_reference_or_instance_label() -> None:
    for build in (configuration.admin_secret, configuration.peer_secret):
        about = build(wanted(), "x")["metadata"]
        assert "ownerReferences" not in about
        assert "app.kubernetes.io/instance" not in about["labels"], "Argo CD would prune it"


@pytest.mark.parametrize(
    ("spec", "problem"),
    [
        ({"replicas": 2}, "an even number of members"),
        ({"replicas": 0}, "spec.replicas"),
        ({"config": {"member": {"id": 7}}}, "spec.config.member is set by the operator"),
        ({"service": {"type": "ExternalName"}}, "spec.service.type"),
        ({"service": {"externalTrafficPolicy": "Local"}}, "only for the types NodePort and LoadBalancer"),
        ({"service": {"type": "NodePort", "loadBalancerSourceRanges": ["192.0.2.0/24"]}}, "only for the type Load"),
        (
            {"service": {"type": "LoadBalancer", "loadBalancerSourceRanges": ["192.0.2.0"]}},
            "is not a range of addresses",
        ),
        (
            {"monitoring": {"podMonitor": True}, "config": {"metrics": {"require_client_cert": True}}},
            "members would reject Prometheus",
        ),
    ],
)
def test_invalid_spec_error_names_the_field(spec: dict[str, Any], problem: str) -> None:
    with pytest.raises(SpecError, match=problem):
        parse_spec(spec)


@pytest.mark.parametrize(
    ("pod", "ordinal"), [("orders-0", 0), ("orders-10", 10), ("orders-x", None), ("orders-01", None), ("other-1", None)]
)
def test_pod_ordinal_is_parsed_only_from_exact_member_pod_names(pod: str, ordinal: int | None) -> None:
    assert NAMES.ordinal(pod) == ordinal


@pytest.mark.parametrize(("drain_s", "grace_s"), [(0, 40), (20, 40), (900, 920)])
def test_termination_grace_period_covers_the_amqp_drain_time(drain_s: int, grace_s: int) -> None:
    desired = wanted(amqp={"enabled": True, "drainSeconds": drain_s, "drainTurns": 2})
    assert broker_settings(desired)["amqp"] == {"enabled": True, "drain_s": drain_s, "drain_turns": 2}
    pod = workload.pod_template(desired)["spec"]
    assert pod["terminationGracePeriodSeconds"] == grace_s
