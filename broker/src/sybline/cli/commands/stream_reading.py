"""`sybline consume` on a stream, and `sybline queues replay`."""

import asyncio
import json
import sys
import time
from argparse import Namespace
from typing import Final

from sybline import limits
from sybline.cli.arguments import UsageError, print_diagnostics
from sybline.cli.commands.consuming import describe_count_not_reached, open_stdout, print_body
from sybline.cli.member_client import PAUSE_S, CommandFailed, MemberClient, connected
from sybline.cli.output import CommandResult, as_dict
from sybline.cli.signals import run_shielded
from sybline.client.connections.access import Access
from sybline.util.text import format_count
from sybline.v1 import messaging_pb2, queues_pb2

_END_S: Final = 10.0  # For the final ack, beyond the command's deadline.
_PROGRESS_S: Final = 1.0
_FETCH: Final = "Messaging.FetchMessages"


async def consume(arguments: Namespace, access: Access) -> int:
    """Print --count messages, or read to the end of the stream. A named reader acks the printed messages."""
    if arguments.peek or arguments.priority is not None:
        raise UsageError("--peek and --priority do not apply to a stream, whose messages stay for every reader")
    options = {"start": arguments.start, "reader": arguments.reader, "filters": arguments.filter}
    request = messaging_pb2.FetchMessagesRequest(queue=arguments.queue, stream=options)
    async with connected(access, timeout_s=arguments.timeout) as client:
        try:
            await _print_messages(client, request, arguments)
        finally:
            if arguments.reader and request.cursor:
                client.extend_deadline(_END_S)
                request.max_messages = 1
                del request.stream.filters[:]  # This call only acks, so it need not search.
                await run_shielded(client.call_with_retries(_FETCH, request))
    return 0


async def _print_messages(
    client: MemberClient, request: messaging_pb2.FetchMessagesRequest, arguments: Namespace
) -> None:
    """Print messages, and advance the request's cursor past each printed one."""
    output, printed, wanted = open_stdout("nothing was read"), 0, arguments.count or sys.maxsize
    while printed < wanted:
        request.max_messages, before = min(wanted - printed, limits.FETCHED_MESSAGES_MAX), request.cursor
        response = await client.call_with_retries(_FETCH, request)
        if response.missed:
            _warn_of_skipped_messages(response.missed)
        for message in response.messages:
            line = message.body if arguments.output == "body" else _json_line(message)
            try:
                async with asyncio.timeout(client.remaining_s):
                    await print_body(output, line)
            except TimeoutError:
                raise CommandFailed("timed out waiting for the reader of standard output") from None
            request.cursor, printed = message.cursor, printed + 1
        request.cursor = response.cursor
        if request.cursor == before:
            if arguments.count is None:
                return
            if client.remaining_s <= PAUSE_S:
                raise CommandFailed(describe_count_not_reached(printed, arguments))
            await asyncio.sleep(PAUSE_S)


def _json_line(message: messaging_pb2.FetchedMessage) -> bytes:
    fields = as_dict(message) | {"id": message.offset}
    del fields["cursor"]
    return json.dumps(fields).encode()


async def replay(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Replay a stream range in batches, each with a fresh timeout. The first batch determines the end offset."""
    request = queues_pb2.ReplayStreamRequest(
        name=arguments.name, target=arguments.target, start=arguments.start, end=arguments.until
    )
    total, shown_s = queues_pb2.ReplayStreamResponse(), time.monotonic()
    try:
        while True:
            client.extend_deadline(arguments.timeout)
            await run_shielded(_replay_batch(client, request, total))  # After Ctrl-C, the printed offset must be exact.
            if not (left := total.end_offset - total.next_offset):
                break
            if time.monotonic() - shown_s >= _PROGRESS_S:
                shown_s = time.monotonic()
                print_diagnostics([f"{total.replayed:,} of {format_count(total.replayed + left, 'message')} replayed"])
    finally:
        if total.next_offset < total.end_offset:
            advice = f"continue with --from {request.start} --until {request.end}"
            print_diagnostics([f"{format_count(total.replayed, 'message')} replayed; {advice}"])
    if not total.replayed:
        raise CommandFailed(
            "the stream retains no message in that range; `sybline queues show` prints the retained range"
        )
    text = f"{format_count(total.replayed, 'message')} replayed into {request.target}, including any that it still had"
    return CommandResult(total, text)


async def _replay_batch(
    client: MemberClient, request: queues_pb2.ReplayStreamRequest, total: queues_pb2.ReplayStreamResponse
) -> None:
    """Replay one batch, add its count to `total`, and move `request` on to the next batch."""
    done = await client.call_with_retries("Queues.ReplayStream", request)
    if request.start.isdigit() and (missed := done.next_offset - done.replayed - int(request.start)) > 0:
        _warn_of_skipped_messages(missed)
    total.replayed += done.replayed
    total.next_offset, total.end_offset = done.next_offset, done.end_offset
    request.start, request.end = str(done.next_offset), str(done.end_offset)


def _warn_of_skipped_messages(messages: int) -> None:
    print_diagnostics([f"skipped {format_count(messages, 'message')}: deleted by retention, or lost"], kind="warning: ")
