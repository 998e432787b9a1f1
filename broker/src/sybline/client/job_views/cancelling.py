"""The requests and the result of a cancellation by id or stamp, over gRPC and over AMQP."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import batched
from typing import Any, Self

from sybline import limits
from sybline.jobs.cancelling import format_stamp
from sybline.v1 import queues_pb2 as pb


@dataclass(frozen=True)
class CancelledJobs:
    """The result of `cancel_jobs`.

    Attributes:
        cancelled: The jobs that were found. Others have ended, or are links that are cancelled when they are sent.
        running: Those of them that a worker has.
        stopped: With `terminate`, those of the latter whose workers can stop them, and were told to.
        not_stopped: With `terminate`, why others may run on, with a sentence for each of the first.
    """

    cancelled: int = 0
    running: int = 0
    stopped: int = 0
    not_stopped: tuple[str, ...] = ()

    def plus(self, other: pb.CancelJobsResponse | pb.CancelMatchingResponse) -> Self:
        counts = self.cancelled + other.cancelled, self.running + other.running, self.stopped + other.stopped
        return type(self)(*counts, self.not_stopped or tuple(other.not_stopped))


def build_cancel_requests(
    job_ids: Iterable[str], stamps: Mapping[str, Any] | None, *, terminate: bool
) -> Iterator[pb.CancelJobsRequest]:
    """Yield the requests for any number of ids and stamps."""
    job_ids = list(job_ids)
    if wrong := [each for each in job_ids if not isinstance(each, str)]:
        raise TypeError(f"pass each job's id as a string, in an argument of its own; not {wrong[0]!r:.100}")
    named = [
        format_stamp(name, each)
        for name, values in (stamps or {}).items()
        for each in (values if isinstance(values, list | tuple | set) else (values,))
    ]
    for field, values in (("job_ids", job_ids), ("stamps", named)):
        for batch in batched(values, limits.CANCELLED_PER_CALL_MAX, strict=False):
            request = pb.CancelJobsRequest(terminate=terminate)
            getattr(request, field).extend(batch)
            yield request
