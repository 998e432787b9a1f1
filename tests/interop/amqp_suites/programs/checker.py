"""Runs a program while the leader dies or stops, and checks its events: every confirmed message must be consumed."""

import contextlib
import os
import re
import secrets
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from tests.interop.amqp_suites.programs import events
from tests.support.cluster import ROOT

# The kill waits for this many messages, and the run goes on until CONFIRMED more were sent and confirmed after it.
CONFIRMED, CONSUMED, BACKLOG = 60, 5, 20
DEADLINE_S, POLL_S = 60.0, 0.05
LOGGED_ERROR = re.compile(r"^.*(Traceback|\bERROR\b|\bCRITICAL\b).*$", re.MULTILINE)
Command = Sequence[str | Path]


class ProgramError(Exception):
    """A program did not do what it should."""


class Failover(Protocol):
    urls: list[str]  # a follower first, the leader last

    def kill_leader(self) -> None: ...

    def stop_leader(self) -> None: ...

    def restart_killed(self) -> None: ...


@dataclass(frozen=True)
class Program:
    commands: Callable[[str], Sequence[Command]]  # of its processes, given the run's name; may build them first
    at_leader: bool = False  # connects to the member that is killed, so its library must reconnect
    stops_cleanly: bool = False  # the leader gets SIGTERM instead of SIGKILL
    needs_restart: bool = False  # knows only one address, so its member is started again
    backlog: int = BACKLOG  # confirmed messages that must be unconsumed at the kill
    environment: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class History:
    """What a program has reported so far."""

    sent: frozenset[str]
    confirmed: frozenset[str]
    consumed: frozenset[str]
    duplicates: int
    reconnected: bool
    finished: bool
    errors: list[str]

    @classmethod
    def parse(cls, text: str) -> "History":
        values: dict[str, list[str]] = {
            kind: [] for kind in ("sent", "confirmed", "consumed", "reconnected", "finished", "error")
        }
        for line in text.split("\n")[:-1]:  # The rest is still being written.
            kind, _, value = line.partition(" ")
            values[kind if kind in values else "error"].append(value if kind in values else line)
        return cls(
            sent=frozenset(values["sent"]),
            confirmed=frozenset(values["confirmed"]),
            consumed=frozenset(values["consumed"]),
            duplicates=len(values["consumed"]) - len(set(values["consumed"])),
            reconnected=bool(values["reconnected"]),
            finished=bool(values["finished"]),
            errors=values["error"],
        )

    @property
    def unconsumed(self) -> frozenset[str]:
        return self.confirmed - self.consumed

    def __str__(self) -> str:
        counts = f"{len(self.sent)} sent, {len(self.confirmed)} confirmed, {len(self.consumed)} consumed"
        return f"{counts}, {len(self.unconsumed)} confirmed but not consumed{_some(self.unconsumed)}"


def check(program: Program, broker: Failover, directory: Path, *, deadline_s: float = DEADLINE_S) -> str:
    """Run a program in a new directory, kill the leader in mid-run, and return a summary.

    Raises:
        ProgramError: with what went wrong.
    """
    directory.mkdir(parents=True)
    (directory / events.EVENTS).touch()
    with _running(program, broker.urls, directory) as processes:

        def read() -> History:
            return History.parse((directory / events.EVENTS).read_text(encoding="utf-8"))

        def wait(what: str, condition: Callable[[History], bool]) -> History:
            end = time.monotonic() + deadline_s
            while True:
                history = read()
                if history.errors:
                    raise ProgramError(f"it reported: {history.errors[0]}")
                if ended := [process.returncode for process in processes if process.poll() is not None]:
                    raise ProgramError(f"a process ended with status {ended[0]} before {what}: {history}")
                if condition(history):
                    return history
                if time.monotonic() > end:
                    raise ProgramError(f"not within {deadline_s:g} s: {what}: {history}")
                time.sleep(POLL_S)

        def under_load(now: History) -> bool:
            enough = len(now.confirmed) >= CONFIRMED and len(now.consumed) >= CONSUMED
            return enough and len(now.unconsumed) >= 2 * program.backlog

        wait("the load before the kill", under_load)
        (broker.stop_leader if program.stops_cleanly else broker.kill_leader)()
        at_kill = read()
        (directory / events.KILLED).touch()
        if at_kill.finished or len(at_kill.unconsumed) < program.backlog:
            raise ProgramError(f"the kill did not happen in mid-run: {at_kill}")
        if program.needs_restart:
            broker.restart_killed()
        wait("confirms after the kill", lambda now: len(now.confirmed - at_kill.sent) >= CONFIRMED)
        (directory / events.STOP).touch()
        wait("the end of publishing", lambda now: now.finished)
        last = wait("the delivery of every confirmed message", lambda now: not now.unconsumed)
    _judge(program, last, directory)
    return (
        f"{len(last.confirmed)} confirmed and consumed, {last.duplicates} duplicates; "
        f"at the kill {len(at_kill.confirmed)} were confirmed and {len(at_kill.unconsumed)} of them not yet consumed"
    )


def _judge(program: Program, history: History, directory: Path) -> None:
    if unexpected := history.consumed - history.sent:
        raise ProgramError(f"consumers got messages that were not sent to them{_some(unexpected)}")
    if program.at_leader:
        if not history.reconnected:
            raise ProgramError("it never reconnected, so it was not connected to the killed member")
        return
    # A client of a follower must notice nothing but a pause. Celery and dramatiq reconnect with only a log line.
    if history.reconnected:
        raise ProgramError("its connection to a follower was closed")
    if unconfirmed := history.sent - history.confirmed:
        raise ProgramError(f"a follower did not confirm every message{_some(unconfirmed)}")
    for log in sorted(directory.glob("*.log")):
        if logged := LOGGED_ERROR.search(log.read_text(encoding="utf-8", errors="replace")):
            raise ProgramError(f"{log.name} has an error: {logged[0]}")


def _some(ids: frozenset[str]) -> str:
    return f" (such as {', '.join(sorted(ids)[:5])})" if ids else ""


@contextlib.contextmanager
def _running(program: Program, urls: list[str], directory: Path) -> Iterator[list[subprocess.Popen[bytes]]]:
    name = f"{directory.name}-{secrets.token_hex(4)}"
    ordered = urls[::-1] if program.at_leader else urls
    environment = {
        **os.environ,
        "PYTHONPATH": str(ROOT),
        "PYTHONUNBUFFERED": "1",
        "RUN_NAME": name,
        "PREFETCH": str(events.PREFETCH),
        "AMQP_URL": ordered[0],
        "AMQP_URLS": " ".join(ordered),
        **program.environment,
    }
    processes: list[subprocess.Popen[bytes]] = []
    try:
        for number, command in enumerate(program.commands(name), 1):
            with (directory / f"process-{number}.log").open("wb") as log:
                processes.append(
                    subprocess.Popen(command, cwd=directory, env=environment, stdout=log, stderr=log, process_group=0)
                )
        yield processes
    finally:
        for process in processes:
            with contextlib.suppress(ProcessLookupError):  # It has ended, and so have its children.
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
