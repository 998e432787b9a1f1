"""Signs certificates of CAs, members and clients. Pure, except that keys and serial numbers are random.

The callers decide when a certificate is made, and where it is kept: `issuing` in files, the operator in Secrets.
"""

import secrets
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from ipaddress import ip_address
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

_CLOCK_SKEW: Final = timedelta(minutes=5)  # Backdating lets clients with a slow clock accept new certificates.


@dataclass(frozen=True, slots=True)
class Authority:
    """A CA with its private key."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey


@dataclass(frozen=True, slots=True)
class LeafCertificateSpec:
    """The content of a certificate that is to be signed."""

    common_name: str
    names: x509.SubjectAlternativeName | None
    ends: datetime  # The expiry, capped at that of the CA.
    is_server: bool


def make_key() -> ec.EllipticCurvePrivateKey:
    """Return a new P-256 key, which has the cheapest handshake."""
    return ec.generate_private_key(ec.SECP256R1())


def new_ca_name() -> x509.Name:
    """Return a unique CA subject name. Some clients look up CAs by name, and two are trusted during a rotation."""
    return _x509_name(f"Sybline CA {secrets.token_hex(4)}")


def sign_ca(key: ec.EllipticCurvePrivateKey, name: x509.Name, *, now: datetime, ends: datetime) -> x509.Certificate:
    """Return a self-signed CA certificate that may sign leaf certificates, but no intermediate CAs."""
    builder = (
        _certificate_builder(name, now, ends)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage(is_ca=True), critical=True)
    )
    return _sign(builder, key.public_key(), name, key)


def sign_leaf(
    key: ec.EllipticCurvePrivateKey, plan: LeafCertificateSpec, authority: Authority, *, now: datetime
) -> x509.Certificate:
    """Return a server or client certificate for `key`, signed by `authority`."""
    purposes = [ExtendedKeyUsageOID.CLIENT_AUTH]  # a member is also a client, of other members
    if plan.is_server:
        purposes.append(ExtendedKeyUsageOID.SERVER_AUTH)
    ends = min(plan.ends, authority.certificate.not_valid_after_utc)
    builder = (
        _certificate_builder(_x509_name(plan.common_name), now, ends)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(is_ca=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(purposes), critical=False)
    )
    if plan.names is not None:
        builder = builder.add_extension(plan.names, critical=False)
    return _sign(builder, key.public_key(), authority.certificate.subject, authority.key)


def build_subject_alt_names(hosts: Iterable[str], uri: str) -> x509.SubjectAlternativeName:
    """Return the SANs of a member certificate: host names, IP addresses and the peer identity URI."""
    return x509.SubjectAlternativeName([*map(_san_entry, hosts), x509.UniformResourceIdentifier(uri)])


def read_subject_alt_names(certificate: x509.Certificate) -> x509.SubjectAlternativeName | None:
    """Return the alternative names in a certificate, or None if it has none."""
    try:
        return certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return None


def is_signed_by(certificate: x509.Certificate, ca: x509.Certificate) -> bool:
    """Return whether this CA signed the certificate."""
    try:
        certificate.verify_directly_issued_by(ca)
    except InvalidSignature, ValueError, TypeError:
        return False
    return True


def _certificate_builder(name: x509.Name, now: datetime, ends: datetime) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(name)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _CLOCK_SKEW)
        .not_valid_after(ends)
    )


def _sign(
    builder: x509.CertificateBuilder,
    key: ec.EllipticCurvePublicKey,
    issuer: x509.Name,
    issuer_key: ec.EllipticCurvePrivateKey,
) -> x509.Certificate:
    return (
        builder.issuer_name(issuer)
        .public_key(key)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key()), critical=False)
        .sign(issuer_key, hashes.SHA256())
    )


def _key_usage(*, is_ca: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not is_ca,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _x509_name(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _san_entry(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(host))
    except ValueError:
        return x509.DNSName(host)
