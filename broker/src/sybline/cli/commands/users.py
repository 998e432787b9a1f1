"""`sybline users …`: the users of a running cluster, their passwords, and what they may do."""

from argparse import Namespace
from typing import Any, Final

from sybline.cli.arguments import UsageError, print_diagnostics
from sybline.cli.command_groups import PREFIX, CommandGroup, argument, repeatable
from sybline.cli.commands import identities
from sybline.cli.commands.roles import format_regex_permissions
from sybline.cli.credentials import load_secret
from sybline.cli.member_client import CallFailed, CommandFailed, MemberClient
from sybline.cli.output import CommandResult, format_table, with_owner_column, without_empty_columns
from sybline.cli.prompts import ask_new_password
from sybline.cli.signals import run_shielded
from sybline.client.listing import list_all
from sybline.console.user_changes import UserChanges
from sybline.conventions.exchange_kinds import PREDECLARED, kind_from_proto
from sybline.conventions.user_grants import CELERY_DIRECT, CELERY_EXTRAS, EXTRAS, expand_grants
from sybline.util.shell import format_command, operand_words
from sybline.util.text import escape_controls, trim_path
from sybline.v1 import accounts_pb2 as pb
from sybline.v1 import exchanges_pb2

USERS: Final = CommandGroup("""\
examples:
  sybline users create shop --producer orders --consumer returns  prompts for the password
  sybline users may shop GetMessages orders                       yes or no, and why
  sybline users assign shop CONSUMER --vhost eu                   roles count in one virtual host
  sybline users set-permissions shop '^shop' '^shop' '.*'         RabbitMQ's configure, write and read
  sybline users delete shop

Exit status 0: success, or yes; 1: failure, or no; 2: invalid arguments.
""")
_CHANGE_EXAMPLES: Final = """\
examples:
  sybline users set-password shop                                  prompts for the new password
  sybline users set-password shop --new-password-file new.txt

The old password of another user is not needed. All sessions of that user end, so its programs need the new password.
This needs the permissions to create and delete users and to assign roles, and the role ROOT if the user has that role.
To change your own password (that of --user), log in with the current one. Your other sessions end.
Exit status 0: success; 1: failure; 2: invalid arguments.
"""
_NAME: Final = argument("name", metavar="NAME", help="user name")
_ROLE: Final = argument("role", metavar="ROLE")
_EXCHANGE: Final = argument("exchange", metavar="EXCHANGE", help="a topic exchange")
_PERMISSIONS: Final = (
    repeatable(
        "--producer",
        dest="publish",
        metavar="KEY",
        help="routing key that the user may publish to, or EXCHANGE/KEY; `a*` matches a prefix; repeatable",
    ),
    repeatable(
        "--consumer",
        dest="consume",
        metavar="QUEUE",
        help="queue that the user may consume from; `a*` matches a prefix; repeatable",
    ),
    repeatable(
        "--celery",
        metavar="QUEUE",
        help="queue on which the user may send and run Celery tasks, with remote control and events; repeatable",
    ),
    repeatable(
        "--celery-extra",
        dest=CELERY_EXTRAS,
        choices=tuple(EXTRAS),
        help="also allow `rpc://` results, or Celery's delay queues for quorum queues; repeatable",
    ),
    repeatable(
        "--celery-direct",
        dest=CELERY_DIRECT,
        metavar="NODE",
        help="also allow `worker_direct` for this worker; `shop@*` matches a prefix; repeatable",
    ),
    repeatable(
        "--dramatiq", metavar="QUEUE", help="queue on which the user may send and run dramatiq jobs; repeatable"
    ),
)
_DENY_ROLE: Final = "DENY"  # the role that forbids everything, whatever other roles allow


def _add_new_password_option(parser: Any) -> None:
    parser.add_argument(
        "--new-password-file",
        type=trim_path,
        metavar="FILE",
        help="file with the new password (default: a prompt)",
    )
    parser.set_defaults(prepare=_read_new_password)


