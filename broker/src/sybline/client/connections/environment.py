"""The environment variables that configure a client. They are also the keys of a SyblineUser's Kubernetes Secret."""

import os
import ssl
from pathlib import Path
from typing import Final

from sybline.client.connections.access import Certificates, parse_client_certificates
from sybline.client.connections.url import Url, parse_url
from sybline.util.text import trim

URL_VARIABLE: Final = "SYBLINE_URL"  # Other variables with this prefix are settings of members.
USER_VARIABLE: Final = "SYB_USER"
PASSWORD_VARIABLE: Final = "SYB_PASSWORD"  # noqa: S105 - a name, not a secret
TOKEN_FILE_VARIABLE: Final = "SYB_TOKEN_FILE"  # noqa: S105 - a name, not a secret
VHOST_VARIABLE: Final = "SYB_VHOST"
CA_VARIABLE: Final = "SYB_CA"  # PEM text, not a path
AMQP_URL_VARIABLE: Final = "SYB_AMQP_URL"  # For AMQP libraries; this client does not read it.


def read_url() -> Url | None:
    """Return the URL in the environment, or None if there is none.

    Raises:
        ValueError: it is malformed.
    """
    text = trim(os.environ.get(URL_VARIABLE, ""))
    return parse_url(text, name=URL_VARIABLE) if text else None


def read_user() -> str:
    """Return the user name in the environment, or ""."""
    return trim(os.environ.get(USER_VARIABLE, ""))


def read_token_path() -> str:
    """Return the path of the token file in the environment, or ""."""
    return trim(os.environ.get(TOKEN_FILE_VARIABLE, ""))


def read_vhost() -> str:
    """Return the virtual host in the environment, or ""."""
    return trim(os.environ.get(VHOST_VARIABLE, ""))


def has_ca() -> bool:
    """Return whether $SYB_CA contains CA certificates, which enables TLS."""
    return bool(trim(os.environ.get(CA_VARIABLE, "")))


def read_certificates(pair: tuple[Path, Path] | None = None) -> Certificates:
    """Return the CAs in the environment, with the client certificate and key from the files in `pair`.

    Raises:
        TlsFileError: the variable or a file cannot be used; the text names it.
    """
    return parse_client_certificates(os.fsencode(os.environ.get(CA_VARIABLE, "")), Path(CA_VARIABLE), pair)


def add_trusted_ca(context: ssl.SSLContext) -> None:
    """Have an AMQP library's context also trust the CAs in $SYB_CA, if there are any.

    Raises:
        TlsFileError: the variable cannot be used.
    """
    if has_ca():
        context.load_verify_locations(cadata=read_certificates().ca.decode())
