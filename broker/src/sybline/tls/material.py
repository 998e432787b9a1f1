"""Builds TLS contexts from a certificate, its key and the trusted CAs (the "material"), and tests them.

The test is a full handshake in memory, so this module rejects what other members would reject: a foreign CA, a wrong
key usage, or an incomplete chain. A context never changes after it is built.
"""

import os
import ssl
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Final, Literal

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from sybline.tls.certificates import (
    CertificateInfo,
    check_can_sign,
    check_key_matches_certificate,
    check_validity,
    encode_certificates,
    parse_certificates,
    parse_key,
    read_certificate_info,
)
from sybline.tls.files import ErrorCollector, Pem, TlsFileError, TlsFiles

HANDSHAKE_ROUNDS_MAX: Final = 8  # flights of messages; TLS 1.3 needs two


@dataclass(frozen=True, slots=True)
class TlsRequirements:
    """The TLS requirements of one kind of connection: from clients, or between members."""

    name: Literal["clients", "peers"]  # in logs and metrics
    minimum: ssl.TLSVersion
    verify: ssl.VerifyMode  # How a listener verifies the other side.
    identities: tuple[str, ...] = ()  # The certificate must carry one of these URIs, if any are given.


@dataclass(frozen=True, slots=True)
class Material:
    """One certificate with its key and the CAs it trusts, ready for use."""

    pem: Pem  # what was parsed, encoded again; for gRPC, which builds its own contexts
    listening: ssl.SSLContext
    dialling: ssl.SSLContext
    certificate: CertificateInfo
    trusted: tuple[CertificateInfo, ...]


def build_material(files: TlsFiles, pem: Pem, usage: TlsRequirements, *, now_s: float) -> Material:
    """Validate the PEM contents and build their TLS contexts. `files` only supplies the paths for error messages.

    Raises:
        TlsFileError: the content cannot be used; the texts name each file and the reason.
    """
    refusals = ErrorCollector()
    with refusals:
        chain = parse_certificates(pem.certificate, files.certificate)
    with refusals:
        parse_key(pem.key, files.key)
    with refusals:
        own = parse_certificates(pem.ca, files.ca)
    with refusals:
        trusted = parse_certificates(pem.trusted, files.trusted)
    with refusals:
        login = () if files.login is None else parse_certificates(pem.login, files.login)
    refusals.raise_if_any()
    accepted = (*trusted, *login)
    leaf = chain[0]
    info = read_certificate_info(leaf, files.certificate)
    with refusals:
        check_validity(info, now_s, files.certificate)
    with refusals:
        if usage.name == "clients":  # gRPC serves them; members talk to each other through OpenSSL
            check_can_sign(leaf, files.certificate)
    with refusals:
        key = check_key_matches_certificate(pem.key, leaf, files.key)
    with refusals:
        _check_identity(info, files, usage)
    refusals.raise_if_any()
    parsed = Pem(encode_certificates(chain), key, *map(encode_certificates, (own, accepted, login)))
    try:
        listening = _server_context(parsed, accepted, usage)
        dialling = _client_context(parsed, trusted, usage)
    except (ssl.SSLError, OSError) as error:
        raise TlsFileError(f"{files.certificate}: cannot be loaded: {_describe_ssl_error(error)}") from error
    try:
        _test_handshake(parsed, own, usage)
    except (ssl.SSLError, OSError) as error:
        raise TlsFileError(
            f"{files.certificate}: failed verification against the CA in {files.ca}: {_describe_ssl_error(error)}"
        ) from error
    return Material(
        parsed, listening, dialling, info, tuple(read_certificate_info(each, files.trusted) for each in accepted)
    )


def _check_identity(info: CertificateInfo, files: TlsFiles, usage: TlsRequirements) -> None:
    if usage.identities and not set(usage.identities) & set(info.uris):
        raise TlsFileError(
            f"{files.certificate}: a member certificate needs the subject alternative name URI:{usage.identities[0]}; "
            "this one has " + (", ".join(info.uris) or "no URI")
        )


