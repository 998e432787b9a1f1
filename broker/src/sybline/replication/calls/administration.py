"""Administrative requests, on any member: the leader's view, membership changes, and leadership transfers.

A follower forwards the request to the leader, and gets one response unless the connection closes first. A membership
change is retried only if it was definitely not made.
"""

import asyncio
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import TypeAlias

import msgspec
from msgspec import Struct

from sybline import limits
from sybline.errors import NoLeader, NotProposed, OutcomeUnknown
from sybline.membership.configuration import ChangeReason, ChangeRejected, Configuration, MemberChange, Remove
from sybline.replication.calls.leader_route import LeaderRoute, PeerSender, send_message
from sybline.replication.calls.leader_transfer import LeaderTransfer
from sybline.replication.interface import Membership
from sybline.replication.raft.messages import BadFrame, ClusterAdminRequest, ClusterAdminResponse
from sybline.replication.raft.node import RaftNode
from sybline.util.fail_stop import ExitOnError


class MembershipChangeRequest(Struct, frozen=True, tag="change"):
    """Requests a membership change."""

    change: MemberChange
    expected_version: int
    force: bool


class MembershipViewRequest(Struct, frozen=True, tag="view"):
    """Requests the leader's view of the members, after a quorum has confirmed its leadership."""


class LeaderTransferRequest(Struct, frozen=True, tag="transfer"):
    """Requests a leadership transfer to `target`, or to the most up-to-date voter."""

    target: int | None


class ChangeCommitted(Struct, frozen=True, tag="made"):
    """The change is committed."""

    configuration: Configuration


class ChangeNotAppended(Struct, frozen=True, tag="refused"):
    """The change was definitely not appended."""

    reason: ChangeReason
    text: str


class ChangeOutcomeUnknown(Struct, frozen=True, tag="unknown"):
    """The change was appended, but then this member lost its leadership."""


class NotLeading(Struct, frozen=True, tag="not leading"):
    """This member is not the leader, and has done nothing."""


class LeaderView(Struct, frozen=True, tag="view"):
    """The leader's view of the members."""

    membership: Membership


class TransferBegun(Struct, frozen=True, tag="transfer"):
    """Whether the leader has started the leadership transfer."""

    begun: bool


AnyCall: TypeAlias = MembershipChangeRequest | MembershipViewRequest | LeaderTransferRequest
AnyResponse: TypeAlias = (
    ChangeCommitted | ChangeNotAppended | ChangeOutcomeUnknown | NotLeading | LeaderView | TransferBegun
)
Respond: TypeAlias = Callable[[AnyResponse], None]

_encode = msgspec.msgpack.Encoder().encode
_calls: "msgspec.msgpack.Decoder[AnyCall]" = msgspec.msgpack.Decoder(AnyCall)
_responses: "msgspec.msgpack.Decoder[AnyResponse]" = msgspec.msgpack.Decoder(AnyResponse)


class CallLost(Exception):
    """No response will arrive. The leader may have received the request."""


