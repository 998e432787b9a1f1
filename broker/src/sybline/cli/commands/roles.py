"""`sybline roles …`, `sessions …` and `whoami`: what users may do, and which logins are in use."""

from argparse import ArgumentTypeError, Namespace
from collections.abc import Iterable
from typing import Final

from sybline.cli.arguments import parse_text
from sybline.cli.command_groups import PREFIX, AddArguments, AdminCommand, CommandGroup, argument, repeatable
from sybline.cli.member_client import CommandFailed, MemberClient
from sybline.cli.output import CommandResult, format_duration, format_table
from sybline.client.listing import list_all
from sybline.state_machine.permissions.actions import OPERATIONS
from sybline.util.text import format_count
from sybline.v1 import accounts_pb2 as pb

ROLES: Final = CommandGroup(
    """\
examples:
  sybline roles list
  sybline roles create auditor --allow 'PeekQueue:*' --deny PeekQueue:salaries --allow ListAccounts
  sybline users assign ann auditor

NAME is a queue, an exchange, a routing key or EXCHANGE/KEY; `a*` matches all names that begin with a.

actions:
"""
    + "".join(f"  {action:<23}{operation}\n" for action, operation in OPERATIONS.items()),
    in_vhost=False,
)
SESSIONS: Final = CommandGroup(
    """\
examples:
  sybline sessions list shop          list the user's sessions, AMQP connections and unacked messages
  sybline sessions end shop           end them all, close the connections and requeue the messages
""",
    in_vhost=False,
)
_ROLE: Final = argument("name", metavar="ROLE")


def _parse_permission(text: str) -> tuple[str, str]:
    """Parse ACTION[:NAME]. An empty NAME, as from an unset shell variable, is rejected instead of matching all."""
    action, colon, entity = parse_text(text).partition(":")
    if not action or (colon and not entity):
        raise ArgumentTypeError(f"{text!r} is not ACTION or ACTION:NAME; use '*' to match all names")
    return action, entity or "*"


def _permission_flag(verdict: str) -> AddArguments:
    text = f"{verdict} an action, on all names or on NAME; repeatable (`sybline roles --help` lists the actions)"
    return repeatable(f"--{verdict}", type=_parse_permission, metavar="ACTION[:NAME]", help=text)


async def find_role(client: MemberClient, name: str) -> pb.Role | None:
    """Return a role, or None if it does not exist."""
    listed: pb.ListRolesResponse = await client.call("Accounts.ListRoles", pb.ListRolesRequest(prefix=name))
    return next((role for role in listed.roles if role.name == name), None)


# --- roles ---
@ROLES.command("list", "list roles", PREFIX)
async def _list_roles(client: MemberClient, arguments: Namespace) -> CommandResult:
    found = await list_all(
        client.call, "Accounts.ListRoles", pb.ListRolesRequest(prefix=arguments.prefix), pb.ListRolesResponse()
    )
    rows = [("ROLE", "USERS", "PERMISSIONS")]
    for role in found.roles:
        name = f"{role.name} (built in)" if role.built_in else role.name
        rows.append((name, str(role.users), _format_permissions(role.rights)))
    return CommandResult(found, "\n".join(format_table(rows)))


@ROLES.command("show", "show the permissions of a role", _ROLE)
async def _show_role(client: MemberClient, arguments: Namespace) -> CommandResult:
    role = await find_role(client, arguments.name)
    if role is None:
        raise CommandFailed(f"there is no role {arguments.name}; `sybline roles list` shows all")
    rows = [("role", role.name), ("users", str(role.users))]
    rows += [(right.action, _format_allowed_and_denied(right)) for right in role.rights]
    rows += zip(("configure", "write", "read"), role.expressions, strict=False)
    return CommandResult(role, "\n".join(format_table(rows)))


def _read_permissions(arguments: Namespace) -> list[pb.Right]:
    rights: dict[str, pb.Right] = {}
    for verdict in ("allow", "deny"):
        for action, entity in getattr(arguments, verdict):
            right = rights.setdefault(action, pb.Right(action=action))
            getattr(right, verdict).append(entity)
    return list(rights.values())


def _permissions_by_action(rights: Iterable[pb.Right]) -> dict[str, tuple[set[str], set[str]]]:
    return {each.action: (set(each.allow), set(each.deny)) for each in rights}


_DEFINITION: Final = (_ROLE, _permission_flag("allow"), _permission_flag("deny"))


@ROLES.command("create", "create a role; succeeds if it exists with the same permissions", *_DEFINITION)
async def _create_role(client: MemberClient, arguments: Namespace) -> CommandResult:
    role = await find_role(client, arguments.name)
    if role is not None and _permissions_by_action(role.rights) != _permissions_by_action(_read_permissions(arguments)):
        raise CommandFailed(
            f"role {role.name} already exists with different permissions; `sybline roles put` replaces them"
        )
    return await _store_role(client, arguments, create_only=role is None)  # Someone else may create it meanwhile.


@ROLES.command("put", "create a role, or replace its permissions", *_DEFINITION)
async def _put_role(client: MemberClient, arguments: Namespace) -> CommandResult:
    return await _store_role(client, arguments, create_only=False)


async def _store_role(client: MemberClient, arguments: Namespace, *, create_only: bool) -> CommandResult:
    request = pb.PutRoleRequest(name=arguments.name, rights=_read_permissions(arguments), create_only=create_only)
    response = await client.call_with_retries("Accounts.PutRole", request)
    return CommandResult(response, f"role {arguments.name}: {_format_permissions(request.rights)}")


