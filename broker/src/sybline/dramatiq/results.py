"""The result backend of `SyblineBroker(results=…)`, which keeps results in the cluster (ADR-0081)."""

from typing import Any

from dramatiq import get_encoder
from dramatiq.common import q_name
from dramatiq.encoder import JSONEncoder
from dramatiq.results import ResultBackend, ResultMissing, ResultTimeout
from dramatiq.results.backend import DEFAULT_TIMEOUT
from dramatiq.results.result import wrap_exception, wrap_result

from sybline import limits
from sybline.client.amqp_workers.results import ResultStore
from sybline.client.amqp_workers.tunnel import CallRejectedError
from sybline.dramatiq.cancelling import JobCancelled
from sybline.dramatiq.headers import delivered_headers
from sybline.dramatiq.job_ends import ResultRejectedError
from sybline.jobs.cancelling import describe_canceller
from sybline.jobs.origins import origin_of
from sybline.v1.results_pb2 import NewResult, Result


class SyblineBackend(ResultBackend):  # type: ignore[misc]  # dramatiq is not checked
    """It looks the encoder up at each call, because an application may set that after it has created its broker."""

    def __init__(self, store: ResultStore) -> None:
        super().__init__()
        self._results = store

    def build_message_key(self, message: Any) -> str:
        return str(message.message_id)  # A job's page and a cancel find the result by it.

    def get_result(self, message: Any, *, block: bool = False, timeout: float | None = None) -> Any:
        found = self._wait(message, DEFAULT_TIMEOUT if timeout is None else timeout) if block else self._read(message)
        if found is None:
            raise ResultMissing(message)
        if found.status == "cancelled":
            return self.unwrap_result(wrap_exception(JobCancelled(describe_canceller(found.cancelled_by))))
        return self.unwrap_result(get_encoder().decode(found.value))

    def _read(self, message: Any) -> Result | None:
        found = self._results.get([key := self.build_message_key(message)], queue=q_name(message.queue_name)).get(key)
        return None if found is None or found.status == "running" else found

    def _wait(self, message: Any, timeout_ms: float) -> Result:
        keys = [self.build_message_key(message)]
        try:
            return next(self._results.wait(keys, timeout_ms / 1000, queue=q_name(message.queue_name)))
        except TimeoutError as error:
            raise ResultTimeout(message) from error

    def store_result(self, message: Any, result: Any, ttl: int | None) -> None:
        """Raise JobCancelled if the job has been cancelled, and ResultRejectedError if the value is too large."""
        try:
            value = get_encoder().encode(wrap_result(result))
        except Exception as error:  # Each encoder has errors of its own. A reader must not wait in vain.
            self.store_exception(message, error, ttl)
            raise
        is_stored = self._write(message, value, "succeeded", ttl)
        if not is_stored and (found := self._read(message)) is not None and found.status == "cancelled":
            raise JobCancelled(describe_canceller(found.cancelled_by))

    def store_exception(self, message: Any, exception: BaseException, ttl: int | None) -> None:
        try:
            self._write(message, get_encoder().encode(wrap_exception(exception)), "failed", ttl)
        except ResultRejectedError as error:
            self._write(message, get_encoder().encode(wrap_exception(error)), "failed", ttl)

    def _write(self, message: Any, value: bytes, status: str, ttl_ms: int | None) -> bool:
        new = NewResult(queue=q_name(message.queue_name), key=self.build_message_key(message), value=value)
        new.status, new.ttl_ms = status, int(min(ttl_ms or 0, limits.RESULT_TTL_MS_MAX))
        new.content_type = "application/json" if isinstance(get_encoder(), JSONEncoder) else ""
        new.origin = origin_of(delivered_headers(message))
        try:
            return self._results.store(new).stored[0]
        except CallRejectedError as error:
            raise ResultRejectedError(str(error)) from None
