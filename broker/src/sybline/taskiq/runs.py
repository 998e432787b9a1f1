"""What a worker knows about a delivery, and how it waits for a server that is down."""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any, Final

from taskiq import TaskiqResult
from taskiq.exceptions import NoResultError

from sybline.client.amqp_workers.outages import is_outage
from sybline.client.consuming.message import Message
from sybline.client.errors import BrokerError, UnavailableError
from sybline.client.retries import retry_while
from sybline.jobs.origins import origin_of

log: Final = logging.getLogger("sybline.taskiq")


@dataclass(eq=False, slots=True)
class Run:
    """One delivery of a job."""

    message: Message
    task_id: str | None  # None until it starts, if its message has no such header.
    slots: int  # How many its worker knew of at the delivery.
    task: asyncio.Task[Any] | None = None  # The one in which taskiq processes it.
    result: TaskiqResult[Any] | None = None
    error: BaseException | None = None  # What its function has raised. A retry replaces that in the result.
    has_returned: bool = False  # An earlier ack is one that the application has asked for.
    is_saved: bool = False
    is_retried: bool = False
    is_acked_early: bool = False

    @property
    def origin(self) -> int:
        return origin_of(self.message.headers, self.message.id)

    @property
    def has_result(self) -> bool:
        return self.result is not None and not isinstance(self.result.error, NoResultError)

    @property
    def failure(self) -> BaseException | None:
        """The error that makes it a dead letter."""
        return self.result.error if self.result is not None and self.has_result and not self.is_retried else None


current_run: Final[ContextVar[Run | None]] = ContextVar("current_run", default=None)


def find_run(task_id: str) -> Run | None:
    """Return the run of this job, if the caller is part of it."""
    return run if (run := current_run.get()) is not None and run.task_id == task_id else None


async def outlast_outage[T](call: Callable[[], Awaitable[T]], what: str) -> T:
    """Repeat a call until it succeeds, and raise only an error that retrying cannot cure."""
    has_warned = False

    def may_retry(error: Exception) -> bool:
        nonlocal has_warned
        if isinstance(error, BrokerError):
            is_curable = error.retryable or isinstance(error, UnavailableError)
        else:
            is_curable = is_outage(error)
        if is_curable and not has_warned:
            has_warned = True
            log.warning("%s: %r", what, error)
        return is_curable

    return await retry_while(call, Exception, may_retry, until_s=math.inf)
