"""`sybline backup` and `sybline restore` as processes, for tests and benchmarks."""

import atexit
import functools
import os
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.support import s3_server
from tests.support.admin_cli import Ended
from tests.support.cluster import ADMIN_PASSWORD, ROOT, Cluster, Member
from tests.support.preloaded import Forked, Starter
from tests.support.waiting import wait_for

COMMAND_S = 600.0
MODULES = ("sybline.cli.commands.backup_commands", *(f"sybline.backup.{each}" for each in ("take", "restore", "s3")))


@functools.cache
def _starter() -> Starter:
    starter = Starter({"PATH": os.environ["PATH"], "GRPC_VERBOSITY": "ERROR"}, MODULES)
    atexit.register(starter.close)
    return starter


class Running:
    """A command whose standard error is followed."""

    def __init__(self, program: Path | None, arguments: Sequence[str], environment: Mapping[str, str]) -> None:
        """Start a program, or for None a fork of a process that has loaded this one."""
        self._directory = tempfile.TemporaryDirectory()
        self._out, self._err = (Path(self._directory.name, name) for name in ("out", "err"))
        self.process: Forked | subprocess.Popen[bytes]
        with self._out.open("wb") as out, self._err.open("wb") as err:
            if program is None:
                self.process = _starter().start(arguments, ROOT, environment, out.name, err.name)
            else:
                command = [program, *arguments]
                self.process = subprocess.Popen(
                    command, env=environment, stdin=subprocess.DEVNULL, stdout=out, stderr=err
                )

    async def wait_for_line(self, text: str) -> str:
        """Return the first line with this text."""

        def find() -> str | None:
            has_ended, err = self._has_ended(), self._err.read_text()
            found = next((line for line in err.split("\n")[:-1] if text in line), None)
            assert found or not has_ended, f"it ended without printing {text!r}:\n{err}"
            return found

        return await wait_for(find, what=f"a line with {text!r}", deadline_s=COMMAND_S)

    async def end(self) -> Ended:
        """Wait until it ends."""
        try:
            await wait_for(self._has_ended, what="the end of the command", deadline_s=COMMAND_S)
            return Ended(self.process.returncode, self._out.read_text(), self._err.read_text())
        finally:
            await self.kill()

    async def kill(self) -> None:
        """SIGKILL."""
        self.process.kill()
        await wait_for(self._has_ended, what="the end of the killed command")
        self._directory.cleanup()

    def _has_ended(self) -> bool:
        return self.process.poll() is not None


@dataclass(frozen=True)
class Store:
    """A directory, or a URL with its endpoint."""

    location: str
    endpoint: str = ""
    program: Path | None = None  # None saves the imports, which take most of a command's time.

    async def start(self, *arguments: str, flag: str, environment: Mapping[str, str] | None = None) -> Running:
        """Start a command on this store, with JSON output."""
        assert self.endpoint or not self.location.startswith("s3:"), "never Amazon's endpoint"
        words = [*arguments, flag, self.location, "--output", "json"]
        words += ["--endpoint", self.endpoint] if self.endpoint else []
        common = {"PATH": os.environ["PATH"], "SYB_PASSWORD": ADMIN_PASSWORD, **s3_server.ENVIRONMENT}
        return Running(self.program, words, {**common, **(environment or {})})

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
