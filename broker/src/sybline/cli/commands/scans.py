"""Runs a scan of a queue call by call, for the commands that take a filter."""

import contextlib
import sys
import time
from argparse import Namespace
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from sybline.cli.arguments import print_diagnostics
from sybline.cli.member_client import MemberClient
from sybline.cli.signals import run_shielded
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


async def scan(
    client: MemberClient,
    arguments: Namespace,
    method: str,
    request: Any,
    take: Callable[[Any], bool | None],
    describe: Callable[[], str],
) -> pb.ScanProgress:
    """Call a method until its scan is complete, or `take(response)` returns true. Each call has its own timeout."""
    is_change, total = method.endswith("Matching"), pb.ScanProgress()

    async def step() -> bool:
        name = f"Queues.{method}"
        if method in ("PurgeMatching", "RunMatching") and request.count:  # A retry would change that many more.
            response = await client.call_version_gated(name, request, repeated_for_s=0)
        else:
            response = await client.call_version_gated(name, request, at_most_once=is_change)
        response.progress.scanned += total.scanned
        total.CopyFrom(response.progress)
        request.cursor = total.cursor
        return take(response) or total.complete

    def describe_all() -> str:
        return f"{describe()}, {total.scanned:,} examined" if total.first_cursor else ""

    with report_progress(arguments, describe_all, is_change=is_change) as show:
        while True:
            client.extend_deadline(arguments.timeout)
            if await (run_shielded(step()) if is_change else step()):  # After Ctrl-C, the total must be exact.
                return total
            show()


class Counts:
    """The sum of the responses to a count."""

    def __init__(self, by: Sequence[str]) -> None:
        self.matched = 0
        self.values = {name: Counter[str]() for name in by}
        self.cut = Counter[str]()
        self.examples: dict[str, str] = {}  # By the type of an error.
        self.first_cursor = ""

    def add(self, response: pb.CountMessagesResponse) -> None:
        """Add the next response."""
        self.matched += response.matched
        self.first_cursor = response.progress.first_cursor
        for tally in response.tallies:
            self.values[tally.by].update({each.value: each.messages for each in tally.values})
            self.cut[tally.by] += tally.cut
            self.examples = {each.value: each.example for each in tally.values if each.example} | self.examples


async def count_matches(
    client: MemberClient, arguments: Namespace, name: str, wanted: pb.MessageFilter, by: Sequence[str]
) -> Counts:
    """Count all messages that match."""
    counts = Counts(by)
    request = pb.CountMessagesRequest(name=name, filter=wanted, by=counts.values)
    await scan(client, arguments, "CountMessages", request, counts.add, lambda: f"{counts.matched:,} counted")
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
