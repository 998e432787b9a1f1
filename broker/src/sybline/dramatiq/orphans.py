"""Has a worker store the failure of the jobs that were cancelled, or whose last worker has died (ADR-0070)."""

import logging
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

from dramatiq import Message, MessageProxy
from dramatiq.results import ResultFailure, ResultMissing, Results
from pika.exceptions import AMQPError

from sybline.amqp_codec.extensions import ORPHANS_QUEUE, orphan_arguments
from sybline.client.amqp_workers.leases import WorkerLeases
from sybline.client.amqp_workers.orphan_claims import Call, HeldOrphans
from sybline.dramatiq.cancelling import JobCancelled
from sybline.dramatiq.job_ends import ResultRejectedError
from sybline.jobs import orphans
from sybline.jobs.cancelling import describe_canceller, read_canceller

log = logging.getLogger(__name__)


class WorkerLostError(Exception):
    """The stored exception of a job whose worker has died."""


class OrphanPoller:
    """Polls on the channel of dramatiq's consumer, for as long as that is open. A further thread calls the backend."""

    def __init__(self, consumer: Any, leases: WorkerLeases) -> None:
        self._channel, self._connection, self._broker = consumer.channel, consumer.connection, consumer.broker
        self._stores = [each for each in self._broker.middleware if isinstance(each, Results)]
        self._held = HeldOrphans(leases, _start_thread, self._call_in_loop)
        self._storing = threading.Lock()  # A claim has many cancelled jobs, and each would open a connection.

    def start(self) -> None:
        """Poll also without a result backend, because the body of an orphan stays on disk until its claim ends."""
        self._channel.add_on_return_callback(self._on_return)
        self._connection.call_later(orphans.POLL_S, self._poll)

    def _declare(self, arguments: dict[str, object] | None = None) -> None:
        if self._channel.is_open:  # The inner channel waits for no response.
            self._channel._impl.queue_declare(ORPHANS_QUEUE, passive=True, arguments=arguments)

    def _call_in_loop(self, call: Call) -> None:
        with suppress(AMQPError):  # The claim of a lost connection expires.
            self._connection.add_callback_threadsafe(call)

    def _poll(self) -> None:
        self._held.tick(self._declare)
        self._connection.call_later(orphans.POLL_S, self._poll)

    def _on_return(self, _channel: Any, method: Any, properties: Any, body: bytes) -> None:
        def end_claim(*, is_stored: bool) -> None:
            self._declare(orphan_arguments(method.routing_key, method.reply_text, is_stored=is_stored))

        def store(keep_claim: Callable[[], bool]) -> bool:
            with self._storing:
                return not self._stores or _store_failure(self._broker, self._stores, headers, body, keep_claim)

        if method.exchange == ORPHANS_QUEUE:
            self._held.take(headers := properties.headers or {}, store, end_claim)


def _start_thread(call: Call) -> None:
    threading.Thread(target=call, name="sybline orphan", daemon=True).start()


def _store_failure(
    broker: Any, stores: list[Any], headers: dict[str, Any], body: bytes, keep_claim: Callable[[], bool]
) -> bool:
    try:
        message = MessageProxy(Message.decode(body))
        broker.get_actor(message.actor_name)  # Another worker may know whether it stores results.
        message.fail()
        message.sybline_headers, by = headers, read_canceller(headers.get(orphans.CAUSE_HEADER, ""))
        message.stuff_exception(
            WorkerLostError(orphans.ERROR_TEXT) if by is None else JobCancelled(describe_canceller(by))
        )
        for each in stores:
            try:
                each.backend.get_result(message)  # The worker may have died between its result and its ack.
            except ResultMissing, ResultFailure:
                if not keep_claim():
                    return False
                each.after_nack(broker, message)
                for successor in () if by is None else _list_successors(message.options):
                    _store_cancellation(broker, each, successor, message)
    except Exception:  # Each backend has errors of its own. The orphan is offered again.
        log.exception("The result of a job that was cancelled, or whose worker has died, could not be stored")
        return False
    return True


def _list_successors(options: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """Yield the rest of a job's pipeline, and the callbacks of its group."""
    while options:
        yield from options.get("group_completion_callbacks", ())
        if not (target := options.get("pipe_target")):
            return
        yield target
        options = target["options"]


def _store_cancellation(broker: Any, store: Any, fields: dict[str, Any], cancelled: Any) -> None:
    """End the wait for a message that will never be sent. Only another worker may know its actor."""
    message = MessageProxy(Message(**fields))
    message.sybline_headers = cancelled.sybline_headers
    options = getattr(broker.actors.get(message.actor_name), "options", {"store_results": True}) | message.options
    if options.get("store_results", store.store_results):
        try:
            store.backend.get_result(message)  # An earlier run of the cancelled job may have sent it.
        except ResultMissing, ResultFailure:
            try:
                store.backend.store_exception(
                    message, cancelled._exception, options.get("result_ttl", store.result_ttl)
                )
            except ResultRejectedError as error:
                log.warning("The job %s follows a cancelled one, but gets no result: %s", message.message_id, error)
