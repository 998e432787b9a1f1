"""The implementation of `sybline consume`.

Each message is acked after the process reading stdout has read it. The slower that process, the fewer messages are
fetched at a time. Logging out requeues the unread messages without counting a failed attempt (S-5).

The command polls instead of using a streaming consume RPC, for two reasons. That RPC does not report an empty queue.
Its leases also end with its connection, so a member's crash would cause duplicate output or count a failed attempt.
"""

import argparse
import asyncio
import json
import sys
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from sybline import limits
from sybline.cli.arguments import UsageError
from sybline.cli.member_client import PAUSE_S, CallFailed, CommandFailed, MemberClient, connected
from sybline.cli.output import as_dict
from sybline.cli.signals import run_shielded
from sybline.cli.stdio import OutputWriter
from sybline.client.connections.access import Access
from sybline.util.text import escape_controls, format_count
from sybline.v1 import messaging_pb2, mq_pb2

_LEASED_MAX: Final = 100
_SLOW_S: Final = 0.5  # if the reader needs longer for the leased messages, fewer are leased next time
_ACK_S: Final = 1.0  # the longest interval between two acks
_RENEW_S: Final = 10.0  # well below usual leases
_END_S: Final = 10.0  # for the final ack and the logout, beyond the command's deadline
_NOTHING_LEASED: Final = ("FETCH_NOT_ALLOWED", "NOT_FOR_STREAMS", "QUEUE_NOT_FOUND", "FORBIDDEN")


class _ConsumeOutputFormat(NamedTuple):
    """The fetch RPC and the line formatter for one `--output` format."""

    method: str
    request: Callable[[str, int], Any]  # From the queue and the number of messages.
    amount_max: int
    line: Callable[[Any], bytes]

    async def fetch(self, client: MemberClient, queue: str, amount: int) -> Sequence[Any]:
        """Lease up to `amount` messages, starting with (and renewing) those already leased to the session (L-2)."""
        request = self.request(queue, min(amount, self.amount_max))
        messages: Sequence[Any] = (await client.call_with_retries(self.method, request)).messages
        return messages


def json_line(message: messaging_pb2.FetchedMessage) -> bytes:
    """Format a message as one line of JSON, for `--output json`."""
    number = int.from_bytes(message.id[-8:])  # As `sybline queues peek` shows it.
    return json.dumps(as_dict(message) | {"id": number}).encode()


_FORMATS: Final = {
    # GetMessages returns only bodies.
    "body": _ConsumeOutputFormat(
        "GetMessages",
        lambda queue, amount: mq_pb2.RequestMessageData(queueName=queue, amount=amount),
        limits.FETCH_AMOUNT_MAX,
        lambda message: message.data,
    ),
    "json": _ConsumeOutputFormat(
        "Messaging.FetchMessages",
        lambda queue, amount: messaging_pb2.FetchMessagesRequest(queue=queue, max_messages=amount),
        limits.FETCHED_MESSAGES_MAX,
        json_line,
    ),
}


async def consume(arguments: argparse.Namespace, access: Access) -> int:
    """Print and ack messages, or peek at them, and return the exit status.

    Raises:
        CommandFailed: a call failed, or fewer messages than --count arrived.
        UsageError: `--peek` was given a token instead of a password.
    """
    reader = open_stdout("nothing was fetched")
    format_ = _FORMATS[arguments.output]
    if arguments.peek:
        for message in await _peek(arguments, access, format_):
            await print_body(reader, format_.line(message))
        return 0
    async with connected(access, timeout_s=arguments.timeout) as client:
        consumer = _Consumer(client, arguments.queue, reader, format_)
        try:
            await _consume(consumer, arguments)
        finally:
            await run_shielded(consumer.ack_consumed_and_requeue_unread())
    return 0


async def _peek(arguments: argparse.Namespace, access: Access, format_: _ConsumeOutputFormat) -> Sequence[Any]:
    """Lease messages, requeue them at once, and return them."""
    if access.token:
        text = "--peek needs a password: it logs out to requeue the messages, which would revoke the token"
        raise UsageError(f"{text}; `sybline queues peek` works with a token")
    async with connected(access, timeout_s=arguments.timeout) as client:
        try:
            return await format_.fetch(client, arguments.queue, arguments.count or _LEASED_MAX)
        finally:
            await run_shielded(_requeue(client))


async def _requeue(client: MemberClient) -> None:
    try:
        await client.log_out(within_s=_END_S)
    except CommandFailed as error:
        text = "the fetched messages could not be requeued: they are redelivered when their leases expire"
        raise CommandFailed(text) from error


def open_stdout(if_closed: str) -> OutputWriter:
    """Return a handle for writing to stdout. If stdout is closed, raise CommandFailed ending in `if_closed`."""
    if sys.stdout is None:  # as after `>&-`
        raise CommandFailed(f"standard output is closed: {if_closed}")
    sys.stdout.flush()
    return OutputWriter(sys.stdout.fileno())


