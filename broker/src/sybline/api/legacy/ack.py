"""Ack, Nack, BatchAck and BatchNack. Converts ids to position ranges, and per-id failures to one error (B-4)."""

from collections.abc import Sequence
from functools import partial
from urllib.parse import unquote

from sybline.api.convert import MessageIds, RequestedIds, format_message_id
from sybline.api.dispatch import OK_STATUS
from sybline.delivery.polls import encode_poll_query_note, has_other_poller
from sybline.service.call import ERROR_KEY, Call
from sybline.service.context import ApiContext
from sybline.service.error_mapping import FAILED_IDS_SHOWN_MAX, ack_error, batch_ack_error
from sybline.service.gate import Gate
from sybline.service.validation import check_ack, check_ids
from sybline.state_machine.commands import Ack, Nack, NackWithError
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.replies import AckFailure, AckResult, AnyReply
from sybline.state_machine.vhosts.names import QueueKey
from sybline.v1 import mq_pb2


class AckMethods:
    """The ack and nack methods."""

    def __init__(self, api_context: ApiContext, gate: Gate, ids: MessageIds) -> None:
        self._log = api_context.log
        self._polls = api_context.polls
        self._machine = api_context.machine
        self._gate = gate
        self._ids = ids

    async def ack(self, call: Call, request: mq_pb2.AckUpdate) -> bytes:
        """Ack one message."""
        check_ack(request)
        return await self._ack(call, request.queueName, (request.id,), Action.ACK)

    async def nack(self, call: Call, request: mq_pb2.AckUpdate) -> bytes:
        """Nack one message, which counts as a failed attempt."""
        check_ack(request)
        return await self._nack(call, request.queueName, (request.id,), Action.ACK)

    async def batch_ack(self, call: Call, request: mq_pb2.BatchAckUpdate) -> bytes:
        """Ack several messages."""
        check_ids(request.queueName, request.id, field="id")
        return await self._ack(call, request.queueName, request.id, Action.BATCH_ACK)

    async def batch_nack(self, call: Call, request: mq_pb2.BatchNackUpdate) -> bytes:
        """Nack several messages, which counts as a failed attempt for each."""
        check_ids(request.queueName, request.ids, field="ids")
        return await self._nack(call, request.queueName, request.ids, Action.BATCH_ACK)

    async def _ack(self, call: Call, queue: str, ids: Sequence[bytes], action: Action) -> bytes:
        await self._gate.authorize(call, action, (queue,))
        named, is_batch = RequestedIds(ids, self._ids), action is Action.BATCH_ACK
        reply = await self._gate.execute(call, Ack(call.caller, queue, named.ranges, is_batch))
        return self._respond(call.caller.queue_key(queue), reply, named, is_batch=is_batch)

    async def _nack(self, call: Call, queue: str, ids: Sequence[bytes], action: Action) -> bytes:
        await self._gate.authorize(call, action, (queue,))
        named, is_batch = RequestedIds(ids, self._ids), action is Action.BATCH_ACK
        has_other_recent_poller = await self._has_other_pollers(call, call.caller.queue_key(queue))
        error = self._machine().error_to_propose(unquote(call.headers.get(ERROR_KEY, "")))
        nack = partial(NackWithError, error=error) if error else Nack
        reply = await self._gate.execute(
            call, nack(call.caller, queue, named.ranges, is_batch, has_other_recent_poller)
        )
        return self._respond(call.caller.queue_key(queue), reply, named, is_batch=is_batch)

    async def _has_other_pollers(self, call: Call, queue: QueueKey) -> bool:
        """Return whether, as far as the leader knows, another session polls the queue (N-6)."""
        consumer = call.caller.consumer
        if self._log.status().role == "leader":
            return self._polls.has_other_recent_poller(queue, consumer)
        return has_other_poller(await self._gate.catch_up(call, note=encode_poll_query_note(queue, consumer)))

    def _respond(self, queue: QueueKey, reply: AnyReply, named: RequestedIds, *, is_batch: bool) -> bytes:
        assert isinstance(reply, AckResult)
        if not (failed := reply.failed and self._machine().without_deleted(queue, reply.failed)):
            return OK_STATUS
        first = _first_failed_ids(failed, named)
        if is_batch:
            raise batch_ack_error(failed, first, named.count)
        raise ack_error(failed[0].reason, first[0])


def _first_failed_ids(failed: Sequence[AckFailure], named: RequestedIds) -> list[str]:
    """Return the first few ids that failed."""
    ids: list[str] = []
    for failure in failed:
        room = FAILED_IDS_SHOWN_MAX - len(ids)
        end = failure.position + min(failure.count, room)
        ids += [format_message_id(named.id_at(position)) for position in range(failure.position, end)]
    return ids
