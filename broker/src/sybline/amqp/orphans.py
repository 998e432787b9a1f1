"""Answers a worker's polls for orphans. They run beside the channel's other methods, so that no ack waits (N-13)."""

from typing import Final

import structlog

from sybline.amqp.consuming import ChannelConsumers
from sybline.amqp.context import Client
from sybline.amqp.delivered import add_receipt
from sybline.amqp_codec import methods
from sybline.amqp_codec.extensions import ORPHANS_QUEUE
from sybline.amqp_codec.frames import append_message
from sybline.amqp_codec.method_codec import encode_method
from sybline.jobs.orphans import CAUSE_HEADER
from sybline.service.amqp_model.errors import FAILURES, precondition_failed
from sybline.service.amqp_model.messages import add_header, delivered_properties
from sybline.service.orphans import ClaimedOrphan, OrphanClaims
from sybline.service.validation import check_queue_name

_REPLY_SUCCESS: Final = 200
_CANCELLED_AT_ONCE: Final = 50
log = structlog.get_logger(__name__)


class OrphanPolls:
    """The polls of one channel, which cover the queues that it consumes."""

    def __init__(self, client: Client, channel: int, consumers: ChannelConsumers) -> None:
        self._client, self._channel, self._consumers = client, channel, consumers
        self._claims = OrphanClaims(client.context.api_context, client.context.gate, client.context.bodies)
        self._done: dict[tuple[str, bool], set[int]] = {}  # The ids, by queue and by whether their results are stored.
        self._open: set[int] = set()  # The ids of the last claim that the worker has not ended yet.
        self._has_failed = False  # It has released one of them, so the next would fail too.
        self._is_busy = False

    def poll(self, method: methods.QueueDeclare) -> None:
        """Handle the declaration of ORPHANS_QUEUE."""
        if method.arguments:
            queue, position = method.arguments.get("queue"), method.arguments.get("done")
            if not (isinstance(queue, str) and isinstance(position, int) and position > 0):
                raise precondition_failed(f"{ORPHANS_QUEUE} takes no arguments, or queue, a name, and done, an id")
            check_queue_name(queue, field="queue")
            machine, key = self._client.machine(), self._client.login.queue_key(queue)
            if machine.has_orphan(key, position) or machine.has_cancelled_orphan(key, position):
                self._done.setdefault((queue, not method.arguments.get("released")), set()).add(int(position))
            self._open.discard(position)
            self._has_failed |= bool(method.arguments.get("released"))
        else:
            self._open, self._has_failed = set(), False
        if not self._is_busy:
            self._is_busy = True
            self._client.spawn(self._serve())
        if not method.no_wait:
            self._client.send(self._channel, methods.QueueDeclareOk(ORPHANS_QUEUE, 0, 0))

    async def _serve(self) -> None:
        try:
            await self._client.wire.writable.wait()
            call = self._client.new_call()
            while self._done:
                (queue, is_stored), positions = self._done.popitem()
                await self._claims.finish(call, queue, positions, is_stored=is_stored)
            if self._open or self._has_failed:
                return
            queues = [each.consumer.queue for each in self._consumers.active.values()]
            for orphan in await self._claims.claim(call, queues, _CANCELLED_AT_ONCE):
                if not self._consumers.is_stopped:
                    self._open.add(orphan.position)
                    self._send(orphan)
        except FAILURES as failure:  # Closing the channel would repeat its running jobs. A later poll tries again.
            log.warning("orphan_poll_failed", error=str(failure))
        finally:
            self._is_busy = False

    def _send(self, orphan: ClaimedOrphan) -> None:
        wire, row, chunks = self._client.wire, orphan.row, list[bytes | memoryview]()
        method = encode_method(methods.BasicReturn(_REPLY_SUCCESS, str(orphan.position), ORPHANS_QUEUE, orphan.queue))
        properties = delivered_properties(row.headers)
        if self._consumers.is_resumable:  # Its worker may have lost only its connection, and still be running it.
            number = self._client.machine().queue_number(self._client.login.queue_key(orphan.queue))
            properties = add_receipt(properties, self._client, number, orphan.position, row)
        properties = add_header(properties, CAUSE_HEADER, orphan.cause)
        append_message(chunks, self._channel, method, properties, row.bodies, wire.frame_bytes_max)
        wire.reply(b"".join(chunks))
