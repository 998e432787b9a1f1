"""Adds progress, deadlines and Ctrl-C to the client's operations on jobs, for the commands that take a filter."""

import contextlib
import sys
import time
from argparse import Namespace
from collections.abc import Callable, Coroutine, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

import grpc

from sybline.cli.arguments import UsageError, print_diagnostics
from sybline.cli.member_client import CallFailed, MemberClient
from sybline.cli.output import NO_VALUE
from sybline.cli.signals import run_shielded
from sybline.client.job_views.operations import JobOperations
from sybline.client.job_views.scans import UNREPEATABLE, Scan, Take
from sybline.util.text import escape_controls, format_count, is_short_for
from sybline.v1 import queues_pb2 as pb

_PROGRESS_AFTER_S: Final = 1.0
_NAME_FLAGS: Final = {"job": "job", "group": "tenant"}
_ERASE_LINE: Final = "\r\x1b[K"


class Counted(NamedTuple):
    """What the user has confirmed. A preview leaves it in `arguments.counted`."""

    messages: int
    cursor: str  # Of a scan that spares later messages.


@contextlib.contextmanager
def report_progress(
    arguments: Namespace, describe: Callable[[], str], *, is_change: bool = False
) -> Iterator[Callable[[], None]]:
    """Yield a function that shows the progress of a long run on a terminal. A change that stops prints its total."""
    shows_from_s, is_shown = time.monotonic() + _PROGRESS_AFTER_S, False

    def show() -> None:
        nonlocal is_shown
        if time.monotonic() >= shows_from_s and sys.stderr.isatty():
            is_shown = True
            print(f"{_ERASE_LINE}{describe()}", end="", file=sys.stderr, flush=True)

    is_finished = False
    try:
        yield show
        is_finished = True
    finally:
        if is_shown:
            print(_ERASE_LINE, end="", file=sys.stderr, flush=True)
        if is_change and not is_finished and (text := describe()):
            print_diagnostics([f"not finished: {text}"])
            arguments.if_stopped = "the remaining messages stay in the queue"


@dataclass(frozen=True)
class Jobs(JobOperations):
    """The operations for one command. Each call gets the whole --timeout."""

    client: MemberClient
    arguments: Namespace

    async def call(self, method: str, request: Any) -> Any:
        self.client.extend_deadline(self.arguments.timeout)
        if method in UNREPEATABLE and request.count:
            return await self.client.call_with_retries(method, request, repeated_for_s=0)  # A retry would change more.
        call = self.client.call_at_most_once if method.endswith("Matching") else self.client.call_with_retries
        return await call(method, request)

    def is_unsearchable(self, error: Exception) -> bool:
        codes = grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.NOT_FOUND, grpc.StatusCode.UNIMPLEMENTED
        return isinstance(error, CallFailed) and error.code in codes

    async def resolve_names(self, queues: Sequence[str]) -> None:
        """Find the stored names for a `--job`, a `--tenant` or a `--header` that is short, or as a table shows it.

        The member compares whole names, so that no change covers two jobs or tenants.
        """
        self.arguments.stored_names = known = getattr(self.arguments, "stored_names", {})
        names = [(each, f"--{flag}", getattr(self.arguments, each, None)) for each, flag in _NAME_FLAGS.items()]
        names += [
            (f"header:{name}", f"--header {name}", value) for name, value in getattr(self.arguments, "header", ())
        ]
        for field, flag, given in names:
            if not given or field in known or not (field == "job" or given == NO_VALUE or "\\" in given):
                continue
            if len(found := await self._find_names(field, given, queues)) > 1:
                raise UsageError(escape_controls(f"{flag} {given} fits {' and '.join(sorted(found)[:5])}; give one"))
            if found and (name := known.setdefault(field, found.pop())) != given:
                print_diagnostics([escape_controls(f"{flag} {given} stands for {name}")], kind="note: ")

    async def _find_names(self, field: str, given: str, queues: Sequence[str]) -> set[str]:
        """An exact name wins. Only a change searches on for a second one."""
        found, fits = set[str](), is_short_for if field == "job" else lambda a, b: a in (b, escape_controls(b))

        def take(response: pb.CountMessagesResponse) -> bool:
            found.update(each.value for each in response.tallies[0].values if fits(given, each.value))
            return given in found or (bool(found) and not hasattr(self.arguments, "yes"))

        for queue in (each for each in queues if given not in found):
            try:
                await self.run(Scan(pb.CountMessagesRequest(name=queue, by=[field])), take)
            except CallFailed as error:
                if not self.is_unsearchable(error):  # The command itself reports such a queue.
                    raise
        return found & {given} or found

    async def run(self, scan: Scan, take: Take | None = None) -> Any:
        if scan.method != "FindJobRuns" and not hasattr(self.arguments, "stored_names"):  # A history is read loosely.
            await self.resolve_names([scan.request.name])
        _restore_values(scan.request.filter, getattr(self.arguments, "stored_names", {}))
        is_change, progress = scan.method.endswith("Matching"), scan.total.progress

        def describe() -> str:
            return f"{self._describe(scan)}, {progress.scanned:,} examined" if progress.first_cursor else ""

        async def guard(step: Coroutine[Any, Any, bool]) -> bool:
            is_ended = await (run_shielded(step) if is_change else step)  # After Ctrl-C, the total must be exact.
            show()
            return is_ended

        with report_progress(self.arguments, describe, is_change=is_change) as show:
            return await scan.collect(self.call, take, guard)

    def _describe(self, scan: Scan) -> str:
        match scan.method:
            case "PurgeMatching":
                return describe_purged(self.client, scan.done)
            case "RedriveMatching":
                return describe_moved(scan.done, scan.request.name)
            case "CancelMatching":
                return f"{format_count(scan.done, 'job')} cancelled"
            case "RunMatching":
                return describe_released(scan.done)
        return f"{scan.done:,} {'counted' if scan.method == 'CountMessages' else 'found'}"


def _restore_values(wanted: pb.MessageFilter, stored_names: dict[str, str]) -> None:
    for field in ("job", "group", "error", "error_type", "cause", "reason", "job_state"):
        if getattr(wanted, field) and field in stored_names:
            setattr(wanted, field, stored_names[field])
        elif getattr(wanted, field) == NO_VALUE:
            wanted.ClearField(field)
            wanted.lacking.append(field)
    for name, given in list(wanted.headers.items()):
        if (field := f"header:{name}") in stored_names:
            wanted.headers[name] = stored_names[field]
        elif given == NO_VALUE:
            del wanted.headers[name]
            wanted.lacking.append(field)


def describe_moved(messages: int, queue: str) -> str:
    """Say how many were redriven."""
    return f"{format_count(messages, 'message')} moved out of {queue}"


def describe_released(messages: int) -> str:
    """Say how many delays were ended."""
    return f"{format_count(messages, 'message')} made ready"


def describe_purged(client: MemberClient, messages: int) -> str:
    """Say how many were deleted. The count of a call whose response was lost is not known."""
    return f"{'at least ' if client.has_lost_response else ''}{format_count(messages, 'message')} deleted"


def read_limit(arguments: Namespace) -> tuple[int | None, str]:
    """Return the most messages that a change may cover, if it has a limit, and the cursor at which it starts."""
    if (counted := arguments.counted) is None:
        return arguments.count or None, ""
    return min(arguments.count or counted.messages, counted.messages), counted.cursor


def note_others(messages: int) -> None:
    """Say how many matches a change has left."""
    if messages > 0:
        print_diagnostics([f"{messages:,} more match now, beyond those that you confirmed"], kind="note: ")