# --- contexts ---
def build_listening_context(pem: Pem, usage: TlsRequirements) -> ssl.SSLContext:
    """Build a separate server context from already validated PEM, for a listener that needs its own options."""
    return _server_context(pem, x509.load_pem_x509_certificates(pem.trusted), usage)


def _server_context(pem: Pem, trusted: Sequence[x509.Certificate], usage: TlsRequirements) -> ssl.SSLContext:
    context = _base_context(ssl.PROTOCOL_TLS_SERVER, pem, trusted, usage)
    context.verify_mode = usage.verify
    # The certificate of a resumed session is not verified again. TLS 1.2 resumes sessions by id within one context.
    context.num_tickets = 0
    context.options |= ssl.OP_NO_TICKET
    return context


def _client_context(pem: Pem, trusted: Sequence[x509.Certificate], usage: TlsRequirements) -> ssl.SSLContext:
    context = _base_context(ssl.PROTOCOL_TLS_CLIENT, pem, trusted, usage)
    context.check_hostname = True
    return context


def _base_context(
    protocol: int, pem: Pem, trusted: Sequence[x509.Certificate], usage: TlsRequirements
) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = usage.minimum
    context.maximum_version = ssl.TLSVersion.TLSv1_3
    context.options |= ssl.OP_NO_COMPRESSION | ssl.OP_NO_RENEGOTIATION
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # an intermediate may be trusted, as in gRPC
    context.load_verify_locations(cadata=b"".join(each.public_bytes(Encoding.DER) for each in trusted))
    load_key_pair(context, pem.certificate, pem.key)
    return context


def load_key_pair(context: ssl.SSLContext, certificate: bytes, key: bytes) -> None:
    """Load a certificate and its unencrypted key, both PEM, into a context.

    Raises:
        ssl.SSLError: OpenSSL rejects the pair.
        OSError: the system is out of memory or file descriptors.
    """
    with _as_file(key + certificate) as path:
        context.load_cert_chain(path)


@contextmanager
def _as_file(content: bytes) -> Iterator[str]:
    """Expose content as a temporary file, because OpenSSL reads keys only from files. On Linux it stays in memory."""
    if hasattr(os, "memfd_create"):
        with os.fdopen(os.memfd_create("tls-pair"), "wb") as file:
            file.write(content)
            file.flush()
            yield f"/proc/self/fd/{file.fileno()}"
    else:
        with tempfile.NamedTemporaryFile(prefix="sybline-tls-") as file:  # only its owner may read it
            file.write(content)
            file.flush()
            yield file.name


# --- test handshake ---
def _test_handshake(pem: Pem, own: Sequence[x509.Certificate], usage: TlsRequirements) -> None:
    """Run an in-memory handshake that uses the material on both sides, as it will be used in production.

    Raises:
        ssl.SSLError: the handshake fails.
    """
    is_mutual = usage.name == "peers"
    strict = replace(usage, verify=ssl.CERT_REQUIRED if is_mutual else ssl.CERT_NONE)
    dialling = _client_context(pem, own, usage)
    dialling.check_hostname = False  # each client checks the name that it dialled
    _run_handshake(_server_context(pem, own, strict), dialling)


def _run_handshake(listening: ssl.SSLContext, dialling: ssl.SSLContext) -> None:
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    waiting = [
        dialling.wrap_bio(to_client, to_server, server_side=False),
        listening.wrap_bio(to_server, to_client, server_side=True),
    ]
    for _ in range(HANDSHAKE_ROUNDS_MAX):
        waiting = [side for side in waiting if not _advance_handshake(side)]
        if not waiting:
            return
    raise ssl.SSLError("the TLS self-test handshake did not complete")


def _advance_handshake(side: ssl.SSLObject) -> bool:
    """Advance one side of the handshake, and return whether it has completed."""
    try:
        side.do_handshake()
    except ssl.SSLWantReadError:
        return False
    return True


def _describe_ssl_error(error: OSError) -> str:
    """Return OpenSSL's reason in words, without its file and line."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return error.verify_message
    if isinstance(error, ssl.SSLError) and error.reason:
        return error.reason.lower().replace("_", " ")
    return error.strerror or str(error)
