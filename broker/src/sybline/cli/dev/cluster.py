"""The files, secrets, ports and settings of a development cluster.

DIR/dev.json         the member count and the peer ports; written last, when the setup is complete
DIR/admin-password   the first administrator's password, mode 0600; `--password-file` is a copy
DIR/cluster-secret   the secret with which members authenticate each other, mode 0600
DIR/has-guest        marks that `--guest` may have created the user guest
DIR/tls/             with TLS: a CA and certificates of members and clients
DIR/member-N/        a member's data
DIR/member-N.log     its output
"""

import errno
import json
import socket
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from sybline import limits
from sybline.addresses import CLIENT_PORT, default_amqp_port, default_management_port
from sybline.auth.first_admin import load_or_create_password_file, read_password_file
from sybline.cli.dev.guest import GUEST, marker_path
from sybline.cli.dev.processes import MemberPlan
from sybline.clock import SystemClock
from sybline.config.compat.original_names import variables_that_set
from sybline.config.keys import KEYS
from sybline.util.text import trim

HOST = "127.0.0.1"
ALL_INTERFACES = "0.0.0.0"  # noqa: S104 - only with --all-interfaces
HOSTS = (HOST, "localhost")  # in certificates
CLUSTER_ID = "sybline-dev"
CERTIFICATE_DAYS = 365
ADMIN = "sybline"
PEER_PORT = "listen.peer_port"
AMQP_PORT, MANAGEMENT_PORT = "listen.amqp_port", "listen.management_port"
# RabbitMQ may be using these ports. By setting: what the port serves, and its standard number.
_STANDARD_PORTS = {AMQP_PORT: ("AMQP", default_amqp_port), MANAGEMENT_PORT: ("management", default_management_port)}


class DevError(Exception):
    """The cluster cannot be started; the text has one line for each reason."""


@dataclass(frozen=True, slots=True)
class DevOptions:
    """The arguments of `sybline dev`."""

    members: int
    directory: Path
    grpc_port: int
    http_port: int
    peer_port: int
    password_file: Path  # a copy of the one in the directory
    with_tls: bool = False
    console_port: int = 0  # if it is in use, any free one
    rest_port: int | None = None
    on_all_interfaces: bool = False
    amqp_port: int | None = None  # None means the standard port if possible, and otherwise any free one.
    management_port: int | None = None  # like `amqp_port`
    with_guest: bool = False

    @property
    def listen_host(self) -> str:
        """Return the address that members listen on. They always reach each other over loopback."""
        return ALL_INTERFACES if self.on_all_interfaces else HOST

    def ports(self, member: int) -> Mapping[str, int]:
        """Return a member's ports, keyed by setting name. Members get consecutive numbers; 0 means any free port."""
        first = {
            "listen.grpc_port": self.grpc_port,
            "listen.http_port": self.http_port,
            PEER_PORT: self.peer_port,
            "listen.rest_port": self.rest_port,
            AMQP_PORT: self.amqp_port,
            MANAGEMENT_PORT: self.management_port,
        }
        return {key: port and port + member - 1 for key, port in first.items() if port is not None}

    def preferred_port(self, key: str, member: int) -> int | None:
        """Return the AMQP or management port that a member gets if it is free, or None if any port will do.

        Only the cluster on the default gRPC port tries RabbitMQ's standard ports. Otherwise clusters that start
        concurrently would race to bind them.
        """
        standard = _STANDARD_PORTS[key][1](has_tls=self.with_tls) + member - 1
        return self.ports(member).get(key, standard if self.grpc_port == CLIENT_PORT else None) or None


def plan_cluster(options: DevOptions, environment: Mapping[str, str]) -> list[MemberPlan]:
    """Prepare the data directory, and return the launch parameters of each member.

    Raises:
        DevError: ports are taken, or the directory cannot be used.
    """
    _check_ports(options)
    try:
        _check_guest_is_local(options)
        options.directory.mkdir(parents=True, exist_ok=True)
        is_new = not _metadata_path(options).exists()
        chosen = _choose_ports(options, peer_ports=[] if is_new else _read_peer_ports(options))
        load_or_create_password_file(_secret_path(options))
        _write_password_files(options, chosen=_password_from_environment(environment), is_new=is_new)
        if options.with_tls:
            _issue_certificates(options)
        if is_new:
            _save_metadata(options, [ports[PEER_PORT] for ports in chosen.values()])
    except FileExistsError as error:
        raise DevError(f"{options.directory} is not a directory") from error
    except OSError as error:
        raise DevError(f"{error.filename or options.directory}: {error.strerror}") from error
    return [_plan_member(options, member, chosen, environment) for member in chosen]


