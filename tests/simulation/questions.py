"""Routes membership changes from any member to the leader with the production code, but without futures."""

from collections.abc import Callable
from typing import cast

from sybline.errors import NoLeader, OutcomeUnknown
from sybline.membership.configuration import ChangeRejected, MemberChange
from sybline.replication.calls.administration import (
    Administration,
    AdminRequestTracker,
    AnyResponse,
    CallLost,
    ChangeCommitted,
    ChangeNotAppended,
    MembershipChangeRequest,
    NotLeading,
    _encode,
)
from sybline.replication.calls.leader_route import LeaderRoute, send_message
from sybline.replication.calls.leader_transfer import LeaderTransfer
from sybline.replication.interface import Membership
from sybline.replication.raft.messages import ClusterAdminRequest
from sybline.util.fail_stop import ExitOnError
from tests.simulation.application import OpenEdge
from tests.simulation.host import Host
from tests.simulation.watched import WatchedNode
from tests.simulation.wire import Wire

Done = Callable[[object], None]


class _Asked:
    """In place of a future: tells at once what came, an answer or the loss of the connection."""

    def __init__(self, done: Done) -> None:
        self._done = done
        self._is_done = False

    def done(self) -> bool:
        return self._is_done

    def set_result(self, answer: AnyResponse) -> None:
        self._is_done = True
        self._done(outcome_of(answer))

    def set_exception(self, _lost: CallLost) -> None:
        self._is_done = True
        self._done(OutcomeUnknown("the connection ended"))


def outcome_of(answer: AnyResponse) -> object:
    """Return the configuration or the error that an answer stands for."""
    match answer:
        case ChangeCommitted():
            return answer.configuration
        case ChangeNotAppended():
            return ChangeRejected(answer.reason, answer.text)
        case NotLeading():
            return NoLeader("it does not lead")
        case _:
            return OutcomeUnknown("it leads no more")


class Questions(AdminRequestTracker):
    """The questions of one process, and its answers to those of others."""

    def __init__(self, host: Host, node: WatchedNode, leader: Callable[[], int | None]) -> None:
        """`leader` returns the member that takes proposals, as far as known here."""
        self._member = host.member
        self._leader = leader
        self._wake = host.wake
        self.administration = Administration(
            node=node,
            route=cast(LeaderRoute, None),  # a simulated administrator asks for changes only
            transfer=cast(LeaderTransfer, None),
            membership=cast(Callable[[], Membership], None),
            calls=self,
            edge=cast(ExitOnError, OpenEdge()),
            wake=host.wake,
            transfer_timeout_s=0.0,
        )
        super().__init__(wire=Wire(host), first_request=host.rng.getrandbits(62))

    def ask_leader(self, change: MemberChange, version: int, *, force: bool, done: Done) -> None:
        """Ask the leader that this member knows."""
        leader, call = self._leader(), MembershipChangeRequest(change, version, force)
        if leader == self._member:
            self.administration.serve(call, lambda answer: done(outcome_of(answer)))
            return
        request = self._next_request
        self._next_request += 1
        if leader is None or not send_message(self._wire, leader, ClusterAdminRequest(request, _encode(call))):
            done(NoLeader("no leader is known"))
            return
        self._waiting[request] = (leader, _Asked(done))
        self._wake()
