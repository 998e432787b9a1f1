"""The methods of sybline.v1.Queues that act on one unique key (F-23)."""

from sybline import limits
from sybline.service.call import Call
from sybline.service.member import MemberServices
from sybline.service.validation import check_known_fields, check_queue_name, invalid
from sybline.state_machine import versions
from sybline.state_machine.commands import CancelByKey, FreeKey, FreeLeasedKey
from sybline.state_machine.metadata.header_values import digest_of_key
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.replies import Moved
from sybline.v1 import queues_pb2 as pb


class UniqueKeyMethods:
    """The handlers that find messages by the index of unique keys, without a scan."""

    def __init__(self, services: MemberServices) -> None:
        self._gate, self._cancelling, self._machine = services.gate, services.cancelling, services.api_context.machine

    async def cancel_by_key(self, call: Call, request: pb.CancelByKeyRequest) -> bytes:
        """Cancel the waiting jobs that take a key."""
        return pb.CancelByKeyResponse(cancelled=await self._execute(call, request, CancelByKey)).SerializeToString()

    async def free_key(self, call: Call, request: pb.FreeKeyRequest) -> bytes:
        """Free a key, and keep its messages."""
        kind = FreeLeasedKey if request.unacked_only else FreeKey
        return pb.FreeKeyResponse(was_taken=await self._execute(call, request, kind) > 0).SerializeToString()

    async def _execute(
        self,
        call: Call,
        request: pb.CancelByKeyRequest | pb.FreeKeyRequest,
        kind: type[CancelByKey | FreeKey | FreeLeasedKey],
    ) -> int:
        """Repeat a command until it has covered all messages with the key, within the call's deadline."""
        check_known_fields(request, "request")
        check_queue_name(request.name, field="name")
        if not request.unique_key:
            raise invalid("unique_key", "unique_key must not be empty")
        action = Action.BATCH_ACK if kind is FreeLeasedKey else Action.PURGE_QUEUE
        await self._gate.authorize(call, action, (request.name,))
        command, total = kind(call.caller, request.name, digest_of_key(request.unique_key.encode())), 0
        if kind is CancelByKey and self._machine().version >= versions.CANCELLED_JOBS:
            total = await self._cancelling.cancel_waiting(call, request.name, command.digest)
        while True:  # After that, CancelByKey deletes only what has come meanwhile.
            reply = await self._gate.execute(call, command)
            assert isinstance(reply, Moved)
            total += reply.count
            if reply.count < limits.KEY_HOLDERS_PER_COMMAND_MAX:
                return total
