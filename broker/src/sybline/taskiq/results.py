"""The result backend, and the errors of jobs that have ended without a result of their own."""

from typing import TYPE_CHECKING, Any, Final

from taskiq import AsyncResultBackend, TaskiqResult
from taskiq.depends.progress_tracker import TaskProgress

from sybline.jobs.cancelling import describe_canceller
from sybline.taskiq.runs import find_run
from sybline.v1 import results_pb2 as pb

if TYPE_CHECKING:
    from sybline.taskiq.broker import SyblineBroker

_PROGRESS: Final = "progress:"  # It has a key of its own, because taskiq keeps it beside the result.


class JobCancelledError(Exception):
    """The error in the result of a job that was cancelled."""


class DuplicateJobError(Exception):
    """The error in the result of a job that was dropped, because its unique key was taken."""


class WorkerLostError(Exception):
    """The error in the result of a job whose worker died, lost its connection or timed out at its last attempt."""


def failed_with(error: BaseException) -> TaskiqResult[Any]:
    """Return a result for an error that the job's function has not raised."""
    return TaskiqResult(is_err=True, return_value=None, execution_time=0, error=error)


class SyblineResultBackend(AsyncResultBackend[Any]):
    """Keeps results in the cluster, with the broker's connection and serializer."""

    def __init__(self, broker: "SyblineBroker", ttl_ms: int) -> None:
        self._broker, self._ttl_ms = broker, ttl_ms

    async def _store(self, task_id: str, prefix: str, value: object, status: str) -> None:
        broker, run = self._broker, find_run(task_id)
        new = pb.NewResult(queue=broker.queue, key=prefix + task_id, status=status, ttl_ms=self._ttl_ms)
        new.value, new.origin = broker.serializer.dumpb(value), 0 if run is None else run.origin
        await broker.client._call("Queues.StoreResults", pb.StoreResultsRequest(results=[new]), None)

    async def set_result(self, task_id: str, result: TaskiqResult[Any]) -> None:
        await self._store(task_id, "", result.model_dump(mode="json"), "failed" if result.is_err else "succeeded")

    async def is_result_ready(self, task_id: str) -> bool:
        return await self._broker.client.get_result(task_id) is not None

    async def get_result(self, task_id: str, with_logs: bool = False) -> TaskiqResult[Any]:
        if (found := await self._broker.client.get_result(task_id)) is None:
            raise LookupError(f"the job {task_id} has not ended, or its result has expired")
        if found.status == "cancelled":
            return failed_with(JobCancelledError(describe_canceller(found.cancelled_by)))
        return TaskiqResult.model_validate(self._broker.serializer.loadb(found.value))

    async def set_progress(self, task_id: str, progress: TaskProgress[Any]) -> None:
        await self._store(task_id, _PROGRESS, progress.model_dump(mode="json"), "running")

    async def get_progress(self, task_id: str) -> TaskProgress[Any] | None:
        found = await self._broker.client.get_result(_PROGRESS + task_id)
        return None if found is None else TaskProgress.model_validate(self._broker.serializer.loadb(found.value))
