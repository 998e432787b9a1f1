"""Finds one job by its id: in its queue, among the dead letters, and in the job history."""

from typing import Final, NamedTuple

from sybline.client.listing import Calling, list_all
from sybline.client.scans import Scan
from sybline.v1 import queues_pb2 as pb

_RUNS_MAX: Final = 100
PlacedMessage = tuple[str, pb.StoredMessage]  # With the name of its queue.


class NotSearchedError(Exception):
    """The caller may not search one place, or it does not exist. The others are worth searching without it."""


class FoundJob(NamedTuple):
    """All that is known of a job."""

    messages: list[PlacedMessage]
    history: pb.FindJobRunsResponse
    notes: list[str]  # What was not searched.

    @property
    def state(self) -> str:
        if self.messages:
            return self.messages[0][1].job_state or "unknown"
        return next((each.outcome for each in self.history.runs[:1] if each.outcome in ("done", "failed")), "unknown")


async def find_job(call: Calling, search: Calling, queue: str, job_id: str) -> FoundJob:
    """Find a job of a queue, or of the source of a dead-letter queue. `search` may raise NotSearchedError."""
    name = (await call("Queues.GetQueue", pb.GetQueueRequest(name=queue))).queue.dead_letters_of or queue
    wanted, history = pb.MessageFilter(job_id=job_id), pb.FindJobRunsResponse()
    why_missing = f"Queue {name} has no job history, so finished runs are not known."
    try:
        history = await Scan(pb.FindJobRunsRequest(name=name, filter=wanted), _RUNS_MAX).collect(search)
    except NotSearchedError as error:
        why_missing = f"The history was not searched: {error}"
    job = FoundJob([], history, [])
    scans = {each: Scan(pb.FindMessagesRequest(name=each, filter=wanted)) for each in await _list_places(call, name)}
    while scans:  # Queues take turns, so that a backlog hides no failure.
        for place in list(scans):
            try:
                page = await (scan := scans.pop(place)).step(search)
            except NotSearchedError as error:
                job.notes.append(f"Queue {place} was not searched: {error}")
                continue
            job.messages.extend((place, each) for each in page.messages if name in (place, each.dead_letter.queue))
            if not scan.is_over:
                scans[place] = scan
        if job.messages or job.state == "done":
            break
    job.notes.extend(f"Queue {place} was not searched to its end for further copies." for place in scans)
    if not history.enabled:
        job.notes.append(why_missing)
    return job


async def _list_places(call: Calling, name: str) -> list[str]:
    """Return a queue, and those that may hold its dead letters."""
    queues = (await list_all(call, "Queues.ListQueues", pb.ListQueuesRequest(), pb.ListQueuesResponse())).queues
    return [name] + [
        each.name
        for each in queues
        if each.dead_letters_of == name or (each.counts.dead_letters and not each.dead_letters_of)
    ]
