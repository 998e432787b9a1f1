"""The programs of docs/examples, built and started by the commands of their pages, against real members.

`make test SUITE=examples` runs them, because their builds take long. Languages that the machine does not have are
skipped.
"""

import asyncio
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import pytest

import sybline
from sybline.v1 import mq_pb2, queues_pb2, queues_pb2_grpc
from tests.behaviour.examples.lossy_member import CONSUME, lossy_member
from tests.support import needs
from tests.support.client import Client, logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster, Member
from tests.support.engines import engine_settings, require_nghttp2
from tests.support.ports import free_port
from tests.support.releases import LATEST
from tests.support.repository import ROOT
from tests.support.waiting import wait_for, wait_until

pytestmark = [pytest.mark.integration, pytest.mark.timeout(3600)]

BUILD_S = 1800.0  # a minute of work for Go, and the first time, packages are downloaded
RUN_S = 600.0  # Maven takes a minute before it starts the program, on a busy machine
MORE = 1_000  # orders that come while the program consumes
AGE_S, TOKEN_S = 4, 20
ADDRESSES = "localhost:2221,localhost:2222,localhost:2223"
TOOLS = {"go": "go", "java": "mvn", "node": "npm"}
LEDGERS = {  # Where each program of `ledger/` goes, what else builds it, and what runs it.
    "go": ("ledger.go", "go build -o ledger ledger.go broker.go consumer.go", "./ledger"),
    "java": ("src/main/java/Ledger.java", "", "mvn -q exec:java -Dexec.mainClass=Ledger"),
    "node": ("ledger.js", "", "node ledger.js"),
}


@dataclass
class Example:
    """A built copy of an example."""

    name: str
    directory: Path
    environment: dict[str, str]
    port: int  # It connects to this one, in place of the three of the manual.
    command: str


class Program:
    """A running program, and what it has printed."""

    def __init__(self, process: subprocess.Popen[bytes], output: Path) -> None:
        self.process, self._output = process, output

    @property
    def text(self) -> str:
        return self._output.read_text()

    def entries(self, kind: str) -> list[str]:
        """Return the second word of each line that begins with this one."""
        return re.findall(rf"^{kind} (\S+)\s", self.text, flags=re.MULTILINE)

    async def until(self, condition: Callable[[], object], what: str) -> None:
        await wait_for(lambda: condition() or self.process.poll() is not None, what=what, deadline_s=RUN_S, poll_s=0.1)
        assert self.process.poll() is None, self.text

    async def wait(self) -> int:
        return await asyncio.to_thread(self.process.wait, RUN_S)


@contextmanager
def running(command: str, directory: Path, environment: dict[str, str], output: Path) -> Iterator[Program]:
    with (
        output.open("wb") as file,
        subprocess.Popen(
            ["bash", "-ec", command],
            cwd=directory,
            env=environment,
            stdin=subprocess.PIPE,
            stdout=file,
            stderr=file,
            start_new_session=True,
        ) as process,
    ):
        try:
            yield Program(process, output)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def commands(name: str) -> tuple[str, str]:
    """Return the commands of a page that build its program, and the one that runs it."""
    page = (ROOT / f"docs/clients/{name}.md").read_text(encoding="utf-8")
    block = re.search(r"```sh\ncd docs/examples/\w+\n(.*?)```", page, flags=re.DOTALL)
    assert block is not None
    build, _, run = block[1].strip().rpartition("\n")
    return build, run


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Example]:
    """Return a function that builds each example once."""
    examples: dict[str, Example] = {}
    return lambda name: examples.get(name) or examples.setdefault(name, build(name, tmp_path_factory.mktemp(name)))


def build(name: str, root: Path) -> Example:
    """Copy an example and its ledger program beside the .proto files, and build both."""
    if shutil.which(TOOLS[name]) is None:
        needs.missing(f"the program in docs/examples/{name} needs {TOOLS[name]}")
    shutil.copytree(ROOT / "proto", root / "proto")  # Maven follows no link to it.
    directory, port = root / "docs" / "examples" / name, free_port()
    shutil.copytree(
        ROOT / "docs/examples" / name, directory, ignore=shutil.ignore_patterns("node_modules", "target", "sybline")
    )
    (main,) = (path for path in directory.rglob("*") if path.is_file() and ADDRESSES.encode() in path.read_bytes())
    main.write_text(main.read_text(encoding="utf-8").replace(ADDRESSES, f"127.0.0.1:{port}"), encoding="utf-8")
    ledger, build_ledger, _ = LEDGERS[name]
    shutil.copy(Path(__file__).parent / "ledger" / Path(ledger).name, directory / ledger)
    tools = root / "bin"
    tools.mkdir()
    (tools / "protoc").write_text(f'#!/bin/sh\nexec {sys.executable} -m grpc_tools.protoc "$@"\n')
    (tools / "protoc").chmod(0o755)
    path = f"{tools}:{os.environ['PATH']}"
    environment = {**os.environ, "PATH": path, "GOBIN": str(tools), "SYB_PASSWORD": ADMIN_PASSWORD}
    build_main, run = commands(name)
    with running(f"{build_main}\n{build_ledger}", directory, environment, root / "build") as building:
        assert building.process.wait(BUILD_S) == 0, building.text
    return Example(name, directory, environment, port, run)


