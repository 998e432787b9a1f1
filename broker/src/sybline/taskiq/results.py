"""The result backend, and the errors of jobs that have ended without a result of their own."""

from typing import TYPE_CHECKING, Any, Final, cast

from taskiq import AsyncResultBackend, TaskiqResult
from taskiq.depends.progress_tracker import TaskProgress

from sybline import limits
from sybline.client.debouncing import REPLACED_TEXT, mark_start, start_key
from sybline.jobs.cancelling import describe_canceller
from sybline.taskiq.runs import find_run
from sybline.taskiq.sending import Outgoing
from sybline.v1 import results_pb2 as pb

if TYPE_CHECKING:
    from sybline.taskiq.broker import SyblineBroker

_PROGRESS: Final = "progress:"  # It has a key of its own, because taskiq keeps it beside the result.
_WAITING: Final = "waiting:"  # It has a debounced call's unique key, and is empty from the call's start on.


class JobCancelledError(Exception):
    """The error in the result of a job that was cancelled."""


class DuplicateJobError(Exception):
    """The error in the result of a job that was dropped, because its unique key was taken."""


class JobReplacedError(Exception):
    """The error in the result of a debounced call that a newer one has replaced."""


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
        await self._store_all(new)

    async def _store_all(self, *results: pb.NewResult) -> None:
        await self._broker.client._call("Queues.StoreResults", pb.StoreResultsRequest(results=results), None)

    async def note_waiting(self, task_id: str, unique_key: str, outgoing: Outgoing) -> None:
        """Store that a debounced call or its retry is about to be sent."""
        new = pb.NewResult(queue=outgoing.queue, key=_WAITING + task_id, value=unique_key.encode())
        new.ttl_ms = min(int(1000 * cast("float", outgoing.options["delay"])) + self._ttl_ms, limits.RESULT_TTL_MS_MAX)
        await self._store_all(new)

    async def note_start(self, task_id: str, unique_key: str, origin: int) -> None:
        """Store that a debounced call starts, which ends those that it has replaced."""
        own = pb.NewResult(queue=self._broker.queue, key=_WAITING + task_id, ttl_ms=self._ttl_ms)
        await self._store_all(own, mark_start(own.queue, unique_key, origin, self._ttl_ms))

    async def _is_replaced(self, task_id: str) -> bool:
        client = self._broker.client
        found = await client._read_result(pb.GetResultsRequest(keys=[_WAITING + task_id]), client._timeout_s(None))
        if (waiting := next((each for each in found.results if each.value), None)) is None:
            return False
        started = await client.get_result(start_key(waiting.value.decode()), queue=waiting.queue)
        return started is not None and int(started.value) > waiting.revision

    async def set_result(self, task_id: str, result: TaskiqResult[Any]) -> None:
        await self._store(task_id, "", result.model_dump(mode="json"), "failed" if result.is_err else "succeeded")

    async def is_result_ready(self, task_id: str) -> bool:
        return await self._broker.client.get_result(task_id) is not None or await self._is_replaced(task_id)

    async def get_result(self, task_id: str, with_logs: bool = False) -> TaskiqResult[Any]:
        if (found := await self._broker.client.get_result(task_id)) is None:
            if await self._is_replaced(task_id):
                return failed_with(JobReplacedError(REPLACED_TEXT))
            raise LookupError(f"the job {task_id} has not ended, or its result has expired")
        if found.status == "cancelled":
            return failed_with(JobCancelledError(describe_canceller(found.cancelled_by)))
        return TaskiqResult.model_validate(self._broker.serializer.loadb(found.value))

    async def set_progress(self, task_id: str, progress: TaskProgress[Any]) -> None:
        await self._store(task_id, _PROGRESS, progress.model_dump(mode="json"), "running")

    async def get_progress(self, task_id: str) -> TaskProgress[Any] | None:
        found = await self._broker.client.get_result(_PROGRESS + task_id)
        return None if found is None else TaskProgress.model_validate(self._broker.serializer.loadb(found.value))
