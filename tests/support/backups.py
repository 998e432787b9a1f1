"""`sybline backup` and `sybline restore` as processes, for tests and benchmarks."""

import asyncio
import os
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.support import s3_server
from tests.support.admin_cli import Ended
from tests.support.cluster import ADMIN_PASSWORD, SYBLINE, Cluster, Member

COMMAND_S = 600.0


class Running:
    """A command whose standard error is followed."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self.process = process
        self._err = ""

    async def wait_for_line(self, text: str) -> str:
        """Return the next line with this text."""
        async with asyncio.timeout(COMMAND_S):
            while line := (await self.process.stderr.readline()).decode():
                self._err += line
                if text in line:
                    return line
        raise AssertionError(f"it ended without printing {text!r}:\n{self._err}")

    async def end(self) -> Ended:
        """Wait until it ends."""
        try:
            async with asyncio.timeout(COMMAND_S):
                out, err = await self.process.communicate()
        finally:
            await self.kill()
        return Ended(self.process.returncode, out.decode(), self._err + err.decode())

    async def kill(self) -> None:
        """SIGKILL."""
        if self.process.returncode is None:
            self.process.kill()
            await self.process.wait()


@dataclass(frozen=True)
class Store:
    """A directory, or a URL with its endpoint."""

    location: str
    endpoint: str = ""
    program: Path = SYBLINE

    async def start(self, *arguments: str, flag: str, environment: Mapping[str, str] | None = None) -> Running:
        """Start a command on this store, with JSON output."""
        assert self.endpoint or not self.location.startswith("s3:"), "never Amazon's endpoint"
        process = await asyncio.create_subprocess_exec(
            str(self.program),
            *arguments,
            *(flag, self.location, "--output", "json"),
            *(("--endpoint", self.endpoint) if self.endpoint else ()),
            env={
                "PATH": os.environ["PATH"],
                "SYB_PASSWORD": ADMIN_PASSWORD,
                **s3_server.ENVIRONMENT,
                **(environment or {}),
            },
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
        )
        return Running(process)

    async def start_backup(self, cluster: Cluster, *more: str, **environment: str) -> Running:
        servers = [word for address in cluster.addresses for word in ("--server", address)]
        return await self.start("backup", *servers, *more, flag="--to", environment=environment)

    async def backup(self, cluster: Cluster, *more: str) -> Any:
        """Take a backup that must succeed, and return its result."""
        return succeeded(await (await self.start_backup(cluster, *more)).end())

    async def run(self, *arguments: str) -> Ended:
        """Run a subcommand of `sybline backup`."""
        return await (await self.start("backup", *arguments, flag="--from")).end()

    async def ids(self) -> Sequence[str]:
        """Return the ids that `sybline backup list` prints."""
        return [each["id"] for each in succeeded(await self.run("list"))]

    async def verify(self, backup: str = "all") -> Ended:
        return await self.run("verify", "--backup", backup)

    async def restore(self, member: Member, *more: str, **environment: str) -> Ended:
        """Restore with the settings of a member."""
        settings = {**member.environment, **environment}
        return await (await self.start("restore", *more, flag="--from", environment=settings)).end()


def succeeded(ended: Ended) -> Any:
    """Return the JSON of a command that must have succeeded."""
    assert ended.status == 0, ended.out + ended.err
    return ended.json