async def print_body(reader: OutputWriter, body: bytes) -> None:
    """Print a body as one line, and return once the process reading stdout has read it."""
    if sys.stdout.isatty():  # a terminal executes escape sequences, and any producer can send them
        body = escape_controls(body.decode(errors="backslashreplace"), is_multiline=True).encode()
    try:
        await reader.deliver(body + b"\n")
    except BrokenPipeError, ConnectionResetError:
        raise BrokenPipeError from None
    except OSError as error:
        raise CommandFailed(f"standard output: {error.strerror}") from error


async def _consume(consumer: "_Consumer", arguments: argparse.Namespace) -> None:
    """Fetch and print --count messages, or all messages until the queue is empty."""
    wanted: int | None = arguments.count
    while wanted is None or consumer.printed < wanted:
        try:
            fetched = await consumer.fetch(None if wanted is None else wanted - consumer.printed)
        except CallFailed as error:
            if wanted is None or not error.is_transient:  # A transient error was retried until the deadline.
                raise
            raise CommandFailed(f"{describe_count_not_reached(consumer.printed, arguments)}; {error}") from error
        if fetched:
            await consumer.print(fetched)
        elif wanted is None:
            return
        elif consumer.remaining_s <= PAUSE_S:
            raise CommandFailed(describe_count_not_reached(consumer.printed, arguments))
        else:
            await asyncio.sleep(PAUSE_S)


def describe_count_not_reached(printed: int, arguments: argparse.Namespace) -> str:
    """Return the error text for a timeout before --count messages have arrived."""
    return f"{printed} of {format_count(arguments.count, 'message')} came within {arguments.timeout:g} s"


class _Consumer:
    """A session that consumes a queue. It tracks the leased messages, and which of them were read from stdout."""

    def __init__(self, client: MemberClient, queue: str, reader: OutputWriter, format_: _ConsumeOutputFormat) -> None:
        self.printed = 0
        self._format = format_
        self._client = client
        self._queue = queue
        self._reader = reader
        self._amount = 1
        self._leased = 0  # messages, neither acked nor requeued
        self._read_ids: list[bytes] = []  # not acked yet
        self._acked_s = self._now_s()

    @property
    def remaining_s(self) -> float:
        """Return the seconds until the command's deadline."""
        return self._client.remaining_s

    async def fetch(self, amount_max: int | None) -> Sequence[Any]:
        """Lease at most `amount_max` messages. The batch size adapts to how fast stdout is read."""
        amount = self._amount if amount_max is None else min(self._amount, amount_max)
        self._leased = amount  # a call that is cut off may have leased them
        try:
            fetched = await self._format.fetch(self._client, self._queue, amount)
        except CallFailed as error:
            if error.reason in _NOTHING_LEASED:
                self._leased = 0
            raise
        self._leased = len(fetched)
        return fetched

    async def print(self, fetched: Sequence[Any]) -> None:
        """Print and ack messages. Each is printed only after the process reading stdout has read the previous one.

        Raises:
            BrokenPipeError: the reader has exited.
            CommandFailed: the deadline passed while waiting for the reader, or a call failed.
        """
        began_s = self._now_s()
        for message in fetched:
            await self._print_while_renewing_leases(self._format.line(message))
            self._read_ids.append(message.id)
            self.printed += 1
            if self._now_s() - self._acked_s >= _ACK_S:
                await self._ack()
        is_slow = self._now_s() - began_s > _SLOW_S
        await self._ack()
        self._amount = max(1, self._amount // 2) if is_slow else min(_LEASED_MAX, 2 * self._amount)

    async def ack_consumed_and_requeue_unread(self) -> None:
        """Ack the messages that were read from stdout, and requeue the others.

        Raises:
            CommandFailed: either step failed. The text says what becomes of the messages.
        """
        if not self._leased:
            return
        self._client.extend_deadline(_END_S)
        try:
            await self._ack()
        finally:
            if self._leased:
                await self._requeue()

    async def _requeue(self) -> None:
        if self._client.has_own_session:
            await _requeue(self._client)
        else:
            text = f"{format_count(self._leased, 'unread message')} will stay unacked in the session of the token"
            raise CommandFailed(f"{text}; the next `sybline consume` with that token gets them first")

    async def _print_while_renewing_leases(self, body: bytes) -> None:
        """Print a body, and keep renewing the leases until the process reading stdout has read it."""
        printing = asyncio.ensure_future(print_body(self._reader, body))
        try:
            while not printing.done():
                await asyncio.wait({printing}, timeout=min(_RENEW_S, max(0.0, self.remaining_s)))
                if printing.done():
                    break
                if self.remaining_s <= 0:
                    raise CommandFailed("timed out waiting for the reader of standard output")
                await self._ack()
                await self._format.fetch(self._client, self._queue, self._leased)  # this renews the leases
            printing.result()
        finally:
            printing.cancel()

    async def _ack(self) -> None:
        self._acked_s = self._now_s()
        if self._read_ids:
            request = mq_pb2.BatchAckUpdate(queueName=self._queue, id=self._read_ids)
            try:
                await self._client.call_with_retries("BatchAck", request)
            except CallFailed as error:
                text = f"{format_count(len(self._read_ids), 'printed message')} may be redelivered; the ack failed"
                raise CommandFailed(f"{text}: {error}") from error
            self._leased -= len(self._read_ids)
            self._read_ids.clear()

    def _now_s(self) -> float:
        return asyncio.get_running_loop().time()
