"""compose.yaml and the `docker run` commands of the docs, on a real Docker engine.

`make test SUITE=containers` runs them.
Only the image's tag, the containers' names and network, and the ports on the host differ from what users run.
"""

import asyncio
import os
import re
import secrets
import shlex
from collections.abc import Callable, Iterator
from pathlib import Path

import pika
import pytest

import sybline
from charts.generate import VERSION
from release.tools import ROOT, run
from tests.support.console_login import log_in_to_console
from tests.support.ports import free_port
from tests.support.waiting import wait_for

pytestmark = pytest.mark.integration

PASSWORD = "development"
START_S = 180.0
PAGE = (ROOT / "docs/docker.md").read_text(encoding="utf-8")
RUN_COMMANDS = re.findall(r"^docker run .*", PAGE.replace("\\\n", ""), re.MULTILINE)


def localize(text: str) -> tuple[str, dict[int, int]]:
    """Return the text with the image under test and free host ports, and those ports by the ones they replace."""
    published = r"(?<=127\.0\.0\.1:)\d+(?=:\d)"
    ports = {int(port): free_port() for port in re.findall(published, text)}
    text = re.sub(published, lambda found: str(ports[int(found[0])]), text)
    return text.replace(f"sybline:{VERSION}", f"sybline:{os.environ.get('TAG', VERSION)}"), ports


async def consume(broker: sybline.Broker, count: int) -> list[bytes]:
    bodies = []
    async with asyncio.timeout(START_S):
        async for message in broker.consume("orders"):
            async with message:
                bodies.append(message.body)
            if len(bodies) == count:
                break
    return bodies


def publish_by_amqp(port: int, body: bytes) -> None:
    with pika.BlockingConnection(pika.URLParameters(f"amqp://sybline:{PASSWORD}@localhost:{port}")) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.basic_publish("", "orders", body, mandatory=True)


@pytest.fixture
def name() -> str:
    return f"sybline-test-{secrets.token_hex(3)}"


@pytest.fixture
def network(name: str) -> Iterator[str]:
    """A network of the test's own, because an engine may have no default bridge."""
    run("docker", "network", "create", name)
    yield name
    run("docker", "network", "rm", name)


@pytest.fixture
def compose(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[Callable[..., str], dict]]:
    monkeypatch.delenv("SYB_PASSWORD", raising=False)
    text, ports = localize((ROOT / "compose.yaml").read_text(encoding="utf-8"))
    (tmp_path / "compose.yaml").write_text(text)

    def command(*words: str) -> str:
        return run("docker", "compose", "--project-name", name, "--file", tmp_path / "compose.yaml", *words)

    yield command, ports
    print(command("logs", "--tail=20"))
    command("down", "--volumes", "--timeout=0")


async def test_compose_cluster_keeps_messages_after_a_member_kill_and_container_recreation(
    compose: tuple[Callable[..., str], dict],
) -> None:
    command, ports = compose
    addresses = [f"localhost:{ports[port]}" for port in (2221, 2222, 2223)]
    command("up", "--wait")
    log_in_to_console(ports[8080], PASSWORD)
    async with sybline.connect(*addresses, password=PASSWORD) as broker:
        await broker.create_queue("orders")
        await asyncio.to_thread(publish_by_amqp, ports[5672], b"before")
        await asyncio.to_thread(command, "kill", "member-1")
        await broker.publish("orders", b"without member 1")
    command("down")
    command("up", "--wait")
    async with sybline.connect(addresses[0], password=PASSWORD) as broker:
        assert await consume(broker, 2) == [b"before", b"without member 1"]


@pytest.mark.parametrize("command", RUN_COMMANDS, ids=["with the console", "by variables alone"])
async def test_single_container_delivers_messages_and_becomes_healthy(command: str, name: str, network: str) -> None:
    options = f"--name {name} --network {network} --health-interval 10s"
    command, ports = localize(command.replace("--name sybline", options))
    run(*shlex.split(command))
    try:
        async with sybline.connect(f"localhost:{ports[2221]}", password=PASSWORD, timeout=START_S) as broker:
            await broker.create_queue("orders")
            await asyncio.to_thread(publish_by_amqp, ports[5672], b"hello")
            assert await consume(broker, 1) == [b"hello"]
        health = ("docker", "inspect", "--format={{.State.Health.Status}}", name)
        await wait_for(lambda: run(*health, quiet=True) == "healthy\n", what="the health check", deadline_s=START_S)
        if 8080 in ports:
            await wait_for(
                lambda: "Console: http://localhost:8080" in run("docker", "logs", name, quiet=True),
                what="the console",
                deadline_s=START_S,
            )
            log_in_to_console(ports[8080], PASSWORD)
    finally:
        print(run("docker", "logs", name))
        run("docker", "rm", "--force", "--volumes", name)