@ROLES.command("delete", "delete an unassigned role", _ROLE)
async def _delete_role(client: MemberClient, arguments: Namespace) -> CommandResult:
    response = await client.call_with_retries("Accounts.DeleteRole", pb.DeleteRoleRequest(name=arguments.name))
    return CommandResult(response, f"role {arguments.name} is deleted")


# --- sessions ---
@SESSIONS.command(
    "list",
    "list sessions and their unacked messages",
    argument("name", nargs="?", default="", metavar="USER", help="user name (default: all users)"),
)
async def _list_sessions(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.ListSessionsRequest(username=arguments.name, with_channels=True)
    found = await list_all(client.call, "Accounts.ListSessions", request, pb.ListSessionsResponse())
    rows: list[tuple[str, ...]] = [("USER", "SESSION", "LAST WRITE", "EXPIRES IN", "UNACKED")]
    for each in found.sessions:
        held = (
            ", ".join(f"{one.messages:,} of {one.queue} for {format_duration(one.held_ms)}" for one in each.held) or "-"
        )
        expiry = "-" if each.HasField("connection") else format_duration(each.ends_in_ms)
        rows.append((each.username, each.id, f"{format_duration(each.used_ms_ago)} ago", expiry, held))
    if any(each.HasField("connection") for each in found.sessions):
        column = ("CONNECTION", *map(_describe_connection, found.sessions))
        rows = [(*row, cell) for row, cell in zip(rows, column, strict=True)]
    lines = format_table(rows) if found.sessions else ["no sessions"]
    if channels := [row for each in found.sessions for row in _describe_channels(each.connection)]:
        lines = [
            *lines,
            "",
            *format_table([("CONNECTION", "CHANNEL", "PREFETCH", "MODE", "CONSUMERS", "UNACKED"), *channels]),
        ]
    return CommandResult(found, "\n".join(lines))


def _describe_channels(connection: pb.Connection) -> list[tuple[str, ...]]:
    rows: list[tuple[str, ...]] = []
    for each in connection.channels:
        limits = ((each.prefetch, "consumer"), (each.shared_prefetch, "channel"))
        prefetch = ", ".join(f"{count:,} per {scope}" for count, scope in limits if count) or "-"
        mode = pb.ChannelMode.Name(each.mode).removeprefix("CHANNEL_MODE_").lower() if each.mode else "-"
        rows.append((connection.address, str(each.number), prefetch, mode, f"{each.consumers:,}", f"{each.unacked:,}"))
    if more := connection.channel_count - len(rows):
        rows.append((connection.address, f"{more:,} more", "", "", "", ""))
    return rows


def _describe_connection(session: pb.Session) -> str:
    if not session.HasField("connection"):
        return "-"
    connection = session.connection
    source = f"{connection.protocol.upper()} {connection.address}"
    if connection.session != session.id:
        return f"consumer of {source}"
    vhost = "" if connection.vhost in ("", "/") else f" in {connection.vhost}"
    return f"{source} at {connection.member}{vhost}" + (
        f" ({connection.client_name})" if connection.client_name else ""
    )


@SESSIONS.command(
    "end",
    "end the sessions of a user",
    argument("name", metavar="USER"),
    argument("--id", default="", help="end only the session with this ID, as `sessions list` shows it"),
    confirm="End sessions of user {name}?",
)
async def _end_sessions(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.EndSessionsRequest(username=arguments.name, id=arguments.id)
    response = await client.call_with_retries("Accounts.EndSessions", request)
    return CommandResult(response, f"{format_count(response.ended, 'session')} ended")


async def _who_am_i(client: MemberClient, _: Namespace) -> CommandResult:
    me = await client.call("Accounts.WhoAmI", pb.WhoAmIRequest())
    rows = [
        ("user", me.username),
        *([("virtual host", me.vhost)] if me.vhost else []),
        ("roles", ", ".join(me.roles) or "none"),
        *([("permissions", _format_permissions(me.rights))] if me.rights or not me.HasField("permissions") else []),
        *([("expressions", shown)] if (shown := format_regex_permissions(me)) else []),
        *([("tags", ", ".join(me.tags))] if me.tags else []),
        ("login expires in", format_duration(me.token_ends_in_ms)),
    ]
    return CommandResult(me, "\n".join(format_table(rows)))


WHOAMI: Final = AdminCommand(_who_am_i)


# --- helpers ---
def format_regex_permissions(user: pb.User | pb.WhoAmIResponse | pb.VhostAccess) -> str:
    """Format a user's RabbitMQ-style regex and topic permissions as one line, or return "" if there are none."""
    own = user.permissions
    parts = [f"configure '{own.configure}', write '{own.write}', read '{own.read}'"] * user.HasField("permissions")
    parts += (f"keys of {each.exchange}: write '{each.write}', read '{each.read}'" for each in user.topic_permissions)
    return "; ".join(parts)


def _format_permissions(rights: Iterable[pb.Right]) -> str:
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


def _format_allowed_and_denied(right: pb.Right) -> str:
    sides = (("", right.allow), ("not ", right.deny))
    return ", ".join(f"{verdict}{'all' if name == '*' else name}" for verdict, names in sides for name in names)
