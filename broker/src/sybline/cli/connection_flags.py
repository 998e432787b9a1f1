"""The flags that say where and as whom a command connects."""

import argparse
from typing import Any, Final

from sybline.addresses import CLIENT_PORT, parse_member_address
from sybline.cli.credentials import TOKEN_VARIABLE
from sybline.cli.profiles import DEFAULT_PROFILE, PROFILE_VARIABLE, parse_profile_name
from sybline.client.connections import environment as variables
from sybline.client.connections.environment import PASSWORD_VARIABLE, USER_VARIABLE
from sybline.util.text import trim_path

DEFAULT_SERVER: Final = f"localhost:{CLIENT_PORT}"
DEFAULT_USER: Final = "sybline"


def add_connection_arguments(
    parser: argparse.ArgumentParser, *, has_several_servers: bool = False, is_login: bool = False
) -> None:
    """Add the connection arguments.

    `has_several_servers` makes --server repeatable. `is_login` is for `sybline login`, which accepts no existing
    session.
    """
    group = parser.add_argument_group(
        "connection",
        description="Without --server, a command that runs in a member's container or environment connects to that\n"
        "member and takes its defaults from the member's settings. Elsewhere it uses $SYBLINE_URL and\n"
        "the CAs in $SYB_CA, or else the login that `sybline login` saved.",
    )
    _add_server_option(group, "any member", is_repeatable=has_several_servers)
    group.add_argument("--user", metavar="NAME", help=f"user name (default: ${USER_VARIABLE}, or {DEFAULT_USER})")
    text = f"file with the password (default: ${PASSWORD_VARIABLE}, or a prompt)"
    group.add_argument("--password-file", type=trim_path, metavar="FILE", help=text)
    text = "in place of a password, file with a JWT"
    if not is_login:
        text += f" or a session token (default: ${variables.TOKEN_FILE_VARIABLE}, or ${TOKEN_VARIABLE})"
    group.add_argument("--token-file", type=trim_path, metavar="FILE", help=text)
    group.add_argument("--by-cert", action="store_true", help="in place of a password, log in with --cert")
    _add_certificate_options(group)
    add_profile_argument(group)


def add_server_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the connection arguments without credentials. --server is repeatable."""
    group = parser.add_argument_group("connection")
    _add_server_option(group, "a member or a load balancer", is_repeatable=True)
    _add_certificate_options(group)
    add_profile_argument(group)


def add_vhost_argument(parser: Any, *, default: str = "the cluster's default one") -> None:
    """Add --vhost. Commands that lack this option are cluster-wide, and ignore a virtual host in the environment."""
    parser.add_argument(
        "--vhost",
        dest="in_vhost",
        metavar="NAME",
        help=f"virtual host (default: the path of ${variables.URL_VARIABLE}, ${variables.VHOST_VARIABLE}, that of the "
        f"saved login, or {default})",
    )


def add_profile_argument(group: Any) -> None:
    """Add --profile."""
    text = f"saved login to use (default: ${PROFILE_VARIABLE}, or {DEFAULT_PROFILE})"
    group.add_argument("--profile", type=parse_profile_name, metavar="NAME", help=text)


def _add_server_option(group: Any, what: str, *, is_repeatable: bool) -> None:
    text = f"address of {what}{'; repeatable' if is_repeatable else ''} (default: {DEFAULT_SERVER})"
    action = "append" if is_repeatable else "store"
    group.add_argument("--server", type=_parse_server, action=action, metavar="HOST[:PORT]", help=text)


def _add_certificate_options(group: Any) -> None:
    for name, text in (
        ("ca", "PEM file with the CA certificates to trust; enables TLS"),
        ("cert", "PEM file with a client certificate, for mutual TLS"),
        ("key", "PEM file with the private key of --cert"),
    ):
        group.add_argument(f"--{name}", type=trim_path, metavar="FILE", help=text)


def _parse_server(text: str) -> str:
    try:
        return parse_member_address(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from error
