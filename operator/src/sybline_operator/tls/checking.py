"""Validates certificates and keys by the broker's own rules, before any member gets them.

A running member would ignore an unusable certificate and keep its old one, but a restarted member has no such fallback
and would fail to start.
"""

from collections.abc import Sequence
from ipaddress import ip_address
from pathlib import Path
from ssl import CERT_REQUIRED, TLSVersion
from typing import Final

from cryptography import x509

from sybline.tls.certificates import check_can_sign, parse_certificates
from sybline.tls.files import Pem, TlsFileError, TlsFiles
from sybline.tls.material import TlsRequirements, build_material
from sybline.tls.signing import read_subject_alt_names
from sybline_operator.tls.material import CA_KEY, CERTIFICATE_KEY, PRIVATE_KEY, TlsKeyMaterial

# The CAs of one source. After a change of the source, members trust the CAs of both sources for a while.
SOURCE_AUTHORITIES_MAX: Final = 8
# Error messages name the keys in the Secret.
_NAMES: Final = TlsFiles(
    certificate=Path(CERTIFICATE_KEY), key=Path(PRIVATE_KEY), ca=Path(CA_KEY), trusted=Path(CA_KEY)
)


def check_usable(material: TlsKeyMaterial, *, identity: str, hosts: Sequence[str], now_s: float) -> None:
    """Check that members can use the certificate, key and CAs, and that the certificate covers all `hosts`.

    Raises:
        TlsFileError: the text names the key in the Secret and the reason.
    """
    if len(material.authorities) > SOURCE_AUTHORITIES_MAX:
        raise TlsFileError(
            f"{CA_KEY}: it has {len(material.authorities)} CAs, but may have {SOURCE_AUTHORITIES_MAX} at most; keep "
            "only those in the certificate's chain"
        )
    usage = TlsRequirements("peers", TLSVersion.TLSv1_3, CERT_REQUIRED, (identity,))
    pem = Pem(material.certificate, material.key, material.bundle, material.bundle)
    build_material(_NAMES, pem, usage, now_s=now_s)
    if not material.anchors:
        raise TlsFileError(f"{CERTIFICATE_KEY}: was not issued by any of the CAs in {CA_KEY}")
    leaf, *_ = parse_certificates(material.certificate, Path(CERTIFICATE_KEY))
    check_can_sign(leaf, Path(CERTIFICATE_KEY))  # gRPC serves the same certificate to clients
    lacking = [host for host in hosts if not is_valid_for_host(leaf, host)]
    if lacking:
        raise TlsFileError(f"{CERTIFICATE_KEY}: lacks the subject alternative names {', '.join(lacking)}")


def is_valid_for_host(certificate: x509.Certificate, host: str) -> bool:
    """Return whether a certificate is valid for a host name or an address. A wildcard stands for one label."""
    names = read_subject_alt_names(certificate)
    if names is None:
        return False
    try:
        return ip_address(host) in names.get_values_for_type(x509.IPAddress)
    except ValueError:
        first, _, rest = host.lower().partition(".")
        found = {name.lower() for name in names.get_values_for_type(x509.DNSName)}
        return host.lower() in found or (bool(first and rest) and f"*.{rest}" in found)
