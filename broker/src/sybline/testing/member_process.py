"""Runs one real member for a project's tests. As with `sybline dev`, it exits when this process does."""

import os
import shutil
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from sybline.auth.first_admin import read_password_file
from sybline.cli.dev.cluster import ADMIN, DevOptions, plan_cluster
from sybline.cli.dev.processes import MemberExited, MemberSupervisor
from sybline.client.loop_thread import LoopThread
from sybline.config.compat.original_names import variables_that_set
from sybline.config.keys import KEYS

_STARTS_MAX: Final = 3  # Another process can take a free port before the member binds it.


@dataclass(frozen=True)
class FixtureMember:
    """A running member.

    Attributes:
        address: The `host:port` of its gRPC API.
        amqp_address: The `host:port` of its AMQP listener.
        log_path: The file with its log.
        username: The administrator's name.
        password: The administrator's password.
    """

    address: str
    amqp_address: str
    log_path: Path
    username: str
    password: str = field(repr=False)


@contextmanager
def running_member(directory: Path) -> Iterator[FixtureMember]:
    """Run a member for the duration of a block, and then delete its data. Its log stays in the directory."""
    # The application's own variables, such as SERVER_PORT, must not configure the member.
    settings = variables_that_set(tuple(KEYS))
    environment = {key: value for key, value in os.environ.items() if not (key in settings or key.startswith("SYB"))}
    exits: list[str] = []
    for attempt in range(_STARTS_MAX):
        place = directory / str(attempt)
        options = DevOptions(1, place, grpc_port=0, http_port=0, peer_port=0, password_file=place / "admin-password")
        [plan] = plan_cluster(options, environment)
        supervisor, loop = MemberSupervisor([plan], report=exits.append), LoopThread()
        with ExitStack() as stack:
            stack.callback(shutil.rmtree, place / "member-1", ignore_errors=True)  # A failed start may leave none.
            stack.callback(loop.stop)
            loop.run(supervisor.start)
            stack.callback(loop.run, supervisor.kill, plan.id)  # A drain would wait for forgotten clients.
            try:
                loop.run(supervisor.wait_ready)
            except MemberExited:
                continue
            password = read_password_file(options.password_file)
            yield FixtureMember(plan.grpc_address, plan.amqp_address, plan.log_path, ADMIN, password)
        if not exits[attempt:]:
            return
        break
    raise RuntimeError(f"Sybline's {exits[-1]}; see {plan.log_path}")
