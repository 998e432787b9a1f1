"""Runs an application without Sybline's package, with it, and on a release, and compares what its processes note.

A *scenario* is a coroutine that takes a `Side`, starts programs of programs/ on it, and waits for them.
"""

import asyncio
import json
import os
import signal
import subprocess
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import quote

import sybline
from tests.frameworks.comparison import environments
from tests.frameworks.comparison.differences import find_changes, find_unintended
from tests.support import granted_users, releases
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.redis_server import RedisServer
from tests.support.waiting import HANG_S, wait_until

FORM = os.environ.get("COMPARISON_FORM") or "short"
assert FORM in ("short", "long", "pre"), f"there is no form {FORM}; choose short, long or pre"
IS_LONG = FORM == "long"
# The package that a process uses is one of these two, or the commit of a release.
PLAIN, CURRENT = "", environments.CURRENT
_SHELL = """
import sys, observing
from {module} import *
for line in sys.stdin:
    exec(line)
    observing.note("_done {name}")
"""


@dataclass
class Process:
    """A program of one side."""

    side: "Side"
    name: str
    popen: subprocess.Popen[bytes]
    is_stopping: bool = False

    async def run(self, line: str) -> None:
        """Run a line of Python in a process of `Side.shell`."""
        key = f"_done {self.name}"
        done = len(self.side.notes()[key])
        assert self.popen.stdin is not None
        self.popen.stdin.write(f"{line}\n".encode())
        await self.side.wait_for_notes(key, done + 1)

    def terminate(self) -> None:
        """Begin a warm shutdown."""
        if not self.is_stopping:
            self.is_stopping = True
            self.popen.terminate()

    async def stop(self) -> int:
        """Return the exit code after a warm shutdown."""
        self.terminate()
        await self.side.wait(lambda: self.popen.poll() is not None, f"{self.name} has stopped")
        return self.popen.returncode


@dataclass
class Side:
    """One of the runs, with a member, a Redis and a directory of its own."""

    directory: Path
    package: str
    cluster: Cluster
    broker: sybline.Broker
    environment: dict[str, str]
    layers: Sequence[str]
    processes: list[Process] = field(default_factory=list)

    @property
    def is_plain(self) -> bool:
        return self.package == PLAIN

    def start(self, name: str, *arguments: str, package: str = CURRENT) -> Process:
        """Start Python with these arguments. Only the tested side mixes releases, and the plain one uses none."""
        package = package if self.package == CURRENT or package == PLAIN else self.package
        owner = package or CURRENT
        folders = [Path(__file__).with_name("programs"), *environments.tree(owner).glob("*/src")]
        path = os.pathsep.join(map(str, folders + [environments.layer(each, owner) for each in self.layers]))
        with (self.directory / f"{name}.log").open("ab") as log:
            popen = subprocess.Popen(
                [environments.python(owner), *arguments],
                cwd=self.directory,
                env=self.environment | {"PYTHONPATH": path, "CONVERTED": package},
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                bufsize=0,
                start_new_session=True,
            )
        self.processes.append(Process(self, name, popen))
        return self.processes[-1]

    async def use_grants(self, *flags: str) -> None:
        """On this program's side, let the application log in as a user that has only these grants."""
        if self.package == CURRENT:
            await asyncio.to_thread(granted_users.create_user, self.cluster, "app", *flags)
            self.environment["BROKER_URL"] = self.cluster.amqp_url(1, user="app", password=granted_users.PASSWORD)

    def shell(self, name: str, module: str, package: str = CURRENT) -> Process:
        """Start a process that imports a module, and then runs the lines that it is given."""
        return self.start(name, "-c", _SHELL.format(module=module, name=name), package=package)

    def note(self, key: str, value: object = None) -> None:
        """Record an observation of the scenario, as `observing.note` does in a program."""
        with (self.directory / "notes").open("a") as file:
            file.write(json.dumps([key, value]) + "\n")

    def notes(self) -> dict[str, list[Any]]:
        """Return the values that were noted, by their keys."""
        found = defaultdict(list)
        for key, value in json.loads("[" + ",".join((self.directory / "notes").read_text().split("\n")[:-1]) + "]"):
            found[key].append(value)
        return found

    async def wait(self, condition: Callable[[], Any], what: str) -> None:
        """Wait for a function or a coroutine function to return true. Fail if a process ends unasked."""

        async def check() -> Any:
            for each in self.processes:
                assert each.is_stopping or each.popen.poll() is None, f"{self.directory.name}: {each.name} has ended"
            result = condition()
            return await result if asyncio.iscoroutine(result) else result

        await wait_until(check, what=f"{self.directory.name}: {what}", poll_s=0.15, deadline_s=1.5 * HANG_S)

    async def wait_for_notes(self, key: str, count: int = 1) -> None:
        start = json.dumps([key])[:-1]
        await self.wait(
            lambda: (self.directory / "notes").read_text().count(start) >= count, f"{count} notes of {key!r}"
        )

    def close(self) -> None:
        for each in self.processes:
            with each.popen, suppress(ProcessLookupError):
                os.killpg(each.popen.pid, signal.SIGKILL)
        for log in sorted(self.directory.glob("*.log")):
            print(f"== {log}\n{log.read_text()[-2500:]}")