def _plan_member(
    options: DevOptions, member: int, chosen: Mapping[int, Mapping[str, int]], environment: Mapping[str, str]
) -> MemberPlan:
    ports = chosen[member]
    settings = {
        "development": "true",
        "member.bootstrap": "true",
        "member.id": str(member),
        "member.name": f"member-{member}",
        "member.address": f"{HOST}:{ports[PEER_PORT]}",
        "member.cluster_id": CLUSTER_ID,
        "member.peers": ",".join(f"{other}={HOST}:{chosen[other][PEER_PORT]}" for other in chosen if other != member),
        "member.data_dir": str(options.directory / f"member-{member}"),
        "listen.host": options.listen_host,
        **{key: str(port) for key, port in ports.items()},
        "amqp.enabled": "true",
        "management.enabled": "true",
        "peer.secret_file": str(_secret_path(options)),
        "admin.username": ADMIN,
        "admin.password_file": str(_password_path(options)),
        "tls.enabled": str(options.with_tls).lower(),
        "tls.directory": str(_tls_path(options) / f"member-{member}"),
    }
    others = variables_that_set((*settings, "listen.rest_port"))  # one port cannot serve several members
    return MemberPlan(
        id=member,
        grpc_address=f"{HOST}:{ports['listen.grpc_port']}",
        http_address=f"{HOST}:{ports['listen.http_port']}",
        rest_address=f"{HOST}:{ports.get('listen.rest_port', ports['listen.http_port'])}",
        amqp_address=f"{HOST}:{ports[AMQP_PORT]}",
        management_address=f"{HOST}:{ports[MANAGEMENT_PORT]}",
        log_path=options.directory / f"member-{member}.log",
        ca_path=_tls_path(options) / "ca-cert.pem" if options.with_tls else None,
        environment={
            **{name: value for name, value in environment.items() if name not in others},
            **{KEYS[key].environment_name: value for key, value in settings.items()},
        },
    )


def _check_guest_is_local(options: DevOptions) -> None:
    if not options.on_all_interfaces:
        return
    if options.with_guest:
        raise DevError(f"--guest and --all-interfaces are mutually exclusive: anybody could log in as {GUEST}")
    if marker_path(options.directory).exists():
        raise DevError(
            f"{options.directory} has the loopback-only user {GUEST}, created by --guest: "
            "start once without --all-interfaces, which deletes that user"
        )


def _secret_path(options: DevOptions) -> Path:
    return options.directory / "cluster-secret"


def _password_path(options: DevOptions) -> Path:
    return options.directory / "admin-password"


def _metadata_path(options: DevOptions) -> Path:
    return options.directory / "dev.json"


def _tls_path(options: DevOptions) -> Path:
    return options.directory / "tls"


def _issue_certificates(options: DevOptions) -> None:
    from sybline.tls.files import TlsFileError
    from sybline.tls.issuing import CertificateSetSpec, Issuer
    from sybline.tls.peers import peer_identity

    plan = CertificateSetSpec(
        directory=_tls_path(options),
        members=options.members,
        hosts=HOSTS,
        identity=peer_identity(CLUSTER_ID),
        days=CERTIFICATE_DAYS,
    )
    try:
        Issuer(SystemClock()).issue(plan)
    except TlsFileError as error:
        raise DevError(str(error)) from error


def ignored_login_warnings(options: DevOptions, environment: Mapping[str, str]) -> Iterator[str]:
    """Yield a warning for each environment variable that conflicts with the existing administrator's login."""
    chosen, kept = _password_from_environment(environment), _password_path(options)
    if chosen and read_password_file(kept) != chosen:
        yield f"SYBLINE_ADMIN_PASSWORD has no effect: the data beside {kept} has the password in that file"
    for name in sorted(variables_that_set(("admin.username",)) & environment.keys()):
        if trim(environment[name]) not in ("", ADMIN):
            yield f"{name} has no effect: the administrator is {ADMIN}"
    files = variables_that_set(("admin.password_file",)) - variables_that_set(("admin.password",))
    for name in sorted(files & environment.keys()):
        if trim(environment[name]):
            yield f"{name} has no effect: use --password-file"


def _password_from_environment(environment: Mapping[str, str]) -> str:
    """Return the administrator's password from the environment, or an empty string if it has none.

    Raises:
        DevError: a member would reject the password.
    """
    key = KEYS["admin.password"]
    names = (key.environment_name, "SYBLINE_ADMIN_PASSWORD")
    name = next((name for name in names if trim(environment.get(name, ""))), "")
    if not name:
        return ""
    try:
        password = trim(environment[name])
        is_allowed = len(password.encode()) <= limits.PASSWORD_BYTES_MAX
    except UnicodeEncodeError:  # Python accepts any bytes in a variable
        is_allowed = False
    if not is_allowed:
        raise DevError(f"{name}: (not shown) is not allowed; allowed: {key.allowed}")
    return password


