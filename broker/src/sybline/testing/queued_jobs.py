"""Reads the jobs of a queue for a test, with the arguments that a worker would get."""

from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cached_property
from typing import Any, Final

from sybline.client.headers import Headers, decode_headers
from sybline.client.listing import Calling
from sybline.v1 import queues_pb2 as pb

STATES: Final = ("waiting", "scheduled", "running", "retrying", "failed")
_PAGE: Final = 1_000


@dataclass(frozen=True)
class Job:
    """A job in a queue.

    Attributes:
        name: The name of its task or actor.
        id: The id that its framework has given it.
        queue: The queue that has it. For a failed job, that is the dead-letter queue.
        state: "waiting", "scheduled", "running", "retrying" or "failed".
        tenant: Its tenant, or "".
        error: The exception of its last failed attempt, or "".
        due_at: When its delay ends, or None if it has none.
        headers: The headers of its message.
        body: The body of its message.
    """

    name: str
    id: str
    queue: str
    state: str
    tenant: str
    error: str
    due_at: datetime | None
    headers: Headers = field(repr=False)
    body: bytes = field(repr=False)

    @property
    def args(self) -> tuple[Any, ...]:
        """The positional arguments of a Celery task or a dramatiq actor."""
        return tuple(self._call["args"])

    @property
    def kwargs(self) -> dict[str, Any]:
        """The keyword arguments of a Celery task or a dramatiq actor."""
        return dict(self._call["kwargs"])

    @cached_property
    def _call(self) -> Any:
        if "task" in self.headers:
            from kombu import Message

            kind, encoding = self.headers["content-type"], self.headers["content-encoding"]
            options = {"content_type": kind, "content_encoding": encoding, "accept": {kind}}
            args, kwargs, _ = Message(self.body, headers=dict(self.headers), **options).decode()
            return {"args": args, "kwargs": kwargs}
        if b'"actor_name"' in self.body:
            import dramatiq

            return dramatiq.get_encoder().decode(self.body)
        raise ValueError(f"{self.name} is neither a Celery task over AMQP nor a dramatiq job; read its body instead")


async def read_jobs(call: Calling, queue: str) -> list[Job]:
    """Return the messages of a queue that have a job's name. Results, events and control messages have none."""
    request, jobs = pb.PeekMessagesRequest(name=queue, page_size=_PAGE), []
    while True:
        page = await call("Queues.PeekMessages", request)
        for each in page.messages:
            if each.job and (body := await _read_body(call, queue, each)) is not None:
                due_at = datetime.fromtimestamp(each.ready_at_ms / 1000, UTC) if each.ready_at_ms else None
                content = decode_headers(each.headers), body
                jobs.append(Job(each.job, each.job_id, queue, each.job_state, each.group, each.error, due_at, *content))
        if not page.next:
            return jobs
        request.after = page.next


async def _read_body(call: Calling, queue: str, message: pb.StoredMessage) -> bytes | None:
    """Return the whole body, of which a peek has only the first chunk, or None if the message has left the queue."""
    body = message.body
    while len(body) < message.size:
        request = pb.PeekMessagesRequest(name=queue, id=message.id, body_offset=len(body))
        if not (found := (await call("Queues.PeekMessages", request)).messages):
            return None
        body += found[0].body
    return body
