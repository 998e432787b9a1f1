"""The membership methods of sybline.v1.Admin: list, add, promote and remove members, and transfer leadership.

Replication decides on every change. This module validates and authorizes the call, and builds the response.
"""

from typing import Final

from sybline import limits
from sybline.api.admin.member_views import (
    RAFT_ROLES,
    configuration_to_proto,
    member_to_proto,
    membership_to_proto,
    stop_verdict_to_proto,
)
from sybline.api.admin.validation import (
    check_address,
    check_leadership_transfer,
    check_member_id,
    check_member_update,
    check_new_member,
    check_promote_or_remove,
    require_expected_version,
)
from sybline.errors import NoLeader, Unreachable
from sybline.membership.configuration import (
    AddLearner,
    ChangeRejected,
    MemberChange,
    Promote,
    Remove,
    StopAwaitingVoters,
    UpdateAddress,
)
from sybline.replication.calls.stop_verdict import is_worse_leader, list_fit_voters, may_stop
from sybline.replication.interface import MemberIdentity, Membership
from sybline.replication.pressure import ResourceAlarm
from sybline.service.activity import ActivityDirectory
from sybline.service.call import Call
from sybline.service.context import ApiContext
from sybline.service.credentials import Credentials
from sybline.service.error_mapping import (
    member_of_other_cluster_error,
    member_too_old_error,
    member_unreachable_error,
    membership_change_error,
    not_a_voter_error,
    successor_has_alarm_error,
    transfer_failed_error,
    unknown_member_error,
)
from sybline.service.gate import Gate
from sybline.service.validation import invalid
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.permissions.privileges import SEE_CLUSTER
from sybline.v1 import admin_pb2 as admin

_BACKUP_ID_MAX: Final = 100  # characters


