"""The implementation of `sybline users`, `roles`, `sessions` and `whoami`, with one function per command."""

from argparse import Namespace
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from sybline.cli.member_client import CallFailed, CommandFailed, MemberClient
from sybline.cli.output import CommandResult, format_duration, format_table, with_owners
from sybline.client.listing import list_all
from sybline.role_names import own_role
from sybline.v1 import accounts_pb2 as pb
from sybline.v1 import admin_pb2, mq_pb2

_PUBLISHING: Final = ("SubmitMessage", "SubmitBatchedMessages")
_CONSUMING: Final = ("GetMessages", "Ack", "BatchAck")
_OWN_PASSWORD: Final = "ChangePassword"  # noqa: S105 - an action, not a secret
_DENY_ROLE: Final = "DENY"  # the role that forbids everything, whatever other roles allow


async def list_users(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Return all users."""
    found = await list_all(
        client.call, "Accounts.ListUsers", pb.ListUsersRequest(prefix=arguments.prefix), pb.ListUsersResponse()
    )
    rows = [("USER", "SESSIONS", "ROLES")]
    rows += [(user.name, str(user.sessions), ", ".join(user.roles) or "-") for user in found.users]
    return CommandResult(found, "\n".join(format_table(with_owners(rows, found.users))))


async def add_user(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Create a user with its roles. The permissions of --producer and --consumer go into a role of its own."""
    own = await _make_own_role(client, arguments) if arguments.publish or arguments.consume else ()
    request = pb.CreateUserRequest(
        username=arguments.name, password=arguments.new_password, roles=(*arguments.role, *own)
    )
    try:
        response = await client.call_with_retries("Accounts.CreateUser", request)
    except CallFailed:
        for role in own:
            with suppress(CallFailed):  # members reject this if the user was created after all
                await client.call_with_retries("Accounts.DeleteRole", pb.DeleteRoleRequest(name=role))
        raise
    if not request.roles:
        return CommandResult(
            response, f"user {arguments.name} has no permissions yet: use `users assign` or `users allow`"
        )
    return CommandResult(response, f"user {arguments.name} has the roles {', '.join(request.roles)}")


async def allow_user(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Add permissions to the user's own role."""
    if not (arguments.publish or arguments.consume):
        raise CommandFailed("nothing to allow: give --producer or --consumer")
    role = await _allow(client, arguments, await _find_role(client, own_role(arguments.name)))
    request = pb.AssignRoleRequest(username=arguments.name, role=role)
    response = await client.call_with_retries("Accounts.AssignRole", request)
    return CommandResult(response, f"user {arguments.name} has the permission through the role {role}")


async def _make_own_role(client: MemberClient, arguments: Namespace) -> tuple[str]:
    """Create the own role of a user that does not exist yet, and return its name.

    An earlier user of this name may have left a role. Its permissions are replaced.
    """
    listed = await client.call("Accounts.ListUsers", pb.ListUsersRequest(prefix=arguments.name))
    if any(user.name == arguments.name for user in listed.users):
        raise CommandFailed(f"user {arguments.name} exists; `sybline users allow` adds permissions")
    return (await _allow(client, arguments, None),)


async def _allow(client: MemberClient, arguments: Namespace, role: pb.Role | None) -> str:
    """Create the own role of a user, or add to `role`, and return its name."""
    name: str = own_role(arguments.name)
    rights = {right.action: right for right in role.rights} if role is not None else {}
    for actions, entities in ((_PUBLISHING, arguments.publish), (_CONSUMING, arguments.consume)):
        for action in actions if entities else ():
            right = rights.setdefault(action, pb.Right(action=action))
            right.allow.extend(entity for entity in entities if entity not in right.allow)
    rights.setdefault(_OWN_PASSWORD, pb.Right(action=_OWN_PASSWORD, allow=["*"]))
    await client.call_with_retries("Accounts.PutRole", pb.PutRoleRequest(name=name, rights=rights.values()))
    return name


async def _find_role(client: MemberClient, name: str) -> pb.Role | None:
    listed: pb.ListRolesResponse = await client.call("Accounts.ListRoles", pb.ListRolesRequest(prefix=name))
    return next((role for role in listed.roles if role.name == name), None)


async def remove_user(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Delete a user, and the role that only it had."""
    response = await client.call_with_retries("Accounts.DeleteUser", pb.DeleteUserRequest(username=arguments.name))
    role = await _find_role(client, own_role(arguments.name))
    if role is not None and not role.users:
        await client.call_with_retries("Accounts.DeleteRole", pb.DeleteRoleRequest(name=role.name))
    return CommandResult(response, f"user {arguments.name} is deleted")


async def set_password(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Change a user's password. To change one's own, members require the old password."""
    name, password, access = arguments.name, arguments.new_password, client.access
    if name == access.user and access.password:
        change = mq_pb2.ChangeCredentials(username=name, oldPassword=access.password, newPassword=password)
        response = await client.call("ChangePassword", change)
    else:
        response = await client.call("SetPassword", admin_pb2.SetPasswordRequest(username=name, password=password))
    return CommandResult(response, f"{name} has a new password")


async def assign(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Give a user a role."""
    request = pb.AssignRoleRequest(username=arguments.name, role=arguments.role)
    response = await client.call_with_retries("Accounts.AssignRole", request)
    return CommandResult(response, f"user {arguments.name} has the role {arguments.role}")


async def unassign(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Take a role away from a user."""
    request = pb.UnassignRoleRequest(username=arguments.name, role=arguments.role)
    response = await client.call_with_retries("Accounts.UnassignRole", request)
    return CommandResult(response, f"user {arguments.name} no longer has the role {arguments.role}")


async def disable(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Deny a user every action and end its sessions. It keeps its other roles for `enable`."""
    request = pb.AssignRoleRequest(username=arguments.name, role=_DENY_ROLE)
    await client.call_with_retries("Accounts.AssignRole", request)
    response = await client.call_with_retries("Accounts.EndSessions", pb.EndSessionsRequest(username=arguments.name))
    return CommandResult(response, f"user {arguments.name} is disabled until `sybline users enable {arguments.name}`")


async def enable(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Undo `disable`."""
    request = pb.UnassignRoleRequest(username=arguments.name, role=_DENY_ROLE)
    response = await client.call_with_retries("Accounts.UnassignRole", request)
    return CommandResult(response, f"user {arguments.name} is enabled")


async def may(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Check whether a user has a permission."""
    request = pb.CheckAccessRequest(username=arguments.name, action=arguments.what, entity=arguments.entity)
    response = await client.call("Accounts.CheckAccess", request)
    return CommandResult(
        response, f"{'yes' if response.allowed else 'no'}: {response.text}", 0 if response.allowed else 1
    )


# --- roles ---
async def list_roles(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Return all roles with their permissions."""
    found = await list_all(
        client.call, "Accounts.ListRoles", pb.ListRolesRequest(prefix=arguments.prefix), pb.ListRolesResponse()
    )
    rows = [("ROLE", "USERS", "PERMISSIONS")]
    for role in found.roles:
        name = f"{role.name} (built in)" if role.built_in else role.name
        rows.append((name, str(role.users), _describe(role.rights)))
    return CommandResult(found, "\n".join(format_table(rows)))


async def show_role(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Return one role."""
    role = await _find_role(client, arguments.name)
    if role is None:
        raise CommandFailed(f"there is no role {arguments.name}; `sybline roles list` shows all")
    rows = [("role", role.name), ("users", str(role.users))]
    rows += [(right.action, _describe_names(right)) for right in role.rights]
    return CommandResult(role, "\n".join(format_table(rows)))


async def put_role(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Create a role, or replace its permissions."""
    rights: dict[str, pb.Right] = {}
    for verdict in ("allow", "deny"):
        for action, entity in getattr(arguments, verdict):
            right = rights.setdefault(action, pb.Right(action=action))
            getattr(right, verdict).append(entity)
    request = pb.PutRoleRequest(name=arguments.name, rights=rights.values())
    response = await client.call_with_retries("Accounts.PutRole", request)
    return CommandResult(response, f"role {arguments.name}: {_describe(request.rights)}")


async def delete_role(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Delete a role."""
    response = await client.call_with_retries("Accounts.DeleteRole", pb.DeleteRoleRequest(name=arguments.name))
    return CommandResult(response, f"role {arguments.name} is deleted")


# --- sessions ---
async def list_sessions(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Return sessions with the messages that each has leased, and with the column CONNECTION if any has one."""
    request = pb.ListSessionsRequest(username=arguments.name)
    found = await list_all(client.call, "Accounts.ListSessions", request, pb.ListSessionsResponse())
    rows: list[tuple[str, ...]] = [("USER", "SESSION", "LAST USED", "EXPIRES IN", "UNACKED")]
    for each in found.sessions:
        held = (
            ", ".join(f"{one.messages:,} of {one.queue} for {format_duration(one.held_ms)}" for one in each.held) or "-"
        )
        expiry = "-" if each.HasField("connection") else format_duration(each.ends_in_ms)
        rows.append((each.username, each.id, f"{format_duration(each.used_ms_ago)} ago", expiry, held))
    if any(each.HasField("connection") for each in found.sessions):
        column = ("CONNECTION", *map(_describe_connection, found.sessions))
        rows = [(*row, cell) for row, cell in zip(rows, column, strict=True)]
    return CommandResult(found, "\n".join(format_table(rows)) if found.sessions else "no sessions")


def _describe_connection(session: pb.Session) -> str:
    if not session.HasField("connection"):
        return "-"
    connection = session.connection
    source = f"{connection.protocol.upper()} {connection.address}"
    if connection.session != session.id:
        return f"consumer of {source}"
    return f"{source} at {connection.member}" + (f" ({connection.client_name})" if connection.client_name else "")


async def end_sessions(client: MemberClient, arguments: Namespace) -> CommandResult:
    """End the sessions of a user."""
    request = pb.EndSessionsRequest(username=arguments.name, id=arguments.id)
    response = await client.call_with_retries("Accounts.EndSessions", request)
    return CommandResult(response, f"{response.ended} sessions ended")


async def who_am_i(client: MemberClient, _: Namespace) -> CommandResult:
    """Return the user of the login."""
    me = await client.call("Accounts.WhoAmI", pb.WhoAmIRequest())
    rows = [
        ("user", me.username),
        ("roles", ", ".join(me.roles) or "none"),
        ("permissions", _describe(me.rights)),
        ("login expires in", format_duration(me.token_ends_in_ms)),
    ]
    return CommandResult(me, "\n".join(format_table(rows)))


# --- helpers ---
def _describe(rights: Iterable[pb.Right]) -> str:
    """Format permissions as one line, grouping the actions that apply to the same names."""
    together: dict[tuple[str, str], list[str]] = {}
    for right in rights:
        for verdict, entities in (("", right.allow), ("not ", right.deny)):
            if entities:
                together.setdefault((verdict, ", ".join(entities)), []).append(right.action)
    parts = []
    for (verdict, names), actions in together.items():
        parts.append(f"{verdict}{', '.join(actions)}{'' if names == '*' else f' on {names}'}")
    return "; ".join(parts) or "nothing"


def _describe_names(right: pb.Right) -> str:
    sides = (("", right.allow), ("not ", right.deny))
    return ", ".join(f"{verdict}{'all' if name == '*' else name}" for verdict, names in sides for name in names)


COMMANDS: Final = {
    "list": list_users,
    "add": add_user,
    "allow": allow_user,
    "remove": remove_user,
    "set-password": set_password,
    "assign": assign,
    "unassign": unassign,
    "disable": disable,
    "enable": enable,
    "may": may,
    "list-roles": list_roles,
    "show-role": show_role,
    "put-role": put_role,
    "delete-role": delete_role,
    "list-sessions": list_sessions,
    "end-sessions": end_sessions,
    "whoami": who_am_i,
}
