"""Writes a CA and certificates for local use, for `sybline tls init` and `sybline dev --tls`.

Existing keys are kept. A certificate is reissued for the same key if it expires soon, has other names than the plan, or
has another issuer. So a second run changes nothing, and a run some months later renews the certificates, which running
members then reload.
"""

import os
import secrets
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from sybline.clock import Clock
from sybline.tls.certificates import encode_key, parse_certificates, parse_key
from sybline.tls.files import CA_NAME, CERTIFICATE_NAME, KEY_NAME, TlsFileError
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

CA_KEY_NAME: Final = "ca-key.pem"
CLIENT_DIRECTORY: Final = "client"
_CA_DAYS: Final = 3650
_RENEW_BEFORE: Final = timedelta(days=30)
_KEY_MODE: Final = 0o600
_CERTIFICATE_MODE: Final = 0o644
_TEMPORARY_BYTES: Final = 8


@dataclass(frozen=True, slots=True)
class CertificateSetSpec:
    """The certificates to issue into a directory: for the CA, the members and a client."""

    directory: Path
    members: int
    hosts: Sequence[str]  # names and addresses in every member's certificate
    identity: str  # The URI SAN that identifies a member certificate.
    days: int  # The lifetime of member and client certificates.

    def member_directory(self, member: int) -> Path:
        """Return the directory of a member's files, for its setting `tls.directory`."""
        return self.directory / f"member-{member}"


class Issuer:
    """Writes missing or outdated keys and certificates. `written` and `kept` list the changed and reused paths."""

    def __init__(self, clock: Clock, *, force: bool = False) -> None:
        """`clock` sets the start of validity. `force` replaces everything, including keys."""
        self._now = datetime.fromtimestamp(clock.wall_ms() / 1000, UTC)
        self._force = force
        self.written: list[Path] = []
        self.kept: list[Path] = []

    def issue(self, plan: CertificateSetSpec) -> None:
        """Write the plan's files that are missing or outdated.

        Raises:
            TlsFileError: an existing key or certificate file is invalid, or the CA exists without its key.
            OSError: a file cannot be written.
        """
        self._check_ca_key(plan.directory)
        ca_key = self._load_or_create_key(plan.directory / CA_KEY_NAME)
        authority = Authority(self._issue_ca(plan.directory / CA_NAME, ca_key), ca_key)
        ends = self._now + timedelta(days=plan.days)
        names = build_subject_alt_names(plan.hosts, plan.identity)
        for member in range(1, plan.members + 1):
            wanted = LeafCertificateSpec(f"Sybline member {member}", names, ends, is_server=True)
            self._issue_key_and_certificate(plan.member_directory(member), wanted, authority)
        client = LeafCertificateSpec("Sybline client", None, ends, is_server=False)
        self._issue_key_and_certificate(plan.directory / CLIENT_DIRECTORY, client, authority)

    def _check_ca_key(self, directory: Path) -> None:
        """Fail instead of replacing a CA whose key is missing, because the key may be kept elsewhere."""
        key, certificate = directory / CA_KEY_NAME, directory / CA_NAME
        if not self._force and certificate.exists() and not key.exists():
            raise TlsFileError(
                f"{key}: missing, but {certificate} exists: restore the key, "
                "or replace everything with `sybline tls init --force`"
            )

    def _issue_key_and_certificate(self, directory: Path, wanted: LeafCertificateSpec, authority: Authority) -> None:
        key = self._load_or_create_key(directory / KEY_NAME)
        path = directory / CERTIFICATE_NAME
        found, ca = self._read_existing_certificate(path), authority.certificate
        if found is not None and self._is_reusable(found, key, ca, wanted.names):
            self.kept.append(path)
        else:
            signed = sign_leaf(key, wanted, authority, now=self._now)
            self._write_if_changed(path, signed.public_bytes(serialization.Encoding.PEM), _CERTIFICATE_MODE)
        self._write_if_changed(directory / CA_NAME, ca.public_bytes(serialization.Encoding.PEM), _CERTIFICATE_MODE)

    def _load_or_create_key(self, path: Path) -> ec.EllipticCurvePrivateKey:
        if not self._force and path.exists():
            found = parse_key(path.read_bytes(), path)
            if not isinstance(found, ec.EllipticCurvePrivateKey):
                raise TlsFileError(f"{path}: not an elliptic-curve key, so `sybline tls init` did not generate it")
            self.kept.append(path)
            return found
        key = make_key()
        self._write_if_changed(path, encode_key(key), _KEY_MODE)
        return key

    def _issue_ca(self, path: Path, key: ec.EllipticCurvePrivateKey) -> x509.Certificate:
        found = self._read_existing_certificate(path)
        if found is not None and self._is_reusable(found, key, found, None):
            self.kept.append(path)
            return found
        name = found.subject if found else new_ca_name()
        made = sign_ca(key, name, now=self._now, ends=self._now + timedelta(days=_CA_DAYS))
        self._write_if_changed(path, made.public_bytes(serialization.Encoding.PEM), _CERTIFICATE_MODE)
        return made

    def _read_existing_certificate(self, path: Path) -> x509.Certificate | None:
        if self._force or not path.exists():
            return None
        return parse_certificates(path.read_bytes(), path)[0]

    def _is_reusable(
        self,
        found: x509.Certificate,
        key: ec.EllipticCurvePrivateKey,
        ca: x509.Certificate,
        names: x509.SubjectAlternativeName | None,
    ) -> bool:
        return (
            found.public_key() == key.public_key()
            and found.not_valid_after_utc - self._now > _RENEW_BEFORE
            and found.not_valid_before_utc <= self._now
            and read_subject_alt_names(found) == names
            and is_signed_by(found, ca)
        )

    def _write_if_changed(self, path: Path, content: bytes, mode: int) -> None:
        """Write a file atomically, unless it already has this content."""
        if path.exists() and path.read_bytes() == content:
            return
        path.parent.mkdir(parents=True, exist_ok=True)
        aside = path.with_name(f".{path.name}.{secrets.token_hex(_TEMPORARY_BYTES)}")
        descriptor = os.open(aside, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
        with os.fdopen(descriptor, "wb") as file:
            file.write(content)
            file.flush()
            os.fsync(descriptor)
        aside.replace(path)
        self.written.append(path)
