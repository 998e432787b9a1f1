"""The programs of docs/examples, built and started by the commands of their pages, against a member.

`make examples` runs them, because their builds take long. Languages that the machine does not have are skipped.
"""

import asyncio
import os
import re
import shutil
import signal
import sys
from asyncio.subprocess import PIPE, STDOUT
from collections.abc import Iterator
from pathlib import Path

import pytest

from sybline.v1 import mq_pb2
from tests.examples.lossy_member import CONSUME, PUBLISH, lossy_member
from tests.support import needs
from tests.support.client import Client
from tests.support.cluster import ADMIN_PASSWORD, Cluster
from tests.support.repository import ROOT
from tests.support.waiting import wait_for

pytestmark = [pytest.mark.integration, pytest.mark.timeout(3600)]

BUILD_S = 1800.0  # a minute of work for Go, and the first time, packages are downloaded
RUN_S = 600.0  # Maven takes a minute before it starts the program, on a busy machine
MORE = 1_000  # orders that come while the program consumes
# A line of each handler, and what follows it here: one order takes longer than the interval of keepalives.
SLOW_HANDLERS = {
    "go": ("handled++\n", "if handled == 500 { slow, stop := context.WithTimeout(ctx, 7e9); <-slow.Done(); stop() }\n"),
    "java": ("handled++;\n", "if (handled == 500) Thread.sleep(7_000);\n"),
    "node": ("handled += 1;\n", "if (handled === 500) await new Promise((done) => setTimeout(done, 7_000));\n"),
}


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """A member that ends each stream after a second, so that programs have to open the next one."""
    with Cluster(tmp_path / "cluster", members=1, settings={"SYBLINE_GRPC__CONNECTION_AGE_S": "1"}) as cluster:
        yield cluster


def place(name: str, directory: Path, address: str) -> tuple[Path, dict[str, str]]:
    """Copy a program beside the .proto files, for another address; return where it is, and its environment."""
    (directory / "proto").symlink_to(ROOT / "proto")
    programs = directory / "docs" / "examples" / name
    shutil.copytree(
        ROOT / "docs/examples" / name, programs, ignore=shutil.ignore_patterns("node_modules", "target", "sybline")
    )
    replaced = 0
    for path in programs.rglob("*.*"):
        if path.is_file() and "localhost:2221" in (text := path.read_text(encoding="utf-8")):
            line, slow = SLOW_HANDLERS[name]
            assert text.count(line) == 1
            path.write_text(text.replace("localhost:2221", address).replace(line, line + slow), encoding="utf-8")
            replaced += 1
    assert replaced == 1
    tools = directory / "bin"
    tools.mkdir()
    (tools / "protoc").write_text(f'#!/bin/sh\nexec {sys.executable} -m grpc_tools.protoc "$@"\n')
    (tools / "protoc").chmod(0o755)
    path = f"{tools}:{os.environ['PATH']}"
    return programs, {**os.environ, "PATH": path, "GOBIN": str(tools), "SYB_PASSWORD": ADMIN_PASSWORD}


def commands(name: str) -> tuple[str, str]:
    """Return the commands of a page that build its program, and the one that runs it."""
    page = (ROOT / f"docs/clients/{name}.md").read_text(encoding="utf-8")
    block = re.search(r"```sh\ncd docs/examples/\w+\n(.*?)```", page, flags=re.DOTALL)
    assert block is not None
    build, _, run = block[1].strip().rpartition("\n")
    return build, run


@pytest.mark.parametrize(("name", "tool"), [("go", "go"), ("java", "mvn"), ("node", "npm")])
async def test_example_program_handles_each_message_once_despite_broken_grpc_streams(
    cluster: Cluster, tmp_path: Path, name: str, tool: str
) -> None:
    if shutil.which(tool) is None:
        needs.missing(f"the program in docs/examples/{name} needs {tool}")
    await cluster.start_and_wait()
    build, run = commands(name)
    async with lossy_member(cluster.addresses[0]) as (address, member):
        programs, environment = place(name, tmp_path, address)
        building = await asyncio.create_subprocess_exec(
            "bash", "-ec", build, cwd=programs, env=environment, stdout=PIPE, stderr=STDOUT, start_new_session=True
        )
        try:
            printed, _ = await asyncio.wait_for(building.communicate(), BUILD_S)
        finally:
            if building.returncode is None:
                os.killpg(building.pid, signal.SIGKILL)
                await building.wait()
        assert building.returncode == 0, printed.decode()

        output = tmp_path / "output"
        with output.open("wb") as file:
            program = await asyncio.create_subprocess_exec(
                "bash", "-c", f"exec {run}", cwd=programs, env=environment, stdout=file, stderr=STDOUT
            )

        def runs(condition: bool) -> bool:
            assert program.returncode is None, output.read_text()
            return condition

        try:
            await wait_for(lambda: runs("handled 10000\n" in output.read_text()), what="all orders", deadline_s=RUN_S)
            opened = member.streams[CONSUME]
            await wait_for(lambda: runs(member.streams[CONSUME] > opened + 1), what="more streams", deadline_s=RUN_S)
            async with Client(cluster.addresses[0]) as client:
                await client.login()
                orders = [mq_pb2.MessageInfo(routingKey="orders", data=b"one more")] * MORE
                await client.call("SubmitBatchedMessages", mq_pb2.BatchMessages(messages=orders))
                await wait_for(
                    lambda: runs("handled 11000\n" in output.read_text()), what="the others", deadline_s=RUN_S
                )
                program.send_signal(signal.SIGTERM)
                status = await asyncio.wait_for(program.wait(), RUN_S)
                left = await client.call("GetMessages", mq_pb2.RequestMessageData(queueName="orders", amount=10))
        finally:
            if program.returncode is None:
                program.kill()
                await program.wait()
    assert status in (0, 128 + signal.SIGTERM), output.read_text()  # Java always ends so
    assert not left.messages
    lines = [line for line in output.read_text().splitlines() if line.startswith(("published", "handled"))]
    assert lines == ["published 10000", *(f"handled {number}" for number in range(1_000, 11_001, 1_000))]
    assert member.streams[PUBLISH] > 1
    assert member.keepalives  # streams end after a second, unless a handler is still working
