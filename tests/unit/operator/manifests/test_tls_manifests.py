"""How pods get their certificates: one Secret, mounted whole, whose content is no part of the pod template."""

from dataclasses import replace
from typing import Any

import pytest

from sybline_operator.json_object import Json
from sybline_operator.manifests import certificates, network, workload
from sybline_operator.manifests.common import Wanted
from sybline_operator.manifests.configuration import broker_settings
from tests.unit.operator.desired import NAMES, wanted


def container(desired: Wanted) -> Json:
    found: Json = workload.pod_template(desired)["spec"]["containers"][0]
    return found


def test_tls_secret_is_mounted_as_a_directory_so_updates_propagate() -> None:
    pod = workload.pod_template(wanted())["spec"]
    [volume] = [each for each in pod["volumes"] if each["name"] == "tls"]
    [mount] = [each for each in container(wanted())["volumeMounts"] if each["name"] == "tls"]
    assert volume["secret"]["secretName"] == "orders-tls"
    assert "subPath" not in mount
    assert mount["readOnly"] is True


def test_no_pod_mounts_the_key_of_the_ca() -> None:
    pod = workload.pod_template(wanted())["spec"]
    mounted = {each.get("secret", {}).get("secretName") for each in pod["volumes"]}
    assert NAMES.ca_secret not in mounted


@pytest.mark.parametrize(
    "change",
    [
        {"rotateCA": "please"},
        {"mode": "Secret", "secretName": "mine"},
        {"mode": "CertManager", "issuerRef": {"name": "ca"}},
        {"extraNames": ["mq.test"]},
        {"duration": "24h", "renewBefore": "8h"},
    ],
)
def test_certificate_changes_restart_no_pod(change: dict[str, Any]) -> None:
    before = workload.template_hash(workload.pod_template(wanted()))
    assert workload.template_hash(workload.pod_template(wanted(tls=change))) == before


def test_broker_tls_settings_point_to_the_mounted_files() -> None:
    settings = broker_settings(wanted(tls={"clientAuth": "Required"}))["tls"]
    [mount] = [each for each in container(wanted())["volumeMounts"] if each["name"] == "tls"]
    files = {settings[key] for key in ("cert_file", "key_file", "ca_file")}
    assert files == {f"{mount['mountPath']}/{key}" for key in ("tls.crt", "tls.key", "ca.crt")}
    assert settings["enabled"] is True
    assert settings["client_auth"] == "required"


def test_probe_scheme_and_service_app_protocol_follow_the_tls_mode() -> None:
    for desired, scheme, protocol in (
        (wanted(), "HTTPS", "tls"),
        (wanted(tls={"mode": "Disabled"}), "HTTP", "kubernetes.io/h2c"),
    ):
        found = container(desired)
        probes = (found[f"{kind}Probe"] for kind in ("liveness", "readiness"))
        assert {probe["httpGet"]["scheme"] for probe in probes} == {scheme}
        assert f"http.client.{scheme}Connection(" in found["startupProbe"]["exec"]["command"][-1]
        port, _ = network.client_service(desired)["spec"]["ports"]
        assert port["appProtocol"] == protocol


def test_pod_has_no_tls_configuration_when_tls_is_off() -> None:
    desired = wanted(tls={"mode": "Disabled"})
    pod = workload.pod_template(desired)["spec"]
    assert "tls" not in {volume["name"] for volume in pod["volumes"]}
    assert broker_settings(desired)["tls"] == {"enabled": False}


def test_only_the_ca_secret_has_no_owner_reference() -> None:
    desired = wanted()
    stays = certificates.ca_secret(desired, {}, request="")
    goes = (
        certificates.issued_secret(desired, {}),
        certificates.tls_secret(desired, {}, trusted_since=""),
        certificates.client_ca(desired, b""),
    )
    assert "ownerReferences" not in stays["metadata"]
    assert all(body["metadata"]["ownerReferences"] for body in goes)


def test_cert_manager_secret_has_the_cluster_label() -> None:
    """It has no owner, and stays until a user deletes it."""
    order = certificates.certificate(wanted(tls={"mode": "CertManager", "issuerRef": {"name": "ca"}}))
    assert order["spec"]["secretTemplate"]["labels"].items() >= NAMES.selector.items()


@pytest.mark.parametrize(("length", "suffixes"), [(29, 2), (30, 1), (33, 1), (34, 0)])
def test_common_name_is_the_longest_of_three_dns_names_that_fits(length: int, suffixes: int) -> None:
    desired = wanted(tls={"mode": "CertManager", "issuerRef": {"name": "ca"}})
    names = replace(desired.names, cluster="c" * 30, namespace="n" * length)
    spec = certificates.certificate(replace(desired, names=names))["spec"]
    assert spec["commonName"] == ".".join([names.cluster, names.namespace, "svc"][: suffixes + 1])
    assert spec["commonName"] in spec["dnsNames"]
