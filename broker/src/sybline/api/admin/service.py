"""The method tables of sybline.v1.Admin, Queues, Exchanges, Vhosts and Accounts."""

from collections.abc import Iterator
from typing import Any, Final

from sybline.api.accounts import AccountMethods
from sybline.api.admin.accounts import AccountAdministration
from sybline.api.admin.changes import ChangeAdministration
from sybline.api.admin.exchanges import ExchangeAdministration
from sybline.api.admin.expiry import ExpiryMethods
from sybline.api.admin.identities import IdentityMethods
from sybline.api.admin.lost_messages import LostMessageMethods
from sybline.api.admin.members import Members
from sybline.api.admin.messages import MessageAdministration
from sybline.api.admin.owned import OwnerMethods
from sybline.api.admin.permissions import PermissionMethods
from sybline.api.admin.queues import QueueAdministration
from sybline.api.admin.settings import SettingsAdministration
from sybline.api.admin.streams import StreamAdministration
from sybline.api.admin.vhosts import VhostAdministration
from sybline.api.dispatch import Dispatcher, Method, Service
from sybline.service.credentials import Credentials
from sybline.service.member import MemberServices
from sybline.v1 import accounts_pb2, exchanges_pb2, queues_pb2, vhosts_pb2
from sybline.v1 import admin_pb2 as admin

ADMIN_SERVICE_NAME: Final = "sybline.v1.Admin"
QUEUES_SERVICE_NAME: Final = "sybline.v1.Queues"
EXCHANGES_SERVICE_NAME: Final = "sybline.v1.Exchanges"
VHOSTS_SERVICE_NAME: Final = "sybline.v1.Vhosts"
ACCOUNTS_SERVICE_NAME: Final = "sybline.v1.Accounts"


def build_admin_services(services: MemberServices, dispatcher: Dispatcher) -> tuple[Service, ...]:
    """Return the services."""
    api_context, gate = services.api_context, services.gate
    credentials = Credentials(api_context)
    accounts = AccountMethods(gate, credentials)
    settings = SettingsAdministration(api_context, gate)
    owned = OwnerMethods(api_context, gate, credentials)
    streams = StreamAdministration(services)
    queues = _queue_methods(
        QueueAdministration(api_context, gate, services.directory),
        MessageAdministration(api_context, gate, services.bodies, streams),
        streams,
        owned,
    )
    activity = services.activity
    members = Members(api_context, gate, credentials, activity)
    return (
        Service(
            ADMIN_SERVICE_NAME,
            dispatcher,
            _member_methods(
                members, settings, accounts, LostMessageMethods(api_context, gate), ExpiryMethods(api_context, gate)
            ),
        ),
        Service(QUEUES_SERVICE_NAME, dispatcher, queues),
        Service(
            EXCHANGES_SERVICE_NAME, dispatcher, _exchange_methods(ExchangeAdministration(api_context, gate, activity))
        ),
        Service(
            VHOSTS_SERVICE_NAME,
            dispatcher,
            _vhost_methods(VhostAdministration(api_context, gate), ChangeAdministration(services)),
        ),
        Service(
            ACCOUNTS_SERVICE_NAME,
            dispatcher,
            _account_methods(
                AccountAdministration(api_context, gate, accounts, activity),
                PermissionMethods(services.permissions),
                IdentityMethods(services),
                owned,
            ),
        ),
    )


