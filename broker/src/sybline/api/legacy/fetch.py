"""GetMessages: leases messages and copies their bodies from the log straight into the encoded response."""

from collections.abc import Sequence

from sybline import limits
from sybline.api.bodies import BodyReader
from sybline.api.call import Call
from sybline.api.context import ApiContext
from sybline.api.fetching import Fetcher
from sybline.api.gate import Gate
from sybline.api.validation import check_fetch
from sybline.api.waiters import LongCalls
from sybline.state_machine.replies import Delivery
from sybline.v1 import mq_pb2


class FetchMethod:
    """The method GetMessages, for consumers that poll."""

    def __init__(self, parts: ApiContext, gate: Gate, bodies: BodyReader, long_calls: LongCalls) -> None:
        self._bodies = bodies
        self._fetcher = Fetcher(parts, gate, long_calls, self._encode, lease_bytes=limits.MESSAGE_BYTES_MAX)

    async def get_messages(self, call: Call, request: mq_pb2.RequestMessageData) -> bytes:
        """Lease up to `amount` ready messages."""
        check_fetch(request)
        return await self._fetcher.fetch(call, request.queueName, min(request.amount, limits.FETCH_AMOUNT_MAX))

    async def _encode(self, call: Call, queue: str, deliveries: Sequence[Delivery]) -> bytes:
        return b"".join(await self._bodies.read(queue, deliveries, within_s=call.remaining_s()))
