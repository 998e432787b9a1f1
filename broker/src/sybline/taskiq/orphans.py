"""Stores the results of jobs that were cancelled, or whose worker died at their last attempt (ADR-0070)."""

import asyncio
from typing import TYPE_CHECKING, Final

from taskiq.result_backends.dummy import DummyResultBackend

from sybline.client.amqp_workers.outages import is_outage
from sybline.client.errors import BrokerError
from sybline.jobs import orphans
from sybline.jobs.cancelling import describe_canceller, read_canceller
from sybline.taskiq.results import JobCancelledError, SyblineResultBackend, WorkerLostError, failed_with
from sybline.taskiq.runs import log
from sybline.v1 import queues_pb2 as pb

if TYPE_CHECKING:
    from sybline.taskiq.broker import SyblineBroker

_STORE_S: Final = 15.0  # A claim lasts 30 s.


async def poll_orphans(broker: "SyblineBroker") -> None:
    """End the orphans of a worker's queue until this is cancelled."""
    while True:
        request = pb.ClaimOrphanRequest(name=broker.queue)
        try:
            while (orphan := await broker.client._call("Queues.ClaimOrphan", request, None)).id:
                request = pb.ClaimOrphanRequest(name=broker.queue)
                if await _store_failure(broker, orphan):
                    request.done_id = orphan.id
                else:
                    request.released_id = orphan.id
        except BrokerError as error:
            log.warning("The worker could not ask for cancelled and lost jobs: %s", error)
        await asyncio.sleep(orphans.POLL_S)


async def _store_failure(broker: "SyblineBroker", orphan: pb.ClaimOrphanResponse) -> bool:
    backend, user = broker.result_backend, read_canceller(orphan.unstored)
    # The cluster itself reports a cancellation, and knows when a new job has taken the id.
    if isinstance(backend, DummyResultBackend) or (user is not None and isinstance(backend, SyblineResultBackend)):
        return True
    error = WorkerLostError(orphans.ERROR_TEXT) if user is None else JobCancelledError(describe_canceller(user))
    try:
        async with asyncio.timeout(_STORE_S):
            task_id = broker.formatter.loads(orphan.body).task_id
            if not await backend.is_result_ready(task_id):  # The worker may have died between its result and its ack.
                await backend.set_result(task_id, failed_with(error))
    except Exception as problem:  # noqa: BLE001 - each backend has errors of its own
        log.exception("The result of a cancelled or lost job could not be stored")
        return not is_outage(problem)
    return True
