"""The certificates of a cluster: `spec.tls`."""

from datetime import timedelta
from typing import Annotated, Final, Literal

from sybline_operator.resource.part import (
    Duration,
    ObjectName,
    SchemaModel,
)
from sybline_operator.resource.schema import Rule, Schema, field
from sybline_operator.resource.sessions import CaRef, SecretValue

_LABEL: Final = "[A-Za-z0-9_]([A-Za-z0-9_-]*[A-Za-z0-9])?"
HOST_NAME: Final = rf"(\*\.)?{_LABEL}(\.{_LABEL})*"
_HEX: Final = "[0-9A-Fa-f]{1,4}"
_IPV4: Final = r"[0-9]{1,3}(\.[0-9]{1,3}){3}"
_IPV6: Final = (
    f"({_HEX}:){{7}}{_HEX}|({_HEX}:){{6}}{_IPV4}|({_HEX}(:{_HEX}){{0,6}})?::({_HEX}:){{0,6}}({_HEX}|{_IPV4})?"
)
HostOrAddress = Annotated[ObjectName, Schema(pattern=f"^({HOST_NAME}|{_IPV6})$")]


class IssuerRef(SchemaModel):
    """An issuer of cert-manager."""

    name: ObjectName = field("Name of the issuer.")
    kind: str = field("Issuer, ClusterIssuer, or a kind of another group.", "Issuer", max_length=63)
    group: str = field("API group of the kind.", "cert-manager.io", max_length=253)


class Tls(SchemaModel):
    """Where certificates come from."""

    mode: Literal["SelfSigned", "CertManager", "Secret", "Disabled"] = field(
        "Source of the certificates. SelfSigned uses the operator's own CA, CertManager uses issuerRef, and Secret "
        "uses secretName. Disabled turns TLS off. TLS cannot be enabled or disabled later.",
        "SelfSigned",
    )
    issuer_ref: IssuerRef | None = field("The issuer of cert-manager that signs the certificates.", None)
    secret_name: ObjectName = field(
        "A Secret with tls.crt, tls.key and ca.crt. The certificate needs the names that "
        "docs/operations/certificates.md lists.",
        "",
    )
    client_auth: Literal["Required", "None"] = field(
        "With Required, every client needs a certificate of the same CA, or of clientCASecretRef.", "None"
    )
    client_login: Literal["CommonName", "DistinguishedName", "DNS", "Email", "URI"] | None = field(
        "The name in a client certificate that logs in as a user. Whoever gets a certificate of the CA can then "
        "choose a user. By default, a certificate is no login.",
        None,
    )
    client_ca_secret_ref: CaRef | None = field(
        "Secret with the CAs that sign the certificates of clients. Only those can then log in by clientLogin.",
        None,
        alias="clientCASecretRef",
    )
    extra_names: list[HostOrAddress] = field(
        "Additional host names or addresses, without ports, at which clients reach the Service.", [], max_items=32
    )
    duration: Duration = field(
        "How long a certificate is valid, as in 2160h.", timedelta(hours=2160), pattern="^[0-9]{1,6}(h|m|s)$"
    )
    renew_before: Duration = field(
        "How long before expiry a certificate is renewed; at least 5m.",
        timedelta(hours=720),
        pattern="^[0-9]{1,6}(h|m|s)$",
    )
    ca_duration: Duration = field(
        "How long a CA of the operator is valid. The operator replaces it in two phases, before a certificate could "
        "be valid for longer than the CA.",
        timedelta(hours=87600),
        pattern="^[0-9]{1,6}(h|m|s)$",
    )
    rotate_ca: str = field(
        "Set a new value to rotate the CA. Only with SelfSigned.", "", alias="rotateCA", max_length=63
    )
    rules = (
        Rule("self.mode != 'CertManager' || has(self.issuerRef)", "the mode CertManager needs tls.issuerRef"),
        Rule("self.mode != 'Secret' || has(self.secretName)", "the mode Secret needs tls.secretName"),
        Rule("self.mode == 'CertManager' || !has(self.issuerRef)", "tls.issuerRef is only for the mode CertManager"),
        Rule("self.mode == 'Secret' || !has(self.secretName)", "tls.secretName is only for the mode Secret"),
        Rule("duration(self.renewBefore) < duration(self.duration)", "tls.renewBefore must be less than tls.duration"),
        Rule(
            "duration(self.renewBefore) >= duration('5m')",
            "tls.renewBefore must be at least 5m, because members and clients need some minutes to get a new "
            "certificate",
        ),
        Rule("duration(self.duration) < duration(self.caDuration)", "tls.duration must be less than tls.caDuration"),
    )

    @property
    def enabled(self) -> bool:
        return self.mode != "Disabled"

    @property
    def client_ca(self) -> SecretValue | None:
        if (ca := self.client_ca_secret_ref) is None:
            return None
        return SecretValue("spec.tls.clientCASecretRef", ca.name, ca.key, "login_ca_file", is_pem=True)
