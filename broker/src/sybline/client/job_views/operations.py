"""The operations on the jobs of a queue, which the clients' methods and the command line both call.

They return the API's messages, because the command line prints those as JSON.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from typing import Any, Final, NamedTuple

from sybline import limits
from sybline.client.job_views.scans import PAGE_SIZE, Counts, Scan, Take
from sybline.client.listing import list_all
from sybline.v1 import queues_pb2 as pb
from sybline.v1 import results_pb2

_RUNS_MAX: Final = 100
_ENDS: Final = ("done", "failed", "cancelled")
RESULT_BYTES: Final = 4_096
_STATES_OF_RESULTS: Final = {"succeeded": "done", "failed": "failed", "cancelled": "cancelled"}
PlacedMessage = tuple[str, pb.StoredMessage]  # With the name of its queue.


class FoundJob(NamedTuple):
    """All that is known of a job."""

    messages: list[PlacedMessage]
    history: pb.FindJobRunsResponse
    notes: list[str]  # What was not searched.
    result: results_pb2.Result | None = None  # Its value is cut to RESULT_BYTES.

    @property
    def state(self) -> str:
        if self.messages:
            return self.messages[0][1].job_state or "unknown"
        stored = _STATES_OF_RESULTS.get(self.result.status if self.result else "", "unknown")
        return next((each.outcome for each in self.history.runs[:1] if each.outcome in _ENDS), stored)


class JobOperations(ABC):
    """A subclass makes the calls, with its own deadlines and errors."""

    @abstractmethod
    async def call(self, method: str, request: Any) -> Any:
        """Make one call, and retry it as far as that is safe."""

    @abstractmethod
    def is_unsearchable(self, error: Exception) -> bool:
        """Return whether a call failed because its queue is missing or forbidden, or the member lacks its method."""

    async def run(self, scan: Scan, take: Take | None = None) -> Any:
        """Run a scan, and return its total. A subclass can report its progress."""
        return await scan.collect(self.call, take)

    async def get_queue(self, name: str, **fields: Any) -> pb.Queue:
        """Return a queue without its consumers."""
        queue: pb.Queue = (await self.call("Queues.GetQueue", pb.GetQueueRequest(name=name, **fields))).queue
        return queue

    async def find(
        self, queue: str, wanted: pb.MessageFilter, limit: int, *, cursor: str, start: str, newest_first: bool
    ) -> pb.FindMessagesResponse:
        """Return the next matching messages."""
        request = pb.FindMessagesRequest(
            name=queue, filter=wanted, cursor=cursor, page_size=limit, start=start, newest_first=newest_first
        )
        found: pb.FindMessagesResponse = await self.run(Scan(request, limit))
        return found

    async def count(
        self, queue: str, wanted: pb.MessageFilter, by: Sequence[str] = (), *, values_max: int | None = None
    ) -> Counts:
        """Count all matching messages, and those with each value of some fields."""
        counts = Counts(by, values_max)
        await self.add_to(counts, queue, wanted)
        return counts

    async def add_to(self, counts: Counts, queue: str, wanted: pb.MessageFilter) -> None:
        """Add the matching messages of a queue to a count."""
        await self.run(Scan(pb.CountMessagesRequest(name=queue, filter=wanted, by=counts.values)), counts.add)

    async def redrive(
        self, queue: str, wanted: pb.MessageFilter, limit: int | None, *, to: str, cursor: str = ""
    ) -> pb.RedriveMatchingResponse:
        """Move the matching dead letters back to where they came from, or to another queue."""
        request = pb.RedriveMatchingRequest(name=queue, filter=wanted, cursor=cursor, target=to)
        total: pb.RedriveMatchingResponse = await self.run(Scan(request, limit))
        return total

    async def delete(
        self,
        queue: str,
        wanted: pb.MessageFilter | None,
        limit: int | None,
        *,
        unacked: bool,
        decode: bool,
        cursor: str = "",
    ) -> pb.PurgeMatchingResponse:
        """Delete the matching messages, or any if `wanted` is None. With `decode`, decoded bodies match too."""
        request = pb.PurgeMatchingRequest(
            name=queue, filter=wanted, all=wanted is None, cursor=cursor, leased=unacked, decode=decode
        )
        total: pb.PurgeMatchingResponse = await self.run(Scan(request, limit))
        return total

    async def cancel(
        self, queue: str, wanted: pb.MessageFilter, limit: int | None, *, terminate: bool, cursor: str = ""
    ) -> pb.CancelMatchingResponse:
        """Cancel the jobs in the matching messages."""
        request = pb.CancelMatchingRequest(name=queue, filter=wanted, cursor=cursor, terminate=terminate)
        total: pb.CancelMatchingResponse = await self.run(Scan(request, limit))
        return total

    async def run_now(self, queue: str, wanted: pb.MessageFilter, limit: int | None, *, cursor: str = "") -> int:
        """End the delay or the backoff of the matching messages, and return how many there were."""
        request = pb.RunMatchingRequest(name=queue, filter=wanted, all=not wanted.ListFields(), cursor=cursor)
        return int((await self.run(Scan(request, limit))).released)

    async def history(
        self,
        queue: str,
        wanted: pb.MessageFilter,
        limit: int | None,
        *,
        outcomes: Sequence[str],
        cursor: str = "",
        loose: bool = False,
    ) -> pb.FindJobRunsResponse:
        """Return the newest finished runs that match. With `loose`, a job's name may lack its module."""
        request = pb.FindJobRunsRequest(
            name=queue, filter=wanted, outcomes=outcomes, cursor=cursor, loose=loose, page_size=PAGE_SIZE
        )
        found: pb.FindJobRunsResponse = await self.run(Scan(request, limit))
        return found

    async def find_job(self, queue: str | pb.Queue, job_id: str, places: Sequence[str] | None = None) -> FoundJob:
        """Find a job in its queue, among the dead letters and in the history. `queue` may be its dead-letter queue.

        `places` are the queues that may have its messages, if the caller knows them.
        """
        queue = await self.get_queue(queue) if isinstance(queue, str) else queue
        name = queue.dead_letters_of or queue.name
        wanted, history = pb.MessageFilter(job_id=job_id), pb.FindJobRunsResponse()
        why_missing = f"Queue {name} has no job history, so finished runs are not known."
        try:
            history = await self.history(name, wanted, _RUNS_MAX, outcomes=())
        except Exception as error:  # The clients and the command line have no error class in common.
            if not self.is_unsearchable(error):
                raise
            why_missing = f"The history was not searched: {error}"
        job = FoundJob([], history, [], await self._peek_at_result(name, job_id))
        places = await self._list_places(name) if places is None else places
        scans = {each: Scan(pb.FindMessagesRequest(name=each, filter=wanted)) for each in places}
        while scans:  # Queues take turns, so that a backlog hides no failure.
            for place in list(scans):
                try:
                    page = await (scan := scans.pop(place)).step(self.call)
                except Exception as error:  # As above, only the subclass knows its errors.
                    if not self.is_unsearchable(error):
                        raise
                    job.notes.append(f"Queue {place} was not searched: {error}")
                    continue
                job.messages.extend((place, each) for each in page.messages if name in (place, each.dead_letter.queue))
                if not scan.is_over:
                    scans[place] = scan
            if job.messages or (history.runs and job.state == "done"):
                break
        job.notes.extend(f"Queue {place} was not searched to its end for further copies." for place in scans)
        if not history.enabled:
            job.notes.append(why_missing)
        return job

    async def _peek_at_result(self, queue: str, job_id: str) -> results_pb2.Result | None:
        if not 0 < len(job_id.encode()) <= limits.RESULT_KEY_BYTES_MAX:
            return None
        request = results_pb2.GetResultsRequest(keys=[job_id], queue=queue, peek=True, value_bytes_max=RESULT_BYTES)
        try:
            return next(iter((await self.call("Queues.GetResults", request)).results), None)
        except Exception as error:  # Only the subclass knows its errors.
            if not self.is_unsearchable(error):
                raise
            return None  # The search for its messages reports a denial.

    async def _list_places(self, name: str) -> list[str]:
        found = await list_all(self.call, "Queues.ListQueues", pb.ListQueuesRequest(), pb.ListQueuesResponse())
        return select_places(name, found.queues)


def select_places(name: str, queues: Iterable[pb.Queue]) -> list[str]:
    """Return a queue, and those of `queues` that may hold its dead letters."""
    return [name] + [
        each.name
        for each in queues
        if each.dead_letters_of == name or (each.counts.dead_letters and not each.dead_letters_of)
    ]
