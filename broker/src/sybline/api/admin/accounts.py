"""The methods of sybline.v1.Accounts. Those that the legacy API also has delegate to `api/accounts.py`."""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from sybline import limits
from sybline.api.accounts import AccountMethods
from sybline.api.admin.access_checks import build_check_access_response, parse_access_check
from sybline.api.admin.identities import identity_to_proto
from sybline.api.admin.paging import fit_page, paginate_names
from sybline.api.admin.permissions import permissions_to_proto_fields
from sybline.api.convert import read_session_id
from sybline.auth.password_hash_text import write_password_hash
from sybline.auth.rabbitmq_hashes import NO_PASSWORD
from sybline.auth.role_documents import BadRoleDocument, RoleDocument, parse_role_document, write_role_document
from sybline.service.accounts import AccountOperations
from sybline.service.activity import ActivityDirectory, ChannelInfo
from sybline.service.audit import audit_password_hashes
from sybline.service.call import Call
from sybline.service.consumers import member_names
from sybline.service.context import ApiContext
from sybline.service.error_mapping import rejection_error, unknown_user_error
from sybline.service.errors import call_error
from sybline.service.gate import Gate, require_token
from sybline.service.validation import check_role_document, check_role_name, check_user_name, invalid
from sybline.service.vhosts import VhostOperations
from sybline.service.wall_time import measure_ages
from sybline.state_machine import versions
from sybline.state_machine.accounts.admin import SET_PASSWORD_NEEDS
from sybline.state_machine.accounts.listing import ListedConnection, ListedSession, ListedUser
from sybline.state_machine.accounts.outside import is_external
from sybline.state_machine.accounts.roles import ROOT
from sybline.state_machine.commands import ChangeRoles, NewRole, Permission, RenewSession
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import PerformAction
from sybline.state_machine.permissions.privileges import ACT_AS_ROOT, SEE_CLIENTS
from sybline.state_machine.permissions.questions import GENERAL_QUESTIONS
from sybline.state_machine.permissions.subject import Verdict, forbidden
from sybline.state_machine.replies import Reason, Rejected, SessionOpened
from sybline.state_machine.vhosts.names import DEFAULT_VHOST
from sybline.v1 import accounts_pb2 as pb
from sybline.v1 import mq_pb2

_ACTIONS: Final = {action.value: action for action in Action}
_CHECKS_MAX: Final = 100
_CHANNEL_MODES: Final = {
    "": pb.CHANNEL_MODE_UNSPECIFIED,
    "confirm": pb.CHANNEL_MODE_CONFIRM,
    "transaction": pb.CHANNEL_MODE_TRANSACTION,
}


