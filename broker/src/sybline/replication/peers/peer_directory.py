"""The peers of this member: their addresses, which of them to dial, which may connect, and what is known of them.

This module also decides how to react when a peer rejects this member's connection. It does not change the membership.
"""

import math
from collections.abc import Callable, Mapping

import structlog

from sybline.errors import FailStop
from sybline.membership.admission import AdmissionContext, Introduction, Rejection, RejectionKind, check_admission
from sybline.membership.configuration import Configuration, MemberInfo
from sybline.replication.interface import Membership, MemberView
from sybline.replication.peers.transport import Link
from sybline.replication.raft.node import RaftNode
from sybline.state_machine import versions
from sybline.storage.journal import Journal
from sybline.util.fail_stop import ExitOnError

log = structlog.get_logger(__name__)


class PeerDirectory:
    """The peers of a running member. It implements the transport's `Admission` protocol."""

    def __init__(
        self,
        *,
        node: RaftNode,
        journal: Journal,
        name: str,
        addresses: Mapping[int, str],
        is_authenticated: bool,
        state_version: Callable[[], int],
        edge: ExitOnError,
        wake: Callable[[], None],
    ) -> None:
        """Create the directory.

        - `addresses`: The addresses from the settings, which are used besides those in the configuration.
        - `is_authenticated`: Whether members authenticate, with a secret or with certificates.
        - `state_version`: Returns the effective version of the replicated state.
        """
        self._node = node
        self._journal = journal
        self._name = name
        self._addresses = addresses
        self._is_authenticated = is_authenticated
        self._state_version = state_version
        self._edge = edge
        self._wake = wake
        self._too_old: dict[int, str] = {}  # why known members were rejected, if they are below the floor

    @property
    def _configuration(self) -> Configuration:
        """Return the effective configuration, or a newer saved one while the log is being recovered."""
        return max(self._node.configuration, self._node.recovery.last_known, key=lambda each: each.version)

    @property
    def _known_members(self) -> dict[int, MemberInfo]:
        return self._node.known_members | {info.id: info for info in self._configuration.members}

    # --- transport.Admission ---
    def handshake_hello(self) -> Introduction:
        """Return the identity and versions that this member announces in the peer handshake."""
        return Introduction(
            member=self._node.member,
            name=self._name,
            cluster_uid=self._journal.cluster_uid,
            version=self._configuration.version,
            is_blank=self._journal.is_blank,
            known_state_version=versions.KNOWN,
        )

    def check_admission(self, peer: Introduction) -> Rejection | None:
        """Return the reason to reject a member, or None to accept it."""
        node = self._node
        context = AdmissionContext(
            own=self.handshake_hello(),
            configuration=self._configuration,
            committed_version=node.committed_version,
            known=self._known_members.keys() | node.removed_members_to_notify,
            is_authenticated=self._is_authenticated,
            state_version=self._state_version(),
            floor=versions.FLOOR,
        )
        rejection = check_admission(context, peer)
        self._too_old.pop(peer.member, None)
        if rejection is not None and peer.known_state_version < versions.FLOOR and peer.member in context.known:
            self._too_old[peer.member] = rejection.text
        return rejection

    def describe_too_old_peer(self) -> str:
        """Return why a member of this cluster was rejected as too old at its last handshake, or "" if none was."""
        return min(self._too_old.values(), default="")

    def rejected_by(self, member: int, rejection: Rejection) -> None:
        """Handle a rejection by a peer: stop if this member has lost its disk, or record its removal."""
        if not (self._is_authenticated or member in self._known_members):
            return  # without authentication, any program could stop this member
        with self._edge:
            if rejection.kind is RejectionKind.LOST_DISK and self._journal.is_blank:
                raise FailStop(
                    f"the data directory is empty, but member {member} knows member "
                    f"{self._node.member} as part of a formed cluster: empty the directory, start "
                    "without member.bootstrap, and add it as a new member"
                )
            if rejection.kind is RejectionKind.REMOVED:
                self._node.on_reported_removed()
                self._wake()

    # --- links ---
    def links(self) -> dict[int, Link]:
        """Return the addresses of the peers, and which of them to dial.

        Of two members, the one that joined earlier dials.
        """
        node, ids = self._node, self._configuration.ids
        own = ids.index(node.member) if node.member in ids else math.inf
        known = self._known_members
        links = {peer: Link(self._addresses_of(peer, known), dials=True) for peer in node.removed_members_to_notify}
        for peer in known.keys() - {node.member}:
            position = ids.index(peer) if peer in ids else math.inf
            links[peer] = Link(self._addresses_of(peer, known), dials=own < position)
        return links

    def _addresses_of(self, peer: int, known: Mapping[int, MemberInfo]) -> tuple[str, ...]:
        if self._node.is_removed:
            return ()
        configured = known[peer].address if peer in known else ""
        addresses = (configured, self._addresses.get(peer, ""))
        return tuple(dict.fromkeys(address for address in addresses if address))

    # --- the view ---
    def view(
        self,
        known_state_version: Callable[[int], int],
        clock_skews_ms: Mapping[int, int],
        alarms_of: Callable[[int], tuple[str, ...] | None],
    ) -> Membership:
        """Return this member's view of all members.

        `known_state_version` returns the newest state version that a peer supports, or 0 if it is not connected.
        """
        node, last = self._node, self._journal.last
        progress = {peer.member: peer for peer in node.peers()}
        members = []
        for info in node.configuration.members:
            if info.id == node.member:
                match_index, lag_entries, heard_age_s = self._journal.durable, node.own_lag_entries, 0.0
            elif (peer := progress.get(info.id)) is not None:
                match_index, lag_entries, heard_age_s = peer.match_index, last - peer.match_index, peer.heard_age_s
            else:
                match_index, lag_entries, heard_age_s = 0, 0, math.inf
            known_version = versions.KNOWN if info.id == node.member else known_state_version(info.id)
            report = node.health.report_of(info.id)
            members.append(
                MemberView(
                    info,
                    match_index,
                    lag_entries,
                    heard_age_s,
                    connected=known_version > 0,
                    known_state_version=known_version,
                    clock_skew_ms=0 if info.id == node.member else clock_skews_ms.get(info.id),
                    problems=report.problems,
                    integrity=report.integrity,
                    alarms=alarms_of(info.id),
                )
            )
        return Membership(
            configuration=node.configuration,
            committed=node.is_configuration_committed,
            leader=node.leader,
            term=node.term,
            member=node.member,
            removed=node.is_removed,
            view_age_s=node.view_age_s,
            members=tuple(members),
            state_version=self._state_version(),
        )
