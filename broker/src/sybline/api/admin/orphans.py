"""The method of sybline.v1.Queues with which a worker learns of a job whose own worker has died (N-13)."""

from sybline.service.call import Call
from sybline.service.member import MemberServices
from sybline.service.orphans import OrphanClaims
from sybline.service.validation import check_known_fields, check_queue_name
from sybline.state_machine.permissions.messages import Consume
from sybline.v1 import queues_pb2 as pb


class OrphanMethods:
    """The handler of ClaimOrphan."""

    def __init__(self, services: MemberServices) -> None:
        self._gate, self._claims = services.gate, OrphanClaims(services.api_context, services.gate, services.bodies)

    async def claim_orphan(self, call: Call, request: pb.ClaimOrphanRequest) -> bytes:
        """End the caller's previous claim, and return the next orphan."""
        check_known_fields(request, "request")
        check_queue_name(request.name, field="name")
        await self._gate.authorize_operation(call, Consume(request.name), (request.name,))
        if request.done_id:
            await self._claims.finish(call, request.name, (request.done_id,))
        if request.released_id:
            await self._claims.finish(call, request.name, (request.released_id,), is_stored=False)
        if request.released_id or not (claimed := await self._claims.claim(call, (request.name,))):
            return pb.ClaimOrphanResponse().SerializeToString()
        [orphan] = claimed
        response = pb.ClaimOrphanResponse(id=orphan.position, body=bytes(orphan.row.bodies), unstored=orphan.cause)
        return response.SerializeToString()