class AccountAdministration:
    """The RPC handlers of sybline.v1.Accounts."""

    def __init__(
        self, api_context: ApiContext, gate: Gate, accounts: AccountMethods, activity: ActivityDirectory
    ) -> None:
        self._api_context = api_context
        self._log = api_context.log
        self._machine = api_context.machine
        self._token_ms = api_context.settings.token_ms
        self._stored = api_context.stored_sessions
        self._cluster_id = api_context.cluster_id
        self._gate = gate
        self._activity = activity
        self._accounts = accounts
        self._vhosts = VhostOperations(api_context, gate)
        self._changes = AccountOperations(gate)

    # --- the caller ---
    async def who_am_i(self, call: Call, request: pb.WhoAmIRequest) -> bytes:
        """Return the caller's name, roles and permissions, and when its token expires."""
        verdicts = await self._check_own_access(call, request.checks) if request.checks else []
        vhost, caller = await self._gate.read_vhost(call), call.caller
        user = vhost.user(caller.user)
        assert user is not None, "it has a session"
        questions = GENERAL_QUESTIONS.items() if request.with_denied else ()
        return pb.WhoAmIResponse(
            username=caller.account,
            roles=user.roles,
            vhost=self._api_context.vhost_name(caller.vhost),
            rights=list(map(_permission_to_proto, vhost.permissions_of(caller.user))),
            token_ends_in_ms=self._remaining_ms(await self._gate.token_until_ms(call)),
            session=caller.consumer.hex(),
            cluster_id=self._cluster_id,
            tags=[each for each in user.tags if self._machine().has_tag(user.name, each)],
            denied=[name for name, each in questions if not vhost.may(caller.user, each)],
            verdicts=verdicts,
            **permissions_to_proto_fields(user.permissions),
        ).SerializeToString()

    async def _check_own_access(self, call: Call, checks: Sequence[pb.CheckAccessRequest]) -> list[bool]:
        if len(checks) > _CHECKS_MAX or any(each.username for each in checks):
            raise invalid("checks", "checks may have at most {} entries, and none may set username", _CHECKS_MAX)
        await self._gate.catch_up(call)
        verdicts = []
        for each in checks:
            question = parse_access_check(each)
            if question.action == Action.CHANGE_PASSWORD and each.entity not in ("", call.caller.account):
                verdicts.append(self._check_setting_password(call.caller.user, each.entity) is None)
            else:
                verdicts.append(self._machine().decide(call.caller, question) is None)
            await asyncio.sleep(0)  # Each may match costly expressions.
        return verdicts

    async def renew_session(self, call: Call, _: pb.RenewSessionRequest) -> bytes:
        """Reset the expiry of the caller's token to a full token lifetime from now (S-12)."""
        if self._stored is not None and is_external(call.caller.consumer):
            until_ms = await self._stored.renew(require_token(call), self._token_ms())
            return pb.RenewSessionResponse(token_ends_in_ms=self._remaining_ms(until_ms)).SerializeToString()
        reply = await self._gate.execute(call, RenewSession(call.caller, require_token(call), self._token_ms()))
        assert isinstance(reply, SessionOpened)
        return pb.RenewSessionResponse(token_ends_in_ms=self._remaining_ms(reply.expires_ms)).SerializeToString()

    async def check_access(self, call: Call, request: pb.CheckAccessRequest) -> bytes:
        """Return whether a user may perform an action, with an explanation."""
        user = call.caller.user if request.username in ("", call.caller.account) else request.username
        if user != call.caller.user:
            check_user_name(user)
        question = parse_access_check(request)
        await self._gate.catch_up(call)
        if user != call.caller.user:
            self._gate.check_permission(call, PerformAction(Action.LIST_ACCOUNTS))
        vhost = self._machine().vhost(call.caller.vhost)
        if (found := vhost.user(user)) is None:
            raise unknown_user_error(user)
        if question.action == Action.CHANGE_PASSWORD and request.entity not in ("", user, request.username):
            denial = self._check_setting_password(user, request.entity)
        else:
            denial = vhost.decide(user, question)
        return build_check_access_response(found, question, denial).SerializeToString()

    def _check_setting_password(self, user: str, other: str) -> Verdict:
        """Return why `user` lacks the permissions of SetPassword for another user, or None."""
        vhost = self._machine().vhost(DEFAULT_VHOST)
        for action in SET_PASSWORD_NEEDS:
            if (denial := vhost.decide(user, PerformAction(action))) is not None:
                return denial
        if (target := vhost.user(other)) is not None and ROOT in target.roles and not vhost.may(user, ACT_AS_ROOT):
            return forbidden(Action.CHANGE_PASSWORD, other)
        return None

    # --- users ---
    async def list_users(self, call: Call, request: pb.ListUsersRequest) -> bytes:
        """Return a page of users. Password hashes require the role ROOT.

        A hash allows offline guessing without the login throttle, including the passwords of ROOT users.
        """
        await self._gate.catch_up_and_authorize(call, PerformAction(Action.LIST_ACCOUNTS))
        if request.password_hashes and self._machine().decide(call.caller, ACT_AS_ROOT):
            text = "reading password hashes requires the role ROOT"
            raise call_error("PERMISSION_DENIED", text, reason="FORBIDDEN", metadata={"role": ROOT})
        vhost, names = self._machine().vhost(call.caller.vhost), self._api_context.vhost_names()
        users = {user.name: user for user in vhost.users() if user.name.startswith(request.prefix)}
        page, following = paginate_names(sorted(users), request.page_size, request.page_token)
        shown, following = fit_page(((name, self._user_to_proto(users[name], names)) for name in page), following)
        if request.password_hashes:
            for user in shown:
                credential = self._machine().credential(user.name)
                assert credential is not None, "the state has not changed since the users were listed"
                user.password_hash = write_password_hash(credential.password)
            audit_password_hashes(call, page[: len(shown)])
        may_create = vhost.may(call.caller.user, PerformAction(Action.CREATE_USER))
        return pb.ListUsersResponse(
            users=shown,
            next_page_token=following,
            total=len(users),
            pepper_ids=self._accounts.pepper_ids() if may_create else (),
        ).SerializeToString()

    def _user_to_proto(self, user: ListedUser, vhost_names: Mapping[int, str]) -> pb.User:
        vhosts = sorted(vhost_names[number] for number in user.vhosts)
        shown = pb.User(
            name=user.name,
            roles=user.roles,
            sessions=user.sessions,
            tags=user.tags,
            vhosts=vhosts,
            inactive_tags=user.inactive_tags,
            identities=map(identity_to_proto, user.identities),
            **permissions_to_proto_fields(user.permissions),
        )
        machine = self._machine()
        if (owner := machine.user_owner(user.name)) and (credential := machine.credential(user.name)):
            shown.owner.name, shown.owner.data = owner.name, owner.data
            shown.password_version = credential.version
            shown.previous_password_until_ms = credential.without_expired_previous(self._log.now_ms()).previous_until_ms
        return shown

    async def create_user(self, call: Call, request: pb.CreateUserRequest) -> bytes:
        """Create a user with its roles.

        Until an upgrade has ended, that takes several commands. So the roles are validated first, and a retry assigns
        any that are still missing.
        """
        new_role = self._read_new_role(request, request.roles)
        if request.roles:
            await self._gate.authorize(call, Action.CREATE_USER)
            await self._gate.authorize(call, Action.ASSIGN_ROLE)
            await self._gate.catch_up(call)
            known = self._machine().role_names()
            for role in request.roles:
                if role not in known and not (new_role and new_role.name == role):
                    raise rejection_error(Rejected(Reason.ROLE_NOT_FOUND, role))
            if ROOT in request.roles and self._machine().decide(call.caller, ACT_AS_ROOT):
                raise rejection_error(forbidden(Action.ASSIGN_ROLE, ROOT))
        roles = tuple(dict.fromkeys(request.roles)) if self._machine().version >= versions.CHANGES_OF_ROLES else ()
        await self._create_user(call, request, roles, new_role)
        user = self._machine().vhost(call.caller.vhost).user(request.username)
        for role in (each for each in request.roles if user is None or each not in user.roles):
            await self._accounts.assign_role(call, mq_pb2.AssignRoleRequest(username=request.username, role=role))
        return b""

    def _read_new_role(
        self, request: pb.CreateUserRequest | pb.AssignRoleRequest, roles: Sequence[str]
    ) -> NewRole | None:
        """Until an upgrade has ended, this ignores the role as older members do, so clients need only one fallback."""
        if not request.HasField("new_role") or self._machine().version < versions.PERSONAL_ROLES:
            return None
        if request.new_role.name not in roles:
            raise invalid("new_role", "new_role must be a role that this call assigns")
        raw, document = parse_role_permissions(request.new_role.name, request.new_role.rights)
        return NewRole(document.name, raw, document.permissions)

    async def _create_user(
        self, call: Call, request: pb.CreateUserRequest, roles: tuple[str, ...], new_role: NewRole | None
    ) -> None:
        password_hash = request.password_hash
        if request.without_password:
            if request.password or request.password_hash:
                raise invalid(
                    "without_password", "without_password cannot be combined with a password or a password hash"
                )
            password_hash = write_password_hash(NO_PASSWORD)
        if not password_hash:
            user = mq_pb2.UserCreds(username=request.username, password=request.password)
            await self._accounts.create_user(call, user, roles, new_role)
        elif request.password:
            raise invalid("password_hash", "set either password or password_hash, not both")
        else:
            await self._accounts.create_user_from_hash(call, request.username, password_hash, roles, new_role)

    async def delete_user(self, call: Call, request: pb.DeleteUserRequest) -> bytes:
        """Delete a user."""
        with_roles = request.with_personal_roles and self._machine().version >= versions.PERSONAL_ROLES
        await self._changes.delete_user(call, request.username, with_personal_roles=with_roles)
        return b""

    async def assign_role(self, call: Call, request: pb.AssignRoleRequest) -> bytes:
        """Assign a role to a user."""
        assignment = mq_pb2.AssignRoleRequest(username=request.username, role=request.role)
        await self._accounts.assign_role(call, assignment, self._read_new_role(request, [request.role]))
        return b""

    async def unassign_role(self, call: Call, request: pb.UnassignRoleRequest) -> bytes:
        """Remove a role from a user."""
        request_ = mq_pb2.UnassignRoleRequest(username=request.username, role=request.role)
        await self._accounts.unassign_role(call, request_)
        return b""

    async def change_roles(self, call: Call, request: pb.ChangeRolesRequest) -> bytes:
        """Assign and unassign roles in one step, and return the roles that the user then has."""
        check_user_name(request.username)
        for field, names in (("assign", request.assign), ("unassign", request.unassign)):
            if len(names) > limits.ROLES_PER_USER_MAX:
                raise invalid(field, "a user may have at most {} roles", limits.ROLES_PER_USER_MAX)
            for name in names:
                check_role_name(name, field=field)
        command = ChangeRoles(call.caller, request.username, tuple(request.assign), tuple(request.unassign))
        await self._changes.change_user(call, command, Action.ASSIGN_ROLE)
        user = self._machine().vhost(call.caller.vhost).user(request.username)
        return pb.ChangeRolesResponse(roles=user.roles if user else ()).SerializeToString()

    async def set_user_tags(self, call: Call, request: pb.SetUserTagsRequest) -> bytes:
        """Replace the tags of a user."""
        await self._changes.set_tags(call, request.username, request.tags)
        return b""

    # --- roles ---
    async def list_roles(self, call: Call, request: pb.ListRolesRequest) -> bytes:
        """Return a page of the roles."""
        await self._gate.catch_up_and_authorize(call, PerformAction(Action.LIST_ACCOUNTS))
        roles = {role.name: role for role in self._machine().roles() if role.name.startswith(request.prefix)}
        page, following = paginate_names(sorted(roles), request.page_size, request.page_token)
        described = (
            pb.Role(
                name=name,
                built_in=roles[name].is_built_in,
                rights=map(_permission_to_proto, roles[name].permissions),
                users=roles[name].users,
                expressions=roles[name].expressions,
            )
            for name in page
        )
        shown, following = fit_page(((each.name, each) for each in described), following)
        return pb.ListRolesResponse(roles=shown, next_page_token=following, total=len(roles)).SerializeToString()

    async def put_role(self, call: Call, request: pb.PutRoleRequest) -> bytes:
        """Create a role or replace its permissions (A-6), which are validated like a role document."""
        raw, document = parse_role_permissions(request.name, request.rights)
        check_role_document("".join(request.expressions))
        if len(request.expressions) not in (0, 3):
            raise invalid("expressions", "expressions must be empty, or have three entries: configure, write and read")
        if not request.create_only:
            expressions, expected = tuple(request.expressions), self._read_expected_permissions(request)
            await self._changes.put_role(call, document.name, raw, document.permissions, expressions, expected=expected)
        elif request.expressions:
            raise invalid("expressions", "expressions must be empty with create_only")
        else:
            await self._changes.create_role(call, raw, document)
        return b""

    def _read_expected_permissions(self, request: pb.PutRoleRequest) -> tuple[Permission, ...] | None:
        if not request.HasField("previous") or self._machine().version < versions.PERSONAL_ROLES:
            return None
        rights = request.previous.rights
        if sum(each.ByteSize() for each in rights) > limits.ROLE_DOCUMENT_BYTES_MAX:
            raise invalid("previous", "previous exceeds a role's limit of {} bytes", limits.ROLE_DOCUMENT_BYTES_MAX)
        return tuple(map(_permission_from_proto, rights))  # Parsing could normalize what an older release has stored.

    async def delete_role(self, call: Call, request: pb.DeleteRoleRequest) -> bytes:
        """Delete a role that no user has."""
        await self._changes.delete_role(call, request.name)
        return b""

    # --- sessions ---
    async def list_sessions(self, call: Call, request: pb.ListSessionsRequest) -> bytes:
        """Return a page of sessions, sorted by user. Each connection is followed by its consumers' sessions."""
        found = {_session_sort_key(each): each for each in await self._find_sessions(call, request.username)}
        page, following = paginate_names(sorted(found), request.page_size, request.page_token)
        members = member_names(self._log)
        vhosts = {call.caller.vhost: self._api_context.vhost_name(call.caller.vhost)}
        if request.all_vhosts:
            vhosts = {number: name for name, number in self._vhosts.list_visible(call).items()}
        described = ((key, self._session_to_proto(found[key], members, vhosts)) for key in page)
        shown, following = fit_page(described, following)
        if request.with_channels:
            await self._add_channels(call, shown, set(vhosts.values()))
        return pb.ListSessionsResponse(sessions=shown, next_page_token=following, total=len(found)).SerializeToString()

    async def _find_sessions(self, call: Call, user: str) -> Iterable[ListedSession]:
        """Return the sessions that the caller may see.

        A monitoring user sees another user's session only if it belongs to a connection or has unacked messages.
        """
        await self._gate.catch_up(call)
        machine = self._machine()
        if user == call.caller.user or machine.decide(call.caller, PerformAction(Action.LIST_ACCOUNTS)) is None:
            return machine.sessions(user)
        self._gate.check_permission(call, SEE_CLIENTS)
        return [each for each in machine.sessions(user) if each.connection or each.held]

    async def _add_channels(self, call: Call, sessions: list[pb.Session], vhosts: set[str]) -> None:
        own = [each for each in sessions if each.connection.session == each.id and each.connection.vhost in vhosts]
        connections = {bytes.fromhex(each.id): each.connection for each in own}
        for session, found in (await self._activity.find_channels(call, list(connections))).items():
            connections[session].channel_count = found.total
            connections[session].channels.extend(map(_channel_to_proto, found.listed))

    async def end_sessions(self, call: Call, request: pb.EndSessionsRequest) -> bytes:
        """Revoke one session, or all sessions of a user except the caller's own (S-11)."""
        consumer, user = b"", request.username
        if request.id:
            consumer = read_session_id(request.id, field="id")
            await self._gate.catch_up(call)
            user = user or next((each.user for each in self._machine().sessions() if each.consumer == consumer), "")
            if not user:
                raise call_error("NOT_FOUND", "there is no session {}", request.id, reason="SESSION_NOT_FOUND")
        ended = await self._changes.end_sessions(call, user, consumer)
        return pb.EndSessionsResponse(ended=ended).SerializeToString()

    def _session_to_proto(
        self, session: ListedSession, members: Mapping[int, str], vhosts: Mapping[int, str]
    ) -> pb.Session:
        """Convert a session to protobuf. Its unacked messages are listed only for queues in `vhosts`."""
        age_ms, connection = measure_ages(self._api_context), session.connection
        return pb.Session(
            id=session.consumer.hex(),
            username=session.user,
            ends_in_ms=self._remaining_ms(session.live_until_ms) if connection is None else 0,
            used_ms_ago=age_ms(session.used_ms),
            held=(
                pb.HeldMessages(
                    queue=each.queue,
                    messages=each.messages,
                    held_ms=age_ms(each.since_ms),
                    vhost=vhosts[each.vhost],
                )
                for each in session.held
                if each.vhost in vhosts
            ),
            connection=None
            if connection is None
            else _connection_to_proto(connection, members, self._api_context.vhost_name(connection.vhost)),
        )

    # --- helpers ---
    def _remaining_ms(self, until_ms: int) -> int:
        return max(0, until_ms - self._log.now_ms())


