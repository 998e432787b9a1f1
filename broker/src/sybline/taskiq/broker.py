"""The broker: it connects, prepares queues and sends jobs."""

import asyncio
import math
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import Any, Final, NamedTuple
from uuid import UUID

from taskiq import AckableMessage, AsyncBroker, BrokerMessage
from taskiq.result_backends.dummy import DummyResultBackend

from sybline import limits
from sybline.client.broker import Broker, connect
from sybline.client.errors import BrokerError, PublishError
from sybline.client.publishing.frame import NO_ROUTE, Skipped
from sybline.client.publishing.publisher import FollowUpPublisher
from sybline.jobs.frameworks import ERROR_HEADER
from sybline.jobs.queue_limits import WorkerLimits, explain_missing_limits, read_queue_limits
from sybline.jobs.results import read_ttl_ms
from sybline.jobs.support import explain_missing_defaults, read_history_ms
from sybline.taskiq.results import DuplicateJobError, SyblineResultBackend, failed_with
from sybline.taskiq.runs import find_run, log, outlast_outage
from sybline.taskiq.sending import JobTask, Outgoing, find_debounce_key, prepare
from sybline.taskiq.worker import Worker
from sybline.util.error_texts import describe_error
from sybline.util.signatures import read_signature
from sybline.v1 import queues_pb2 as pb

_PREPARE_PAUSE_S: Final = 5.0


class _Clients(NamedTuple):
    broker: Broker
    follow_ups: FollowUpPublisher


