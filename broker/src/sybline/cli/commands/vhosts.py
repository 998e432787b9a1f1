"""`sybline vhosts …`: the virtual hosts of a cluster, and their limits."""

from argparse import Namespace
from collections.abc import Callable, Sequence
from typing import Any, Final

from sybline.cli.arguments import UsageError, choice_kwargs, integer_parser
from sybline.cli.command_groups import AddArguments, CommandGroup, argument, mutually_exclusive
from sybline.cli.commands.removals import delete_if_exists
from sybline.cli.member_client import CommandFailed, MemberClient
from sybline.cli.output import CommandResult, format_bytes, format_table, without_empty_columns
from sybline.v1 import vhosts_pb2 as pb

VHOSTS: Final = CommandGroup(
    """\
examples:
  sybline vhosts create shop --max-queues 100 --max-bytes 1GiB --max-share 10
  sybline users create ann --role ADMIN --vhost shop    roles are assigned in one virtual host
  sybline queues list --vhost shop                      or SYB_VHOST=shop
  sybline vhosts update shop --no-max-queues

More: docs/virtual-hosts.md
""",
    in_vhost=False,
)
_NAME: Final = argument("name", metavar="VHOST")
_UINT32_MAX: Final = (1 << 32) - 1
_LIMITS: Final = {
    "max_connections": ("the most AMQP connections", 0, _UINT32_MAX),
    "max_queues": ("the most queues, dead-letter queues included", 0, _UINT32_MAX),
    "max_bytes": ("the most bytes of messages in all queues", 0, None),
    "max_share": ("the percentage that it may use of each shared maximum, such as exchanges or consumers", 1, 100),
}
_SETTINGS: Final[dict[str, tuple[str, dict[str, Any]]]] = {
    "description": ("--description", {"metavar": "TEXT", "help": "a note for people"}),
    "tags": ("--tag", {"action": "append", "metavar": "TAG", "help": "a label; repeatable"}),
    "default_queue_type": (
        "--default-queue-type",
        {**choice_kwargs(("classic", "quorum")), "help": "the x-queue-type of durable AMQP queues that name none"},
    ),
    **{
        name: (
            f"--{name.replace('_', '-')}",
            {"type": integer_parser(least, most, is_size=name == "max_bytes"), "metavar": "N", "help": text},
        )
        for name, (text, least, most) in _LIMITS.items()
    },
}
_REMOVED: Final = object()  # The value of a setting whose `--no-` flag is given.


def _setting_flags(*, is_change: bool) -> list[AddArguments]:
    flags = []
    for name, (flag, options) in _SETTINGS.items():
        given = argument(flag, dest=name, **options)
        removed = argument(f"--no-{flag[2:]}", dest=name, action="store_const", const=_REMOVED, help=f"remove {flag}")
        flags.append(mutually_exclusive(given, removed) if is_change else given)
    return flags


def _read_flags(arguments: Namespace) -> dict[str, Any]:
    return {name: value for name in _SETTINGS if (value := getattr(arguments, name)) is not None}


def _read_settings(vhost: pb.Vhost) -> dict[str, Any]:
    limits = {field.name: value for field, value in vhost.limits.ListFields()}
    return {
        "description": vhost.description,
        "tags": [*vhost.tags],
        "default_queue_type": vhost.default_queue_type,
        **limits,
    }


async def _fetch_vhosts(client: MemberClient) -> pb.ListVhostsResponse:
    listed: pb.ListVhostsResponse = await client.call_with_retries("Vhosts.ListVhosts", pb.ListVhostsRequest())
    return listed


async def find_vhost(client: MemberClient, name: str) -> pb.Vhost | None:
    """Return a virtual host, or None if it does not exist or the user has no role in it."""
    return next((each for each in (await _fetch_vhosts(client)).vhosts if each.name == name), None)


async def _require_vhost(client: MemberClient, name: str) -> pb.Vhost:
    vhost = await find_vhost(client, name)
    if vhost is None:
        raise CommandFailed(f"there is no virtual host {name} in which you have a role (VHOST_NOT_FOUND)")
    return vhost


