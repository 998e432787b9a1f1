"""`sybline lost-messages`: lists and discards messages whose bodies are not intact on any member."""

from argparse import Namespace
from typing import Final

from sybline.cli.command_groups import AdminCommand, argument
from sybline.cli.member_client import MemberClient
from sybline.cli.output import CommandResult, format_table
from sybline.util.shell import flag_words, format_command
from sybline.util.text import format_count
from sybline.v1 import admin_pb2 as pb

_SHOWN_RANGES: Final = 5


async def _fetch_lost_messages(client: MemberClient) -> pb.ListLostMessagesResponse:
    listed: pb.ListLostMessagesResponse = await client.call_with_retries(
        "ListLostMessages", pb.ListLostMessagesRequest()
    )
    return listed


def _format_report(listed: pb.ListLostMessagesResponse) -> str:
    if not listed.lost_entries:
        return _format_lost_messages(listed)
    lines = [
        f"a recovery has lost {listed.lost_entries:,} of the log's entries; nothing shows which messages were there"
    ]
    for each in listed.kept:
        command = format_command("sybline", "queues", "peek", each.queue, *flag_words("--vhost", each.vhost))
        lines.append(f"it has kept {format_count(each.messages, 'message')} that it could not place; see: {command}")
    return "\n".join([*lines, _format_lost_messages(listed)])


def _format_lost_messages(listed: pb.ListLostMessagesResponse) -> str:
    if listed.queues:
        rows = [(each.vhost, each.queue, f"{each.messages:,}", _describe_ids(each)) for each in listed.queues]
        return "\n".join(format_table([("VHOST", "QUEUE", "LOST", "IDS"), *rows]))
    none = f"no {'other ' if listed.lost_entries else ''}message is known to be lost"
    if listed.damaged_files:
        files = format_count(listed.damaged_files, "damaged file")
        return f"{none}; this member is still repairing {files}, which may need all voters"
    return none


def _describe_ids(lost: pb.LostMessages) -> str:
    ranges = zip(lost.ids, lost.counts, strict=True)
    texts = [f"{first}-{first + count - 1}" if count > 1 else str(first) for first, count in ranges]
    return ", ".join(texts if len(texts) <= _SHOWN_RANGES else [*texts[:_SHOWN_RANGES], "..."])


async def _preview_discard(client: MemberClient, arguments: Namespace) -> str | None:
    if not arguments.discard:
        return None
    arguments.confirmed = listed = await _fetch_lost_messages(client)
    return _format_lost_messages(listed) + "\n" if listed.queues else None


async def _list_or_discard(client: MemberClient, arguments: Namespace) -> CommandResult:
    listed = arguments.confirmed if "confirmed" in arguments else await _fetch_lost_messages(client)
    if not arguments.discard:
        return CommandResult(listed, _format_report(listed))
    if not listed.queues:
        return CommandResult(pb.DiscardLostMessagesResponse(), _format_lost_messages(listed))
    done = await client.call_with_retries(
        "DiscardLostMessages", pb.DiscardLostMessagesRequest(fingerprint=listed.fingerprint)
    )
    return CommandResult(done, f"discarded {format_count(done.messages, 'message')}")


LOST_MESSAGES: Final = AdminCommand(
    _list_or_discard,
    [argument("--discard", action="store_true", help="discard them, so that their queues can be read again")],
    in_vhost=False,
    confirm="Discard these messages? This cannot be undone.",
    preview=_preview_discard,
)