def parse_role_permissions(role: str, rights: Iterable[pb.Right]) -> tuple[str, RoleDocument]:
    """Validate a role's permissions, and return its role document both as JSON and parsed."""
    permissions = list(map(_permission_from_proto, rights))
    if unknown := [each.action for each in permissions if each.action not in _ACTIONS]:
        raise invalid("rights", "invalid field found: {}; `sybline roles --help` lists the actions", unknown[0])
    try:
        raw = write_role_document(role, permissions)
        check_role_document(raw)
        return raw, parse_role_document(raw)
    except BadRoleDocument as error:
        raise invalid("rights", error.template, *error.values) from error


def _permission_from_proto(right: pb.Right) -> Permission:
    return Permission(right.action, tuple(right.allow), tuple(right.deny))


def _permission_to_proto(permission: Permission) -> pb.Right:
    return pb.Right(action=permission.action, allow=permission.allow, deny=permission.deny)


def _connection_to_proto(connection: ListedConnection, members: Mapping[int, str], vhost: str) -> pb.Connection:
    info = connection.info
    return pb.Connection(
        session=connection.session.hex(),
        protocol=info.protocol,
        address=info.address,
        client_name=info.client,
        member=members.get(info.member) or str(info.member),
        vhost=vhost,
    )


def _channel_to_proto(info: ChannelInfo) -> pb.Channel:
    return pb.Channel(
        number=info.number,
        prefetch=info.prefetch,
        shared_prefetch=info.shared_prefetch,
        mode=_CHANNEL_MODES[info.mode],
        consumers=info.consumers,
        unacked=info.unacked,
    )


def _session_sort_key(session: ListedSession) -> str:
    first = session.consumer if session.connection is None else session.connection.session
    return f"{session.user} {first.hex()}{'' if first == session.consumer else session.consumer.hex()}"
