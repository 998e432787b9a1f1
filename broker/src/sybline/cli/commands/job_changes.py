"""`sybline jobs retry`, `run-now` and `cancel`. Each changes no more than its user has confirmed."""

import sys
from argparse import ArgumentParser, Namespace
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from sybline.cli.arguments import UsageError, integer_parser
from sybline.cli.commands.job_selection import JobSelection, read_job_filter
from sybline.cli.commands.scans import Counted, report_progress
from sybline.cli.member_client import MemberClient
from sybline.cli.output import CommandResult
from sybline.client.job_views.cancelling import CancelledJobs
from sybline.client.job_views.queues import DUE, NOT_DUE
from sybline.util.text import format_count
from sybline.v1 import queues_pb2 as pb

_QUEUES_NAMED: Final = 10
_RUNNING: Final = pb.MESSAGE_STATE_LEASED
_COUNT_MAX: Final = 1 << 53
_RETRIES_KEPT: Final = "A job keeps its framework's count of retries, so one that has used them up gets one attempt."
_NOT_FAILED: Final = ("scheduled", "retrying", "waiting")  # In the order in which a job passes them.


@dataclass(frozen=True)
class ChangeCommand:
    """One of the commands."""

    done: str
    covered: str  # The jobs that it covers without --state.
    why_kept: str = ""

    def add_flags(self, parser: ArgumentParser) -> None:
        """Add the flags besides the filter."""
        parser.add_argument("--all", action="store_true", help=f"every {self.covered} job, in place of a filter")
        parser.add_argument("--count", type=integer_parser(1, _COUNT_MAX), help="at most this many jobs (default: all)")
        parser.add_argument("--dry-run", action="store_true", help="count the jobs, and change nothing")
        if self is CANCEL:
            parser.add_argument("--terminate", action="store_true", help="also cancel running jobs, and stop them")
        parser.set_defaults(counted=None, terminate=False, prepare=self.prepare)

    def prepare(self, arguments: Namespace) -> None:
        """Check the flags. Like `queues redrive`, a retry asks only on a terminal."""
        has_filter = bool(arguments.state or read_job_filter(arguments).ListFields())
        if has_filter == arguments.all:
            raise UsageError(
                "--all cannot be used with a filter"
                if has_filter
                else f"give a filter, such as --tenant or --job, or --all for every {self.covered} job"
            )
        arguments.yes |= arguments.dry_run or (self is RETRY and not (sys.stdin and sys.stdin.isatty()))
        is_wanted = arguments.state == "running" or arguments.terminate or arguments.job_id
        arguments.covers_running = self is CANCEL and bool(is_wanted)
        arguments.state = "failed" if self is RETRY else arguments.state

    def _list_scans(self, selection: JobSelection, arguments: Namespace) -> Iterator[tuple[str, str, pb.MessageFilter]]:
        states = {RETRY: DUE, RUN_NOW: NOT_DUE}.get(self, ())
        if arguments.terminate and arguments.job_id:
            selection.visible = {}  # Even an empty queue may have a cancelled job that still runs.
        for queue, place in selection.list_scans(arguments.state):
            if arguments.state:
                yield queue.name, place, read_job_filter(arguments, job_state=arguments.state, states=states)
            elif place != queue.name or not queue.routing_keys:
                continue
            elif queue.counts.dead_letters:  # Failed jobs lie among the others here, and must stay.
                for each in (*_NOT_FAILED[: 2 if self is RUN_NOW else None], *["running"] * arguments.covers_running):
                    yield place, place, read_job_filter(arguments, job_state=each, states=states)
            else:
                yield place, place, read_job_filter(arguments, states=states or (*DUE, *NOT_DUE, _RUNNING))

    async def preview(self, client: MemberClient, arguments: Namespace) -> str | None:
        """Return the start of the question, or None if no job matches."""
        totals = await self._count(await JobSelection.load(client, arguments), arguments)
        if arguments.terminate and arguments.job_id and not totals.total():
            arguments.counted = None
            return "No job matches, but one with this id that was cancelled earlier would be stopped. "
        return f"{self._describe_count(totals)} " if totals.total() else None

    def _describe_count(self, totals: Counter[str]) -> str:
        return f"{format_count(totals.total(), 'job')} would be {self.done}{_name_queues(totals)}."

    async def _count(self, selection: JobSelection, arguments: Namespace) -> Counter[str]:
        """Count the matches by queue. The change then covers only the jobs that were there for this count."""
        totals, arguments.counted = Counter[str](), {}
        for queue, place, wanted in self._list_scans(selection, arguments):
            with selection.noting(place):
                counts = await selection.jobs.count(place, wanted, ["state"])
                matched = counts.matched - (0 if arguments.covers_running else counts.values["state"]["unacked"])
                matched = min(matched, (arguments.count or _COUNT_MAX) - totals.total())
                arguments.counted[place, wanted.job_state] = Counted(matched, counts.first_cursor)
                totals[queue] += matched
        return totals

    async def run(self, client: MemberClient, arguments: Namespace) -> CommandResult:
        """Make the change, queue by queue."""
        selection = await JobSelection.load(client, arguments, covers_failed=arguments.state == "failed")
        if arguments.dry_run:
            counted = await self._count(selection, arguments)
            lines = [self._describe_count(counted), "This was a dry run; nothing was changed."]
            return selection.report({"matched": counted.total(), "queues": dict(+counted), "dry_run": True}, lines)
        totals, kept, arguments.cancelled = Counter[str](), 0, CancelledJobs()

        def describe() -> str:
            return f"{format_count(totals.total(), 'job')} {self.done}{_name_queues(totals)}" if totals.total() else ""

        with report_progress(arguments, describe, is_change=True):
            for queue, place, wanted in self._list_scans(selection, arguments):
                with selection.noting(place):
                    changed, left = await self._change(selection, place, wanted, totals.total())
                    totals[queue] += changed
                    kept += left
        if kept:
            selection.notes.append(f"{format_count(kept, 'matching job')} stayed: {self.why_kept}.")
        none = f"no {arguments.state or self.covered} job matches"
        text = describe() or (f"no job was {self.done}" if selection.notes else none)
        data = {"changed": totals.total(), "kept": kept, "queues": dict(+totals)}
        more = [_RETRIES_KEPT] if self is RETRY and totals.total() else []
        if self is CANCEL:
            data |= {"running": arguments.cancelled.running, "stopped": arguments.cancelled.stopped}
            more = _describe_running(arguments.cancelled, selection.notes, terminate=arguments.terminate)
        return selection.report(data, [text, *more], is_change=True)

    async def _change(
        self, selection: JobSelection, place: str, wanted: pb.MessageFilter, done: int
    ) -> tuple[int, int]:
        """Return how many jobs were changed, and how many matches were kept. `done` were changed in other places."""
        jobs, arguments = selection.jobs, selection.jobs.arguments
        most, cursor = arguments.count and arguments.count - done, ""
        if arguments.counted is not None:
            most, cursor = arguments.counted.get((place, wanted.job_state), (0, ""))
        keeps_running = _RUNNING in wanted.states and not arguments.covers_running
        changed = kept = 0
        if most != 0 and self is RETRY:
            moved = await jobs.redrive(place, wanted, most, to="", cursor=cursor)
            changed, kept = moved.moved, moved.kept
        elif most != 0 and self is RUN_NOW:
            changed = await jobs.run_now(place, wanted, most, cursor=cursor)
        elif most != 0:
            if keeps_running:
                wanted.states.remove(_RUNNING)
            response = await jobs.cancel(place, wanted, most, terminate=arguments.terminate, cursor=cursor)
            changed, arguments.cancelled = response.cancelled, arguments.cancelled.plus(response)
        if keeps_running and not arguments.count:
            kept = (await jobs.count(place, read_job_filter(jobs.arguments, states=[_RUNNING]))).matched
        return changed, kept


RETRY: Final = ChangeCommand("retried", "failed", "their queue is full or missing")
RUN_NOW: Final = ChangeCommand("made due", "scheduled or retrying")
CANCEL: Final = ChangeCommand(
    "cancelled", "waiting, scheduled or retrying", "add --state running or --terminate for those that a worker has"
)


def _describe_running(total: CancelledJobs, notes: list[str], *, terminate: bool) -> list[str]:
    """Return what becomes of the running jobs. One that may not be stopped makes the change incomplete."""
    if terminate:
        notes += total.not_stopped
        if (more := total.running - total.stopped - len(total.not_stopped)) > 0:
            notes.append(f"{format_count(more, 'further job')} may run on.")
        return [f"Workers are stopping {format_count(total.stopped, 'job')}."] if total.stopped else []
    text = "Those that have started run on, but will not start again; --job-id with --terminate stops one."
    return [f"Workers have {total.running:,} of them. {text}"] if total.running else []


def _name_queues(totals: Counter[str]) -> str:
    named = [f"{number:,} in {queue}" for queue, number in (+totals).most_common(_QUEUES_NAMED)]
    return f" ({', '.join(named)}{', …' * (len(+totals) > _QUEUES_NAMED)})" if named else ""
