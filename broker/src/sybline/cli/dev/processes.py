"""Runs members as child processes: starts them, waits until they are ready, monitors and stops them.

Each child shuts down when its standard input closes, so members never outlive this process, even if it is killed. A
child's output is appended to its log file. This module knows nothing about settings or messages.
"""

import asyncio
import signal
import sys
import urllib.error
import urllib.request
from asyncio.subprocess import PIPE, Process
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from sybline.client.retries import backoff_s
from sybline.errors import REMOVED
from sybline.tls.outgoing import outgoing_context

MEMBERS_TO_LOSE_ONE = 3  # the others are still a majority
READY_S = 60.0
READY_POLL_S = 0.05
STOP_S = 35.0  # With the default drain times, a member drains for up to 25 s.
RESTART_S_MIN, RESTART_S_MAX = 0.5, 10.0
STEADY_S = 30.0  # a member that ran for this time is started again after the shortest pause
TAIL_BYTES = 4096
TAIL_CHARACTERS_MAX = 300

OWN_PROGRAM = (sys.executable, "-P", "-m", "sybline")


class MemberExited(Exception):
    """A member exited unexpectedly. The cause has already been reported."""


@dataclass(frozen=True, slots=True)
class MemberPlan:
    """The addresses, environment and log file with which to start one member."""

    id: int
    grpc_address: str
    http_address: str
    rest_address: str
    amqp_address: str
    management_address: str
    log_path: Path
    environment: Mapping[str, str]
    ca_path: Path | None = None  # of the CA to trust; None without TLS
    program: tuple[str, ...] = OWN_PROGRAM

    @property
    def http_url(self) -> str:
        """Return the URL of the member's HTTP port."""
        return f"{self._scheme}://{self.http_address}"

    @property
    def rest_url(self) -> str:
        """Return the base URL of the member's REST API."""
        return f"{self._scheme}://{self.rest_address}/api/v1"

    @property
    def management_url(self) -> str:
        """Return the base URL of the member's management API."""
        return f"{self._scheme}://{self.management_address}/api"

    @property
    def _scheme(self) -> str:
        return "http" if self.ca_path is None else "https"


class RunningMember:
    """A handle to a member's child process that stays valid across restarts."""

    def __init__(self, plan: MemberPlan) -> None:
        self.plan = plan
        self.is_expected_to_end = False
        self._process: Process | None = None
        self._started_s = 0.0

    @property
    def pid(self) -> int:
        """Return the process id of the current or last process."""
        assert self._process is not None
        return self._process.pid

    @property
    def is_running(self) -> bool:
        """Return whether the process is running."""
        return self._process is not None and self._process.returncode is None

    @property
    def uptime_s(self) -> float:
        """Return the seconds since the process was last started."""
        return asyncio.get_running_loop().time() - self._started_s

    async def start(self) -> None:
        """Start the process, without waiting until it is ready."""
        self.is_expected_to_end = False
        self._started_s = asyncio.get_running_loop().time()
        with self.plan.log_path.open("ab") as log:
            self._process = await asyncio.create_subprocess_exec(
                *self.plan.program,
                "serve",
                "--stop-with-stdin",
                stdin=PIPE,
                stdout=log,
                stderr=log,
                env=self.plan.environment,
                start_new_session=True,  # otherwise Ctrl-C would reach the member directly, too
            )

    def signal(self, number: int) -> None:
        """Send a signal if the process is running. Its exit is then expected, and is not reported."""
        self.is_expected_to_end = True
        if self._process is not None and self.is_running:
            with suppress(ProcessLookupError):
                self._process.send_signal(number)

    async def wait(self) -> int:
        """Wait for the process to exit, and return the exit status, negative for a signal."""
        assert self._process is not None
        status = await self._process.wait()
        if self._process.stdin is not None:
            self._process.stdin.close()
        return status

    async def why_not_ready(self) -> str:
        """Return why the member is not ready, or an empty string if it is."""
        url = f"{self.plan.http_url}/readyz"
        return await asyncio.to_thread(_why_not_ready, url, self.plan.ca_path)

    def describe_exit(self, status: int) -> str:
        """Return one line that names the member and says how it ended, with its last line of output."""
        name = f"member {self.plan.id} (pid {self.pid})"
        if status < 0:
            return f"{name} was killed by {signal.Signals(-status).name}"
        return f"{name} ended with status {status}{self.describe_last_output()}"

    def describe_last_output(self) -> str:
        """Return the last line of output as a suffix for an error message, or an empty string."""
        last = _read_last_line(self.plan.log_path)
        return f"; last output: {last}" if last else ""


