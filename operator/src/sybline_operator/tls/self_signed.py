"""Creates and renews the operator's self-signed CA and member certificates. Pure, except that keys are random.

The CA is rotated if the next certificate would outlive it, or on the user's request. Unless it has expired, this waits
for any rotation in progress to finish.
"""

import base64
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding

from sybline.tls.certificates import (
    check_is_ca,
    check_key_matches_certificate,
    encode_key,
    parse_certificates,
    parse_key,
)
from sybline.tls.files import TlsFileError
from sybline.tls.signing import (
    Authority,
    LeafCertificateSpec,
    build_subject_alt_names,
    is_signed_by,
    make_key,
    new_ca_name,
    read_subject_alt_names,
    sign_ca,
    sign_leaf,
)
from sybline_operator.tls.material import (
    CA_KEY,
    CERTIFICATE_KEY,
    PRIVATE_KEY,
    TlsKeyMaterial,
    decode_secret_value,
    key_material_from_secret_data,
)


@dataclass(frozen=True, slots=True)
class CertificateParameters:
    """The certificate parameters from the spec."""

    subject: str
    hosts: Sequence[str]
    identity: str  # the URI that makes a certificate a member's
    duration: timedelta
    renew_before: timedelta
    ca_duration: timedelta


def ca_from_secret_data(data: Mapping[str, str]) -> Authority:
    """Return the CA in the data of a Secret.

    Raises:
        TlsFileError: the CA is malformed, or its key is not an elliptic-curve key.
    """
    pem = decode_secret_value(data, PRIVATE_KEY)
    certificate, *_ = parse_certificates(decode_secret_value(data, CERTIFICATE_KEY), Path(CERTIFICATE_KEY))
    check_is_ca(certificate, Path(CERTIFICATE_KEY))
    check_key_matches_certificate(pem, certificate, Path(PRIVATE_KEY))
    key = parse_key(pem, Path(PRIVATE_KEY))
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise TlsFileError(f"{PRIVATE_KEY}: the CA key must be an elliptic-curve key")
    return Authority(certificate, key)


def generate_ca(terms: CertificateParameters, now: datetime) -> Authority:
    """Return a new CA."""
    key = make_key()
    return Authority(sign_ca(key, new_ca_name(), now=now, ends=now + terms.ca_duration), key)


def ca_to_secret_data(authority: Authority) -> dict[str, str]:
    """Return a CA as the data of a Secret."""
    found = {CERTIFICATE_KEY: authority.certificate.public_bytes(Encoding.PEM), PRIVATE_KEY: encode_key(authority.key)}
    return {key: base64.b64encode(value).decode() for key, value in found.items()}


def issue_member_certificate(authority: Authority, terms: CertificateParameters, now: datetime) -> TlsKeyMaterial:
    """Generate a private key and a member certificate signed by the CA."""
    key = make_key()
    plan = LeafCertificateSpec(
        terms.subject, build_subject_alt_names(terms.hosts, terms.identity), now + terms.duration, is_server=True
    )
    leaf = sign_leaf(key, plan, authority, now=now)
    found = {
        CERTIFICATE_KEY: leaf.public_bytes(Encoding.PEM),
        PRIVATE_KEY: encode_key(key),
        CA_KEY: authority.certificate.public_bytes(Encoding.PEM),
    }
    return key_material_from_secret_data({k: base64.b64encode(value).decode() for k, value in found.items()})


@dataclass(frozen=True, slots=True)
class DueRenewals:
    """Whether the CA and the certificate are due for renewal."""

    authority: bool
    leaf: bool


def find_due_renewals(
    authority: Authority,
    issued: TlsKeyMaterial | None,
    terms: CertificateParameters,
    now: datetime,
    *,
    may_rotate: bool,
    is_asked: bool,
) -> DueRenewals:
    """Return the parts that are due for renewal. A new CA always needs a new certificate.

    `may_rotate` means that no rotation is in progress, and `is_asked` that the user has requested a new CA.
    """
    ca_ends = authority.certificate.not_valid_after_utc
    leaf = None if issued is None else _leaf(issued)
    fits = leaf is not None and _matches_spec(leaf, authority, terms)
    left = leaf.not_valid_after_utc - now if leaf is not None else timedelta()
    is_ending = left <= terms.renew_before
    is_long = left > terms.duration  # the spec was changed to a shorter time
    if now >= ca_ends:
        return DueRenewals(authority=True, leaf=True)
    if may_rotate and (is_asked or ((is_ending or not fits) and ca_ends < now + terms.duration)):
        return DueRenewals(authority=True, leaf=True)
    lasts_longer = min(now + terms.duration, ca_ends) - now > left  # otherwise a new certificate would not help
    return DueRenewals(authority=False, leaf=not fits or is_long or (is_ending and lasts_longer))


def _matches_spec(leaf: x509.Certificate, authority: Authority, terms: CertificateParameters) -> bool:
    """Return whether a certificate comes from this CA and has the names that the spec asks for."""
    return is_signed_by(leaf, authority.certificate) and read_subject_alt_names(leaf) == build_subject_alt_names(
        terms.hosts, terms.identity
    )


def _leaf(material: TlsKeyMaterial) -> x509.Certificate:
    return parse_certificates(material.certificate, Path(CERTIFICATE_KEY))[0]
