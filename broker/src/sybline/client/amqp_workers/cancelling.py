"""Cancels jobs over a framework's AMQP connections (ADR-0081)."""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from sybline.client.amqp_workers.tunnel import Tunnel
from sybline.client.job_views.cancelling import CancelledJobs, build_cancel_requests
from sybline.v1.queues_pb2 import CancelJobsResponse

CANCEL_S: Final = 180.0  # A member's first call indexes the backlog, and the call after a failover does that again.


def cancel_jobs(
    tunnel: Tunnel,
    job_ids: Iterable[str] = (),
    stamps: Mapping[str, Any] | None = None,
    *,
    terminate: bool = False,
    timeout_s: float = CANCEL_S,
) -> CancelledJobs:
    """Return once the cancellation is stored, or raise as `Tunnel.call` does."""
    total = CancelledJobs()
    for request in build_cancel_requests(job_ids, stamps, terminate=terminate):
        # An upgrade can be held for days, and the job would start while its caller waits.
        response = tunnel.call("CancelJobs", request, CancelJobsResponse, timeout_s=timeout_s, awaits_upgrade=False)
        total = total.plus(response)
    return total
