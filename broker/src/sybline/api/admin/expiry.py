"""The methods of sybline.v1.Admin that inspect and resume message expiry, which a restore from backup suspends."""

import asyncio
from typing import Final

from sybline.api.admin.removals import encode_delete_response
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.gate import Gate
from sybline.state_machine.commands import ResumeExpiry
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.timing.suspension import ExpiringMessageCount
from sybline.v1 import admin_pb2 as pb

_LISTED_MAX: Final = 100


class ExpiryMethods:
    """The handlers of GetExpiry and ResumeExpiry."""

    def __init__(self, api_context: ApiContext, gate: Gate) -> None:
        self._context, self._gate = api_context, gate

    async def get_expiry(self, call: Call, _: pb.GetExpiryRequest) -> bytes:
        """Return whether expiry is suspended, and how many messages resuming it now would delete."""
        await self._gate.authorize(call, Action.MANAGE_CLUSTER)
        await self._gate.catch_up(call)
        context, found = self._context, list[ExpiringMessageCount]()
        for number in context.machine().queue_names():
            if own := context.machine().count_expiring(number, context.clock.wall_ms()):
                found += own
                await asyncio.sleep(0)
        found.sort(key=lambda each: -each.messages)
        return pb.GetExpiryResponse(
            suspended=context.machine().is_expiry_suspended,
            queues=[each._replace(vhost=each.vhost or context.default_vhost)._asdict() for each in found[:_LISTED_MAX]],
            messages=sum(each.messages for each in found),
        ).SerializeToString()

    async def resume_expiry(self, call: Call, _: pb.ResumeExpiryRequest) -> bytes:
        """Let TTLs, queue expiry and retention delete messages again."""
        await self._gate.authorize(call, Action.MANAGE_CLUSTER)
        return encode_delete_response(
            pb.ResumeExpiryResponse, await self._gate.execute(call, ResumeExpiry(call.caller))
        )
