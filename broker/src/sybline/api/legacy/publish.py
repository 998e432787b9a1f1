"""SubmitMessage and SubmitBatchedMessages. Each call becomes one log entry, with unchanged bodies (P-1 to P-8).

This is on the hot path: it makes one pass over a batch and allocates no extra per-message objects.
"""

import asyncio
from collections.abc import Sequence
from typing import Final

from sybline import limits
from sybline.api.call import IDEMPOTENCY_KEY, Call
from sybline.api.context import ApiParts
from sybline.api.convert import BatchReader, Content, content_digest, one_message, read_batch
from sybline.api.dispatch import OK_STATUS
from sybline.api.error_texts import CallError, refuse
from sybline.api.gate import Gate
from sybline.api.refusals import refusal
from sybline.api.validation import check_batch_count, check_idempotency_key, check_message
from sybline.replication.interface import ReplicatedLog
from sybline.replication.pressure import Resource
from sybline.state_machine.actions import Action
from sybline.state_machine.commands import Enqueue
from sybline.state_machine.queues.publishing import refuse_runs
from sybline.state_machine.replies import Refused
from sybline.v1 import mq_pb2

_NEW_RETRY_S: Final = 1.0
_NEW_TEXT: Final = "nothing was done: this cluster is new, and takes messages once it has {} voting members"
_SHORTAGE_RETRY_S: Final = 10.0
_SHORTAGE_TEXTS: Final = {
    Resource.DISK: "disk is almost full on member {}",
    Resource.MEMORY: "memory is almost full on member {}",
}


class Publishing:
    """The publish methods."""

    def __init__(self, parts: ApiParts, gate: Gate) -> None:
        self._log = parts.log
        self._machine = parts.machine
        self._body_bytes_max = parts.body_bytes_max
        self._gate = gate

    async def submit_message(self, call: Call, request: mq_pb2.MessageInfo) -> bytes:
        """Publish one message."""
        check_message(request, self._body_bytes_max)
        return await self._publish(call, one_message(request), Action.SUBMIT_MESSAGE)

    async def submit_batch(self, call: Call, request: mq_pb2.BatchMessages) -> bytes:
        """Publish a batch atomically. An empty batch succeeds and writes nothing (P-4)."""
        messages = request.messages
        check_batch_count(len(messages))
        if not messages:
            return OK_STATUS
        if len(messages) <= limits.MESSAGES_READ_AT_ONCE:
            content = read_batch(messages, body_bytes_max=self._body_bytes_max)
        else:
            content = await self._read_large_batch(messages)
        return await self._publish(call, content, Action.SUBMIT_BATCHED_MESSAGES)

    async def _read_large_batch(self, messages: Sequence[mq_pb2.MessageInfo]) -> Content:
        """Read a batch in slices, yielding to other calls. Any session can get here: authorization comes later."""
        reader = BatchReader(self._body_bytes_max)
        for start in range(0, len(messages), limits.MESSAGES_READ_AT_ONCE):
            reader.read(messages[start : start + limits.MESSAGES_READ_AT_ONCE])
            await asyncio.sleep(0)
        return reader.content()

    async def _publish(self, call: Call, content: Content, action: Action) -> bytes:
        key = call.headers.get(IDEMPOTENCY_KEY)
        if key is not None:
            check_idempotency_key(key)
        routing_keys, runs, bodies = content
        await self._gate.admit(call, action, routing_keys)
        refused = refuse_runs(len(runs))
        if refused is not None:
            raise refusal(refused)
        command = Enqueue(
            call.caller,
            routing_keys,
            runs,
            memoryview(bodies),
            action is Action.SUBMIT_BATCHED_MESSAGES,
            key or "",
            b"" if key is None else content_digest(content),
        )
        closed = refuse_messages(self._log)
        if closed is None:
            await self._gate.carry_out(call, command)
        elif not await self._is_repeat(call, command):
            raise closed
        return OK_STATUS

    async def _is_repeat(self, call: Call, command: Enqueue) -> bool:
        """Return whether the command duplicates a stored one. A duplicate succeeds even under backpressure (P-1).

        Raises:
            CallError: its idempotency key was used for other content.
        """
        if not command.idempotency_key:
            return False
        await self._gate.catch_up(call)
        reply = self._machine().reply_to_repeat(command)
        if isinstance(reply, Refused):
            raise refusal(reply)
        return reply is not None


def refuse_messages(log: ReplicatedLog) -> CallError | None:
    """Return the error that blocks publishes now, or None. Consumers are never blocked.

    A new cluster waits for its voters. Later, the leader or too many members may have a disk or memory alarm (Z-5).
    """
    awaited = log.voters_awaited()
    if awaited:
        return refuse("UNAVAILABLE", _NEW_TEXT, awaited, reason="TOO_FEW_VOTERS", retry_after_s=_NEW_RETRY_S)
    shortage = log.shortage()
    if shortage is None:
        return None
    return refuse(
        "RESOURCE_EXHAUSTED",
        _SHORTAGE_TEXTS[shortage.resource],
        shortage.member,
        reason=f"{shortage.resource.name}_FULL",
        retry_after_s=_SHORTAGE_RETRY_S,
        facts={"member": shortage.member},
    )