def _read_new_password(arguments: Namespace) -> None:
    """Take the new password from its file, or from the terminal.

    Raises:
        UsageError: there is neither a password file nor a terminal.
    """
    path = arguments.new_password_file
    if getattr(arguments, "without_password", False):
        if path is not None:
            raise UsageError("--without-password cannot be combined with --new-password-file")
        arguments.new_password = ""
        return
    arguments.new_password = ask_new_password(arguments.name) if path is None else load_secret(path)


def _changes(client: MemberClient) -> UserChanges:
    return UserChanges(client.call_with_retries, client.access.vhost, CommandFailed, CommandFailed)


@USERS.command("list", "list users with their roles, expressions, tags and sessions", PREFIX)
async def _list_users(client: MemberClient, arguments: Namespace) -> CommandResult:
    found = await list_all(
        client.call, "Accounts.ListUsers", pb.ListUsersRequest(prefix=arguments.prefix), pb.ListUsersResponse()
    )
    has_vhosts = len({vhost for user in found.users for vhost in user.vhosts}) > 1
    rows = [
        {
            "USER": user.name,
            "SESSIONS": str(user.sessions),
            "ROLES": ", ".join(user.roles) or "-",
            "EXPRESSIONS": format_regex_permissions(user),
            "IDENTITIES": ", ".join(each.subject for each in user.identities),
            "VHOSTS": ", ".join(user.vhosts) if has_vhosts else "",
            "TAGS": ", ".join(tag + " (inactive)" * (tag in user.inactive_tags) for tag in user.tags),
        }
        for user in found.users
    ]
    table = with_owner_column(without_empty_columns(rows), found.users) if rows else [("USER", "SESSIONS", "ROLES")]
    return CommandResult(found, "\n".join(format_table(table)))


