"""The connection parameters of a cluster: member addresses, credentials and certificates.

This module does not import gRPC, so that commands can parse their arguments without it.
"""

import os
from dataclasses import dataclass, field, replace
from hashlib import sha256
from pathlib import Path
from typing import Final

from sybline import limits
from sybline.conventions.identities import is_jwt
from sybline.util.text import trim

CONNECT_S: Final = 5.0  # The default connect timeout.


@dataclass(frozen=True, slots=True)
class Certificates:
    """The contents of PEM files: the trusted CAs, and the client certificate and key (empty without one)."""

    ca: bytes
    cert: bytes = b""
    key: bytes = field(default=b"", repr=False)
    server_name: str = ""  # The name to expect in the member's certificate. Default: the host that is called.
    # Where they were read, and a digest of what the files had then.
    ca_file: Path | None = field(default=None, compare=False)
    pair: tuple[Path, Path] | None = field(default=None, compare=False)
    digest: bytes = field(default=b"", compare=False, repr=False)

    def reload_from_files(self) -> "Certificates":
        """Reload the certificates from their files.

        Raises:
            TlsFileError: a file cannot be used, for instance because the key was rotated before its certificate.
        """
        from sybline.tls.files import read_file

        ca = self.ca if self.ca_file is None else read_file(self.ca_file)
        if _digest(ca, *map(read_file, self.pair or ())) == self.digest:
            return self
        read = parse_client_certificates(ca, self.ca_file or Path("CA"), self.pair, server_name=self.server_name)
        return replace(read, ca_file=self.ca_file)


def _digest(*contents: bytes) -> bytes:
    return sha256(b"\0".join(contents)).digest()


@dataclass(frozen=True, slots=True)
class Access:
    """Member addresses and credentials: a password, which opens a session, or the token of an existing session."""

    addresses: tuple[str, ...]  # "host:port"
    user: str
    password: str = field(repr=False)
    token: str = field(default="", repr=False)
    tls: Certificates | None = None  # None means plaintext.
    # Tried second, in case surrounding whitespace is part of the password.
    untrimmed_password: str = field(default="", repr=False)
    connect_s: float = CONNECT_S
    uses_proxy: bool = False  # Honour variables such as http_proxy, except for loopback addresses.
    is_for_administration: bool = False  # Keep the session in the Raft log, so that it needs no Redis.
    is_kept: bool = False  # The token is saved for later commands, so each command renews it.
    if_session_ended: str = "the session of this token has ended: log in again"  # The error to show then.
    vhost: str = ""  # Empty for the default virtual host.
    token_file: Path | None = None  # It has a JWT that stands for the password, and is read again when it changes.
    is_certificate_login: bool = False  # The client certificate stands for the password.

    def __post_init__(self) -> None:
        # gRPC rejects oversized metadata like an overloaded server, so such a call would be retried until its timeout.
        if not isinstance(self.vhost, str):
            raise TypeError(f"vhost must be a string, not {type(self.vhost).__name__}")
        if (size := len(self.vhost.encode())) > limits.VHOST_NAME_BYTES_MAX:
            raise ValueError(f"a virtual host name must be at most {limits.VHOST_NAME_BYTES_MAX} bytes, not {size}")

    @property
    def rotated_credential_file(self) -> Path | None:
        """The token or certificate file used to log in, which an external program may rotate; None if there is none."""
        pair = self.tls.pair if self.tls and self.is_certificate_login else None
        return self.token_file or (pair[0] if pair else None)

    def for_administration(self) -> "Access":
        """Return a copy whose session is stored in the Raft log, so that logins work while Redis is down."""
        return replace(self, is_for_administration=True)


def check_token_path(path: Path) -> None:
    """Raise ValueError if `path` is a JWT instead of a file name. A file-not-found error would leak the token."""
    if is_jwt(str(path)) and not os.access(path, os.F_OK):
        raise ValueError("there is no such token file; give its path, and not the token itself")


def reject_bearer_prefix(token: str, source: Path | str) -> None:
    """Raise ValueError if the token starts with "Bearer ", as when it was copied from an Authorization header."""
    if token.lower().startswith("bearer "):
        raise ValueError(f'{source}: remove "Bearer " from the start, so that only the token is left')


def read_token_file(path: Path) -> str:
    """Return the JWT in a file.

    Raises:
        ValueError: the file cannot be read, or contains no JWT.
    """
    from sybline.tls.files import TlsFileError, read_file

    check_token_path(path)
    try:
        token = trim(read_file(path).decode(errors="replace"))
    except TlsFileError as error:
        raise ValueError(str(error)) from error
    reject_bearer_prefix(token, path)
    if not is_jwt(token):
        raise ValueError(f"{path}: not a JWT")
    return token


def choose_login_method(access: Access, token_file: Path | str | None) -> Access:
    """Choose the login method: a token file if there is one, otherwise the certificate if there is no password.

    Raises:
        ValueError: the file cannot be used.
    """
    if not token_file:
        return replace(access, is_certificate_login=bool(not access.password and access.tls and access.tls.cert))
    read_token_file(Path(token_file))
    return replace(access, password="", untrimmed_password="", token_file=Path(token_file).absolute())


def load_certificates(ca: Path, pair: tuple[Path, Path] | None, *, server_name: str = "") -> Certificates:
    """Read PEM files: the CAs, and a certificate with its key.

    gRPC names no file in its errors, and accepts fewer PEM formats. So the files are parsed here, and encoded again
    for gRPC.

    Raises:
        TlsFileError: a file cannot be read or used; the text names it.
    """
    from sybline.tls.files import read_file

    read = parse_client_certificates(read_file(ca), ca, pair, server_name=server_name)
    return replace(read, ca_file=ca.absolute())


def parse_client_certificates(
    ca: bytes, source: Path, pair: tuple[Path, Path] | None, *, server_name: str = ""
) -> Certificates:
    """Like `load_certificates`, but `ca` is PEM data. `source` names its origin in error messages."""
    from sybline.tls.certificates import check_key_matches_certificate, encode_certificates, parse_certificates
    from sybline.tls.files import read_file

    trusted = encode_certificates(parse_certificates(ca, source))
    if pair is None:
        return Certificates(trusted, server_name=server_name, digest=_digest(ca))
    cert, key = pair
    chain = parse_certificates(cert_pem := read_file(cert), cert)
    checked = check_key_matches_certificate(key_pem := read_file(key), chain[0], key)
    paths, digest = (cert.absolute(), key.absolute()), _digest(ca, cert_pem, key_pem)
    return Certificates(trusted, encode_certificates(chain), checked, server_name, pair=paths, digest=digest)