class AdminRequestTracker:
    """Tracks the administrative requests between this member and its peers."""

    def __init__(self, *, wire: PeerSender, first_request: int) -> None:
        """`first_request` is the first request id. It is random, so that responses from before a restart match none."""
        self._wire = wire
        self._next_request = first_request
        self._waiting: dict[int, tuple[int, asyncio.Future[AnyResponse]]] = {}
        self._open_requests: Counter[int] = Counter()  # open requests of each peer

    def send_request(self, peer: int, call: AnyCall) -> "asyncio.Future[AnyResponse] | None":
        """Send a request, or return None if not connected. The future resolves to the response or to `CallLost`."""
        request = self._next_request
        self._next_request += 1
        response: asyncio.Future[AnyResponse] = asyncio.get_running_loop().create_future()
        self._waiting[request] = (peer, response)
        if not send_message(self._wire, peer, ClusterAdminRequest(request, _encode(call))):
            del self._waiting[request]
            return None
        response.add_done_callback(lambda _: self._waiting.pop(request, None))
        return response

    def accept_request(self, peer: int, message: ClusterAdminRequest) -> "tuple[AnyCall, Respond] | None":
        """Return a peer's request and the function that responds, or None if the peer has too many open requests.

        Raises:
            BadFrame: the message is not a request.
        """
        call = _decode(_calls, message.body)
        respond = partial(self._respond, peer, message.request)
        if self._open_requests[peer] >= limits.LEADER_CALLS_PER_PEER_MAX:
            send_message(self._wire, peer, ClusterAdminResponse(message.request, _encode(NotLeading())))
            return None
        self._open_requests[peer] += 1
        return call, respond

    def on_response(self, peer: int, message: ClusterAdminResponse) -> None:
        """Pass a response to the caller that waits for it.

        Raises:
            BadFrame: the message is not a response.
        """
        response = _decode(_responses, message.body)
        asked, future = self._waiting.get(message.request, (None, None))
        if future is not None and asked == peer and not future.done():
            future.set_result(response)

    def on_disconnected(self, peer: int) -> None:
        """Fail the requests that were sent over a lost connection."""
        for asked, response in list(self._waiting.values()):
            if asked == peer and not response.done():
                response.set_exception(CallLost(f"the connection to member {peer} ended"))

    def stop(self) -> None:
        """Fail all requests, because this member is stopping."""
        for _, response in list(self._waiting.values()):
            if not response.done():
                response.set_exception(CallLost("this member is shutting down"))

    def _respond(self, peer: int, request: int, response: AnyResponse) -> None:
        self._open_requests[peer] -= 1
        send_message(self._wire, peer, ClusterAdminResponse(request, _encode(response)))


def _decode[T](decoder: "msgspec.msgpack.Decoder[T]", body: bytes) -> T:
    try:
        return decoder.decode(body)
    except msgspec.DecodeError as error:
        raise BadFrame(f"malformed membership message: {error}") from error


RETRY_S = 0.05  # retry delay after a response from a member that is not the leader


