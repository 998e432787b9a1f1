"""The work of `sybline publish`."""

import argparse
import sys
from collections.abc import AsyncIterator, Sequence
from typing import Final

from sybline.cli.lines import read_lines
from sybline.cli.member_client import CallFailed, CommandFailed, MemberClient, connected
from sybline.client.access import Access
from sybline.v1 import mq_pb2

_QUEUE_SIZE: Final = 100_000  # messages, of a queue made with --create
_RETRY_LIMIT: Final = 3
_NO_ROUTING_KEY: Final = "KEY_NOT_FOUND"


async def publish(arguments: argparse.Namespace, access: Access) -> int:
    """Publish the texts from the arguments, or the lines of the input, and return the exit status.

    Raises:
        CommandFailed: a message could not be published, or not in time; the text says how many were.
    """
    async with connected(access, timeout_s=arguments.timeout) as client:
        if arguments.create:
            await _create_queue(client, arguments.routing_key)
        published = 0
        async for body in _bodies(arguments.texts):
            message = mq_pb2.MessageInfo(routingKey=arguments.routing_key, data=body)
            try:
                await client.call_once("SubmitMessage", message)
            except CommandFailed as error:
                is_key_missing = isinstance(error, CallFailed) and error.reason == _NO_ROUTING_KEY
                may_help = is_key_missing and not arguments.create
                advice = "; --create makes a queue of that name" if may_help else ""
                raise CommandFailed(f"{error}{advice}; published before: {published}") from error
            published += 1
        print(f"published: {published}")
    return 0


async def _create_queue(client: MemberClient, name: str) -> None:
    """Make a queue and its routing key; a queue of that name stays as it is, whatever its settings."""
    queue = mq_pb2.QueueInfo(routingKey=name, name=name, size=_QUEUE_SIZE, retryLimit=_RETRY_LIMIT, hasDLQueue=True)
    try:
        await client.call_until_known("CreateQueue", queue)
    except CallFailed as error:
        if error.reason != "QUEUE_EXISTS":
            raise


async def _bodies(texts: Sequence[bytes]) -> AsyncIterator[bytes]:
    """Yield the texts if there are any, otherwise the lines of standard input that are not empty."""
    for text in texts:
        yield text
    if not texts:
        if sys.stdin is None:  # as after `<&-`
            raise CommandFailed("standard input is closed: give the messages as arguments")
        async for line in read_lines(sys.stdin.fileno()):
            if body := line.rstrip(b"\r\n"):
                yield body