def _queue_methods(
    queues: QueueAdministration, messages: MessageAdministration, streams: StreamAdministration, owned: OwnerMethods
) -> Iterator[Method[Any]]:
    pb = queues_pb2
    yield Method("ListQueues", pb.ListQueuesRequest.FromString, queues.list_queues)
    yield Method("GetQueue", pb.GetQueueRequest.FromString, queues.get_queue)
    yield Method("DeclareQueue", pb.DeclareQueueRequest.FromString, queues.declare_queue)
    yield Method("DefineQueue", pb.DefineQueueRequest.FromString, queues.define_queue)
    yield Method("ConfigureQueue", pb.ConfigureQueueRequest.FromString, queues.configure_queue)
    yield Method("CreateQueue", pb.CreateQueueRequest.FromString, queues.create_queue)
    yield Method("UpdateQueue", pb.UpdateQueueRequest.FromString, queues.update_queue)
    yield Method("DeleteQueue", pb.DeleteQueueRequest.FromString, queues.delete_queue)
    yield Method("BindQueue", pb.BindQueueRequest.FromString, queues.bind_queue)
    yield Method("UnbindQueue", pb.UnbindQueueRequest.FromString, queues.unbind_queue)
    yield Method("SetQueueAccess", pb.SetQueueAccessRequest.FromString, queues.set_queue_access)
    yield Method("PurgeQueue", pb.PurgeQueueRequest.FromString, messages.purge_queue)
    yield Method("PeekMessages", pb.PeekMessagesRequest.FromString, messages.peek_messages)
    yield Method("RedriveMessages", pb.RedriveMessagesRequest.FromString, messages.redrive_messages)
    yield Method("ReplayStream", pb.ReplayStreamRequest.FromString, streams.replay_stream)
    yield Method("ListReaders", pb.ListReadersRequest.FromString, streams.list_readers)
    yield Method("ResetReader", pb.ResetReaderRequest.FromString, streams.reset_reader)
    yield Method("DeleteReader", pb.DeleteReaderRequest.FromString, streams.delete_reader)
    yield Method("TrimStream", pb.TrimStreamRequest.FromString, streams.trim_stream)
    yield Method("SetQueueOwner", pb.SetQueueOwnerRequest.FromString, owned.set_queue_owner)
    yield Method("DeleteOwnedQueue", pb.DeleteOwnedQueueRequest.FromString, owned.delete_owned_queue)


def _exchange_methods(exchanges: ExchangeAdministration) -> Iterator[Method[Any]]:
    pb = exchanges_pb2
    yield Method("ListExchanges", pb.ListExchangesRequest.FromString, exchanges.list_exchanges)
    yield Method("GetExchange", pb.GetExchangeRequest.FromString, exchanges.get_exchange)
    yield Method("CreateExchange", pb.CreateExchangeRequest.FromString, exchanges.create_exchange)
    yield Method("UpdateExchange", pb.UpdateExchangeRequest.FromString, exchanges.update_exchange)
    yield Method("DeleteExchange", pb.DeleteExchangeRequest.FromString, exchanges.delete_exchange)
    yield Method("ListBindings", pb.ListBindingsRequest.FromString, exchanges.list_bindings)
    yield Method("Bind", pb.BindRequest.FromString, exchanges.bind)
    yield Method("Unbind", pb.UnbindRequest.FromString, exchanges.unbind)
    yield Method("TraceRoute", pb.TraceRouteRequest.FromString, exchanges.trace_route)


def _vhost_methods(vhosts: VhostAdministration, changes: ChangeAdministration) -> Iterator[Method[Any]]:
    pb = vhosts_pb2
    yield Method("ListVhosts", pb.ListVhostsRequest.FromString, vhosts.list_vhosts)
    yield Method("PutVhost", pb.PutVhostRequest.FromString, vhosts.put_vhost)
    yield Method("DeleteVhost", pb.DeleteVhostRequest.FromString, vhosts.delete_vhost)
    yield Method("ListPolicies", pb.ListPoliciesRequest.FromString, vhosts.list_policies)
    yield Method("PutPolicy", pb.PutPolicyRequest.FromString, vhosts.put_policy)
    yield Method("DeletePolicy", pb.DeletePolicyRequest.FromString, vhosts.delete_policy)
    yield Method("ApplyChanges", pb.ApplyChangesRequest.FromString, changes.apply_changes)
    yield Method("ListClaims", pb.ListClaimsRequest.FromString, vhosts.list_claims)
    yield Method("SetClaim", pb.SetClaimRequest.FromString, vhosts.set_claim)


