"""The URL of a cluster: `sybline://USER:PASSWORD@HOST:2221,HOST:2221/VHOST`. No I/O."""

import re
from dataclasses import dataclass, field
from typing import Final
from urllib.parse import quote, unquote

from sybline.addresses import parse_member_address
from sybline.util.text import trim

# `urlsplit` rejects several IPv6 hosts, and its errors quote the password. A path has no `@`, because that would be
# the end of a password with an unescaped `/`. Slashes alone mean the default virtual host.
_URL: Final = re.compile(
    r"sybline://(?:(?P<login>[^/?#]*)@)?(?P<hosts>[^/?#@]+)(?:/(?P<vhost>[^/?#@]+)|/*)", re.IGNORECASE
)


@dataclass(frozen=True, slots=True)
class Url:
    """The parts of a URL, decoded. A part that is absent is ""."""

    addresses: tuple[str, ...]  # "host:port"
    username: str = ""
    password: str = field(default="", repr=False)
    vhost: str = ""


def is_url(text: str) -> bool:
    """Return whether `text` looks like a URL, which may contain a password, rather than a HOST:PORT address."""
    return "@" in text or ("://" in text and not trim(text).startswith("dns:"))


def parse_url(text: str, *, name: str) -> Url:
    """Return the parts of the URL of a cluster.

    Args:
        text: The URL.
        name: Where it comes from, such as the name of a variable, for errors.

    Raises:
        ValueError: it is malformed. The error repeats no part of the text, because any part may be the password.
    """
    found = _URL.fullmatch(trim(text))
    addresses = None if found is None else _parse_hosts(found["hosts"])
    if found is None or addresses is None:
        raise ValueError(
            f"{name} must be like sybline://USER:PASSWORD@HOST:2221,HOST:2221/VHOST, without a query; in the password "
            "and the optional virtual host, characters such as @ / # ? are written as %40 %2F %23 %3F"
        )
    username, _, password = (found["login"] or "").partition(":")
    return Url(addresses, unquote(username), unquote(password), unquote(found["vhost"] or ""))


def format_path(vhost: str) -> str:
    """Return the URL path for a virtual host, or "" for the default virtual host."""
    return f"/{quote(vhost, safe='')}" if vhost else ""


def _parse_hosts(hosts: str) -> tuple[str, ...] | None:
    """Parse comma-separated hosts, or return None if one is invalid. The parse error could leak the password."""
    try:
        return tuple(map(parse_member_address, hosts.split(",")))
    except ValueError:
        return None