async def compare(
    directory: Path,
    scenario: Callable[[Side], Awaitable[None]],
    *,
    layers: Sequence[str] = (),
    member: str = CURRENT,
    with_release: bool = False,
    **options: Any,
) -> dict[str, list[Any]]:
    """Run a scenario on both sides at once, and fail on any difference that the manual does not list.

    `member` is the broker's release. `with_release` adds a side with the last release's package and member. Programs
    get `options` as `observing.OPTIONS`. Returns the plain side's notes.
    """
    sides = {"plain": (PLAIN, member), "converted": (CURRENT, member)}
    if with_release:
        sides[releases.LATEST] = releases.LATEST, releases.LATEST
    notes = await _run_sides(directory, scenario, sides, layers, options)
    assert "stalled" not in notes["plain"], "the plain application did not finish, so it is no oracle"
    unintended = find_unintended(notes["plain"], notes["converted"])
    assert not unintended, "plain -> converted:\n" + "\n".join(unintended)
    if with_release:
        changes = find_changes(notes[releases.LATEST], notes["converted"])
        assert not changes, "release -> this program:\n" + "\n".join(changes)
    return notes["plain"]


async def _run_sides(
    directory: Path,
    scenario: Callable[[Side], Awaitable[None]],
    sides: dict[str, tuple[str, str]],
    layers: Sequence[str],
    options: dict[str, Any],
) -> dict[str, dict[str, list[Any]]]:
    """Return the notes of each side by its name. `sides` has its package and its member."""
    for owner in {package or CURRENT for package, _ in sides.values()}:  # Now, while no process waits for this loop.
        environments.python(owner)
        for name in layers:
            environments.layer(name, owner)

    async def run(name: str, package: str, member: str) -> dict[str, list[Any]]:
        async with _open_side(directory / name, package, layers, member) as side:
            side.environment["OPTIONS"] = json.dumps(options)
            await scenario(side)
            return side.notes()

    async with asyncio.TaskGroup() as group:
        runs = {name: group.create_task(run(name, *side)) for name, side in sides.items()}
    return {name: each.result() for name, each in runs.items()}


@asynccontextmanager
async def _open_side(directory: Path, package: str, layers: Sequence[str], member: str) -> AsyncIterator[Side]:
    async with AsyncExitStack() as stack:
        cluster = stack.enter_context(Cluster(directory / "cluster", members=1, amqp=True))
        if member != CURRENT:
            cluster[1].program = releases.installed(member).program
        await cluster.start_and_wait()
        redis = RedisServer(directory / "redis")
        stack.callback(redis.stop)
        redis.start()
        mock = await stack.enter_async_context(await asyncio.start_server(_answer_as_agent, "127.0.0.1", 0))
        url = f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{cluster.addresses[0]}"
        environment = {  # Nothing is inherited, so no tracer finds the address or the key of a real service.
            "PATH": os.defpath,
            "C_FORCE_ROOT": "1",
            "BROKER_URL": cluster.amqp_url(1),
            "REDIS_URL": f"redis://127.0.0.1:{redis.port}/0",
            "MOCK_URL": f"http://127.0.0.1:{mock.sockets[0].getsockname()[1]}",
        }
        (directory / "notes").touch()
        broker = await stack.enter_async_context(sybline.connect(url))
        side = Side(directory, package, cluster, broker, environment, layers)
        stack.callback(side.close)
        yield side


async def _answer_as_agent(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Answer the HTTP request with which a tracer probes its agent."""
    try:
        with suppress(ConnectionError):
            await reader.read(65536)
            writer.write(b"HTTP/1.0 200 OK\r\nContent-Length: 2\r\n\r\n{}")
    finally:
        writer.close()
