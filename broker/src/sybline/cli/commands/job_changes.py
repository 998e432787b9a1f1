"""`sybline jobs retry`, `run-now` and `cancel`. Each changes no more than its user has confirmed."""

import sys
from argparse import Namespace
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from sybline.cli.arguments import UsageError
from sybline.cli.commands.job_selection import JobSelection, hint_at_name, read_job_filter
from sybline.cli.commands.scans import Counted, report_progress
from sybline.cli.member_client import MemberClient
from sybline.cli.output import CommandResult
from sybline.client.job_views.queues import DUE, NOT_DUE
from sybline.util.text import format_count
from sybline.v1 import queues_pb2 as pb

_QUEUES_NAMED: Final = 10
_RUNNING: Final = pb.MESSAGE_STATE_LEASED
_STILL_RUN: Final = "They will not start again, but they run on until they end or you stop their workers."
_NOT_FAILED: Final = ("scheduled", "retrying", "waiting")  # In the order in which a job passes them.


@dataclass(frozen=True)
class ChangeCommand:
    """One of the commands."""

    done: str
    covered: str  # The jobs that it covers without --state.
    why_kept: str = ""

    def prepare(self, arguments: Namespace) -> None:
        """Check the flags. Like `queues redrive`, a retry asks only on a terminal."""
        has_filter = bool(arguments.state or read_job_filter(arguments).ListFields())
        if has_filter == arguments.all:
            raise UsageError(
                "--all cannot be used with a filter"
                if has_filter
                else f"give a filter, such as --tenant or --job, or --all for every {self.covered} job"
            )
        arguments.yes |= self is RETRY and not (sys.stdin and sys.stdin.isatty())
        arguments.state = "failed" if self is RETRY else arguments.state

    def _list_scans(self, selection: JobSelection, arguments: Namespace) -> Iterator[tuple[str, str, pb.MessageFilter]]:
        states = {RETRY: DUE, RUN_NOW: NOT_DUE}.get(self, ())
        for queue, place in selection.list_scans(arguments.state):
            if arguments.state:
                yield queue.name, place, read_job_filter(arguments, job_state=arguments.state, states=states)
            elif place != queue.name or not queue.routing_keys:
                continue
            elif queue.counts.dead_letters:  # Failed jobs lie among the others here, and must stay.
                for each in _NOT_FAILED[: 2 if self is RUN_NOW else None]:
                    yield place, place, read_job_filter(arguments, job_state=each, states=states)
            else:
                yield place, place, read_job_filter(arguments, states=states or (*DUE, *NOT_DUE, _RUNNING))

    async def preview(self, client: MemberClient, arguments: Namespace) -> str | None:
        """Count the matches. The change then covers only the jobs that were there for this count."""
        selection, totals = await JobSelection.load(client, arguments), Counter[str]()
        arguments.counted = {}
        for queue, place, wanted in self._list_scans(selection, arguments):
            with selection.noting(place):
                counts = await selection.jobs.count(place, wanted, ["state"])
                matched = counts.matched - (0 if arguments.state == "running" else counts.values["state"]["unacked"])
                arguments.counted[place, wanted.job_state] = Counted(matched, counts.first_cursor)
                totals[queue] += matched
        if not totals.total():
            return None
        return f"{format_count(totals.total(), 'job')} would be {self.done}{_name_queues(totals)}. "

    async def run(self, client: MemberClient, arguments: Namespace) -> CommandResult:
        """Make the change, queue by queue."""
        selection = await JobSelection.load(client, arguments, covers_failed=arguments.state == "failed")
        totals, kept = Counter[str](), 0

        def describe() -> str:
            return f"{format_count(totals.total(), 'job')} {self.done}{_name_queues(totals)}" if totals.total() else ""

        with report_progress(arguments, describe, is_change=True):
            for queue, place, wanted in self._list_scans(selection, arguments):
                with selection.noting(place):
                    changed, left = await self._change(selection, place, wanted)
                    totals[queue] += changed
                    kept += left
        if kept:
            selection.notes.append(f"{format_count(kept, 'matching job')} stayed: {self.why_kept}.")
        none = f"no {arguments.state or self.covered} job matches{hint_at_name(arguments)}"
        text = describe() or (f"no job was {self.done}" if selection.notes else none)
        data = {"changed": totals.total(), "kept": kept, "queues": dict(+totals)}
        still_run = [_STILL_RUN] if arguments.state == "running" and totals.total() else []
        return selection.report(data, [text, *still_run], is_change=True)

    async def _change(self, selection: JobSelection, place: str, wanted: pb.MessageFilter) -> tuple[int, int]:
        """Return how many jobs were changed, and how many matches were kept."""
        jobs, counted = selection.jobs, selection.jobs.arguments.counted
        most, cursor = (None, "") if counted is None else counted.get((place, wanted.job_state), (0, ""))
        changed = kept = 0
        if most != 0 and self is RETRY:
            moved = await jobs.redrive(place, wanted, most, to="", cursor=cursor)
            changed, kept = moved.moved, moved.kept
        elif most != 0 and self is RUN_NOW:
            changed = await jobs.run_now(place, wanted, most, cursor=cursor)
        elif most != 0:
            is_running = wanted.job_state == "running"
            changed = (await jobs.delete(place, wanted, most, unacked=is_running, decode=False, cursor=cursor)).purged
        if _RUNNING in wanted.states:  # A change that stops at its limit may not have met them.
            kept = (await jobs.count(place, read_job_filter(jobs.arguments, states=[_RUNNING]))).matched
        return changed, kept


RETRY: Final = ChangeCommand("retried", "failed", "their queue is full or missing")
RUN_NOW: Final = ChangeCommand("made due", "scheduled or retrying")
CANCEL: Final = ChangeCommand(
    "cancelled", "waiting, scheduled or retrying", "`sybline jobs show` says how to stop a running one"
)


def _name_queues(totals: Counter[str]) -> str:
    named = [f"{number:,} in {queue}" for queue, number in (+totals).most_common(_QUEUES_NAMED)]
    return f" ({', '.join(named)}{', …' * (len(+totals) > _QUEUES_NAMED)})" if named else ""
