"""The clients' methods that store, read, await and forget the results of jobs."""

import asyncio
import math
from abc import ABC, abstractmethod
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Literal, cast

from sybline.client.connections.connection import Connection
from sybline.client.connections.status import log
from sybline.client.errors import RequestTimeoutError, UnavailableError
from sybline.jobs.results import WAIT_S, explain_withheld, read_ttl_ms
from sybline.v1 import results_pb2 as pb


@dataclass(frozen=True)
class JobResult:
    """The result of a job, or its progress.

    Attributes:
        key: The key under which it was stored.
        queue: The queue that it belongs to.
        value: The stored bytes.
        status: "running", "failed", "succeeded" or "cancelled".
        state: Its writer's name for the status, or "".
        content_type: The type of the value, or "".
        expires_at: When it is deleted.
        cancelled_by: The user who has cancelled the job, or "".
    """

    key: str
    queue: str
    value: bytes
    status: Literal["running", "failed", "succeeded", "cancelled"]
    state: str
    content_type: str
    expires_at: datetime
    cancelled_by: str

    @classmethod
    def from_proto(cls, found: pb.Result) -> "JobResult":
        """Convert a result of the API."""
        status = cast('Literal["running", "failed", "succeeded", "cancelled"]', found.status)
        ends = datetime.fromtimestamp(found.expires_at_ms / 1000, UTC)
        fields = found.key, found.queue, found.value, status, found.state, found.content_type
        return cls(*fields, ends, found.cancelled_by)


class ResultMethods(ABC):
    """The mixin with these methods of `BaseBroker`."""

    _connection: Connection

    @abstractmethod
    def _timeout_s(self, timeout: float | None) -> float: ...

    async def store_result(
        self,
        queue: str,
        key: str,
        value: bytes | str,
        *,
        status: Literal["running", "failed", "succeeded"] = "succeeded",
        ttl: float | str | timedelta = "1d",
        state: str = "",
        content_type: str = "",
        timeout: float | None = None,
    ) -> bool:
        """Store a job's result or progress, and return False if the key has one with a later status.

        Args:
            queue: The job's queue. Whoever may send to it or consume it can read the result.
            key: Usually the job's id.
            value: Any bytes. A string is stored as UTF-8.
            status: None replaces a later one of "running", "failed" and "succeeded".
            ttl: How long it is kept, in seconds or as a duration.
            state: Your own name for the status, for the job's page.
            content_type: The type of the value.
            timeout: Seconds for the call.
        """
        data = value.encode() if isinstance(value, str) else value
        new = pb.NewResult(queue=queue, key=key, value=data, status=status, state=state, content_type=content_type)
        new.ttl_ms = read_ttl_ms(ttl, "ttl")
        request = pb.StoreResultsRequest(results=[new])
        response = await self._connection.call("Queues.StoreResults", request, timeout_s=self._timeout_s(timeout))
        return bool(response.stored[0])

    async def get_result(self, key: str, *, queue: str = "", timeout: float | None = None) -> JobResult | None:
        """Return a job's result or progress, or None if it has none.

        Args:
            key: The key under which it is stored.
            queue: Accept only a result of this queue. Default: of any that the user may send to or consume.
            timeout: Seconds for the call.
        """
        response = await self._read_result(pb.GetResultsRequest(keys=[key], queue=queue), self._timeout_s(timeout))
        if response.withheld:
            log.warning("%s", explain_withheld(key))
        return JobResult.from_proto(response.results[0]) if response.results else None

    async def _read_result(self, request: pb.GetResultsRequest, timeout_s: float) -> pb.GetResultsResponse:
        response = pb.GetResultsResponse(remaining=request.keys)
        while response.remaining:  # It was replaced while the member was reading it.
            response = await self._connection.call("Queues.GetResults", request, timeout_s=timeout_s)
        return response

    async def wait_for_result(self, key: str, *, queue: str = "", timeout: float | None = None) -> JobResult:
        """Wait until a job has ended, also through a failover, and return its result.

        Args:
            key: The key under which it is stored.
            queue: Accept only a result of this queue. Default: of any that the user may send to or consume.
            timeout: Seconds to wait. With `math.inf`, there is no limit.

        Raises:
            RequestTimeoutError: the job has not ended in time.
        """
        now_s = asyncio.get_running_loop().time
        ends_s, problem = now_s() + self._timeout_s(timeout), ""
        while True:
            left_s = max(0.0, ends_s - now_s())
            request = pb.GetResultsRequest(keys=[key], queue=queue, wait_ms=math.ceil(min(left_s, WAIT_S) * 1000) or 1)
            try:
                response = await self._read_result(request, left_s + 1)  # The member needs time to respond.
            except UnavailableError as error:
                raise RequestTimeoutError(f"job {key} was not seen to end in time: {error}", error.reason) from error
            if response.results:
                return JobResult.from_proto(response.results[0])
            if response.withheld and not problem:
                log.warning("%s", problem := explain_withheld(key))
            if now_s() >= ends_s:
                text = "; ".join(filter(None, (f"job {key} has not ended in time", problem)))
                raise RequestTimeoutError(text, "TIMEOUT", retryable=True)

    async def forget_result(self, key: str, *, timeout: float | None = None) -> None:
        """Delete a result, if there is one.

        Args:
            key: The key under which it is stored.
            timeout: Seconds for the call.
        """
        request = pb.ForgetResultsRequest(keys=[key])
        await self._connection.call("Queues.ForgetResults", request, timeout_s=self._timeout_s(timeout))
