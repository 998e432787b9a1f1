"""Cancels jobs over a framework's AMQP connections, and asks for notices of cancelled jobs (ADR-0081)."""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from sybline.amqp_codec.extensions import CANCELS_CAPABILITY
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
        total = total.plus(tunnel.call("CancelJobs", request, CancelJobsResponse, timeout_s=timeout_s))
    return total


def notice_arguments(server_properties: Mapping[str, Any], cannot_stop: str) -> dict[str, str] | None:
    """Return the arguments with which to declare CANCELS_QUEUE passively, or None if the member does not know it."""
    return {"cannot_stop": cannot_stop} if server_properties["capabilities"].get(CANCELS_CAPABILITY) else None
