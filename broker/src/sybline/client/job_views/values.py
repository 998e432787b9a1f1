"""What the clients' methods for jobs return."""

from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Self

from sybline.client.headers import Headers, decode_headers
from sybline.client.listing import Calling
from sybline.v1 import queues_pb2 as pb


def _to_time(unix_ms: int) -> datetime:
    return datetime.fromtimestamp(unix_ms / 1000, UTC)


@dataclass(frozen=True)
class StoredJob:
    """A message in a queue, read as a job. A text that is not known is empty.

    Attributes:
        name: The name of its task or actor.
        id: The id that its framework has given it.
        queue: The queue that has it. For a failed job, that is the dead-letter queue.
        state: "waiting", "scheduled", "running", "retrying" or "failed".
        group: Its group, or tenant.
        call: The job as a call, such as `send_invoice(300)`.
        error: The exception of its last failed attempt.
        frames: Where that was raised, innermost first.
        failed_attempts: With its framework's retries.
        worker: The worker that runs it.
        at: When it failed, or else entered the queue.
        due_at: When its delay ends, or None if it has none.
        message_id: The broker's id of its message.
        headers: The headers of its message.
        body: The body of its message.
    """

    name: str
    id: str
    queue: str
    state: str
    group: str
    call: str
    error: str
    frames: tuple[str, ...]
    failed_attempts: int
    worker: str
    at: datetime | None
    due_at: datetime | None
    message_id: int
    headers: Headers = field(repr=False)
    body: bytes = field(repr=False)


async def read_stored_job(call: Calling, queue: str, message: pb.StoredMessage) -> StoredJob | None:
    """Return a job with its whole body, of which a search has only the first chunk, or None if it is gone."""
    body = message.body
    while len(body) < message.size:
        request = pb.PeekMessagesRequest(name=queue, id=message.id, body_offset=len(body))
        if not (found := (await call("Queues.PeekMessages", request)).messages):
            return None
        body += found[0].body
    return StoredJob(
        name=message.job,
        id=message.job_id,
        queue=queue,
        state=message.job_state,
        group=message.group,
        call=message.call,
        error=message.error,
        frames=tuple(message.frames),
        failed_attempts=message.failed_attempts or message.failures,
        worker=message.running.worker,
        at=_to_time(message.at_ms) if message.at_ms else None,
        due_at=_to_time(message.ready_at_ms) if message.ready_at_ms else None,
        message_id=message.id,
        headers=dict(decode_headers(message.headers)),
        body=body,
    )


@dataclass(frozen=True)
class JobRun:
    """A finished attempt. Its other attributes are those of `StoredJob`.

    Attributes:
        outcome: "done", "retried", "failed" or "unknown".
        attempt: Its number, from 1.
        started_at: When it was delivered.
        ended_at: When it was acked, nacked or rejected.
    """

    name: str
    id: str
    group: str
    outcome: str
    attempt: int
    error: str
    frames: tuple[str, ...]
    worker: str
    started_at: datetime
    ended_at: datetime

    @classmethod
    def from_proto(cls, run: pb.JobRun) -> Self:
        result = run.outcome, run.attempt, run.error, tuple(run.frames), run.worker
        return cls(run.job, run.job_id, run.group, *result, _to_time(run.started_at_ms), _to_time(run.ended_at_ms))


@dataclass(frozen=True)
class JobHistory:
    """The result of a search in a job history.

    Attributes:
        runs: Those that match, newest first.
        since: When the history begins.
        gaps: A sentence for each period whose runs may be missing.
        cursor: Continues the search with older runs, or "" if it has reached the beginning.
    """

    runs: tuple[JobRun, ...]
    since: datetime
    gaps: tuple[str, ...]
    cursor: str

    @property
    def is_complete(self) -> bool:
        """Whether no further run since `since` can match."""
        return not (self.cursor or self.gaps)

    @classmethod
    def from_proto(cls, found: pb.FindJobRunsResponse) -> Self:
        runs, gaps = tuple(map(JobRun.from_proto, found.runs)), tuple(each.text for each in found.gaps)
        return cls(runs, _to_time(found.since_ms), gaps, found.progress.cursor)


@dataclass(frozen=True)
class JobInfo:
    """What happened to one job.

    Attributes:
        state: That of its message, or else "done", "failed" or "cancelled". Otherwise it is "unknown".
        messages: Its messages, in its queue or as dead letters. It usually has one, and none once it is done.
        attempts: Its last 100 finished runs, newest first.
        gaps: A sentence for each place or period that the search has not covered.
    """

    state: str
    messages: tuple[StoredJob, ...]
    attempts: tuple[JobRun, ...]
    gaps: tuple[str, ...]


@dataclass(frozen=True)
class JobCounts:
    """The number of jobs for each value of a field.

    Attributes:
        values: The counts, the highest first.
        uncounted: The jobs whose values were too many or too long. Unless it is 0, the counts are lower bounds.
    """

    values: dict[str, int]
    uncounted: int


@dataclass(frozen=True)
class JobChange:
    """The result of a redrive or a deletion.

    Attributes:
        changed: The jobs that were redriven or deleted.
        kept: Matching jobs that stay: a redrive keeps those whose target is full or missing, a deletion running ones.
        is_complete: False if any were kept, or the limit was reached before the end of the queue.
    """

    changed: int
    kept: int
    is_complete: bool