async def _put_vhost(client: MemberClient, name: str, settings: dict[str, Any]) -> CommandResult:
    fields = {key: value for key, value in settings.items() if value is not _REMOVED}
    limits = {key: fields.pop(key) for key in _LIMITS if key in fields}
    await client.call_with_retries("Vhosts.PutVhost", pb.PutVhostRequest(name=name, limits=limits, **fields))
    return _build_result(await _require_vhost(client, name))


def _build_result(vhost: pb.Vhost) -> CommandResult:
    return CommandResult(vhost, _format_vhosts([vhost]))


def _format_vhosts(vhosts: Sequence[pb.Vhost]) -> str:
    return "\n".join(format_table(without_empty_columns([*map(_vhost_row, vhosts)]))) if vhosts else "no virtual hosts"


def _vhost_row(vhost: pb.Vhost) -> dict[str, str]:
    def usage(name: str, show: Callable[[int], str] = "{:,}".format) -> str:
        used, limit = show(getattr(vhost, name)), _read_settings(vhost).get(f"max_{name}")
        return used if limit is None else f"{used} of {show(limit)}"

    return {
        "VHOST": f"{vhost.name} (default)" if vhost.is_default else vhost.name,
        "QUEUES": usage("queues"),
        "SIZE": usage("bytes", format_bytes),
        "CONNECTIONS": usage("connections"),
        "SHARE": usage("share", "{}%".format) if vhost.share or vhost.limits.max_share else "",
        "QUEUE TYPE": vhost.default_queue_type,
        "TAGS": ", ".join(vhost.tags),
        "DESCRIPTION": vhost.description,
    }


@VHOSTS.command("list", "list the virtual hosts that you may use, with their usage and limits")
async def _list_vhosts(client: MemberClient, _: Namespace) -> CommandResult:
    listed = await _fetch_vhosts(client)
    return CommandResult(listed, _format_vhosts(listed.vhosts))


@VHOSTS.command("show", "show the usage and limits of a virtual host", _NAME, may_watch=True)
async def _show_vhost(client: MemberClient, arguments: Namespace) -> CommandResult:
    return _build_result(await _require_vhost(client, arguments.name))


@VHOSTS.command(
    "create",
    "create a virtual host; succeeds if it exists with the same options",
    _NAME,
    *_setting_flags(is_change=False),
)
async def _create(client: MemberClient, arguments: Namespace) -> CommandResult:
    wanted, vhost = _read_flags(arguments), await find_vhost(client, arguments.name)
    if vhost is None:
        return await _put_vhost(client, arguments.name, wanted)
    existing = _read_settings(vhost)
    if other := [_SETTINGS[name][0] for name, value in wanted.items() if existing.get(name) != value]:
        raise CommandFailed(
            f"virtual host {arguments.name} exists with a different {', '.join(other)}; "
            "`sybline vhosts update` changes it"
        )
    return _build_result(vhost)


@VHOSTS.command(
    "update", "change options of a virtual host, and keep the others", _NAME, *_setting_flags(is_change=True)
)
async def _update(client: MemberClient, arguments: Namespace) -> CommandResult:
    changes = _read_flags(arguments)
    if not changes:
        raise UsageError("nothing to update: pass at least one flag, such as --max-queues")
    return await _put_vhost(
        client, arguments.name, _read_settings(await _require_vhost(client, arguments.name)) | changes
    )


async def _preview_deletion(client: MemberClient, arguments: Namespace) -> str:
    vhost = await find_vhost(client, arguments.name)
    if vhost is None:
        return ""
    return f"Queues: {vhost.queues:,}, with {format_bytes(vhost.bytes)}. Connections: {vhost.connections:,}. "


@VHOSTS.command(
    "delete",
    "delete a virtual host with all its queues and messages",
    _NAME,
    confirm="Delete virtual host {name} with all its queues and messages?",
    preview=_preview_deletion,
)
async def _delete(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.DeleteVhostRequest(name=arguments.name)
    missing = f"virtual host {request.name} does not exist"
    return await delete_if_exists(
        client, "Vhosts.DeleteVhost", request, done=f"virtual host {request.name} is deleted", missing=missing
    )
