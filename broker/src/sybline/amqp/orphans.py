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
log = structlog.get_logger(__name__)


class OrphanPolls:
    """The polls of one channel, which cover the queues that it consumes."""

    def __init__(self, client: Client, channel: int, consumers: ChannelConsumers) -> None:
        self._client, self._channel, self._consumers = client, channel, consumers
        self._claims = OrphanClaims(client.context.api_context, client.context.gate, client.context.bodies)
        self._done: dict[int, tuple[str, bool]] = {}  # By id: the queue, and whether the result is stored.
        self._is_busy = False

    def poll(self, method: methods.QueueDeclare) -> None:
        """Handle the declaration of ORPHANS_QUEUE."""
        if method.arguments:
            queue, position = method.arguments.get("queue"), method.arguments.get("done")
            if not (isinstance(queue, str) and isinstance(position, int) and position > 0):
                raise precondition_failed(f"{ORPHANS_QUEUE} takes no arguments, or queue, a name, and done, an id")
            check_queue_name(queue, field="queue")
            if self._client.machine().has_orphan(self._client.login.queue_key(queue), position):
                self._done[int(position)] = queue, not method.arguments.get("released")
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
                position, (queue, is_stored) = self._done.popitem()
                await self._claims.finish(call, queue, position, is_stored=is_stored)
                if not (is_stored or self._done):  # The next one would fail too.
                    return
            queues = [each.consumer.queue for each in self._consumers.active.values()]
            if (orphan := await self._claims.claim(call, queues)) is not None and not self._consumers.is_stopped:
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
