"""Converts between `sybline://` URLs and the fields of a kombu connection.

The password must go in the field `password`, the only field that Celery masks in logs. With several members, `hostname`
holds the list of their addresses. `virtual_host` stays percent-encoded, to distinguish an explicit `%2F` from the "/"
that kombu fills in when the URL has no virtual host.
"""

import os
from collections.abc import Callable
from typing import Any, Final
from urllib.parse import quote, unquote

from kombu.utils import url as kombu_url

from sybline.addresses import CLIENT_PORT, host_and_port, join_address
from sybline.client import environment
from sybline.client.url import format_path, parse_url

_NO_VHOST: Final = "/"  # With None, a failover would keep the virtual host of the previous URL.


def patch_kombu_url_parser() -> None:
    """Patch kombu's URL parser, so that it accepts `sybline://` URLs with several comma-separated hosts."""
    parse_other: Callable[[str], Any] = kombu_url._parse_url

    def parse(text: str) -> Any:
        if not text.lower().startswith("sybline://"):
            return parse_other(text)
        url = parse_url(text, name="broker_url")
        host, port = host_and_port(url.addresses[0]) if len(url.addresses) == 1 else (",".join(url.addresses), None)
        user, password, vhost = url.username or None, url.password or None, quote(url.vhost, safe="") or _NO_VHOST
        return kombu_url.urlparts("sybline", host, port, user, password, vhost, {})

    kombu_url._parse_url = parse


def addresses_of(connection: Any) -> tuple[str, ...]:
    """Return the addresses of the members that a kombu connection names.

    Raises:
        ValueError: one is malformed.
    """
    hosts = connection.hostname or "localhost"
    if "," not in hosts and not hosts.startswith("[") and hosts.count(":") != 1:  # a bare name or IPv6 address
        hosts = join_address(hosts, connection.port or CLIENT_PORT)
    return parse_url(f"sybline://{hosts}", name="broker_url").addresses


def credentials_of(connection: Any) -> tuple[str, str]:
    """Return the user and the password of a kombu connection."""
    return connection.userid or "sybline", connection.password or os.environ.get("SYB_PASSWORD", "")


def vhost_of(connection: Any) -> str:
    """Return the virtual host of a kombu connection, or "" for the default one."""
    given = connection.virtual_host
    return unquote(given) if given and given != _NO_VHOST else environment.read_vhost()


def format_url(connection: Any, mask: str | None) -> str:
    """Return the URL of a kombu connection, with `mask` in place of the password unless it is None."""
    user, password = credentials_of(connection)
    shown = quote(password, safe="") if mask is None else mask
    path = format_path(vhost_of(connection))
    return f"sybline://{quote(user, safe='')}:{shown}@{','.join(addresses_of(connection))}{path}"