@USERS.command(
    "create",
    "create a user",
    _NAME,
    _add_new_password_option,
    argument("--without-password", action="store_true", help="it logs in only by a token or a certificate"),
    repeatable("--role", help="role to assign; repeatable"),
    *_PERMISSIONS,
)
async def _create_user(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Create a user with its roles. The permissions of its other flags go into a personal role."""
    request = pb.CreateUserRequest(
        username=arguments.name,
        password=arguments.new_password,
        roles=arguments.role,
        without_password=arguments.without_password,
    )
    roles = await run_shielded(_changes(client).create(request, vars(arguments)))
    has = f"the roles {', '.join(roles)}" if roles else "no permissions yet: use `users assign` or `users allow`"
    return CommandResult(pb.CreateUserResponse(), f"user {arguments.name} has {has}")


@USERS.command("allow", "grant a user permission to publish or consume", _NAME, *_PERMISSIONS)
async def _allow_user(client: MemberClient, arguments: Namespace) -> CommandResult:
    if not expand_grants(vars(arguments)):
        raise CommandFailed("nothing to allow: give --producer or --consumer, or --celery or --dramatiq")
    role = await run_shielded(_changes(client).allow(arguments.name, vars(arguments)))
    return CommandResult(pb.AssignRoleResponse(), f"user {arguments.name} has the permission through the role {role}")


@USERS.command(
    "delete",
    "delete a user and end its sessions",
    _NAME,
    in_vhost=False,
    confirm="Delete user {name}?",
)
async def _delete_user(client: MemberClient, arguments: Namespace) -> CommandResult:
    remark = await run_shielded(_changes(client).delete(arguments.name))
    return CommandResult(pb.DeleteUserResponse(), f"user {arguments.name} is deleted{remark}")


@USERS.command(
    "set-password",
    "change a user's password",
    _NAME,
    _add_new_password_option,
    examples=_CHANGE_EXAMPLES,
    in_vhost=False,
)
async def _set_password(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Change a user's password. Changing the logged-in user's own password also sends the old one, as required."""
    name, access = arguments.name, client.access
    old_password = access.password if name == access.user else ""
    changes = UserChanges(client.call, "", CommandFailed, CommandFailed)  # After the change, a new login would fail.
    response = await changes.set_password(name, arguments.new_password, old_password=old_password)
    return CommandResult(response, f"{name} has a new password")


@USERS.command("assign", "assign a role to a user", _NAME, _ROLE)
async def _assign(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.AssignRoleRequest(username=arguments.name, role=arguments.role)
    response = await client.call_with_retries("Accounts.AssignRole", request)
    return CommandResult(response, f"user {arguments.name} has the role {arguments.role}")


@USERS.command("unassign", "remove a role from a user", _NAME, _ROLE)
async def _unassign(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.UnassignRoleRequest(username=arguments.name, role=arguments.role)
    response = await client.call_with_retries("Accounts.UnassignRole", request)
    return CommandResult(response, f"user {arguments.name} no longer has the role {arguments.role}")


@USERS.command(
    "set-permissions",
    "set RabbitMQ's three regular expressions for a user",
    _NAME,
    argument("configure", metavar="CONFIGURE", help="queues and exchanges that it may declare and delete; ^$ for none"),
    argument("write", metavar="WRITE", help="exchanges that it may publish to, and queues that it may bind"),
    argument("read", metavar="READ", help="queues that it may consume from, and exchanges that it may bind to"),
)
async def _set_permissions(client: MemberClient, arguments: Namespace) -> CommandResult:
    given = pb.Permissions(configure=arguments.configure, write=arguments.write, read=arguments.read)
    request = pb.SetPermissionsRequest(username=arguments.name, permissions=given)
    response = await client.call_with_retries("Accounts.SetPermissions", request)
    return CommandResult(response, f"user {arguments.name} may {format_regex_permissions(pb.User(permissions=given))}")


@USERS.command("clear-permissions", "remove the three expressions of a user", _NAME)
async def _clear_permissions(client: MemberClient, arguments: Namespace) -> CommandResult:
    response = await client.call_with_retries(
        "Accounts.ClearPermissions", pb.ClearPermissionsRequest(username=arguments.name)
    )
    return _cleared_permissions_result(client, response, arguments.name, "expressions")


@USERS.command(
    "set-topic-permissions",
    "restrict the routing keys of a user on a topic exchange",
    _NAME,
    _EXCHANGE,
    argument("write", metavar="WRITE", help="regular expression for the keys that it may publish with"),
    argument("read", metavar="READ", help="regular expression for the keys that it may bind with"),
)
async def _set_topic_permissions(client: MemberClient, arguments: Namespace) -> CommandResult:
    given = pb.TopicPermissions(exchange=arguments.exchange, write=arguments.write, read=arguments.read)
    request = pb.SetTopicPermissionsRequest(username=arguments.name, permissions=given)
    response = await client.call_with_retries("Accounts.SetTopicPermissions", request)
    if await _lacks_topic_exchange(client, arguments.exchange):
        text = f"this has no effect until {arguments.exchange} exists as a topic exchange"
        print_diagnostics([escape_controls(text)], kind="warning: ")
    shown = format_regex_permissions(pb.User(topic_permissions=[given]))
    return CommandResult(response, f"user {arguments.name} is restricted to these {shown}")


async def _lacks_topic_exchange(client: MemberClient, name: str) -> bool:
    if name in PREDECLARED:
        return PREDECLARED[name] != "topic"
    try:
        found = await client.call("Exchanges.GetExchange", exchanges_pb2.GetExchangeRequest(name=name))
    except CallFailed as error:  # The change is made. A user who may not see the exchange only misses the warning.
        return error.reason == "EXCHANGE_NOT_FOUND"
    return kind_from_proto(found.exchange.kind) != "topic"


@USERS.command("clear-topic-permissions", "lift the restriction of a user on a topic exchange", _NAME, _EXCHANGE)
async def _clear_topic_permissions(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.ClearTopicPermissionsRequest(username=arguments.name, exchange=arguments.exchange)
    response = await client.call_with_retries("Accounts.ClearTopicPermissions", request)
    return _cleared_permissions_result(client, response, arguments.name, f"topic permissions on {arguments.exchange}")


def _cleared_permissions_result(client: MemberClient, response: Any, user: str, what: str) -> CommandResult:
    where = f"virtual host {client.access.vhost}" if client.access.vhost else "the default virtual host"
    return CommandResult(
        response, f"user {user} {'had no' if response.unchanged else 'no longer has'} {what} in {where}"
    )


@USERS.command(
    "set-tags",
    "replace the tags of a user",
    _NAME,
    argument(
        "tags",
        nargs="*",
        metavar="TAG",
        help="management, policymaker, monitoring, administrator or impersonator; others are only stored, "
        "or rejected if they look mistyped",
    ),
    in_vhost=False,
)
async def _set_tags(client: MemberClient, arguments: Namespace) -> CommandResult:
    if not all(arguments.tags):  # as an unset shell variable leaves it
        raise UsageError("a tag must not be empty; to remove all tags, pass no tags")
    remark = await _changes(client).set_tags(arguments.name, arguments.tags)
    tags = f"the tags {', '.join(arguments.tags)}" if arguments.tags else "no tags"
    return CommandResult(pb.SetUserTagsResponse(), f"user {arguments.name} has {tags}{remark}")


USERS.command(
    "set-identities", "replace the identities that log in as a user", _NAME, *identities.IDENTITIES, in_vhost=False
)(identities.set_identities)
USERS.command(
    "explain-token",
    "show what a JWT would be allowed, or why it is rejected",
    identities.add_token_argument,
    in_vhost=False,
)(identities.explain_token)


@USERS.command(
    "disable",
    "disable a user in all virtual hosts, and end its sessions",
    _NAME,
    in_vhost=False,
    confirm="Disable user {name}?",
)
async def _disable(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Assign the DENY role to a user and end its sessions. Its other roles are kept, so `enable` undoes this."""
    request = pb.AssignRoleRequest(username=arguments.name, role=_DENY_ROLE)
    await client.call_with_retries("Accounts.AssignRole", request)
    response = await client.call_with_retries("Accounts.EndSessions", pb.EndSessionsRequest(username=arguments.name))
    command = format_command("sybline", "users", "enable", *operand_words(arguments.name))
    return CommandResult(response, f"user {arguments.name} is disabled until `{command}`")


@USERS.command("enable", "enable a disabled user", _NAME, in_vhost=False)
async def _enable(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.UnassignRoleRequest(username=arguments.name, role=_DENY_ROLE)
    try:
        response = await client.call_with_retries("Accounts.UnassignRole", request)
    except CallFailed as error:
        if error.reason != "ROLE_NOT_ASSIGNED":
            raise
        codes = f"{error.code.name}, {error.reason}"  # Scripts may look for them.
        raise CommandFailed(f"user {arguments.name} is not disabled; nothing was changed ({codes})") from error
    return CommandResult(response, f"user {arguments.name} is enabled")


@USERS.command(
    "may",
    "check whether a user has a permission",
    _NAME,
    argument("what", metavar="ACTION", help="an action of a role, such as SubmitMessage or GetMessages"),
    argument("entity", nargs="?", default="", metavar="NAME", help="queue, exchange, routing key or EXCHANGE/KEY"),
    argument("--target", default="", metavar="NAME", help="destination of a binding, or target of a redrive"),
    argument("--amqp", action="store_true", help="ask about a client of AMQP (default: one of gRPC or REST)"),
)
async def _check_permission(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.CheckAccessRequest(
        username=arguments.name,
        action=arguments.what,
        entity=arguments.entity,
        target=arguments.target,
        amqp=arguments.amqp,
    )
    response = await client.call("Accounts.CheckAccess", request)
    return CommandResult(
        response, f"{'yes' if response.allowed else 'no'}: {response.text}", 0 if response.allowed else 1
    )
