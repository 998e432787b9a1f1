"""The public entry points of the client: `connect` and `Broker`."""

import os
from dataclasses import replace
from pathlib import Path
from typing import Final

from sybline.addresses import parse_member_address
from sybline.client.base_broker import BaseBroker
from sybline.client.base_broker import SendingPublisher as SendingPublisher
from sybline.client.blocking import BlockingBroker
from sybline.client.connections import environment, url
from sybline.client.connections.access import Access, Certificates, choose_login_method, load_certificates
from sybline.client.connections.connection import DEFAULT_TIMEOUT_S
from sybline.client.connections.environment import PASSWORD_VARIABLE, TOKEN_FILE_VARIABLE, URL_VARIABLE
from sybline.util.text import trim

_DEFAULT_URL: Final = url.Url((parse_member_address("localhost"),))


class Broker(BaseBroker):
    """A connection to a cluster, with automatic failover between its members.

    Use it with `async with`, or await it and call `close`. Each call takes a `timeout` in seconds for the whole call,
    including retries; None means the timeout given to `connect`. When it expires, the call raises `UnavailableError`.
    """

    def blocking(self) -> BlockingBroker:
        """Return a synchronous version of this broker: `with sybline.connect(…).blocking() as broker`."""
        return BlockingBroker(self)


def connect(
    *addresses: str,
    username: str = "",
    password: str = "",
    token_file: Path | str | None = None,
    vhost: str = "",
    ca: Path | str | None = None,
    certificate: tuple[Path | str, Path | str] | None = None,
    timeout: float = DEFAULT_TIMEOUT_S,
) -> Broker:
    """Return a broker. Await it, use it with `async with`, or call its `blocking` method.

    Args:
        addresses: One URL, as in `sybline://shop:password@orders-0:2221,orders-1:2221/VHOST`, or "host:port" of any
            members. Default: the URL in the variable SYBLINE_URL.
        username: Overrides the user of the URL. Default: the variable SYB_USER, or "sybline".
        password: Overrides the password of the URL. Default: the variable SYB_PASSWORD.
        token_file: A file with a JWT, in place of a password. It is read again when it changes. Default, unless the
            call or the URL has a password: the variable SYB_TOKEN_FILE.
        vhost: Overrides the virtual host in the path of the URL. Default: the variable SYB_VHOST, or the cluster's
            default virtual host.
        ca: A PEM file with the CAs of the members' certificates. It turns TLS on. Default: the PEM text in the
            variable SYB_CA.
        certificate: PEM files of a client certificate and its key, for mutual TLS. Without a password or a token
            file, the certificate authenticates the user.
        timeout: Seconds that a call may take, with its retries while no member is available. Default: 60. With 0, a
            call is not retried; with `math.inf`, it is retried for ever.

    Raises:
        ValueError: an address or the URL is invalid, a file cannot be read or used, or there is no password.
    """
    has_tls = ca is not None or environment.has_ca()
    if certificate and not has_tls:
        raise ValueError("a client certificate needs TLS: pass ca=…, the CAs that issued the members' certificates")
    given = _read_addresses(addresses, has_login=bool(username and password))
    if password and token_file:
        raise ValueError("pass either password or token_file, not both")
    token_file = token_file or ("" if password or given.password else environment.read_token_path())
    password = password or given.password or os.environ.get(PASSWORD_VARIABLE, "")
    access = Access(
        given.addresses,
        trim(username) or given.username or environment.read_user() or "sybline",
        trim(password),
        tls=_load_certificates(ca, certificate) if has_tls else None,
        untrimmed_password=password,
        vhost=vhost or given.vhost or environment.read_vhost(),
    )
    access = choose_login_method(access, token_file)
    if not (access.password or access.token_file or access.is_certificate_login):
        variables = f"{PASSWORD_VARIABLE}, {TOKEN_FILE_VARIABLE} or {URL_VARIABLE} with a password"
        raise ValueError(f"no password: pass password=… or token_file=…, or set {variables}")
    return Broker(access, timeout=timeout)


def _read_addresses(addresses: tuple[str, ...], *, has_login: bool) -> url.Url:
    """Resolve the `addresses` of `connect` to a URL. Plain addresses replace the hosts of $SYBLINE_URL."""
    for address in addresses:
        if not isinstance(address, str):
            raise TypeError(f"an address must be a string, not {type(address).__name__}")
    if any(map(url.is_url, addresses)):
        if len(addresses) > 1:
            raise ValueError("pass one URL, and separate its members by commas: sybline://USER:PASSWORD@HOST,HOST")
        return url.parse_url(addresses[0], name="the URL")
    found = (None if addresses and has_login else environment.read_url()) or _DEFAULT_URL
    return replace(found, addresses=tuple(map(parse_member_address, addresses)) or found.addresses)


def _load_certificates(ca: Path | str | None, certificate: tuple[Path | str, Path | str] | None) -> Certificates:
    from sybline.tls.files import TlsFileError

    pair = certificate and (Path(certificate[0]), Path(certificate[1]))
    try:
        return environment.read_certificates(pair) if ca is None else load_certificates(Path(ca), pair)
    except TlsFileError as error:
        raise ValueError(str(error)) from error
