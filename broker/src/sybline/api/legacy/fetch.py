"""GetMessages: leases messages and copies their bodies from the log straight into the encoded response."""

from functools import partial

from sybline import limits
from sybline.api.convert import MessageIds, encode_message_collection
from sybline.api.fetching import Fetcher
from sybline.service.call import Call
from sybline.service.member import MemberServices
from sybline.service.validation import check_fetch
from sybline.v1 import mq_pb2


class FetchMethod:
    """The method GetMessages, for consumers that poll."""

    def __init__(self, services: MemberServices) -> None:
        self.ids = MessageIds(services.api_context.cluster_id, services.marks.find_forks)
        encode = partial(encode_message_collection, ids=self.ids)
        self._fetcher = Fetcher(services, encode, lease_bytes=limits.MESSAGE_BYTES_MAX)

    async def get_messages(self, call: Call, request: mq_pb2.RequestMessageData) -> bytes:
        """Lease up to `amount` ready messages."""
        check_fetch(request)
        return await self._fetcher.fetch(call, request.queueName, min(request.amount, limits.FETCH_AMOUNT_MAX))
