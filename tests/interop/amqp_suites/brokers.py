"""The brokers that the suites run against: three Sybline members, or one RabbitMQ node as the reference."""

import asyncio
import contextlib
import os
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Protocol

import pika
from pika.exceptions import AMQPError

from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT, STEADY, SYBLINE, Cluster
from tests.support.installing import install_rabbitmq
from tests.support.rabbitmq_nodes import RabbitMQNodes
from tests.support.waiting import HANG_S, wait_for

BUILD = ROOT / "build/amqp-suites"
BIN = BUILD / "venv/bin"  # has the dependency group `amqp-suites`
GUEST = "guest"  # user name and password; some suites cannot log in with others
# One scheduler that never waits busily takes little CPU, and runs Erlang's processes in much the same order each time.
ERLANG_FLAGS = "+S 1:1 +sbwt none +sbwtdcpu none +sbwtdio none +SDio 1 +SDcpu 1"


class Broker(Protocol):
    """A running broker."""

    name: str
    urls: list[str]  # amqp://guest:guest@127.0.0.1:PORT/, of a user with all permissions
    management_port: int | None  # None unless the management API was asked for


class Sybline:
    """Three members. The first URL is that of a follower and the last that of the leader."""

    name = "sybline"

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.urls: list[str] = []
        self.management_port: int | None = None  # of a follower
        self._order_urls()

    def kill_leader(self) -> None:
        """Kill the leader with SIGKILL, and return without waiting for the next one."""
        self.cluster[asyncio.run(self.cluster.wait_leader())].kill()

    def stop_leader(self) -> None:
        """Stop the leader with SIGTERM, and wait until it has exited."""
        self.cluster[asyncio.run(self.cluster.wait_leader())].stop()

    def restart_killed(self) -> None:
        """Start the members that are down, wait until all serve, and put a follower first in `urls` again."""
        asyncio.run(self.cluster.restart())
        self._order_urls()
        _wait_for_logins(self)

    def _order_urls(self) -> None:
        leader = asyncio.run(self.cluster.wait_leader())
        members = sorted(self.cluster.members, key=lambda member: member == leader)
        self.urls = [f"{self.cluster.amqp_url(member, user=GUEST, password=GUEST)}/" for member in members]
        self.management_port = self.cluster[members[0]].management_port


class RabbitMQ:
    """One node."""

    name = "rabbitmq"

    def __init__(self, port: int, management_port: int | None) -> None:
        self.management_port = management_port
        self.urls = [f"amqp://{GUEST}:{GUEST}@127.0.0.1:{port}/"]


@contextlib.contextmanager
def sybline(
    directory: Path,
    *,
    members: int = 3,
    program: Path = SYBLINE,
    management: bool = False,
    settings: dict[str, str] | None = None,
) -> Iterator[Sybline]:
    """Run Sybline with its data and logs in `directory`."""
    with Cluster(
        directory, members=members, amqp=True, management=management, settings=STEADY | (settings or {})
    ) as cluster:
        for member in cluster.members.values():
            member.program = program
        leader = asyncio.run(cluster.start_and_wait())
        password = directory / "guest-password"
        password.write_text(GUEST)
        add = (SYBLINE, "users", "create", GUEST, "--role", "ROOT", "--new-password-file", password)
        subprocess.run(
            [*add, "--server", cluster[leader].address, "--user", ADMIN],
            env={**os.environ, "SYB_PASSWORD": ADMIN_PASSWORD},
            stdout=subprocess.DEVNULL,
            check=True,
            timeout=HANG_S,
        )
        broker = Sybline(cluster)
        _wait_for_logins(broker)
        yield broker


@contextlib.contextmanager
def rabbitmq(directory: Path, *, management: bool = False, oauth2: str = "") -> Iterator[RabbitMQ]:
    """Run RabbitMQ with its data and logs in `directory`, after installing it if it is missing."""
    directory.mkdir(parents=True)
    nodes = RabbitMQNodes(install_rabbitmq(print), size=1, erlang_flags=ERLANG_FLAGS, management=management)
    if oauth2:
        nodes.plugins.append("rabbitmq_auth_backend_oauth2")
        nodes.more_configuration = oauth2
    try:
        nodes.start_all(directory)
        asyncio.run(wait_for(nodes.all_listen, what="RabbitMQ listens", poll_s=0.2))
        broker = RabbitMQ(nodes.ports[0], nodes.management_ports.get("m1"))
        _wait_for_logins(broker)
        yield broker
    finally:
        nodes.stop()


BROKERS: dict[str, Callable[..., contextlib.AbstractContextManager[Broker]]] = {
    "sybline": sybline,
    "rabbitmq": rabbitmq,
}


def _wait_for_logins(broker: Broker) -> None:
    errors: list[Exception] = []

    def all_accept() -> bool:
        try:
            for url in broker.urls:
                pika.BlockingConnection(pika.URLParameters(url)).close()
        except AMQPError as error:
            errors[:] = [error]
            return False
        return True

    try:
        asyncio.run(wait_for(all_accept, what=f"{broker.name} accepts AMQP logins", deadline_s=30, poll_s=0.5))
    except AssertionError as timeout:
        raise timeout from errors[0]
