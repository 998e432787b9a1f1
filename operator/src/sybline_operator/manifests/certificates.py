"""Builds the Secrets and the ConfigMap with certificates, and the Certificate for cert-manager."""

from datetime import timedelta
from ipaddress import ip_address
from typing import Final

from sybline_operator.json_object import Json
from sybline_operator.manifests.common import Wanted, metadata
from sybline_operator.manifests.user_metadata import with_user_metadata
from sybline_operator.names import Names

TLS_DIRECTORY: Final = "/etc/sybline/tls"
CERTIFICATE_API: Final = "cert-manager.io/v1"
CERTIFICATE_KIND: Final = "Certificate"
# On the Secret with the CA: the value of spec.tls.rotateCA for which it was created.
REQUEST_ANNOTATION: Final = "sybline.io/rotate-ca"
# On the Secret that pods mount: when a CA was last added, or came into use.
SINCE_ANNOTATION: Final = "sybline.io/trusted-since"
_TLS_TYPE: Final = "kubernetes.io/tls"
_COMMON_NAME_BYTES_MAX: Final = 64  # RFC 5280. The name of a Service always fits.


def host_names(wanted: Wanted) -> list[str]:
    """Return the subject alternative names (DNS names and IP addresses) of the members' shared certificate."""
    names = wanted.names
    namespace = names.namespace
    services = [names.client_service, *([names.http_service] if wanted.spec.service.needs_http_service else [])]
    domains = f".{namespace}.svc", f".{namespace}.svc.cluster.local", f".{namespace}", ""
    members = f"*.{names.peer_service}.{namespace}.svc"
    return list(
        dict.fromkeys(
            (
                *(service + domain for service in services for domain in domains),
                members,
                f"{members}.cluster.local",
                *wanted.spec.tls.extra_names,
            )
        )
    )


def required_host_names(wanted: Wanted) -> list[str]:
    """Return the host names that a member certificate must cover, whatever its source."""
    names = wanted.names
    pods = (names.peer_host(names.pod(ordinal)) for ordinal in range(wanted.spec.replicas))
    return [names.client_host, *pods, *wanted.spec.tls.extra_names]


def ca_secret(wanted: Wanted, data: dict[str, str], *, request: str) -> Json:
    """Return the CA Secret. It has no owner reference, so that a recreated cluster keeps the same CA."""
    body = _secret(wanted, wanted.names.ca_secret, data, {REQUEST_ANNOTATION: request})
    del body["metadata"]["ownerReferences"]
    return body


def is_issued_secret(found: Json, names: Names) -> bool:
    """Return whether cert-manager has written this object for the cluster's Certificate."""
    about = found["metadata"]
    ordered_as = (about.get("annotations") or {}).get("cert-manager.io/certificate-name")
    return (about["name"], ordered_as) == (names.issued_secret, names.certificate)


def issued_secret(wanted: Wanted, data: dict[str, str]) -> Json:
    """Return the Secret for a certificate issued by the operator's CA, with the same layout as cert-manager's."""
    return _secret(wanted, wanted.names.issued_secret, data, {})


def tls_secret(wanted: Wanted, data: dict[str, str], *, trusted_since: str) -> Json:
    """Return the TLS Secret that every member pod mounts."""
    return _secret(wanted, wanted.names.tls_secret, data, {SINCE_ANNOTATION: trusted_since})


def client_ca(wanted: Wanted, bundle: bytes) -> Json:
    """Return the ConfigMap with the CAs that clients should trust."""
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": metadata(wanted, wanted.names.client_ca_config_map),
        "data": {"ca.crt": bundle.decode()},
    }


def certificate(wanted: Wanted, found: Json | None = None) -> Json:
    """Return the Certificate that requests a certificate from cert-manager. `found` is the stored one."""
    tls, names = wanted.spec.tls, wanted.names
    assert tls.issuer_ref is not None
    hosts, issuer = host_names(wanted), tls.issuer_ref.model_dump()
    addresses = [host for host in hosts if _is_ip_address(host)]
    return {
        "apiVersion": CERTIFICATE_API,
        "kind": CERTIFICATE_KIND,
        "metadata": metadata(wanted, names.certificate),
        "spec": {
            "secretName": names.issued_secret,
            # The Secret has no owner, and stays until it is deleted by its label.
            "secretTemplate": with_user_metadata({"labels": names.labels}, wanted.spec.common_metadata),
            "issuerRef": issuer,
            **({} if _works_without_subject(found, issuer) else {"commonName": _common_name(wanted)}),
            "dnsNames": [host for host in hosts if not _is_ip_address(host)],
            **({"ipAddresses": addresses} if addresses else {}),
            "uris": [names.peer_identity],
            "duration": _format_duration(tls.duration),
            "renewBefore": _format_duration(tls.renew_before),
            "privateKey": {"algorithm": "ECDSA", "size": 256, "rotationPolicy": "Always"},
            "usages": ["digital signature", "server auth", "client auth"],
        },
    }


def _common_name(wanted: Wanted) -> str:
    """Return one of the DNS names, because Vault and Venafi reject a request without a subject.

    The bare name comes last: no client certificate can log in with the members' common name, and a user may have it.
    """
    names = wanted.names
    choices = names.client_host, f"{names.client_service}.{names.namespace}", names.client_service
    return next(each for each in choices if len(each) <= _COMMON_NAME_BYTES_MAX)


def _works_without_subject(found: Json | None, issuer: Json) -> bool:
    """Return whether this issuer has signed an earlier operator's Certificate, which has no common name.

    Adding one would replace a working certificate, and the issuer's policy might deny the new request.
    """
    if found is None or "commonName" in found["spec"] or found["spec"].get("issuerRef") != issuer:
        return False
    conditions = found.get("status", {}).get("conditions", [])
    return any((each.get("type"), each.get("status")) == ("Ready", "True") for each in conditions)


def _secret(wanted: Wanted, name: str, data: dict[str, str], annotations: dict[str, str]) -> Json:
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "type": _TLS_TYPE,
        "metadata": metadata(wanted, name, annotations=annotations or None),
        "data": data,
    }


def _format_duration(time: timedelta) -> str:
    return f"{int(time.total_seconds())}s"


def _is_ip_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True
