"""IsLeaderNode, which the legacy Go client uses to choose a member (wire §5 row 1).

The client asks each address in its list once, keeps the first that returns true, and fails permanently if none does. If
the list names the members, only the leader returns true, and at most one member does (C-5). If it has one shared
address, such as a Service or load balancer, the client reaches one member and never tries another. Then every member
returns true, because each can serve every call.

HTTP/2 carries the address that a client used (`:authority`), but gRPC's Python server does not expose it to handlers.
So `grpc.shared_address` selects the behavior.
"""

import contextlib

from sybline import limits
from sybline.api.dispatch import FALSE_STATUS, OK_STATUS
from sybline.errors import SyblineError
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.v1 import mq_pb2


class LeaderMethod:
    """The method IsLeaderNode."""

    def __init__(self, api_context: ApiContext) -> None:
        self._log = api_context.log
        self._has_shared_address = api_context.has_shared_address

    async def is_leader_node(self, call: Call, _: mq_pb2.LeaderNodeRequest) -> bytes:
        """Return whether this member is the leader. Behind a shared address, every current member returns true."""
        if self._has_shared_address():
            # Return true even without a leader: the login that follows waits for one, and false would be final.
            return FALSE_STATUS if self._log.status().removed else OK_STATUS
        wait_s = min(limits.IS_LEADER_WAIT_S, call.remaining_s() * limits.SHARE_OF_DEADLINE)
        # Followers detect a dead leader late. If all returned false in the meantime, the client would have no member.
        # So wait until a leader, possibly a new one, confirms its leadership.
        with contextlib.suppress(SyblineError):
            await self._log.barrier(deadline_s=wait_s)
        status = self._log.status()
        leads = status.role == "leader" and status.quorum_confirmed
        return OK_STATUS if leads else FALSE_STATUS
