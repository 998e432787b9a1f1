"""Runs one real member for a project's tests. As with `sybline dev`, it exits when this process does.

This imports nothing of the server, whose packages may conflict with the application's.
"""

import os
import re
import secrets
import shutil
import socket
import sysconfig
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, field
from importlib.util import find_spec
from pathlib import Path
from typing import Final

from sybline.addresses import default_amqp_port
from sybline.cli.dev.processes import OWN_PROGRAM, MemberExited, MemberPlan, MemberSupervisor
from sybline.client.connections.url import parse_url
from sybline.client.loop_thread import LoopThread
from sybline.testing.real_time import RealTimeLoop

_URL: Final = "SYBLINE_TEST_URL"
_AMQP_ADDRESS: Final = "SYBLINE_TEST_AMQP_ADDRESS"
_PROGRAM: Final = "SYBLINE_TEST_PROGRAM"
_HOST: Final = "127.0.0.1"
_ADMIN: Final = "sybline"
_STARTS_MAX: Final = 3  # Another process can take a free port before the member binds it.
# The application's own variables, such as SERVER_PORT, must not configure the member. A test keeps this complete.
SETTING_VARIABLES: Final = re.compile(
    r"SYB|(RAFT|REDIS|TLS|K8S)_|CLUSTER_SECRET|SALT|NODE(S|_TTL)|(SERVER|PROM)_PORT|(ELECTION|HEARTBEAT)_TIMEOUT"
    r"|DATA_DIR|ADDRESSES|HEADLESS_SERVICE|LISTEN_HOST|REPLICA_COUNT|SNAPSHOT_THRESHOLD|STATEFULSET_NAME|TOKEN_DURATION"
)


@dataclass(frozen=True)
class FixtureMember:
    """A running member.

    Attributes:
        address: The `host:port` of its gRPC API.
        amqp_address: The `host:port` of its AMQP listener.
        log_path: The file with its log. It is empty for the member of `SYBLINE_TEST_URL`.
        username: The administrator's name.
        password: The administrator's password.
    """

    address: str
    amqp_address: str
    log_path: Path
    username: str
    password: str = field(repr=False)


def open_member(directory: Path) -> AbstractContextManager[FixtureMember]:
    """Return the member that the environment names, or else a new one."""
    if not os.environ.get(_URL):
        return _running_member(directory, _find_program())
    url = parse_url(os.environ[_URL], name=_URL)
    if url.vhost or not url.password:
        raise ValueError(f"{_URL} needs an administrator's login, and no virtual host: each test creates its own")
    address = url.addresses[0]
    amqp_address = os.environ.get(_AMQP_ADDRESS) or f"{address.rpartition(':')[0]}:{default_amqp_port(has_tls=False)}"
    if not re.fullmatch(r"[^/@]+:\d+", amqp_address):
        raise ValueError(f"{_AMQP_ADDRESS} must be like HOST:5672")
    return nullcontext(FixtureMember(address, amqp_address, Path(os.devnull), url.username, url.password))


def _find_program() -> tuple[str, ...]:
    if named := os.environ.get(_PROGRAM):
        if (found := shutil.which(named)) is None:
            raise ValueError(f"{_PROGRAM} is {named!r}, but there is no such program")
        return (found,)
    if find_spec("pysyncobj"):  # The extra `broker` is installed here.
        return OWN_PROGRAM
    own = Path(sysconfig.get_path("scripts"), "sybline").resolve()
    for folder in os.get_exec_path():
        if (found := shutil.which("sybline", path=folder)) and Path(found).resolve() != own:
            return (found,)
    raise RuntimeError(
        "Sybline's fixtures need a broker: install sybline[broker] with pipx, with `uv tool` or in this environment, "
        f"or set {_PROGRAM} or {_URL}"
    )


def _plan_member(place: Path, program: tuple[str, ...], password: str) -> MemberPlan:
    with ExitStack() as stack:
        grpc, http, peer, amqp = (
            stack.enter_context(socket.create_server((_HOST, 0))).getsockname()[1] for _ in range(4)
        )
    settings = {
        "DEVELOPMENT": "true",
        "MEMBER__BOOTSTRAP": "true",
        "MEMBER__ID": 1,
        "MEMBER__NAME": "member-1",
        "MEMBER__ADDRESS": f"{_HOST}:{peer}",
        "MEMBER__CLUSTER_ID": "sybline-dev",
        "MEMBER__DATA_DIR": place / "member-1",
        "LISTEN__HOST": _HOST,
        "LISTEN__GRPC_PORT": grpc,
        "LISTEN__HTTP_PORT": http,
        "LISTEN__PEER_PORT": peer,
        "LISTEN__AMQP_PORT": amqp,
        "AMQP__ENABLED": "true",
        "TLS__ENABLED": "false",
        "PEER__SECRET": secrets.token_hex(),
        "ADMIN__USERNAME": _ADMIN,
        "ADMIN__PASSWORD": password,
    }
    environment = {key: value for key, value in os.environ.items() if not SETTING_VARIABLES.match(key)}
    if program != OWN_PROGRAM:  # It has its own packages.
        environment.pop("PYTHONPATH", None)
    place.mkdir()
    return MemberPlan(
        id=1,
        grpc_address=f"{_HOST}:{grpc}",
        http_address=f"{_HOST}:{http}",
        rest_address=f"{_HOST}:{http}",
        amqp_address=f"{_HOST}:{amqp}",
        management_address="",
        log_path=place / "member-1.log",
        environment=environment | {f"SYBLINE_{key}": str(value) for key, value in settings.items()},
        program=program,
    )


@contextmanager
def _running_member(directory: Path, program: tuple[str, ...]) -> Iterator[FixtureMember]:
    """Run a member for the duration of a block, and then delete its data. Its log stays in the directory."""
    password = secrets.token_hex(16)
    exits: list[str] = []
    for attempt in range(_STARTS_MAX):
        place = directory / str(attempt)
        plan = _plan_member(place, program, password)
        supervisor, loop = MemberSupervisor([plan], report=exits.append), LoopThread(RealTimeLoop)
        with ExitStack() as stack:
            stack.callback(shutil.rmtree, place / "member-1", ignore_errors=True)  # A failed start may leave none.
            stack.callback(loop.stop)
            loop.run(supervisor.start)
            stack.callback(loop.run, supervisor.kill, plan.id)  # A drain would wait for forgotten clients.
            try:
                loop.run(supervisor.wait_ready)
            except MemberExited:
                continue
            yield FixtureMember(plan.grpc_address, plan.amqp_address, plan.log_path, _ADMIN, password)
        if not exits[attempt:]:
            return
        break
    raise RuntimeError(f"Sybline's {exits[-1]}; see {plan.log_path}")
