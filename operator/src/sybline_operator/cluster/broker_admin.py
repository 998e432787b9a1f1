"""The operator's client for the broker's admin API: member status, membership changes and leadership transfer."""

from collections.abc import Sequence
from typing import Any, Protocol

from sybline.client.connections.access import Certificates
from sybline.client.errors import BrokerError, PermissionDeniedError
from sybline.v1 import admin_pb2
from sybline_operator import limits
from sybline_operator.cluster.broker_session import BrokerSession, Credentials, is_login_rejected
from sybline_operator.planning.observation import (
    ConfiguredMember,
    ObservedIdentity,
    ObservedIntegrity,
    ObservedMember,
    ObservedMembership,
    ObservedMemberStatus,
    StopVerdict,
)


class AdminError(Exception):
    """An admin call failed or timed out."""

    def __init__(self, call: str, error: BrokerError) -> None:
        super().__init__(f"{call}: {error.reason}: {error}")
        self.is_auth_failure = is_login_rejected(error) or isinstance(error, PermissionDeniedError)


class BrokerAdmin(Protocol):
    """The calls that the operator makes to the members of a cluster."""

    is_refused: bool  # A leader responded, but rejected the operator's credentials.

    refused_at: set[str]  # Pod addresses whose members rejected the operator's credentials.

    def membership(self) -> ObservedMembership | None:
        """Return the quorum-confirmed membership, or None if no leader responds."""

    def identify(self, address: str) -> ObservedIdentity | None:
        """Return the member ID, name and cluster UID at a peer address, or None if nothing responds."""

    def member_status(self, pod_address: str) -> ObservedMemberStatus | None:
        """Return the status of the member at the client address "host:port", or None if it does not respond."""

    def may_stop(self, member: int) -> StopVerdict: ...

    def add(self, address: str, name: str, expected_version: int) -> None: ...

    def promote(self, member: int, expected_version: int) -> None: ...

    def drain(self, member: int) -> bool: ...

    def remove(self, member: int, expected_version: int) -> None: ...

    def update(self, member: int, address: str, expected_version: int) -> None: ...

    def enable_publishes(self, expected_version: int) -> None: ...

    def transfer_leadership(self, target: int) -> None: ...

    def close(self) -> None: ...


class GrpcAdmin:
    """BrokerAdmin over gRPC. It uses the first member that responds, because every member serves every call."""

    def __init__(self, targets: Sequence[str], credentials: Credentials, tls: Certificates | None = None) -> None:
        """Connect to `targets` ("host:port", ready members first), in plaintext unless `tls` is given."""
        self._session = BrokerSession(credentials.access(targets, tls), retry_s=0.0, is_in_order=True)
        self.is_refused = False
        self.refused_at: set[str] = set()

    def close(self) -> None:
        """Log out."""
        self._session.close()

    # --- reads ---
    def membership(self) -> ObservedMembership | None:
        """Return the quorum-confirmed membership, or None if no leader responds."""
        try:
            answer = self._call("ListMembers", admin_pb2.ListMembersRequest())
        except AdminError as error:
            self.is_refused = error.is_auth_failure
            return None
        seen = answer.membership
        return _parse_membership(seen) if seen.confirmed else None

    def identify(self, address: str) -> ObservedIdentity | None:
        """Return the member ID, name and cluster UID at a peer address, or None if nothing responds."""
        try:
            answer = self._call("IdentifyMember", admin_pb2.IdentifyMemberRequest(address=address))
        except AdminError:
            return None
        return ObservedIdentity(answer.id, answer.name, answer.cluster_uid)

    def member_status(self, pod_address: str) -> ObservedMemberStatus | None:
        """Return the status of the member at the client address "host:port", or None if it does not respond.

        Creating a session needs a leader, so this call authenticates with the initial administrator's password.
        """
        request = admin_pb2.MemberStatusRequest()
        try:
            answer = self._call("MemberStatus", request, at=pod_address, timeout_s=limits.STATUS_TIMEOUT_S)
        except AdminError as error:
            if error.is_auth_failure:
                self.refused_at.add(pod_address)
            return None
        return _parse_member_status(answer)

    def may_stop(self, member: int) -> StopVerdict:
        """Ask the cluster whether a member is safe to stop. If the call fails, the verdict is "not allowed"."""
        try:
            answer = self._call("MayStop", admin_pb2.MayStopRequest(id=member))
        except AdminError as error:
            return StopVerdict(allowed=False, reason="NO_ANSWER", text=str(error))
        reason = admin_pb2.StopReason.Name(answer.reason).removeprefix("STOP_REASON_")
        return StopVerdict(answer.allowed, reason, answer.text)

    # --- changes ---
    def add(self, address: str, name: str, expected_version: int) -> None:
        """Add the member at an address as a learner, or raise AdminError."""
        self._call(
            "AddMember", admin_pb2.AddMemberRequest(address=address, name=name, expected_version=expected_version)
        )

    def promote(self, member: int, expected_version: int) -> None:
        """Promote a learner to voter, or raise AdminError."""
        self._call("PromoteMember", admin_pb2.PromoteMemberRequest(id=member, expected_version=expected_version))

    def drain(self, member: int) -> bool:
        """Ask a member to drain its AMQP connections, and return whether to wait for it, or raise AdminError."""
        return bool(self._call("DrainMember", admin_pb2.DrainMemberRequest(id=member)).connections)

    def remove(self, member: int, expected_version: int) -> None:
        """Remove a member without forcing, or raise AdminError."""
        self._call("RemoveMember", admin_pb2.RemoveMemberRequest(id=member, expected_version=expected_version))

    def update(self, member: int, address: str, expected_version: int) -> None:
        """Change the address of a member, or raise AdminError."""
        self._call(
            "UpdateMember", admin_pb2.UpdateMemberRequest(id=member, address=address, expected_version=expected_version)
        )

    def enable_publishes(self, expected_version: int) -> None:
        """Let a new cluster accept publishes with its current voters, or raise AdminError."""
        self._call("TakeMessages", admin_pb2.TakeMessagesRequest(expected_version=expected_version))

    def transfer_leadership(self, target: int) -> None:
        """Transfer leadership to a voter, or raise AdminError."""
        self._call(
            "TransferLeadership",
            admin_pb2.TransferLeadershipRequest(target=target),
            timeout_s=limits.TRANSFER_TIMEOUT_S,
        )

    # --- calls ---
    def _call(self, method: str, request: Any, *, at: str = "", timeout_s: float = limits.ADMIN_TIMEOUT_S) -> Any:
        """Call an admin RPC on the connected member, or on the address `at`. A call to `at` opens no session."""
        try:
            return self._session.call_once(method, request, at=at, timeout_s=timeout_s)
        except BrokerError as error:
            raise AdminError(method, error) from error


