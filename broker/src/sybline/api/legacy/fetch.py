"""GetMessages: leases messages and copies their bodies from the log straight into the encoded response."""

from collections.abc import Sequence

from sybline import limits
from sybline.api.convert import MessageIds, encode_collection
from sybline.api.fetching import Fetcher
from sybline.service.call import Call
from sybline.service.member import MemberServices
from sybline.service.validation import check_fetch
from sybline.state_machine.replies import Delivery
from sybline.v1 import mq_pb2


class FetchMethod:
    """The method GetMessages, for consumers that poll."""

    def __init__(self, services: MemberServices) -> None:
        self._bodies = services.bodies
        self._ids = MessageIds(services.parts.cluster_id)
        self._fetcher = Fetcher(services, self._encode, lease_bytes=limits.MESSAGE_BYTES_MAX)

    async def get_messages(self, call: Call, request: mq_pb2.RequestMessageData) -> bytes:
        """Lease up to `amount` ready messages."""
        check_fetch(request)
        return await self._fetcher.fetch(call, request.queueName, min(request.amount, limits.FETCH_AMOUNT_MAX))

    async def _encode(self, call: Call, queue: str, deliveries: Sequence[Delivery]) -> bytes:
        read = self._bodies.read_columns(queue, deliveries, {}, within_s=call.remaining_s())
        return b"".join([encode_collection(columns, self._ids) async for columns in read])
