"""The limits and the order that an application gives its queues, and when a worker applies them (ADR-0069)."""

from collections.abc import Mapping
from typing import NamedTuple

from sybline import limits
from sybline.queue_options.job_limits import JobLimits, read_job_limits


class LimitsRequest(NamedTuple):
    """What a worker asks for, along with the job defaults of a queue."""

    limits: JobLimits
    keeps: bool  # The limits of a later deployment stay, and so does their removal.


def read_queue_limits(queues: object) -> dict[str, JobLimits]:
    """Return the limits that an application asks for with `queues`, or raise ValueError."""
    if not (isinstance(queues, Mapping) and all(map(_is_queue_name, queues))):
        example = '{"mail": {"rate_limit": "10/s"}}'
        raise ValueError(f"queues must map the names of queues to their limits, as in {example}; not {queues!r:.100}")
    by_queue = {}
    for name, given in queues.items():
        try:
            by_queue[name] = read_job_limits(given)
        except ValueError as error:
            raise ValueError(f"queues[{name!r}]: {error}") from None
    return by_queue


def read_queue_order(order: object) -> tuple[str, ...]:
    """Return the queues that an application names in `queue_order`, or raise ValueError."""
    if not (isinstance(order, list | tuple) and all(map(_is_queue_name, order))):
        raise ValueError(f'queue_order must be a list of queue names, such as ["urgent", "mail"]; not {order!r:.100}')
    if not len(set(order)) == len(order) <= limits.QUEUE_ORDER_MAX:
        raise ValueError(f"queue_order may name up to {limits.QUEUE_ORDER_MAX} queues, each once; not {order!r:.100}")
    return tuple(order)


def _is_queue_name(name: object) -> bool:
    return isinstance(name, str) and name.isprintable() and 0 < len(name.encode()) <= limits.QUEUE_NAME_BYTES_MAX


class WorkerLimits:
    """The limits of one worker process. Only its first use of a queue counts as a deployment."""

    def __init__(self, by_queue: Mapping[str, JobLimits]) -> None:
        self.by_queue = by_queue
        self._deployed: set[str] = set()

    def request_for(self, queue: str) -> LimitsRequest:
        return LimitsRequest(self.by_queue.get(queue, ()), keeps=queue in self._deployed)

    def note_deployed(self, queue: str) -> None:
        self._deployed.add(queue)


def explain_missing_limits(queue: str, error: object) -> str:
    """Return the error of a worker that could not apply the limits of a queue."""
    return f"This worker does not consume the queue {queue} until it can apply the limits in its code: {error}"
