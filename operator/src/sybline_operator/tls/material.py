"""Parses the TLS material in a Secret: a certificate, its key, and the trusted CAs. Pure.

Everything is parsed and encoded again, so that members and clients get plain PEM even if a user edited the Secret.
Expiry and host names are not validated here, because the operator must also handle expired certificates. The module
`checking` validates them.
"""

import base64
import binascii
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from cryptography import x509

from sybline.tls.certificates import (
    check_key_matches_certificate,
    encode_certificates,
    parse_certificates,
    read_certificate_info,
)
from sybline.tls.files import TlsFileError
from sybline.tls.signing import is_signed_by

CERTIFICATE_KEY: Final = "tls.crt"
PRIVATE_KEY: Final = "tls.key"
CA_KEY: Final = "ca.crt"


@dataclass(frozen=True, slots=True, order=True)
class CertificateId:
    """Identifies a certificate in logs, metrics and status. It includes the expiry, as CAs may share a serial."""

    serial: str  # hexadecimal, as members show it
    not_after_s: int

    @property
    def not_after(self) -> str:
        """Return the expiry time as RFC 3339."""
        return datetime.fromtimestamp(self.not_after_s, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


@dataclass(frozen=True, slots=True)
class Ca:
    """A trusted CA."""

    mark: CertificateId
    pem: bytes = field(repr=False)


@dataclass(frozen=True, slots=True)
class TlsKeyMaterial:
    """A certificate with its key, and the trusted CAs."""

    certificate: bytes = field(repr=False)  # PEM as we encode it, the leaf first, then intermediates
    key: bytes = field(repr=False)  # PEM as we encode it
    leaf: CertificateId
    authorities: frozenset[Ca]
    anchors: frozenset[Ca]  # The CAs that the leaf chains to.

    @property
    def bundle(self) -> bytes:
        """Return all CAs as a PEM bundle, in a deterministic order."""
        ordered = sorted(self.authorities, key=lambda ca: (ca.mark, ca.pem))
        return b"".join(ca.pem for ca in ordered)

    @property
    def lifetime_s(self) -> float:
        """Return for how long the certificate was issued."""
        leaf = parse_certificates(self.certificate, Path(CERTIFICATE_KEY))[0]
        return (leaf.not_valid_after_utc - leaf.not_valid_before_utc).total_seconds()

    def is_same(self, other: "TlsKeyMaterial | None") -> bool:
        """Return whether both have the same certificate and the same CAs."""
        return other is not None and (self.leaf, self.authorities) == (other.leaf, other.authorities)

    def with_trusted_cas(self, authorities: Iterable[Ca]) -> "TlsKeyMaterial":
        """Return the same certificate and key with other CAs."""
        trusted = frozenset(authorities)
        leaf, *chain = parse_certificates(self.certificate, Path(CERTIFICATE_KEY))
        return TlsKeyMaterial(self.certificate, self.key, self.leaf, trusted, _trust_anchors(leaf, chain, trusted))

    def to_data(self) -> dict[str, str]:
        """Return the material as the data of a Secret."""
        found = {CERTIFICATE_KEY: self.certificate, PRIVATE_KEY: self.key, CA_KEY: self.bundle}
        return {key: base64.b64encode(value).decode() for key, value in found.items()}


def key_material_from_secret_data(data: Mapping[str, str]) -> TlsKeyMaterial:
    """Return the material in the data of a Secret.

    Raises:
        TlsFileError: a key is missing or damaged, or the private key belongs to another certificate.
    """
    certificate, key, ca = (decode_secret_value(data, name) for name in (CERTIFICATE_KEY, PRIVATE_KEY, CA_KEY))
    leaf, *chain = parse_certificates(certificate, Path(CERTIFICATE_KEY))
    authorities = read_authorities(ca)
    return TlsKeyMaterial(
        certificate=encode_certificates([leaf, *chain]),
        key=check_key_matches_certificate(key, leaf, Path(PRIVATE_KEY)),
        leaf=certificate_id(leaf),
        authorities=authorities,
        anchors=_trust_anchors(leaf, chain, authorities),
    )


def read_authorities(pem: bytes) -> frozenset[Ca]:
    """Return the CAs of a bundle.

    Raises:
        TlsFileError: the bundle is damaged.
    """
    return frozenset(_ca(each) for each in parse_certificates(pem, Path(CA_KEY)))


def decode_secret_value(data: Mapping[str, str], key: str) -> bytes:
    """Return a value of a Secret.

    Raises:
        TlsFileError: the Secret lacks the key, or its value is not base64.
    """
    try:
        value = base64.b64decode(data.get(key, ""))
    except binascii.Error as error:
        raise TlsFileError(f"{key}: is not valid base64") from error
    if not value:
        raise TlsFileError(f"{key}: is missing")
    return value


def certificate_id(certificate: x509.Certificate) -> CertificateId:
    """Return the identifier of a certificate.

    Raises:
        TlsFileError: the certificate is damaged.
    """
    facts = read_certificate_info(certificate, Path(CERTIFICATE_KEY))
    return CertificateId(facts.serial, int(facts.not_after_s))


def _ca(certificate: x509.Certificate) -> Ca:
    return Ca(certificate_id(certificate), encode_certificates([certificate]))


def _trust_anchors(leaf: x509.Certificate, chain: list[x509.Certificate], authorities: frozenset[Ca]) -> frozenset[Ca]:
    """Return the CAs that the leaf chains to, directly or through its intermediates."""
    reached, rest = [leaf], list(chain)
    for below in reached:  # the loop appends to it
        above = [each for each in rest if is_signed_by(below, each)]
        reached += above
        rest = [each for each in rest if each not in above]
    return frozenset(ca for ca in authorities if any(_is_issued_by(below, ca) for below in reached))


def _is_issued_by(below: x509.Certificate, ca: Ca) -> bool:
    certificate = x509.load_pem_x509_certificate(ca.pem)
    return below == certificate or is_signed_by(below, certificate)
