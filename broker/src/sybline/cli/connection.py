"""Finds the address, the certificates and the credentials with which a client command connects.

Arguments and environment variables come first. A command that runs in a member's container or environment takes the
rest from that member's settings, so `kubectl exec orders-0 -- sybline members list` needs no arguments. Elsewhere it
uses a saved login. `kubectl sybline` brings a member of its own.
"""

import argparse
import contextlib
import os
import re
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from sybline.addresses import host_for_local_clients, join_address
from sybline.cli import profiles
from sybline.cli.arguments import UsageError
from sybline.cli.connection_flags import DEFAULT_SERVER, DEFAULT_USER
from sybline.cli.credentials import TOKEN_VARIABLE, load_token, read_secret
from sybline.cli.profiles import DEFAULT_PROFILE, PROFILE_VARIABLE, Profile, read_profile
from sybline.cli.prompts import ask_password
from sybline.client.connections import environment as variables
from sybline.client.connections.access import CONNECT_S, Access, Certificates, load_certificates
from sybline.client.connections.environment import PASSWORD_VARIABLE
from sybline.client.connections.url import Url
from sybline.conventions.identities import is_jwt
from sybline.util.shell import flag_words, format_command
from sybline.util.text import trim

if TYPE_CHECKING:  # installed only with sybline[broker]
    from sybline.config import Settings
    from sybline.config.settings import AdminSection

# The operator mounts the file here. Its pods pass the path to `serve` as an argument, which other processes do not see.
OPERATOR_CONFIG: Final = Path("/etc/sybline/config/sybline.yaml")
# The pod's variable has the name as of its start, but this file follows the Secret, as the password does.
_OPERATOR_USERNAME: Final = Path("/etc/sybline/admin/username")
# Other names with the prefix are the user's own, or those that Kubernetes adds for a Service.
_MEMBER_VARIABLE: Final = re.compile(
    r"SYBLINE_(\w+__\w+|CONFIG|DEVELOPMENT|DEFINITIONS_FILE|ADMIN_(USER|PASSWORD(_FILE)?))|RAFT_NODE_ID|SERVER_PORT"
)


@dataclass(frozen=True, slots=True)
class TlsPaths:
    """The files that a client needs for TLS to the local member."""

    ca: Path
    server_certificate: Path
    cert: Path | None  # the client certificate, if the member requires one
    key: Path | None


@dataclass(frozen=True, slots=True)
class LocalMember:
    """The address of a member, and the first administrator's login from its settings."""

    server: str
    user: str
    password: str = field(repr=False)  # empty if the settings have no password
    tls: TlsPaths | Certificates | None = None
    connect_s: float = CONNECT_S


def find_local_member(environment: Mapping[str, str]) -> tuple[LocalMember | None, str]:
    """Return (local member, ""), or (None, error) if its settings are invalid, or (None, "") if there is no member."""
    file = OPERATOR_CONFIG if "SYBLINE_CONFIG" not in environment and OPERATOR_CONFIG.exists() else None
    if file is None and not any(map(_MEMBER_VARIABLE.fullmatch, environment)):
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
    member = _build_local_member(loaded.settings)
    if file is not None:
        with contextlib.suppress(OSError, UnicodeDecodeError):  # The variable's name stays.
            member = replace(member, user=trim(_OPERATOR_USERNAME.read_text(encoding="utf-8")))
    return member, ""