class MemberSupervisor:
    """Supervises the member processes. It reports unexpected exits, and restarts the member if `restarts` is set."""

    def __init__(self, plans: Sequence[MemberPlan], *, report: Callable[[str], None]) -> None:
        self.members = {plan.id: RunningMember(plan) for plan in plans}
        self.stop_s = STOP_S  # After this time, `stop` kills the members.
        self.restarts = False
        self._report = report
        self._watches: dict[int, asyncio.Task[None]] = {}

    async def start(self, *ids: int) -> None:
        """Start and watch the named members, by default all."""
        for member in ids or tuple(self.members):
            await self.members[member].start()
            self._watches[member] = asyncio.create_task(self._supervise(self.members[member]))

    async def wait_ready(self, *ids: int, deadline_s: float = READY_S) -> None:
        """Wait until the given members (default: all) are ready. Stop any that was removed from the cluster.

        Raises:
            MemberExited: one of them ended.
            TimeoutError: one did not get ready in time; the text names it.
        """
        asked = [self.members[member] for member in ids or self.members]
        try:
            async with asyncio.timeout(deadline_s):
                for member in asked:
                    await self._wait_ready(member)
        except TimeoutError:
            raise TimeoutError(
                f"member {member.plan.id} is not ready after {deadline_s:g} s, "
                f"see {member.plan.log_path}{member.describe_last_output()}"
            ) from None

    async def wait_until_all_exited(self) -> None:
        """Wait until all members have exited and no restart is pending."""
        while pending := [watch for watch in self._watches.values() if not watch.done()]:
            await asyncio.wait(pending)

    async def kill(self, member: int) -> None:
        """Send SIGKILL to a member and wait for it to exit. The exit is not reported as a crash."""
        self.members[member].signal(signal.SIGKILL)
        await self.members[member].wait()

    def kill_all(self) -> None:
        """Send SIGKILL to every member, without waiting for them to exit."""
        for member in self.members.values():
            member.signal(signal.SIGKILL)

    async def stop(self) -> None:
        """End every member with SIGTERM, and with SIGKILL if that takes too long."""
        for watch in self._watches.values():
            watch.cancel()
        await asyncio.gather(*self._watches.values(), return_exceptions=True)
        running = [member for member in self.members.values() if member.is_running]
        for member in running:
            member.signal(signal.SIGTERM)
        ends = asyncio.gather(*(member.wait() for member in running))
        try:
            async with asyncio.timeout(self.stop_s):
                await asyncio.shield(ends)
        except TimeoutError:
            self._report(f"not every member stopped within {self.stop_s:g} s: killed")
            self.kill_all()
            await ends

    async def _wait_ready(self, member: RunningMember) -> None:
        while reason := await member.why_not_ready():
            if REMOVED in reason:
                self._report(f"member {member.plan.id} was removed from the cluster: it is stopped")
                member.signal(signal.SIGTERM)
                del self.members[member.plan.id]
                return
            if not (member.is_running or self.restarts):
                await self._watches[member.plan.id]  # which reports how it ended
                raise MemberExited(f"member {member.plan.id} exited before it was ready")
            await asyncio.sleep(READY_POLL_S)

    async def _supervise(self, member: RunningMember) -> None:
        pauses = 0
        while True:
            status = await member.wait()
            if member.is_expected_to_end:
                return
            self._report(member.describe_exit(status))
            if not self.restarts:
                return
            pauses = 0 if member.uptime_s > STEADY_S else pauses
            await asyncio.sleep(backoff_s(pauses, (RESTART_S_MIN, RESTART_S_MAX)))
            pauses += 1
            await member.start()
            self._report(f"member {member.plan.id} started again, pid {member.pid}")


def _why_not_ready(url: str, ca_path: Path | None) -> str:
    """Probe a readiness URL. Return the reason why the member is not ready, or an empty string if it is."""
    trust = None if ca_path is None else outgoing_context(ca_file=ca_path)
    no_proxy = urllib.request.ProxyHandler({})  # the member is on this machine
    opener = urllib.request.build_opener(no_proxy, urllib.request.HTTPSHandler(context=trust))
    try:
        with opener.open(url, timeout=2):
            return ""
    except urllib.error.HTTPError as response:
        with response:
            return response.read(TAIL_BYTES).decode(errors="replace") or response.reason
    except OSError as error:
        return str(error) or type(error).__name__


def _read_last_line(path: Path) -> str:
    with path.open("rb") as file:
        size = file.seek(0, 2)
        file.seek(max(0, size - TAIL_BYTES))
        lines = file.read().decode(errors="replace").splitlines()
    return lines[-1][:TAIL_CHARACTERS_MAX] if lines else ""
