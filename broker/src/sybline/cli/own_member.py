"""Finds the member whose settings this process has. So `kubectl exec orders-0 -- sybline members list` is complete.

A command that runs in a member's container, or with its environment, finds there the member's address, the CA to trust,
and the first administrator's login. Arguments and variables of the command itself come first.
"""

import contextlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from sybline.addresses import find_local_host, join_address

if TYPE_CHECKING:  # installed only with sybline[broker]
    from sybline.config import Settings
    from sybline.config.settings import AdminSection

# The operator mounts the file here. Its pods pass the path to `serve` as an argument, which other processes do not see.
OPERATOR_CONFIG: Final = Path("/etc/sybline/config/sybline.yaml")
_MEMBER_VARIABLES: Final = ("SYBLINE_", "RAFT_NODE_ID", "SERVER_PORT")  # prefixes


@dataclass(frozen=True, slots=True)
class TlsPaths:
    """The files that a client needs for TLS to the local member."""

    ca: Path
    server_certificate: Path
    cert: Path | None  # the client certificate, if the member requires one
    key: Path | None


@dataclass(frozen=True, slots=True)
class OwnMember:
    """The address of a member, and the first administrator's login from its settings."""

    server: str
    user: str
    password: str = field(repr=False)  # empty if the settings have no password
    tls: TlsPaths | None = None


def find_own_member(environment: Mapping[str, str]) -> tuple[OwnMember | None, str]:
    """Return the local member, or the reason why its settings are invalid. Both are empty if there is no member."""
    file = OPERATOR_CONFIG if "SYBLINE_CONFIG" not in environment and OPERATOR_CONFIG.exists() else None
    if file is None and not any(name.startswith(_MEMBER_VARIABLES) for name in environment):
        return None, ""
    try:
        from sybline.config import ConfigError, load_settings
    except ModuleNotFoundError:  # without the packages of a member there is none
        return None, ""
    try:
        # A client needs no secrets of the member. In development mode, settings without them are accepted.
        loaded = load_settings(file, environment, {"development": "true"})
    except ConfigError as error:
        return None, error.problems[0]
    return _describe(loaded.settings), ""


def _describe(settings: "Settings") -> OwnMember:
    from sybline.config.tls_settings import client_files

    tls = None
    if settings.tls.enabled:
        files = client_files(settings.tls)
        pair = (files.certificate, files.key) if settings.tls.client_auth == "required" else (None, None)
        tls = TlsPaths(files.ca, files.certificate, *pair)
    return OwnMember(
        server=join_address(find_local_host(settings.listen.host), settings.listen.grpc_port),
        user=settings.admin.username,
        password=_read_password(settings.admin),
        tls=tls,
    )


def _read_password(admin: "AdminSection") -> str:
    if admin.generate_password and admin.password_file is not None:
        from sybline.auth.first_admin import read_password_file

        with contextlib.suppress(OSError):  # then another way to log in is needed
            return read_password_file(admin.password_file)
    return admin.password.get_secret_value()