class Members:
    """The RPC handlers that inspect and change the cluster's membership."""

    def __init__(
        self, api_context: ApiContext, gate: Gate, credentials: Credentials, activity: ActivityDirectory
    ) -> None:
        self._log = api_context.log
        self._machine = api_context.machine
        self._cluster_id = api_context.cluster_id
        self._health_info = api_context.member_health_info
        self._heard_s = api_context.election_s
        self._gate = gate
        self._activity = activity
        self._credentials = credentials

    # --- reads ---
    async def list_members(self, call: Call, request: admin.ListMembersRequest) -> bytes:
        """Return the membership as the leader sees it or, with `own_view`, as this member does."""
        if request.own_view:
            await self._authorize_by_session_or_admin_password(call)
            view = self._log.membership()
        else:
            await self._gate.authorize_operation(call, SEE_CLUSTER)
            view = await self._fetch_leader_membership(call)
        shown = membership_to_proto(view, self._heard_s, is_confirmed=not request.own_view)
        return admin.ListMembersResponse(membership=shown).SerializeToString()

    async def member_status(self, call: Call, _: admin.MemberStatusRequest) -> bytes:
        """Return the local status of this member."""
        await self._authorize_by_session_or_admin_password(call)
        view, status, health_info = self._log.membership(), self._log.status(), self._health_info()
        configuration = view.configuration
        own = configuration.get(view.member)
        return admin.MemberStatusResponse(
            member=member_to_proto(own) if own else admin.Member(id=view.member),
            cluster_id=self._cluster_id,
            cluster_uid=configuration.cluster_uid,
            configuration_version=configuration.version,
            removed=view.removed,
            ready=not health_info.not_ready_because,
            not_ready_because=health_info.not_ready_because,
            version=health_info.version,
            raft_role=RAFT_ROLES[status.role],
            term=status.term,
            leader=status.leader or 0,
            first_index=status.first_index,
            last_index=status.last_index,
            commit_index=status.commit_index,
            applied_index=status.applied_index,
            log_bytes=health_info.log_bytes,
            log_live_bytes=health_info.log_live_bytes,
            disk_free_bytes=health_info.disk_free_bytes,
            publishes_refused_because=_describe_alarm(self._log.resource_alarm()),
            config_sha256=health_info.config_sha256,
            settings_pending=health_info.settings_pending,
            settings_refused_because=health_info.settings_refused_because,
            last_log_term=status.last_log_term,
            configured=map(member_to_proto, configuration.members),
            short_of=health_info.alarms,
            settings_outweighed=health_info.settings_outweighed,
            session_store_unreachable_because=health_info.session_store_unreachable_because,
            issuer_problems=health_info.issuer_problems,
            grpc_engine=health_info.grpc_engine,
            last_backup=self._last_backup_to_proto(),
            scrapes=health_info.scrapes,
            last_scrape_age_ms=int(health_info.last_scrape_age_s * 1000),
            certificates=[
                admin.MemberCertificate(
                    usage=each.usage, ends_in_ms=max(0, int(each.left_s * 1000)), ends_soon=each.ends_soon
                )
                for each in health_info.certificates
            ],
        ).SerializeToString()

    def _last_backup_to_proto(self) -> admin.RecordedBackup | None:
        if (backup := self._activity.last_backup) is None:
            return None
        age_ms = self._machine().log_time_converter.ages_at(self._log.now_ms())
        return admin.RecordedBackup(id=backup.id, age_ms=age_ms(backup.completed_ms))

    async def record_backup(self, call: Call, request: admin.RecordBackupRequest) -> bytes:
        """Record a completed backup, so that MemberStatus can report its id and age."""
        if not 0 < len(request.id) <= _BACKUP_ID_MAX or not request.id.isprintable():
            raise invalid("id", "id must have 1 to {} printable characters: {}", _BACKUP_ID_MAX, request.id)
        await self._gate.catch_up_and_authorize(call, PerformAction(Action.MANAGE_CLUSTER))
        await self._activity.record_backup(call, request.id)
        return b""

    async def may_stop(self, call: Call, request: admin.MayStopRequest) -> bytes:
        """Return whether a member can be stopped safely. The answer is always no while there is no leader."""
        await self._authorize_by_session_or_admin_password(call)
        check_member_id(request.id)
        is_confirmed = True
        try:
            view = await self._fetch_leader_membership(call)
        except NoLeader:
            view, is_confirmed = self._log.membership(), False
        verdict = may_stop(request.id, view, is_confirmed=is_confirmed, heard_s=self._heard_s)
        return stop_verdict_to_proto(verdict, view, self._heard_s, is_confirmed=is_confirmed).SerializeToString()

    # --- changes ---
    async def add_member(self, call: Call, request: admin.AddMemberRequest) -> bytes:
        """Ask the member at an address for its identity, and add it as a learner."""
        check_new_member(request)
        await self._gate.catch_up_and_authorize(call, PerformAction(Action.MANAGE_CLUSTER))
        found = await self._fetch_member_identity(call, request.address)
        view = self._log.membership()
        if found.cluster_uid not in (0, view.configuration.cluster_uid):
            raise member_of_other_cluster_error(request.address)
        if found.known_state_version < view.state_version:
            raise member_too_old_error(request.address, view.state_version)
        change = AddLearner(found.id, request.name or found.name, request.address)
        after = await self._change_membership(call, change, request.expected_version)
        return admin.AddMemberResponse(configuration=after, id=found.id).SerializeToString()

    async def identify_member(self, call: Call, request: admin.IdentifyMemberRequest) -> bytes:
        """Return the identity of the member at an address."""
        check_address(request.address)
        await self._gate.authorize(call, Action.MANAGE_CLUSTER)
        found = await self._fetch_member_identity(call, request.address)
        return admin.IdentifyMemberResponse(
            id=found.id, name=found.name, cluster_uid=found.cluster_uid
        ).SerializeToString()

    async def promote_member(self, call: Call, request: admin.PromoteMemberRequest) -> bytes:
        """Promote a learner to a voter."""
        check_promote_or_remove(request)
        await self._gate.catch_up_and_authorize(call, PerformAction(Action.MANAGE_CLUSTER))
        after = await self._change_membership(call, Promote(request.id), request.expected_version)
        return admin.PromoteMemberResponse(configuration=after).SerializeToString()

    async def drain_member(self, call: Call, request: admin.DrainMemberRequest) -> bytes:
        """Ask a member to drain its AMQP connections, and return how many it still has."""
        check_member_id(request.id)
        await self._gate.catch_up_and_authorize(call, PerformAction(Action.MANAGE_CLUSTER))
        view = await self._fetch_leader_membership(call)
        if all(each.info.id != request.id for each in view.members):
            raise unknown_member_error(request.id)
        machine = self._machine()
        processes = [process for process, owner in machine.connected_processes().items() if owner == request.id]
        connections = sum([len(machine.connections_of_process(each)) for each in processes])
        if connections:
            await self._activity.request_drain(request.id, call.remaining_s())
        return admin.DrainMemberResponse(connections=connections).SerializeToString()

    async def remove_member(self, call: Call, request: admin.RemoveMemberRequest) -> bytes:
        """Remove a member from the cluster."""
        check_promote_or_remove(request)
        await self._gate.catch_up_and_authorize(call, PerformAction(Action.MANAGE_CLUSTER))
        after = await self._change_membership(call, Remove(request.id), request.expected_version, force=request.force)
        return admin.RemoveMemberResponse(configuration=after).SerializeToString()

    async def update_member(self, call: Call, request: admin.UpdateMemberRequest) -> bytes:
        """Change a member's address."""
        check_member_update(request)
        await self._gate.catch_up_and_authorize(call, PerformAction(Action.MANAGE_CLUSTER))
        change = UpdateAddress(request.id, request.address)
        after = await self._change_membership(call, change, request.expected_version)
        return admin.UpdateMemberResponse(configuration=after).SerializeToString()

    async def take_messages(self, call: Call, request: admin.TakeMessagesRequest) -> bytes:
        """Make a new cluster accept publishes before it has its initial number of voters."""
        require_expected_version(request)
        await self._gate.catch_up_and_authorize(call, PerformAction(Action.MANAGE_CLUSTER))
        after = await self._change_membership(call, StopAwaitingVoters(), request.expected_version)
        return admin.TakeMessagesResponse(configuration=after).SerializeToString()

    async def transfer_leadership(self, call: Call, request: admin.TransferLeadershipRequest) -> bytes:
        """Transfer leadership to another member."""
        check_leadership_transfer(request)
        await self._gate.catch_up_and_authorize(call, PerformAction(Action.MANAGE_CLUSTER))
        view = await self._fetch_leader_membership(call)
        target = request.target or None
        if target is not None:
            info = view.configuration.get(target)
            if info is None:
                raise unknown_member_error(target)
            if not info.voter:
                raise not_a_voter_error(target)
        self._reject_transfer_to_alarm(view, target)
        is_moved = await self._log.transfer_leadership(
            deadline_s=call.remaining_s() * limits.SHARE_OF_DEADLINE, target=target
        )
        if not is_moved:
            raise transfer_failed_error(view.leader or 0)
        after = await self._fetch_leader_membership(call)
        return admin.TransferLeadershipResponse(leader=after.leader or 0).SerializeToString()

    # --- helpers ---
    def _reject_transfer_to_alarm(self, view: Membership, target: int | None) -> None:
        """Reject a transfer that the new leader would undo at once, because it has a resource alarm."""
        if target is None:
            candidates = [each for each in list_fit_voters(view, self._heard_s) if each.info.id != view.leader]
        else:
            candidates = [each for each in view.members if each.info.id == target != view.leader]
        if candidates and all(is_worse_leader(each, view, self._heard_s) for each in candidates):
            raise successor_has_alarm_error(candidates[0].info.id, candidates[0].alarms or ())

    async def _authorize_by_session_or_admin_password(self, call: Call) -> None:
        """Authorize a membership read, by the caller's session or by the first administrator's password.

        The password is compared with the configured one, because a regular login would need a leader.
        """
        shown = call.password()
        if call.uses_password_auth and shown is not None:
            await self._credentials.verify_bootstrap_admin_password(call, *shown)
        else:
            await self._gate.authorize_operation(call, SEE_CLUSTER)

    async def _fetch_leader_membership(self, call: Call) -> Membership:
        return await self._log.ask_leader_membership(
            deadline_s=min(limits.LEADER_WAIT_S, call.remaining_s() * limits.SHARE_OF_DEADLINE)
        )

    async def _fetch_member_identity(self, call: Call, address: str) -> MemberIdentity:
        deadline_s = min(limits.IDENTIFY_S, call.remaining_s() * limits.SHARE_OF_DEADLINE)
        try:
            found = await self._log.identify(address, deadline_s=deadline_s)
        except Unreachable as error:
            raise member_unreachable_error(address, str(error)) from error
        return found

    async def _change_membership(
        self, call: Call, change: MemberChange, expected_version: int, *, force: bool = False
    ) -> admin.Configuration:
        """Apply a membership change and return the new configuration.

        Raises:
            CallError: the change was rejected.
        """
        try:
            after = await self._log.change_members(
                change, expected_version=expected_version, force=force, deadline_s=call.remaining_s()
            )
        except ChangeRejected as error:
            member = 0 if isinstance(change, StopAwaitingVoters) else change.id
            raise membership_change_error(error, member) from error
        return configuration_to_proto(after)


def _describe_alarm(alarm: ResourceAlarm | None) -> str:
    if alarm is None:
        return ""
    return f"{alarm.resource.value} is almost full on member {alarm.member}"
