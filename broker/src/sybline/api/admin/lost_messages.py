"""Lists and discards the messages of which no member has a good copy (ADR-0034)."""

import asyncio
import hashlib
from collections.abc import AsyncIterator
from typing import Final

from sybline.replication.interface import LostData
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.errors import call_error
from sybline.service.gate import Gate
from sybline.state_machine.commands import DiscardLost
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.queues.lost_messages import RESULTS_NUMBER
from sybline.state_machine.replies import Moved
from sybline.state_machine.vhosts.names import DEFAULT_VHOST
from sybline.util.ranges import Range, join_ranges
from sybline.v1 import admin_pb2 as admin

_LISTED_RANGES_MAX: Final = 1_000
_TURN_S: Final = 0.01


class LostMessageMethods:
    """The handlers for lost messages: those that this member's last repair of damaged files could not recover."""

    def __init__(self, api_context: ApiContext, gate: Gate) -> None:
        self._log = api_context.log
        self._machine = api_context.machine
        self._vhost_name = api_context.vhost_name
        self._gate = gate

    async def list_lost_messages(self, call: Call, _: admin.ListLostMessagesRequest) -> bytes:
        """Return the lost messages by queue."""
        lost = await self._authorize_and_get_lost_data(call)
        return admin.ListLostMessagesResponse(
            queues=[shown async for shown, _ in self._find_lost_messages(call, lost)],
            fingerprint=_fingerprint(lost),
            damaged_files=lost.damaged_files,
            lost_entries=self._machine().lost_entries,
            kept=[
                admin.LostMessages(vhost=vhost or self._vhost_name(DEFAULT_VHOST), queue=queue, messages=messages)
                for vhost, queue, messages in self._machine().count_kept_messages()
            ],
        ).SerializeToString()

    async def discard_lost_messages(self, call: Call, request: admin.DiscardLostMessagesRequest) -> bytes:
        """Discard the lost messages, provided that they still match the fingerprint from ListLostMessages."""
        lost, messages = await self._authorize_and_get_lost_data(call), 0
        if request.fingerprint != _fingerprint(lost):
            text = "the fingerprint does not match the current list of lost messages; list them again"
            raise call_error("FAILED_PRECONDITION", text, reason="LOSS_CHANGED")
        async for _, command in self._find_lost_messages(call, lost):
            while isinstance(reply := await self._gate.execute(call, command), Moved) and reply.count:
                messages += reply.count
        return admin.DiscardLostMessagesResponse(messages=messages).SerializeToString()

    async def _authorize_and_get_lost_data(self, call: Call) -> LostData:
        await self._gate.catch_up_and_authorize(call, PerformAction(Action.MANAGE_CLUSTER))
        return self._log.lost_data()

    async def _find_lost_messages(
        self, call: Call, lost: LostData
    ) -> AsyncIterator[tuple[admin.LostMessages, DiscardLost]]:
        """Yield the lost messages of each affected queue, and the command that discards them."""
        now_s = asyncio.get_running_loop().time
        pause_s = now_s() + _TURN_S
        places = self._machine().queue_names() | {RESULTS_NUMBER: (DEFAULT_VHOST, "(results of jobs)")}
        for number, (vhost, name) in places.items():
            pages = (self._machine().index_segment(each) for each in lost.pages if each.stream == number)
            segments = [(each.summary.offset, each.summary.messages) for each in pages if each and each.summary.runs]
            found, bodies, retained = [(offset, offset + size) for offset, size in segments], [], 0
            for each in lost.bodies:
                ids, offsets = self._machine().find_messages_in_log_range(number, each)
                if ids or offsets:
                    found += ids + offsets
                    bodies.append(each)
                    retained += _count_messages(offsets)
                if now_s() >= pause_s:
                    await asyncio.sleep(0)
                    pause_s = now_s() + _TURN_S
            if listed := join_ranges(found)[:_LISTED_RANGES_MAX]:
                shown = admin.LostMessages(vhost=self._vhost_name(vhost), queue=name, messages=_count_messages(found))
                shown.ids.extend(start for start, _ in listed)
                shown.counts.extend(end - start for start, end in listed)
                yield shown, DiscardLost(call.caller, number, tuple(bodies), tuple(segments), retained)


def _count_messages(ranges: list[Range]) -> int:
    return sum(end - start for start, end in ranges)


def _fingerprint(lost: LostData) -> str:
    return hashlib.sha256(repr((lost.bodies, lost.pages)).encode()).hexdigest()[:16]