class SyblineBroker(AsyncBroker):
    """A broker for taskiq. It connects at its first use in each event loop.

    Args:
        url: As for `sybline.connect`. Default: the variable SYBLINE_URL.
        queue: The queue that its workers consume. Jobs go there, unless they have the label `queue_name`.
        results: How long the cluster keeps results, such as `"1d"`. Default: it keeps none.
        history: How long the queue keeps a record of each finished run, such as `"7d"`. 0 turns that off again.
        queues: Limits by queue, such as `{"taskiq": {"rate_limit": "10/s"}}`. A starting worker applies those of its
            queue, and removes those that are no longer given.
        send_exceptions: Whether dead letters and retries carry their errors and tracebacks.
        **options: The other arguments of `sybline.connect`, such as `ca` or `timeout`.
    """

    def __init__(
        self,
        url: str | None = None,
        *,
        queue: str = "taskiq",
        results: str | timedelta | float | None = None,
        history: str | timedelta | int | None = None,
        queues: Mapping[str, Mapping[str, object]] | None = None,
        send_exceptions: bool = True,
        **options: Any,
    ) -> None:
        super().__init__()
        read_signature(connect).bind(**options)  # A wrong keyword must not wait for the first send.
        self.queue, self.decorator_class = queue, JobTask
        self._send_exceptions, self._history_ms = send_exceptions, read_history_ms(history)
        self._limits = WorkerLimits(read_queue_limits({queue: {}}) | read_queue_limits(queues or {}))
        self._connect: Callable[[], Broker] = partial(connect, *([] if url is None else [url]), **options)
        self._clients: dict[asyncio.AbstractEventLoop, _Clients] = {}
        if results is not None:
            self.result_backend = SyblineResultBackend(self, read_ttl_ms(results))

    @property
    def client(self) -> Broker:
        """The Python client of the running event loop, for calls such as `cancel_jobs`."""
        return self._open().broker

    def _open(self) -> _Clients:
        if (found := self._clients.get(loop := asyncio.get_running_loop())) is None:
            for each in [each for each in tuple(self._clients) if each.is_closed()]:
                self._clients.pop(each, None)
            client = self._connect()
            # Only a publisher that keeps trying can resend without a copy.
            found = self._clients[loop] = _Clients(client, FollowUpPublisher(client._connection, math.inf))
        return found

    async def startup(self) -> None:
        self._open()  # A wrong URL fails here. A cluster that is down does not keep a web process from starting.
        await super().startup()

    async def shutdown(self) -> None:
        try:
            await super().shutdown()
        finally:
            if (found := self._clients.pop(asyncio.get_running_loop(), None)) is not None:
                try:
                    await found.broker.close()
                finally:
                    await found.follow_ups.close()

    def listen(self) -> AsyncGenerator[bytes | AckableMessage]:
        return Worker(self).listen()

    def describe(self, error: BaseException | None) -> str:
        """Return the text that the cluster may keep of an exception."""
        return describe_error(error) if self._send_exceptions else ""

    # --- sending ---
    async def kick(self, message: BrokerMessage) -> None:
        outgoing = prepare(self, message, self.queue)
        run, key = find_run(message.task_id), find_debounce_key(self, message.task_name, outgoing.headers)
        if key and isinstance(backend := self.result_backend, SyblineResultBackend):
            note = partial(backend.note_waiting, message.task_id, key, outgoing)
            await (note() if run is None else outlast_outage(note, "A retry waits for the cluster"))
        if run is not None:
            if error := self.describe(run.error):
                outgoing.headers[ERROR_HEADER] = error
            await self.send_follow_up(message.message, outgoing)
            run.is_retried = True
        elif (skipped := await self._publish(self.client.publish, message.message, outgoing)) is not None:
            await self._end_duplicate(message.task_id, skipped)

    async def send_follow_up(self, body: bytes, outgoing: Outgoing) -> None:
        """Publish a message that takes the place of a delivered job, and so has no deadline."""
        send = partial(self._publish, self._open().follow_ups.publish, body, outgoing)
        await outlast_outage(send, "A job cannot end until the broker has room for its retry")

    async def _publish(
        self, publish: Callable[..., Awaitable[Skipped | None]], body: bytes, outgoing: Outgoing
    ) -> Skipped | None:
        queue, headers, options = outgoing
        try:
            skipped = await publish(queue, body, headers, **options)
        except PublishError as error:
            if error.reason not in NO_ROUTE:
                raise
            await self._configure(pb.ConfigureQueueRequest(name=queue, job_defaults=True))
            skipped = await publish(queue, body, headers, **options)
        if skipped is not None and queue in skipped.full:
            raise PublishError(f"the queue {queue} is full", "QUEUE_FULL", retryable=True)
        return skipped if skipped is not None and queue in skipped.duplicate_in else None

    async def _end_duplicate(self, task_id: str, skipped: Skipped) -> None:
        """Keep its sender from waiting for ever. An id that is not random may be that of the job with the key."""
        if not isinstance(self.result_backend, DummyResultBackend) and _is_random(task_id):
            error = DuplicateJobError(f"an equal job has its unique key in the queue {skipped.duplicate_in[0]}")
            await self.result_backend.set_result(task_id, failed_with(error))

    # --- queues ---
    async def _configure(self, request: pb.ConfigureQueueRequest) -> None:
        try:
            await self.client._call("Queues.ConfigureQueue", request, None)
        except BrokerError as error:
            if error.reason != "QUEUE_NOT_FOUND":
                raise
            await self.client.create_queue(request.name, queue_type="classic")
            await self.client._call("Queues.ConfigureQueue", request, None)

    async def prepare_queue(self) -> None:
        """Return once the workers' queue has the job defaults and the limits. Without them, no job may be taken."""
        while (error := await self._apply_job_defaults(self._history_ms)) is not None:
            if self._history_ms is not None and await self._apply_job_defaults(None) is None:
                log.warning("The queue %s did not get the history in this application's code: %s", self.queue, error)
                break
            if self._limits.by_queue[self.queue]:
                log.error("%s", explain_missing_limits(self.queue, error))
            else:
                log.error("%s", explain_missing_defaults(self.queue, self.client._access.vhost, error))
            await asyncio.sleep(_PREPARE_PAUSE_S)
        self._limits.note_deployed(self.queue)

    async def _apply_job_defaults(self, history_ms: int | None) -> BrokerError | None:
        wanted = self._limits.request_for(self.queue)
        timeout_ms = int(limits.AMQP_ACK_TIMEOUT_S_DEFAULT * 1000)  # With that of gRPC, a job repeats after an hour.
        request = pb.ConfigureQueueRequest(
            name=self.queue,
            job_defaults=True,
            default_job_history_ms=history_ms,
            job_limits={"consumer_timeout_ms": timeout_ms, **dict(wanted.limits)},
            keep_job_limits=wanted.keeps,
        )
        try:
            await outlast_outage(partial(self._configure, request), "The worker waits for the cluster")
        except BrokerError as error:
            return error
        return None


def _is_random(task_id: str) -> bool:
    with suppress(ValueError):
        return UUID(task_id).version == 4
    return False
