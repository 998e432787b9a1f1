"""What the subcommands of `sybline jobs` cover: their filter, their queues, and what they had to leave out."""

import argparse
import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Any, Final

from sybline.cli.arguments import UsageError, choice_kwargs, require_utf8
from sybline.cli.commands.filter_flags import TIME_FORMS, parse_time_ms
from sybline.cli.commands.scans import Jobs
from sybline.cli.member_client import CommandFailed, MemberClient
from sybline.cli.output import CommandResult
from sybline.client.job_views.queues import is_celerys_own, is_job_queue, name_failed_queue, routes_failures_elsewhere
from sybline.client.listing import list_all
from sybline.queue_options import count_messages
from sybline.util.text import escape_controls
from sybline.v1 import queues_pb2 as pb

_AT_ONCE: Final = 16
_NOTES_SHOWN: Final = 5
_TEXTS: Final = {
    "job": (("--job",), "NAME", "the job's name, such as shop.tasks.charge or just charge"),
    "job_id": (("--job-id",), "ID", "the job's id"),
    "group": (("--tenant", "--group"), "NAME", "the job's tenant"),
    "error": (("--error",), "TEXT", "its error contains this text, or a table shows it like this"),
    "cause": (("--cause",), "CAUSE", "its error has exactly this cause, as `--by error` shows it"),
}


def add_job_filter(parser: Any, states: Sequence[str]) -> None:
    """Add the filter, with the states that the command can cover."""
    group = parser.add_argument_group("filter", "A job must meet all conditions.")
    for name, (flags, metavar, text) in _TEXTS.items():
        group.add_argument(*flags, dest=name, type=require_utf8, metavar=metavar, help=text)
    group.add_argument("--state", **choice_kwargs(states), help="the job's state")
    since = f"it failed, ended or else was queued at this time or later: {TIME_FORMS}"
    group.add_argument("--since", type=parse_time_ms, metavar="TIME", help=since)
    group.add_argument("--until", type=parse_time_ms, metavar="TIME", help="the same, before this time")


def read_job_filter(arguments: argparse.Namespace, **more: Any) -> pb.MessageFilter:
    """Return the filter without its state, which also decides where to look."""
    texts = {name: getattr(arguments, name) for name in _TEXTS}
    return pb.MessageFilter(since_ms=arguments.since, until_ms=arguments.until, **texts, **more)


def parse_queue_name(text: str) -> str:
    """Reject an unset shell variable, which would select all queues."""
    if not require_utf8(text).strip():
        raise argparse.ArgumentTypeError("must not be empty; leave it out for all queues")
    return text.strip()


async def map_concurrently[T](work: Callable[[pb.Queue], Awaitable[T]], queues: Sequence[pb.Queue]) -> list[T]:
    """Return the result of `work` for each queue."""
    results: list[T] = []
    for at in range(0, len(queues), _AT_ONCE):
        results += await asyncio.gather(*map(work, queues[at : at + _AT_ONCE]))
    return results


class JobSelection:
    """The queues of one command. `notes` says what its answer lacks."""

    def __init__(self, client: MemberClient, arguments: argparse.Namespace) -> None:
        self.jobs, self._named = Jobs(client, arguments), getattr(arguments, "name", None)
        self.queues: list[pb.Queue] = []
        self.visible: dict[str, pb.Queue] = {}
        self.notes: list[str] = []

    @classmethod
    async def load(
        cls,
        client: MemberClient,
        arguments: argparse.Namespace,
        *,
        covers_failed: bool = False,
        with_waits: bool = False,
        resolves_job: bool = True,
    ) -> "JobSelection":
        """Select the named queue, or else every queue with jobs that the user may see."""
        selection = cls(client, arguments)
        if selection._named:
            await selection._load_named(selection._named, covers_failed)
        else:
            await selection._load_all(pb.ListQueuesRequest(with_waits=with_waits))
        if resolves_job:
            scans = selection.list_scans(getattr(arguments, "state", None))
            await selection.jobs.resolve_names([place for _, place in scans])
        return selection

    async def _load_named(self, name: str, covers_failed: bool) -> None:
        queue = await self.jobs.get_queue(name)
        if queue.HasField("stream"):
            raise UsageError(f"{name} is a stream, which has no jobs")
        self.queues, self.visible = [queue], {name: queue}
        if routes_failures_elsewhere(queue) and covers_failed:
            self.notes.append(f"Queue {name} routes its failed jobs to another queue; name that one to cover them.")

    async def _load_all(self, request: pb.ListQueuesRequest) -> None:
        found = await list_all(self.jobs.call, "Queues.ListQueues", request, pb.ListQueuesResponse())
        self.visible = {each.name: each for each in found.queues}
        parts = set(map(name_failed_queue, found.queues))
        queues = [
            each
            for each in found.queues
            if not (each.name in parts or each.HasField("stream") or is_celerys_own(each.name))
        ]
        verdicts = await map_concurrently(self._has_jobs, queues)
        self.queues = [each for each, has_jobs in zip(queues, verdicts, strict=True) if has_jobs]

    async def _has_jobs(self, queue: pb.Queue) -> bool:
        """A queue that never had a worker with `setup` shows by its first message whether it is for jobs."""
        if is_job_queue(queue):
            return True
        for name in self.list_places(queue):
            with self.noting(name):
                request = pb.PeekMessagesRequest(name=name, page_size=1, body_bytes_max=1)
                if any(each.job for each in (await self.jobs.call("Queues.PeekMessages", request)).messages):
                    return True
        return False

    def list_places(self, queue: pb.Queue) -> list[str]:
        """Return the queue and that of its failed jobs, except one that is known to be empty."""
        names = filter(None, (queue.name, name_failed_queue(queue)))
        return [name for name in names if name not in self.visible or count_messages(self.visible[name].counts)]

    def list_scans(self, state: str | None) -> Iterator[tuple[pb.Queue, str]]:
        """Yield each queue with each place in which it can have jobs in this state, or in any."""
        for queue in self.queues:
            has_failed = not queue.routing_keys or queue.counts.dead_letters or queue.counts.waiting
            for place in self.list_places(queue):
                if (state != "failed" or has_failed) if place == queue.name else state in (None, "failed"):
                    yield queue, place

    @contextlib.contextmanager
    def noting(self, name: str) -> Iterator[None]:
        """Go on without a queue that is forbidden or gone, unless the user has named it."""
        try:
            yield
        except CommandFailed as error:
            if name == self._named or not self.jobs.is_unsearchable(error):
                raise
            if (note := f"Queue {name} was not searched: {error}") not in self.notes:
                self.notes.append(note)

    def report(self, data: dict[str, Any], lines: Sequence[str], *, is_change: bool = False) -> CommandResult:
        """Return a result that says what it lacks. An incomplete change has the status 1."""
        notes = [f"Incomplete: {escape_controls(each)}" for each in self.notes[:_NOTES_SHOWN]]
        if len(self.notes) > _NOTES_SHOWN:
            notes.append(f"--output json lists {len(self.notes) - _NOTES_SHOWN:,} more such notes.")
        data = data | {"complete": not self.notes, "notes": self.notes}
        return CommandResult(data, "\n".join([*lines, *notes]), status=int(is_change and bool(self.notes)))
