"""Adds progress, deadlines and Ctrl-C to a scan, for the commands that take a filter."""

import contextlib
import sys
import time
from argparse import Namespace
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from sybline.cli.arguments import print_diagnostics
from sybline.cli.member_client import MemberClient
from sybline.cli.signals import run_shielded
from sybline.client.scans import Counts, Scan
from sybline.v1 import queues_pb2 as pb

_PROGRESS_AFTER_S: Final = 1.0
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


async def run_scan(
    client: MemberClient,
    arguments: Namespace,
    scan: Scan,
    describe: Callable[[], str],
    take: Callable[[Any], bool | None] | None = None,
) -> Any:
    """Run a scan, and return its total. `take` gets the responses instead, and can end it by returning true."""
    is_change, progress = scan.method.endswith("Matching"), scan.total.progress

    async def call(method: str, request: Any) -> Any:
        client.extend_deadline(arguments.timeout)
        if scan.method in ("PurgeMatching", "RunMatching") and request.count:  # A retry would change that many more.
            return await client.call_version_gated(method, request, repeated_for_s=0)
        return await client.call_version_gated(method, request, at_most_once=is_change)

    async def step() -> bool:
        return (take or scan.add)(await scan.step(call)) or scan.is_over

    def describe_all() -> str:
        return f"{describe()}, {progress.scanned:,} examined" if progress.first_cursor else ""

    with report_progress(arguments, describe_all, is_change=is_change) as show:
        # After Ctrl-C, the total of a change must be exact.
        while not (scan.is_over or await (run_shielded(step()) if is_change else step())):
            show()
    return scan.total


async def count_matches(
    client: MemberClient, arguments: Namespace, name: str, wanted: pb.MessageFilter, by: Sequence[str]
) -> Counts:
    """Count all messages that match."""
    counts = Counts(by)
    request = pb.CountMessagesRequest(name=name, filter=wanted, by=counts.values)
    await run_scan(client, arguments, Scan(request), lambda: f"{counts.matched:,} counted", counts.add)
    return counts


def read_limit(arguments: Namespace) -> tuple[int | None, str]:
    """Return the most messages that a change may cover, if it has a limit, and the cursor at which it starts."""
    if (counted := arguments.counted) is None:
        return arguments.count or None, ""
    return min(arguments.count or counted.messages, counted.messages), counted.cursor


def note_others(messages: int) -> None:
    """Say how many matches a change has left."""
    if messages > 0:
        print_diagnostics([f"{messages:,} more match now, beyond those that you confirmed"], kind="note: ")
