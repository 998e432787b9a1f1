"""A job as a test sees it, with the arguments that a worker would get."""

import json
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property
from typing import Any, Final

from sybline.client.headers import Headers
from sybline.client.job_views.values import StoredJob
from sybline.jobs.frameworks import CELERY, DRAMATIQ, TASKIQ, field_of

STATES: Final = ("waiting", "scheduled", "running", "retrying", "failed")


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
        """The positional arguments of its task or actor."""
        return tuple(self._call["args"])

    @property
    def kwargs(self) -> dict[str, Any]:
        """The keyword arguments of its task or actor."""
        return dict(self._call["kwargs"])

    @cached_property
    def _call(self) -> Any:
        if CELERY.name in self.headers:
            from kombu import Message

            kind, encoding = self.headers["content-type"], self.headers["content-encoding"]
            options = {"content_type": kind, "content_encoding": encoding, "accept": {kind}}
            args, kwargs, _ = Message(self.body, headers=dict(self.headers), **options).decode()
            return {"args": args, "kwargs": kwargs}
        if TASKIQ.name in self.headers:
            return json.loads(self.body)
        if f'"{field_of(DRAMATIQ.name)}"'.encode() in self.body:
            import dramatiq

            return dramatiq.get_encoder().decode(self.body)
        raise ValueError(f"{self.name} is no job of Celery, dramatiq or taskiq; read its body instead")


def as_test_job(job: StoredJob) -> Job:
    """Return what a test needs of a job."""
    return Job(job.name, job.id, job.queue, job.state, job.group, job.error, job.due_at, job.headers, job.body)