def _build_local_member(settings: "Settings") -> LocalMember:
    from sybline.config.tls_settings import client_files

    tls = None
    if settings.tls.enabled:
        files = client_files(settings.tls)
        pair = (files.certificate, files.key) if settings.tls.client_auth == "required" else (None, None)
        tls = TlsPaths(files.ca, files.certificate, *pair)
    return LocalMember(
        server=join_address(host_for_local_clients(settings.listen.host), settings.listen.grpc_port),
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


def load_access(arguments: argparse.Namespace) -> Access:
    """Return addresses and credentials from the arguments, the environment, the local member or a saved login.

    Raises:
        UsageError: there is no password or token and no terminal to prompt at, or a file is unusable.
        ProfileError: the saved login cannot be read.
    """
    own, problem, profile, url = _find_connection_defaults(arguments)
    access = _load_servers_and_credentials(arguments, own, problem, profile, url)
    return _with_vhost(replace(access, connect_s=own.connect_s) if own else access, arguments, profile, url)


def _with_vhost(access: Access, arguments: argparse.Namespace, profile: Profile | None, url: Url | None) -> Access:
    if "in_vhost" not in arguments:
        return access
    vhost = arguments.in_vhost or (url.vhost if url else "") or variables.read_vhost()
    try:
        return replace(access, vhost=vhost or (profile.vhost if profile else ""))
    except UnicodeEncodeError as error:
        raise UsageError("the name of the virtual host is not UTF-8 text") from error
    except ValueError as error:
        raise UsageError(str(error)) from error


def _load_servers_and_credentials(
    arguments: argparse.Namespace, own: LocalMember | None, problem: str, profile: Profile | None, url: Url | None
) -> Access:
    servers = _choose_servers(arguments, own, profile, url)
    tls = _load_tls(arguments, own.tls if own else None, may_use_variable=not (own or profile))
    user = arguments.user or (profile.user if profile else _default_user(url))
    if access := _load_passwordless_access(arguments, Access(servers, user, "", tls=tls, uses_proxy=True)):
        return access
    password = _load_password(arguments, user, url)
    if not password and own and own.password and arguments.user in (None, own.user):
        return Access(servers, own.user, own.password, "", tls, uses_proxy=True)
    if not password and profile and user == profile.user:
        return _access_from_profile(profile, servers, tls)
    return _access_from_password(servers, user, password or _prompt_for_password(user, own, problem), tls)


def _load_passwordless_access(arguments: argparse.Namespace, access: Access) -> Access | None:
    """Return the connection parameters for a certificate, JWT or session token, or None if a password is needed."""
    if arguments.by_cert:
        if not (access.tls and access.tls.cert):
            raise UsageError("--by-cert needs --cert and --key")
        return replace(access, is_certificate_login=True)
    named = "" if arguments.password_file else variables.read_token_path()
    path = arguments.token_file or (Path(named) if named else None)
    token = load_token(path)
    if is_jwt(token):  # A pipe cannot be read again.
        return replace(access, token_file=path) if path and path.is_file() else replace(access, password=token)
    if not (token.isascii() and token.isprintable()):
        raise UsageError(f"{path or TOKEN_VARIABLE}: not a token: it must be printable ASCII")
    return replace(access, token=token) if token else None


def load_access_for_login_command(arguments: argparse.Namespace) -> Access:
    """Return the connection parameters for `sybline login`.

    Omitted arguments default to those of the saved login being replaced.

    Raises:
        UsageError: there is no password and no terminal to prompt at, or a file is unusable.
        ProfileError: the saved login cannot be read.
    """
    arguments.profile = select_profile_name(arguments)
    before = None if arguments.server else read_profile(arguments.profile, os.environ)
    if before is not None:
        arguments.user = arguments.user or before.user
        _use_profile_certificates(arguments, before)
    user = arguments.user or DEFAULT_USER
    servers, tls = _choose_servers(arguments, None, before), _load_tls(arguments, None)
    if arguments.token_file or arguments.by_cert:
        access = _load_passwordless_access(arguments, Access(servers, user, "", tls=tls, uses_proxy=True))
        if access is None or access.token:
            raise UsageError(f"{arguments.token_file}: not a JWT")
    else:
        password = read_secret(arguments.password_file, PASSWORD_VARIABLE) or _prompt_for_password(user, None, "")
        access = _access_from_password(servers, user, password, tls)
    return _with_vhost(access, arguments, before, None)


def load_saved_login(profile: Profile) -> Access:
    """Return the connection parameters of a saved login.

    Raises:
        UsageError: a certificate cannot be used.
    """
    return _access_from_profile(profile, profile.servers, _load_tls(profile, None))


def load_access_of(member: LocalMember) -> Access:
    """Return the connection parameters of a member's first administrator, or raise UsageError."""
    tls = _load_tls(argparse.Namespace(ca=None, cert=None, key=None), member.tls)
    return Access((member.server,), member.user, member.password, tls=tls, connect_s=member.connect_s)


def load_servers(arguments: argparse.Namespace) -> Access:
    """Return the addresses and certificates from the arguments, the local member or a saved login.

    Raises:
        UsageError: a file cannot be used.
        ProfileError: the saved login cannot be read.
    """
    own, _, profile, url = _find_connection_defaults(arguments)
    tls = _load_tls(arguments, own.tls if own else None, may_use_variable=not (own or profile))
    return Access(_choose_servers(arguments, own, profile, url), "", "", tls=tls, uses_proxy=True)


def _find_connection_defaults(
    arguments: argparse.Namespace,
) -> tuple[LocalMember | None, str, Profile | None, Url | None]:
    """Return (local member, error in its settings, saved login, $SYBLINE_URL). A missing item is None or "".

    The saved login's certificates fill in for missing arguments. With --server and without a profile name, no saved
    login is used, because the address may belong to another cluster, which must not see the token.

    Raises:
        UsageError: the named profile does not exist.
    """
    if getattr(arguments, "reach_member", None) and not (arguments.server or arguments.profile):
        return arguments.reach_member(), "", None, None
    own, problem, profile, url = None, "", None, None
    if name := arguments.profile or _profile_name_from_environment():
        profile = read_profile(name, os.environ)
        if profile is None:
            known = ", ".join(profiles.list_profiles(os.environ)) or "none"
            command = format_command("sybline", "login", *flag_words("--profile", name))
            raise UsageError(f"there is no saved login {name}: run `{command}`; profiles: {known}")
    elif not arguments.server:
        # Variables alone do not override a URL: the image sets one, and Kubernetes adds some for a Service "sybline".
        has_member_file = "SYBLINE_CONFIG" in os.environ or OPERATOR_CONFIG.exists()
        try:
            url = None if has_member_file else variables.read_url()
        except ValueError as error:
            raise UsageError(str(error)) from error
        if url is None:
            own, problem = find_local_member(os.environ)
        profile = None if own or problem or url else read_profile(DEFAULT_PROFILE, os.environ)
    if profile is not None:
        _use_profile_certificates(arguments, profile)
    return own, problem, profile, url


def _default_user(url: Url | None) -> str:
    return (url.username if url else "") or variables.read_user() or DEFAULT_USER


def _load_password(arguments: argparse.Namespace, user: str, url: Url | None) -> str:
    """Return the password from --password-file, else from the URL if its user matches, else from the environment."""
    if arguments.password_file is None and url and url.password and user == _default_user(url):
        return url.password
    return read_secret(arguments.password_file, PASSWORD_VARIABLE)


def select_profile_name(arguments: argparse.Namespace) -> str:
    """Return the name of the saved login that the arguments and the environment choose.

    Raises:
        UsageError: SYB_PROFILE is not a valid profile name.
    """
    return arguments.profile or _profile_name_from_environment() or DEFAULT_PROFILE


def _profile_name_from_environment() -> str:
    name = os.environ.get(PROFILE_VARIABLE, "")
    try:
        return name and profiles.parse_profile_name(name)
    except argparse.ArgumentTypeError as error:
        raise UsageError(f"{PROFILE_VARIABLE}: {error}") from error


def _choose_servers(
    arguments: argparse.Namespace, own: LocalMember | None, profile: Profile | None, url: Url | None = None
) -> tuple[str, ...]:
    given = arguments.server
    if given:
        return tuple(given) if isinstance(given, list) else (given,)
    if url:
        return url.addresses
    return profile.servers if profile else (own.server if own else DEFAULT_SERVER,)


def _access_from_profile(profile: Profile, servers: tuple[str, ...], tls: Certificates | None) -> Access:
    advice = f"run `{profile.command}`"
    if profile.is_by_token:
        advice = f"get a new token, and run `{profile.command} --token-file FILE`"
    ended = f"the login of {profile.user} at {', '.join(profile.servers)} has expired or was ended: {advice}"
    return Access(servers, profile.user, "", profile.token, tls, uses_proxy=True, is_kept=True, if_session_ended=ended)


def _access_from_password(servers: tuple[str, ...], user: str, password: str, tls: Certificates | None) -> Access:
    return Access(servers, user, trim(password), "", tls, untrimmed_password=password, uses_proxy=True)


def _use_profile_certificates(arguments: argparse.Namespace, profile: Profile) -> None:
    """Use the saved login's certificate files where the arguments name none."""
    arguments.ca = arguments.ca or profile.ca
    if arguments.cert is None and arguments.key is None:
        arguments.cert, arguments.key = profile.cert, profile.key


def _load_tls(
    files: argparse.Namespace | Profile, own: TlsPaths | Certificates | None, *, may_use_variable: bool = False
) -> Certificates | None:
    """Load the TLS files named in `files`, falling back to those of the environment or the local member."""
    ca, cert, key = files.ca, files.cert, files.key
    is_in_variable = ca is None and may_use_variable and variables.has_ca()
    if (cert is None) != (key is None) or (cert is not None and ca is None and not is_in_variable):
        raise UsageError("--cert and --key must be given together, and need --ca")
    server_name = _read_server_name(own) if own else ""
    if ca is None and not is_in_variable:
        if not isinstance(own, TlsPaths):
            return own
        ca, cert, key = own.ca, own.cert, own.key
    from sybline.tls.files import TlsFileError

    pair = (cert, key) if cert and key else None
    try:
        return variables.read_certificates(pair) if ca is None else load_certificates(ca, pair, server_name=server_name)
    except TlsFileError as error:
        raise UsageError(str(error)) from error


def _read_server_name(own: TlsPaths | Certificates) -> str:
    from sybline.tls.files import TlsFileError, read_file

    if isinstance(own, Certificates):
        return own.server_name
    try:
        return parse_server_name(read_file(own.server_certificate), own.server_certificate)
    except TlsFileError as error:
        raise UsageError(str(error)) from error


def parse_server_name(certificate: bytes, path: Path) -> str:
    """Return a host name to verify a member's certificate against, since it may not cover loopback.

    Raises:
        TlsFileError: it is no certificate.
    """
    from cryptography.x509 import DNSName, IPAddress

    from sybline.tls.certificates import parse_certificates
    from sybline.tls.signing import read_subject_alt_names

    names = read_subject_alt_names(parse_certificates(certificate, path)[0])
    if names is None:
        return ""
    found = [*names.get_values_for_type(DNSName), *map(str, names.get_values_for_type(IPAddress))]
    return found[0].replace("*", "member", 1) if found else ""


def _prompt_for_password(user: str, own: LocalMember | None, problem: str) -> str:
    if not sys.stdin or not sys.stdin.isatty():
        text = f"no password for {user}: give --password-file, {PASSWORD_VARIABLE}, --token-file, "
        text += f"{variables.TOKEN_FILE_VARIABLE} or {TOKEN_VARIABLE}"
        if problem:
            text += f"; the settings of this machine's member cannot be used: {problem}"
        elif own and own.password:
            text += f"; the settings of this machine's member have only the password of {own.user}"
        elif not own:
            text += "; or log in first, with `sybline login`"
        raise UsageError(text)
    return ask_password(f"password of {user}: ")