def _write_password_files(options: DevOptions, *, chosen: str, is_new: bool) -> None:
    """Store the administrator's password in the data directory and in --password-file.

    A new cluster uses the password in --password-file, else `chosen` (from the environment), else a random password.
    """
    kept, asked = _password_path(options), options.password_file
    if not (is_new or kept.exists()):
        raise DevError(
            f"{kept} is missing, and the existing cluster needs that password: restore the file, "
            "or use another --data-dir"
        )
    given = load_or_create_password_file(asked) if is_new and asked.exists() else chosen
    password = load_or_create_password_file(kept, new=given)
    if load_or_create_password_file(asked, new=password) != password:
        raise DevError(
            f"{asked} does not match the password of the cluster in {options.directory}: remove it to have it recreated"
        )


def _save_metadata(options: DevOptions, peer_ports: list[int]) -> None:
    path = _metadata_path(options)
    unfinished = path.with_suffix(".tmp")
    unfinished.write_text(json.dumps({"members": options.members, "peer_ports": peer_ports}) + "\n")
    unfinished.replace(path)


def _read_peer_ports(options: DevOptions) -> list[int]:
    """Return the peer ports that replace port 0, because the members of an existing cluster know each other by them.

    Raises:
        DevError: the directory has another number of members, or its peer ports are unknown.
    """
    path, members = _metadata_path(options), options.members
    try:
        saved = json.loads(path.read_text())
        found, peer_ports = saved["members"], [int(port) for port in saved.get("peer_ports", ())]
    except (ValueError, KeyError, TypeError) as error:
        raise DevError(f"{path}: damaged, or not written by `sybline dev`") from error
    if found != members:
        raise DevError(
            f"{path.parent} has the data of {found} members, not {members}: "
            f"use --members {found}, or another --data-dir"
        )
    if not options.peer_port and len(peer_ports) != members:
        raise DevError(f"{path} does not record the members' peer ports: give the --peer-port of the first start")
    return [] if options.peer_port else peer_ports


def busy_port_warnings(options: DevOptions, plans: Sequence[MemberPlan]) -> Iterator[str]:
    """Yield a warning for each default AMQP or management port that was in use and had to be replaced."""
    for plan in plans:
        for key, address in ((AMQP_PORT, plan.amqp_address), (MANAGEMENT_PORT, plan.management_address)):
            preferred, service = options.preferred_port(key, plan.id), _STANDARD_PORTS[key][0]
            if preferred is not None and address != f"{HOST}:{preferred}":
                instead = f"member {plan.id} serves {service} at {address}"
                yield f"port {preferred} is in use: {instead}; see {_flag_for_setting(key)}"


def _choose_ports(options: DevOptions, peer_ports: Sequence[int]) -> dict[int, dict[str, int]]:
    """Return the ports of each member. A free port replaces 0, and a default AMQP or management port in use."""
    chosen = {member: dict(options.ports(member)) for member in range(1, options.members + 1)}
    for member, kept in enumerate(peer_ports, 1):
        chosen[member][PEER_PORT] = kept
    reserved = {options.console_port, *(port for ports in chosen.values() for port in ports.values())}
    for member, ports in chosen.items():
        for key in sorted(_STANDARD_PORTS.keys() - ports.keys() | {key for key in ports if not ports[key]}):
            port = None if key in ports else options.preferred_port(key, member)
            # macOS lets a socket bind loopback while another listens on all addresses, and would divert its clients.
            if (
                port is None
                or port in reserved
                or _why_port_unavailable(HOST, port)
                or _why_port_unavailable(ALL_INTERFACES, port)
            ):
                port = _find_free_port(options.listen_host, reserved)
            ports[key] = port
            reserved.add(port)
    return chosen


def _find_free_port(host: str, reserved: set[int]) -> int:
    """Return a free port outside `reserved`. Probe sockets stay bound during the search, so no port is tried twice."""
    with socket.socket() as probe:
        probe.bind((host, 0))
        port: int = probe.getsockname()[1]
        return _find_free_port(host, reserved) if port in reserved else port


def _flag_for_setting(key: str) -> str:
    return f"--{key.removeprefix('listen.').replace('_', '-')}"


def _check_ports(options: DevOptions) -> None:
    problems: list[str] = []
    owners: dict[int, str] = {}
    for member in range(1, options.members + 1):
        for key, port in options.ports(member).items():
            problems += _check_port(options.listen_host, port, f"{_flag_for_setting(key)} of member {member}", owners)
    if problems:
        raise DevError("\n".join(problems))


def _check_port(host: str, port: int, owner: str, owners: dict[int, str]) -> Iterator[str]:
    if not port:
        return
    if port > limits.PORT_MAX:
        yield f"port {port} ({owner}) does not exist"
    elif owners.setdefault(port, owner) != owner:
        yield f"port {port} is assigned twice: {owners[port]}, {owner}"
    elif reason := _why_port_unavailable(host, port):
        yield f"port {port} ({owner}) {reason}"


def _why_port_unavailable(host: str, port: int) -> str:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError as error:
            in_use = error.errno == errno.EADDRINUSE
            return "is in use" if in_use else f"cannot be used: {error.strerror}"
    return ""
