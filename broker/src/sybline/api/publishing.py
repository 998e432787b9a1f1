"""Stores the publish of a unary call, under backpressure too (P-1, P-8). Both unary APIs use it."""

from sybline.service.backpressure import find_publish_blocker
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.error_mapping import rejection_error
from sybline.service.gate import Gate
from sybline.state_machine.commands import Enqueue
from sybline.state_machine.replies import AnyReply, Rejected


async def store_publish(parts: ApiContext, gate: Gate, call: Call, command: Enqueue) -> AnyReply:
    """Replicate a publish and return its reply. Under backpressure, only a duplicate of a stored one succeeds.

    Raises:
        CallError: the publish was rejected, or its idempotency key was used for other content.
    """
    blocker = find_publish_blocker(parts.log)
    if blocker is None:
        return await gate.execute(call, command)
    if not command.idempotency_key:
        raise blocker
    await gate.catch_up(call)
    reply = parts.machine().reply_to_duplicate(command)
    if reply is None:
        raise blocker
    if isinstance(reply, Rejected):
        raise rejection_error(reply)
    return reply