def _account_methods(
    accounts: AccountAdministration, permissions: PermissionMethods, identities: IdentityMethods, owned: OwnerMethods
) -> Iterator[Method[Any]]:
    pb = accounts_pb2
    yield Method("WhoAmI", pb.WhoAmIRequest.FromString, accounts.who_am_i)
    yield Method("RenewSession", pb.RenewSessionRequest.FromString, accounts.renew_session)
    yield Method("CheckAccess", pb.CheckAccessRequest.FromString, accounts.check_access)
    yield Method("ListUsers", pb.ListUsersRequest.FromString, accounts.list_users)
    yield Method("CreateUser", pb.CreateUserRequest.FromString, accounts.create_user)
    yield Method("DeleteUser", pb.DeleteUserRequest.FromString, accounts.delete_user)
    yield Method("AssignRole", pb.AssignRoleRequest.FromString, accounts.assign_role)
    yield Method("UnassignRole", pb.UnassignRoleRequest.FromString, accounts.unassign_role)
    yield Method("SetUserTags", pb.SetUserTagsRequest.FromString, accounts.set_user_tags)
    yield Method("SetPermissions", pb.SetPermissionsRequest.FromString, permissions.set_permissions)
    yield Method("ClearPermissions", pb.ClearPermissionsRequest.FromString, permissions.clear_permissions)
    yield Method("SetTopicPermissions", pb.SetTopicPermissionsRequest.FromString, permissions.set_topic_permissions)
    yield Method(
        "ClearTopicPermissions", pb.ClearTopicPermissionsRequest.FromString, permissions.clear_topic_permissions
    )
    yield Method("SetIdentities", pb.SetIdentitiesRequest.FromString, identities.set_identities)
    yield Method("ExplainToken", pb.ExplainTokenRequest.FromString, identities.explain_token)
    yield Method("ListRoles", pb.ListRolesRequest.FromString, accounts.list_roles)
    yield Method("PutRole", pb.PutRoleRequest.FromString, accounts.put_role)
    yield Method("DeleteRole", pb.DeleteRoleRequest.FromString, accounts.delete_role)
    yield Method("ListSessions", pb.ListSessionsRequest.FromString, accounts.list_sessions)
    yield Method("EndSessions", pb.EndSessionsRequest.FromString, accounts.end_sessions)
    yield Method("ApplyUser", pb.ApplyUserRequest.FromString, owned.apply_user)
    yield Method("ReleaseUser", pb.ReleaseUserRequest.FromString, owned.release_user)


def _member_methods(
    members: Members,
    settings: SettingsAdministration,
    accounts: AccountMethods,
    lost: LostMessageMethods,
    expiry: ExpiryMethods,
) -> Iterator[Method[Any]]:
    """Yield all methods, in the order of the contract."""
    yield Method("ListMembers", admin.ListMembersRequest.FromString, members.list_members, takes_password=True)
    yield Method("AddMember", admin.AddMemberRequest.FromString, members.add_member)
    yield Method("IdentifyMember", admin.IdentifyMemberRequest.FromString, members.identify_member)
    yield Method("PromoteMember", admin.PromoteMemberRequest.FromString, members.promote_member)
    yield Method("RemoveMember", admin.RemoveMemberRequest.FromString, members.remove_member)
    yield Method("UpdateMember", admin.UpdateMemberRequest.FromString, members.update_member)
    yield Method("TakeMessages", admin.TakeMessagesRequest.FromString, members.take_messages)
    yield Method("TransferLeadership", admin.TransferLeadershipRequest.FromString, members.transfer_leadership)
    yield Method("MemberStatus", admin.MemberStatusRequest.FromString, members.member_status, takes_password=True)
    yield Method("MayStop", admin.MayStopRequest.FromString, members.may_stop, takes_password=True)
    yield Method("ListSettings", admin.ListSettingsRequest.FromString, settings.list_settings)
    yield Method("UpdateSettings", admin.UpdateSettingsRequest.FromString, settings.update_settings)
    yield Method("GetExpiry", admin.GetExpiryRequest.FromString, expiry.get_expiry)
    yield Method("ResumeExpiry", admin.ResumeExpiryRequest.FromString, expiry.resume_expiry)
    yield Method("SetPassword", admin.SetPasswordRequest.FromString, accounts.set_password)
    yield Method("RecordBackup", admin.RecordBackupRequest.FromString, members.record_backup)
    yield Method("ListLostMessages", admin.ListLostMessagesRequest.FromString, lost.list_lost)
    yield Method("DiscardLostMessages", admin.DiscardLostMessagesRequest.FromString, lost.discard)
