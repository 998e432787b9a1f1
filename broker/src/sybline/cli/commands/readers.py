"""`sybline readers …`: manages named readers, the stream consumers whose offsets the broker stores."""

from argparse import Namespace
from typing import Final

from sybline.cli.command_groups import CommandGroup, argument
from sybline.cli.commands.removals import delete_if_exists, describe_current_vhost
from sybline.cli.commands.stream_flags import position_flag_kwargs
from sybline.cli.member_client import MemberClient
from sybline.cli.output import CommandResult, format_duration, format_table
from sybline.v1 import queues_pb2 as pb

READERS: Final = CommandGroup("""\
examples:
  sybline readers list events --watch              show how far behind each reader is
  sybline readers reset events billing --to 1h     have billing read the last hour again

A reset or a deletion fences the running instance of the reader. More: docs/streams.md
""")
_STREAM: Final = argument("name", metavar="STREAM")
_READER: Final = argument("reader", metavar="READER")


@READERS.command("list", "list the named readers of a stream, with their lag", _STREAM)
async def _list(client: MemberClient, arguments: Namespace) -> CommandResult:
    listed = await client.call_with_retries("Queues.ListReaders", pb.ListReadersRequest(name=arguments.name))
    rows = [
        (
            each.name,
            str(each.offset),
            f"{each.lag:,}",
            f"{each.missed:,}",
            format_duration(each.idle_ms),
            f"{each.retention_percent}%",
        )
        for each in listed.readers
    ]
    table = format_table([("READER", "OFFSET", "LAG", "MISSED", "IDLE", "RETENTION USED"), *rows])
    return CommandResult(listed, "\n".join(table) if rows else "no named readers")


@READERS.command(
    "create",
    "store the offset of a reader before it first runs; an existing reader keeps its offset",
    _STREAM,
    _READER,
    argument("--from", dest="start", required=True, **position_flag_kwargs("where it starts")),
)
async def _create(client: MemberClient, arguments: Namespace) -> CommandResult:
    listed = await client.call_with_retries("Queues.ListReaders", pb.ListReadersRequest(name=arguments.name))
    for each in listed.readers:
        if each.name == arguments.reader:
            text = f"reader {each.name} exists, and stays at offset {each.offset}; `sybline readers reset` moves it"
            return CommandResult(pb.ResetReaderResponse(offset=each.offset), text)
    request = pb.ResetReaderRequest(name=arguments.name, reader=arguments.reader, start=arguments.start, create=True)
    response = await client.call_with_retries("Queues.ResetReader", request)
    return CommandResult(response, f"reader {request.reader} starts at offset {response.offset}")


@READERS.command(
    "reset",
    "move the stored offset of a reader",
    _STREAM,
    _READER,
    argument("--to", required=True, **position_flag_kwargs("where it continues")),
)
async def _reset(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.ResetReaderRequest(name=arguments.name, reader=arguments.reader, start=arguments.to)
    response = await client.call_with_retries("Queues.ResetReader", request)
    return CommandResult(response, f"reader {request.reader} continues at offset {response.offset}")


@READERS.command(
    "delete", "delete a reader and its offset", _STREAM, _READER, confirm="Delete reader {reader} of stream {name}?"
)
async def _delete(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.DeleteReaderRequest(name=arguments.name, reader=arguments.reader)
    done = f"reader {request.reader} is deleted"
    missing = f"stream {request.name} has no reader {request.reader} in {describe_current_vhost(client)}"
    return await delete_if_exists(client, "Queues.DeleteReader", request, done=done, missing=missing)