@pytest.mark.parametrize("name", TOOLS)
async def test_example_program_handles_each_message_once_despite_a_lost_confirm_and_aged_calls(
    built: Callable[[str], Example], tmp_path: Path, name: str
) -> None:
    example = built(name)
    with Cluster(tmp_path / "cluster", members=1, settings={"SYBLINE_GRPC__CONNECTION_AGE_S": "3"}) as cluster:
        await cluster.start_and_wait()
        async with (
            lossy_member(cluster[1].address, example.port) as member,
            await logged_in(cluster[1].address) as root,
        ):
            with running(
                f"exec {example.command}", example.directory, example.environment, tmp_path / "out"
            ) as program:
                await program.until(lambda: "reminder" in program.entries("handled"), "the reminder")
                opened = member.calls[CONSUME]
                await program.until(lambda: member.keepalives and member.calls[CONSUME] > opened, "another stream")
                orders = [mq_pb2.MessageInfo(routingKey="orders", data=b"more")] * MORE
                await root.call("SubmitBatchedMessages", mq_pb2.BatchMessages(messages=orders))
                await program.until(lambda: program.entries("handled").count("more") >= MORE, "the others")
                program.process.send_signal(signal.SIGTERM)
                assert await program.wait() in (0, 128 + signal.SIGTERM), program.text  # Java always ends so
            assert await root.drain("orders") == []
    assert Counter(program.entries("handled")) == {"order": 100, "reminder": 1, "more": MORE}
    assert len(set(re.findall(r"^handled order (\d+)", program.text, flags=re.MULTILINE))) == 100
    assert re.search(r"^handled reminder .*customer.*acme", program.text, flags=re.MULTILINE)
    assert "the confirm was lost" in program.text
    assert "warning" not in program.text.lower()


async def list_consumers(root: Client) -> list[queues_pb2.Consumer]:
    request = queues_pb2.GetQueueRequest(name="jobs", with_consumers=True)
    response = await queues_pb2_grpc.QueuesStub(root.channel).GetQueue(request, metadata=root.metadata)
    return list(response.queue.consumers)


async def find_consumers_member(cluster: Cluster, *, besides: Member | None = None) -> Member:
    async def find() -> Member | None:
        names = {each.member for each in await list_consumers(root) if each.unacked}
        members = (each for each in cluster.members.values() if {f"member-{each.id}"} == names)
        return next((each for each in members if each is not besides), None)

    async with await logged_in(cluster[1].address) as root:
        return await wait_until(find, what="the consumer with the long job", poll_s=0.1)


async def find_publishers_member(cluster: Cluster) -> Member:
    async def count(member: int) -> float:
        series = await cluster.metrics(member)
        return sum(value for name, value in series.items() if re.match(r"grpc_server_started_total.*Publish", name))

    async def find() -> Member | None:
        return next(iter([cluster[each] for each in cluster.members if await count(each) > before[each] + 3]), None)

    before = {each: await count(each) for each in cluster.members}
    return await wait_until(find, what="the publisher", poll_s=0.2)


async def break_member(cluster: Cluster, member: Member, fault: Callable[[Member], object], program: Program) -> None:
    """Keep a member out of service until the program publishes and consumes without it."""
    await asyncio.to_thread(fault, member)
    confirmed = len(program.entries("confirmed")) + 20
    await program.until(lambda: len(program.entries("confirmed")) > confirmed, f"confirms after {fault.__name__}")
    last = program.entries("confirmed")[-1]
    await program.until(lambda: last in program.entries("started"), f"jobs after {fault.__name__}")
    if member.paused:
        member.resume()
    await cluster.restart(member.id)


