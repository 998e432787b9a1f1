"""SubmitMessage and SubmitBatchedMessages. Each call becomes one log entry, with unchanged bodies (P-1 to P-8).

This is on the hot path: it makes one pass over a batch and allocates no extra per-message objects.
"""

import asyncio
from collections.abc import Sequence

from sybline import limits
from sybline.api.convert import BatchReader, Content, content_digest, read_batch, read_single_message
from sybline.api.dispatch import OK_STATUS
from sybline.service.call import IDEMPOTENCY_KEY, Call
from sybline.service.context import ApiContext
from sybline.service.error_mapping import rejection_error
from sybline.service.gate import Gate
from sybline.service.validation import check_idempotency_key, check_message
from sybline.state_machine.commands import Enqueue
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.queues.enqueue.publishing import check_run_count
from sybline.v1 import mq_pb2


class PublishMethods:
    """The publish methods."""

    def __init__(self, api_context: ApiContext, gate: Gate) -> None:
        self._body_bytes_max = api_context.body_bytes_max
        self._gate = gate

    async def submit_message(self, call: Call, request: mq_pb2.MessageInfo) -> bytes:
        """Publish one message."""
        check_message(request, self._body_bytes_max)
        return await self._publish(call, read_single_message(request), Action.SUBMIT_MESSAGE)

    async def submit_batch(self, call: Call, request: mq_pb2.BatchMessages) -> bytes:
        """Publish a batch atomically. An empty batch succeeds and writes nothing (P-4)."""
        messages = request.messages
        if not messages:
            return OK_STATUS
        if len(messages) > limits.MESSAGES_READ_AT_ONCE:
            return await self._publish_large_batch(call, messages)
        content = read_batch(messages, body_bytes_max=self._body_bytes_max)
        return await self._publish(call, content, Action.SUBMIT_BATCHED_MESSAGES)

    async def _publish_large_batch(self, call: Call, messages: Sequence[mq_pb2.MessageInfo]) -> bytes:
        """Read a batch in slices, yielding to the event loop, because the caller has not been authorized yet."""
        reader = BatchReader(self._body_bytes_max)
        for start in range(0, len(messages), limits.MESSAGES_READ_AT_ONCE):
            reader.read(messages[start : start + limits.MESSAGES_READ_AT_ONCE])
            await asyncio.sleep(0)
        return await self._publish(call, reader.content(), Action.SUBMIT_BATCHED_MESSAGES, reader.dropped_runs)

    async def _publish(self, call: Call, content: Content, action: Action, dropped_runs: int = 0) -> bytes:
        key = call.headers.get(IDEMPOTENCY_KEY)
        if key is not None:
            check_idempotency_key(key)
        routing_keys, runs, bodies = content
        await self._gate.authorize(call, action, routing_keys)
        rejected = check_run_count(len(runs) + dropped_runs)
        if rejected is not None:
            raise rejection_error(rejected)
        command = Enqueue(
            call.caller,
            routing_keys,
            runs,
            memoryview(bodies),
            action is Action.SUBMIT_BATCHED_MESSAGES,
            key or "",
            b"" if key is None else content_digest(content),
        )
        await self._gate.execute(call, command)
        return OK_STATUS
