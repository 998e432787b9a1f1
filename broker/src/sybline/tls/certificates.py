"""Parses, validates and re-encodes PEM certificates and keys. Each error is one line that names the file.

TLS libraries differ in what they accept as PEM: a byte order mark or an indented line breaks some of them. So no
library gets the bytes of a file, only the normalised form that `encode_certificates` and `encode_key` write. Only this
module handles the parser's exceptions.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import PublicKeyAlgorithmOID

from sybline.tls.files import TlsFileError

_CURVES: Final = (ec.SECP256R1, ec.SECP384R1, ec.SECP521R1)
_RSA_BITS_MIN: Final = 2048
_BEGIN, _END = b"-----BEGIN ", b"-----END "
_PARSE_ERRORS: Final = (
    ValueError,
    TypeError,
    UnsupportedAlgorithm,
    x509.InvalidVersion,
    x509.DuplicateExtension,
    x509.UnsupportedGeneralNameType,
)


@dataclass(frozen=True, slots=True)
class CertificateInfo:
    """The certificate fields that logs, metrics and checks use."""

    serial: str  # hexadecimal, as `openssl x509 -serial` shows it
    subject: str
    not_before_s: float  # seconds since 1970
    not_after_s: float
    uris: tuple[str, ...]  # of its subject alternative names


def parse_certificates(pem: bytes, path: Path) -> tuple[x509.Certificate, ...]:
    """Return the certificates of a file, at least one.

    Raises:
        TlsFileError: the file holds none, or one of them is damaged or cut off.
    """
    try:
        found = tuple(x509.load_pem_x509_certificates(pem))
    except _PARSE_ERRORS as error:
        raise TlsFileError(f"{path}: does not hold PEM certificates") from error
    if pem.count(_BEGIN) != pem.count(_END):  # the parser skips a block without an end
        raise TlsFileError(f"{path}: is truncated: a PEM block in it has no END line")
    return found


def encode_certificates(certificates: Iterable[x509.Certificate]) -> bytes:
    """Return certificates as PEM that every TLS library reads."""
    return b"".join(each.public_bytes(serialization.Encoding.PEM) for each in certificates)


def read_certificate_info(certificate: x509.Certificate, path: Path) -> CertificateInfo:
    """Return the fields of a certificate.

    Raises:
        TlsFileError: a field cannot be parsed.
    """
    try:
        return CertificateInfo(
            serial=_show_serial(certificate.serial_number),
            subject=certificate.subject.rfc4514_string(),
            not_before_s=certificate.not_valid_before_utc.timestamp(),
            not_after_s=certificate.not_valid_after_utc.timestamp(),
            uris=_read_uris(certificate),
        )
    except _PARSE_ERRORS as error:
        raise TlsFileError(f"{path}: a certificate in it is damaged") from error


def check_validity(info: CertificateInfo, now_s: float, path: Path) -> None:
    """Check that a certificate is already valid and has not expired.

    Raises:
        TlsFileError: the certificate is not valid at `now_s`.
    """
    if now_s < info.not_before_s:
        raise TlsFileError(f"{path}: the certificate is not valid before {_format_time(info.not_before_s)}")
    if now_s > info.not_after_s:
        raise TlsFileError(f"{path}: the certificate expired on {_format_time(info.not_after_s)}")


def check_can_sign(certificate: x509.Certificate, path: Path) -> None:
    """Check that gRPC can sign with a certificate's key. gRPC supports fewer kinds of key than OpenSSL.

    Raises:
        TlsFileError: gRPC cannot use the key.
    """
    key = certificate.public_key()
    if isinstance(key, ec.EllipticCurvePublicKey) and isinstance(key.curve, ec.SECP521R1):
        raise TlsFileError(f"{path}: the certificate has a P-521 key, which gRPC cannot use")
    usage = _find_extension(certificate, x509.KeyUsage, path)
    if usage is not None and not usage.digital_signature:
        raise TlsFileError(f"{path}: the certificate's key usage lacks digital signature")


def check_is_ca(certificate: x509.Certificate, path: Path) -> None:
    """Check that a certificate may sign others (RFC 5280, 4.2.1.3 and 4.2.1.9), or no client would accept them.

    Raises:
        TlsFileError: it is not a CA certificate.
    """
    if certificate.version is x509.Version.v1 and certificate.issuer == certificate.subject:
        return  # such old roots have no extensions, and OpenSSL accepts them
    constraints = _find_extension(certificate, x509.BasicConstraints, path)
    usage = _find_extension(certificate, x509.KeyUsage, path)
    if constraints is None or not constraints.ca or (usage is not None and not usage.key_cert_sign):
        raise TlsFileError(f"{path}: the certificate is not a CA certificate, so it may not sign others")


def _find_extension[Extension: x509.ExtensionType](
    certificate: x509.Certificate, kind: type[Extension], path: Path
) -> Extension | None:
    try:
        return certificate.extensions.get_extension_for_class(kind).value
    except x509.ExtensionNotFound:
        return None
    except _PARSE_ERRORS as error:
        raise TlsFileError(f"{path}: a certificate in it is damaged") from error


def parse_key(pem: bytes, path: Path) -> ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey:
    """Return a private key that every listener can use.

    Raises:
        TlsFileError: the file holds no key, or the key is encrypted, or of a kind that a listener cannot use.
    """
    try:
        key = serialization.load_pem_private_key(pem, password=None)
    except TypeError as error:
        raise TlsFileError(f"{path}: the key is encrypted; an unencrypted one is needed") from error
    except _PARSE_ERRORS as error:
        raise TlsFileError(f"{path}: does not hold a PEM private key") from error
    if isinstance(key, ec.EllipticCurvePrivateKey) and isinstance(key.curve, _CURVES):
        return key
    if isinstance(key, rsa.RSAPrivateKey) and key.key_size >= _RSA_BITS_MIN:
        return key
    raise TlsFileError(
        f"{path}: unsupported key type or size; use P-256, P-384, P-521, or RSA of at least {_RSA_BITS_MIN} bits"
    )


def check_key_matches_certificate(pem: bytes, certificate: x509.Certificate, path: Path) -> bytes:
    """Check that a private key matches a certificate, and return the key as normalised PKCS #8 PEM.

    Raises:
        TlsFileError: the key belongs to another certificate, or cannot be used.
    """
    key = parse_key(pem, path)
    if certificate.public_key_algorithm_oid == PublicKeyAlgorithmOID.RSASSA_PSS:  # it is parsed as a usual RSA key
        raise TlsFileError(f"{path}: RSA-PSS keys are not supported; use a standard RSA (rsaEncryption) key")
    try:
        belongs = key.public_key() == certificate.public_key()
    except _PARSE_ERRORS:
        belongs = False
    if not belongs:
        raise TlsFileError(f"{path}: the private key does not match the certificate")
    return encode_key(key)


def encode_key(key: ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey) -> bytes:
    """Return a key as PKCS #8 in PEM, which every TLS library reads."""
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def _read_uris(certificate: x509.Certificate) -> tuple[str, ...]:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return ()
    return tuple(names.get_values_for_type(x509.UniformResourceIdentifier))


def _show_serial(number: int) -> str:
    digits = f"{number:X}"
    return digits.zfill(len(digits) + len(digits) % 2)


def _format_time(seconds: float) -> str:
    return datetime.fromtimestamp(seconds, UTC).isoformat(timespec="seconds")