def _parse_integrity(reported: Any) -> ObservedIntegrity:
    return ObservedIntegrity(
        damaged_files=reported.damaged_files,
        repairs=reported.repairs,
        lost_messages=reported.lost_messages,
        scrub_age_hours=reported.scrub_age_ms // 3_600_000,
        state_disputed=reported.state_disputed,
        state_divergences=reported.state_divergences,
        warnings=tuple(reported.warnings),
    )


def _parse_membership(seen: Any) -> ObservedMembership:
    return ObservedMembership(
        version=seen.configuration.version,
        cluster_uid=seen.configuration.cluster_uid,
        committed=seen.committed,
        term=seen.term,
        state_version=seen.state_version,
        state_version_held_back_because=seen.state_version_held_back_because,
        clock_warning=seen.clock_warning,
        voters_awaited=seen.configuration.voters_awaited,
        members=tuple(
            ObservedMember(
                id=view.member.id,
                name=view.member.name,
                address=view.member.address,
                voter=view.member.role == admin_pb2.MEMBER_ROLE_VOTER,
                leads=view.leads,
                connected=view.connected or view.leads,
                healthy=view.healthy,
                unhealthy_because=view.unhealthy_because,
                integrity=_parse_integrity(view.integrity) if view.HasField("integrity") else None,
                caught_up=view.caught_up,
                lag_entries=view.lag_entries if view.HasField("lag_entries") else None,
            )
            for view in seen.members
        ),
    )


def _parse_member_status(seen: Any) -> ObservedMemberStatus:
    return ObservedMemberStatus(
        id=seen.member.id,
        cluster_uid=seen.cluster_uid,
        configuration_version=seen.configuration_version,
        removed=seen.removed,
        ready=seen.ready,
        not_ready_because=seen.not_ready_because,
        version=seen.version,
        term=seen.term,
        last_index=seen.last_index,
        commit_index=seen.commit_index,
        publishes_refused_because=seen.publishes_refused_because,
        config_sha256=seen.config_sha256,
        settings_pending=tuple(seen.settings_pending),
        settings_refused_because=seen.settings_refused_because,
        last_log_term=seen.last_log_term,
        alarms=tuple(seen.short_of),
        settings_outweighed=tuple(seen.settings_outweighed),
        session_store_unreachable_because=seen.session_store_unreachable_because,
        scrapes=seen.scrapes,
        last_scrape_age_s=seen.last_scrape_age_ms / 1000,
        configured=tuple(
            ConfiguredMember(each.id, each.name, each.role == admin_pb2.MEMBER_ROLE_VOTER) for each in seen.configured
        ),
    )