class Administration:
    """Serves the administrative requests of this member and, on the leader, those forwarded by peers."""

    def __init__(
        self,
        *,
        node: RaftNode,
        route: LeaderRoute,
        transfer: LeaderTransfer,
        membership: Callable[[], Membership],
        calls: AdminRequestTracker,
        edge: ExitOnError,
        wake: Callable[[], None],
        transfer_timeout_s: float,
    ) -> None:
        """`membership` returns this member's own view of the members.

        `transfer_timeout_s` is the time after which an unsuccessful leadership transfer is retried.
        """
        self._node = node
        self._route = route
        self._transfer = transfer
        self._membership = membership
        self._calls = calls
        self._edge = edge
        self._wake = wake
        self._transfer_timeout_s = transfer_timeout_s

    # --- the leader's side ---
    def serve(self, call: AnyCall, respond: Respond) -> None:
        """Handle a request as the leader. Call this inside `ExitOnError`, so that an error stops the member."""
        match call:
            case MembershipChangeRequest():
                self._handle_membership_change(call, respond)
            case MembershipViewRequest():
                self._node.read_index(
                    lambda index: respond(NotLeading() if index is None else LeaderView(self._membership()))
                )
            case LeaderTransferRequest():
                if self._route.leader == self._node.member:
                    respond(TransferBegun(self._transfer.begin(call.target)))
                else:
                    respond(NotLeading())
        self._wake()

    def _handle_membership_change(self, call: MembershipChangeRequest, respond: Respond) -> None:
        def done(configuration: Configuration | None) -> None:
            respond(ChangeOutcomeUnknown() if configuration is None else ChangeCommitted(configuration))

        try:
            self._node.change_members(call.change, expected_version=call.expected_version, force=call.force, done=done)
        except ChangeRejected as error:
            respond(ChangeNotAppended(error.reason, error.text))
        except NoLeader:
            respond(NotLeading())

    # --- requests ---
    async def change_members(
        self, change: MemberChange, *, expected_version: int, force: bool, deadline_s: float
    ) -> Configuration:
        """Change the membership; see `ReplicatedLog.change_members`."""
        ends_s = self._now_s() + deadline_s
        if isinstance(change, Remove) and await self._wait_for_leader(ends_s) == change.id:
            # If no other member takes over, the old leader rejects the change and says why.
            await self.transfer(target=None, deadline_s=max(0.0, ends_s - self._now_s()) / 2)
        response = await self._call_leader(MembershipChangeRequest(change, expected_version, force), ends_s)
        match response:
            case ChangeCommitted():
                return response.configuration
            case ChangeNotAppended():
                raise ChangeRejected(response.reason, response.text)
        raise OutcomeUnknown("the leader stepped down before the change was committed")

    async def fetch_leader_view(self, *, deadline_s: float) -> Membership:
        """Return the leader's view; see `ReplicatedLog.ask_leader_membership`."""
        asked_s = self._now_s()
        response = await self._call_leader(MembershipViewRequest(), asked_s + deadline_s)
        assert isinstance(response, LeaderView)
        view = response.membership
        age_s = view.view_age_s + self._now_s() - asked_s  # an upper bound, because the response took time
        return msgspec.structs.replace(view, view_age_s=age_s)

    async def transfer(self, *, target: int | None, deadline_s: float) -> bool:
        """Transfer leadership; see `ReplicatedLog.transfer_leadership`."""
        member, ends_s = self._node.member, self._now_s() + deadline_s
        leaves = member if self._node.role == "leader" else self._route.leader
        while not self._route.is_stopping:
            leader = self._route.leader
            leaves = leader if leaves is None else leaves
            if leader is not None and leader == target:
                return True
            if leader not in (None, leaves) and target is None:
                return True
            left_s = ends_s - self._now_s()
            if left_s <= 0:
                return False
            if leader is not None and not await self._begin_transfer(leader, target, ends_s):
                return False
            await self._route.wait_for_leader_change(min(left_s, self._transfer_timeout_s))
        return False

    async def _begin_transfer(self, leader: int, target: int | None, ends_s: float) -> bool:
        """Ask the leader to start a transfer. Return False if no other member can become the leader."""
        response = await self._call_leader_once(leader, LeaderTransferRequest(target), ends_s)
        return not (isinstance(response, TransferBegun) and not response.begun)

    # --- the route to the leader ---
    async def _call_leader(self, call: AnyCall, ends_s: float) -> AnyResponse:
        """Return the leader's response, retrying across leader changes until the deadline.

        Raises:
            NoLeader, NotProposed: nothing was done.
            OutcomeUnknown: the change may have been made.
        """
        while True:
            leader = await self._wait_for_leader(ends_s)
            response = await self._call_leader_once(leader, call, ends_s)
            if response is not None and not isinstance(response, NotLeading):
                return response
            if response is None and isinstance(call, MembershipChangeRequest):
                raise OutcomeUnknown("the leader did not respond to the membership change")
            await asyncio.sleep(min(RETRY_S, max(0.0, ends_s - self._now_s())))

    async def _wait_for_leader(self, ends_s: float) -> int:
        """Return the leader. Wait for one if necessary.

        Raises:
            NoLeader, NotProposed: there was none in time, or this member stops.
        """
        gives_up_s = min(ends_s, self._now_s() + limits.LEADER_WAIT_S)
        while not self._route.is_stopping:
            leader, left_s = self._route.leader, gives_up_s - self._now_s()
            if left_s <= 0:
                raise NoLeader("no leader accepted the request in time")
            if leader is not None:
                return leader
            await self._route.wait_for_leader_change(left_s)
        raise NotProposed("this member is shutting down")

    async def _call_leader_once(self, leader: int, call: AnyCall, ends_s: float) -> AnyResponse | None:
        """Send one request to the presumed leader. Return its response, or None if the outcome is unknown."""
        if leader == self._node.member:
            response = self._serve_locally(call)
        else:
            sent = self._calls.send_request(leader, call)
            if sent is None:
                return NotLeading()  # without a connection, the request was not sent
            response = sent
        try:
            async with asyncio.timeout(max(0.0, ends_s - self._now_s())):
                return await response
        except TimeoutError, CallLost:
            return None

    def _serve_locally(self, call: AnyCall) -> "asyncio.Future[AnyResponse]":
        response: asyncio.Future[AnyResponse] = asyncio.get_running_loop().create_future()

        def on_response(found: AnyResponse) -> None:
            if not response.done():
                response.set_result(found)

        with self._edge:
            self.serve(call, on_response)
        return response

    def _now_s(self) -> float:
        return self._node.now_s()
