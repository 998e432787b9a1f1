"""Parses and formats network addresses. Nothing is resolved."""

import re
from ipaddress import AddressValueError, IPv6Address
from typing import Final
from urllib.parse import quote

from sybline import limits
from sybline.util.text import trim

CLIENT_PORT: Final = 2221  # The default gRPC port of a member.
_HOST: Final = re.compile(r"[A-Za-z0-9_]([A-Za-z0-9_.-]*[A-Za-z0-9_.])?")
_PORT_TEXT: Final = re.compile(r"[0-9]{1,5}")
_ALL_ADDRESSES: Final = {"0.0.0.0": "127.0.0.1", "::": "::1"}  # noqa: S104  compared with, never bound
_GRPC_SCHEMES: Final = ("dns:", "ipv4:", "ipv6:")  # gRPC parses targets with these schemes itself.


def split_address(address: str) -> tuple[str, int | None]:
    """Return the host and port of `host[:port]`. An IPv6 host keeps its brackets.

    Raises:
        ValueError: the address is malformed.
    """
    if address.startswith("["):
        inner, closed, rest = address[1:].partition("]")
        check_ipv6(inner)
        host, colon, port = f"[{inner}]", rest[:1], rest[1:]
        if not closed or colon not in ("", ":"):
            raise ValueError("unbalanced brackets")
    else:
        host, colon, port = address.partition(":")
        check_host_name(host)
    if not colon:
        return host, None
    if not _PORT_TEXT.fullmatch(port) or not 1 <= int(port) <= limits.PORT_MAX:
        raise ValueError(f"invalid port: expected a number from 1 to {limits.PORT_MAX}")
    return host, int(port)


def parse_member_address(text: str) -> str:
    """Return a member's address with an explicit port, because gRPC would default to 443.

    Raises:
        ValueError: the address is malformed.
    """
    address = trim(text)
    try:
        return f"[{IPv6Address(address)}]:{CLIENT_PORT}"
    except AddressValueError:
        pass
    try:
        host, port = split_address(address)
    except ValueError as error:
        if address.startswith(_GRPC_SCHEMES):
            return address
        reason = "expected one address, got a list" if "," in address else error
        raise ValueError(f"{text!a} is not a valid member address: {reason}") from error
    return f"{host}:{port or CLIENT_PORT}"


def host_and_port(address: str) -> tuple[str, int]:
    """Return host and port of "host:port", to connect to. The brackets of an IPv6 host are removed.

    Raises:
        ValueError: there is no port, or it is not a number.
    """
    host, colon, port = address.rpartition(":")
    if not colon or not host:
        raise ValueError(f"{address!r} is not host:port")
    return host.removeprefix("[").removesuffix("]"), int(port)


def join_address(host: str, port: int) -> str:
    """Return "host:port". An IPv6 address, which has colons itself, gets brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def default_amqp_port(*, has_tls: bool) -> int:
    """Return the standard port of AMQP."""
    return limits.AMQPS_PORT_DEFAULT if has_tls else limits.AMQP_PORT_DEFAULT


def default_management_port(*, has_tls: bool) -> int:
    """Return the port of RabbitMQ's management API."""
    return limits.MANAGEMENT_TLS_PORT_DEFAULT if has_tls else limits.MANAGEMENT_PORT_DEFAULT


def format_amqp_url(address: str, user: str, password: str, *, has_tls: bool, virtual_host: str = "/") -> str:
    """Return the AMQP URL of "host:port", with credentials.

    The virtual host "/" is left out, because it is every client's default, and not all clients decode "%2F".
    """
    path = "" if virtual_host == "/" else f"/{quote(virtual_host, safe='')}"
    return f"{'amqps' if has_tls else 'amqp'}://{quote(user, safe='')}:{quote(password, safe='')}@{address}{path}"


def host_for_local_clients(listen_host: str) -> str:
    """Return the host at which a program on the same machine reaches a listener."""
    return _ALL_ADDRESSES.get(listen_host, listen_host)


def check_host_name(host: str) -> None:
    """Check that a string is a syntactically valid host name or IPv4 address.

    Raises:
        ValueError: the string is neither.
    """
    if len(host) > limits.HOST_CHARACTERS_MAX or not _HOST.fullmatch(host):
        raise ValueError("not a host name")


def check_ipv6(host: str) -> None:
    """Check that a text is an IPv6 address.

    Raises:
        ValueError: it is not.
    """
    try:
        IPv6Address(host)
    except AddressValueError as error:
        raise ValueError("not an IPv6 address") from error
