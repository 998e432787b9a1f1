"""Reads the identity from a client certificate that the TLS handshake has verified."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm

from sybline.auth.claims import LoginRejectedError, check_identity_name
from sybline.conventions.identities import CERTIFICATES
from sybline.state_machine.commands import ClientIdentity, VerifiedLogin
from sybline.tls.files import Pem
from sybline.tls.signing import read_subject_alt_names
from sybline.util.text import quote_for_log

_OPENSSL_NAMES: Final = {x509.NameOID.EMAIL_ADDRESS: "emailAddress", x509.NameOID.SERIAL_NUMBER: "serialNumber"}
_ALTERNATIVE_NAMES: Final[dict[str, Any]] = {
    "dns": x509.DNSName,
    "email": x509.RFC822Name,
    "uri": x509.UniformResourceIdentifier,
}


@dataclass(frozen=True, slots=True)
class CertificateReader:
    """Extracts login identities from client certificates, using the field that `tls.client_login` selects."""

    name_from: str
    peer_identities: Sequence[str]
    own_files: Callable[[], Sequence[Pem]]  # Returns the current ones of this member.

    def read(self, pem: bytes) -> VerifiedLogin:
        """Extract the login identity from a client certificate, or raise LoginRejectedError."""
        try:
            certificate = x509.load_pem_x509_certificate(pem)
            names, uris = _list_names(certificate, self.name_from), _list_names(certificate, "uri")
        except (ValueError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType) as error:
            raise LoginRejectedError(f"the certificate cannot be parsed: {error}") from error
        if not names:
            raise LoginRejectedError(f"the certificate has no {self.name_from}")
        if (
            self.name_from == "common_name" and len({*names}) > 1
        ):  # Any one of them may be a container's, such as Users.
            advice = "set tls.client_login to distinguished_name"
            raise LoginRejectedError(f"the certificate has several common names, {quote_for_log(names)}; {advice}")
        files = self.own_files()
        signers = [ca for each in files if each.login for ca in x509.load_pem_x509_certificates(each.login)]
        if signers and not any(_is_signed_by(certificate, each) for each in signers):
            raise LoginRejectedError(
                f"no CA in tls.login_ca_file has signed the certificate of {quote_for_log(names[0])}"
            )
        # A member's certificate for clients need not have the URI of members.
        own = (_list_names(x509.load_pem_x509_certificate(each.certificate), self.name_from) for each in files)
        if any(uri in self.peer_identities or uri.startswith("sybline:") for uri in uris) or any(
            names[0] in each for each in own
        ):
            raise LoginRejectedError(f"the certificate of {names[0]!a} belongs to a member, not a client")
        check_identity_name(names[0], self.name_from)
        return VerifiedLogin(
            ClientIdentity(CERTIFICATES, names[0]), int(certificate.not_valid_after_utc.timestamp() * 1000)
        )


def _is_signed_by(certificate: x509.Certificate, authority: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(authority)
    except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
        return False
    return True


def _list_names(certificate: x509.Certificate, kind: str) -> list[str]:
    if kind == "distinguished_name":
        return [certificate.subject.rfc4514_string(_OPENSSL_NAMES)]
    if kind == "common_name":
        return [str(each.value) for each in certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)]
    names = read_subject_alt_names(certificate)
    return [] if names is None else list(map(str, names.get_values_for_type(_ALTERNATIVE_NAMES[kind])))