@pytest.mark.parametrize("name", TOOLS)
async def test_no_message_is_lost_or_stored_twice_and_no_job_starts_twice_when_members_fail(
    built: Callable[[str], Example], tmp_path: Path, name: str
) -> None:
    example = built(name)
    settings = {"SYBLINE_GRPC__CONNECTION_AGE_S": str(AGE_S), "TOKEN_DURATION": str(TOKEN_S)}
    with Cluster(tmp_path / "cluster", settings=settings) as cluster:
        await cluster.start_and_wait()
        async with sybline.connect(*cluster.addresses, username=ADMIN, password=ADMIN_PASSWORD) as admin:
            await admin.create_queue("jobs", max_attempts=2, dead_letters=True)
            await admin.publish_many("jobs", [b"long", b"bad"])
            await admin.create_queue("copies", key="jobs")
        environment = example.environment | {"ADDRESSES": ",".join(cluster.addresses)}
        with running(f"exec {LEDGERS[name][2]}", example.directory, environment, tmp_path / "out") as program:
            await program.until(lambda: "long" in program.entries("started"), "the long job")
            token_ends_s = time.monotonic() + TOKEN_S
            first = await find_consumers_member(cluster)
            await find_consumers_member(cluster, besides=first)  # It rebalances at the connection's age.
            for fault in (Member.kill, Member.stop, Member.pause):
                await break_member(cluster, await find_consumers_member(cluster), fault, program)
            for fault in (Member.kill, Member.pause):
                await break_member(cluster, await find_publishers_member(cluster), fault, program)
            await program.until(lambda: time.monotonic() > token_ends_s + AGE_S, "the end of the first token")
            assert program.process.stdin is not None
            program.process.stdin.close()
            assert await program.wait() == 0, program.text
        async with await logged_in(cluster[1].address) as root:
            stored, left, dead = [
                [body.decode() for body in await root.drain(each)] for each in ("copies", "jobs", "jobs-dlq")
            ]
    confirmed, failed = program.entries("confirmed"), program.entries("failed")
    assert {body.partition("-")[0] for body in failed} == {"0"}, "only the caller with an unknown key gets errors"
    assert Counter(stored) == Counter(confirmed)
    assert Counter(program.entries("started") + left) == Counter([*confirmed, "long", "bad", "bad"])
    assert dead == ["bad"]
    assert "no valid auth token" not in program.text, "the token is renewed in time"


RELEASED_WORKER = """
import { setTimeout as pause } from 'node:timers/promises';
import { Broker } from './broker.js';
import { consume } from './consumer.js';
const broker = new Broker(process.env.ADDRESS, 'sybline', process.env.SYB_PASSWORD);
await broker.login();
await consume(broker, 'jobs', new AbortController().signal, async (body) => {
  console.log(`started ${body}`);
  if (`${body}` === 'long') await pause(20_000); // It outlasts the connection's age, and the first ping after 15 s.
});
"""


@pytest.mark.parametrize("engine", ["nghttp2", "grpcio"])
async def test_node_example_of_the_last_release_runs_a_long_job_once_and_then_reconnects(
    built: Callable[[str], Example], tmp_path: Path, engine: str
) -> None:
    if engine == "nghttp2":
        require_nghttp2()
    example, directory = built("node"), tmp_path / "docs/examples/node"
    files = subprocess.run(
        ["git", "archive", LATEST, "docs/examples/node", "proto"], cwd=ROOT, check=True, capture_output=True
    )
    subprocess.run(["tar", "-x"], cwd=tmp_path, input=files.stdout, check=True)
    (directory / "node_modules").symlink_to(example.directory / "node_modules")
    (directory / "worker.js").write_text(RELEASED_WORKER)
    settings = {"SYBLINE_GRPC__CONNECTION_AGE_S": "3", **engine_settings(engine)}
    with Cluster(tmp_path / "cluster", members=1, settings=settings) as cluster:
        await cluster.start_and_wait()
        async with await logged_in(cluster[1].address) as root:

            async def list_addresses() -> set[str]:
                return {each.address for each in await list_consumers(root)}

            async def has_reconnected() -> bool:
                return bool(await list_addresses() - first)

            await root.create_queue("jobs")
            await root.publish("jobs", b"long")
            environment = example.environment | {"ADDRESS": cluster[1].address}
            with running("exec node worker.js", directory, environment, tmp_path / "out") as program:
                await program.until(lambda: program.entries("started"), "the long job")
                first = await list_addresses()
                if engine == "nghttp2":  # grpcio ages no connections.
                    await wait_until(has_reconnected, what="a new connection", deadline_s=RUN_S, poll_s=0.2)
                await root.publish("jobs", b"next")
                await program.until(lambda: "next" in program.entries("started"), "the next job")
    assert program.entries("started") == ["long", "next"]
