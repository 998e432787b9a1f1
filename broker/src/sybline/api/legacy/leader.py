"""IsLeaderNode: how the earlier Go client decides which member to stay with (wire §5 row 1).

It asks each address of its list once, keeps the first that says yes, and fails for good if none does. Where the list
has the members, only the leader says yes, and at most one member does (C-5). Where the list has one address that stands
for all members, as a Service or a balancer does, the client reaches one of them and never asks another. Then each
member says yes, because each serves every call.

HTTP/2 carries the address that a client used (`:authority`), but gRPC's server for Python shows it to no handler. So a
setting says which of the two it is.
"""

import contextlib

from sybline import limits
from sybline.api.call import Call
from sybline.api.context import ApiParts
from sybline.api.dispatch import FALSE_STATUS, OK_STATUS
from sybline.errors import SyblineError
from sybline.v1 import mq_pb2


class LeaderMethod:
    """The method IsLeaderNode."""

    def __init__(self, parts: ApiParts) -> None:
        self._log = parts.log
        self._has_shared_address = parts.has_shared_address

    async def is_leader_node(self, call: Call, _: mq_pb2.LeaderNodeRequest) -> bytes:
        """Return whether the caller should stay with this member."""
        if self._has_shared_address():
            # Without a leader, too: the login that comes next waits for one, and a no would be for good.
            return FALSE_STATUS if self._log.status().removed else OK_STATUS
        wait_s = min(limits.IS_LEADER_WAIT_S, call.remaining_s() * limits.SHARE_OF_DEADLINE)
        # Followers notice the death of a leader late. If all of them said no meanwhile, the client would have no member
        # to stay with. So wait until a leader confirms that it leads, which may be a new one.
        with contextlib.suppress(SyblineError):
            await self._log.barrier(deadline_s=wait_s)
        status = self._log.status()
        leads = status.role == "leader" and status.quorum_confirmed
        return OK_STATUS if leads else FALSE_STATUS
