"""The work of `sybline consume`.

A message is settled after the reader of standard output has taken it. The other leased messages return to their queue
with the log-out, which counts no failed attempt (S-5). Few messages are leased while the reader is slow.
"""

import argparse
import asyncio
import sys
from collections.abc import Sequence
from typing import Any, Final

from sybline.cli.connection_arguments import NoCredentials
from sybline.cli.member_client import PAUSE_S, CallFailed, CommandFailed, MemberClient, connected
from sybline.cli.reader import Reader
from sybline.cli.stopping import finish
from sybline.client.access import Access
from sybline.util.text import escape_controls
from sybline.v1 import mq_pb2

_LEASED_MAX: Final = 100
_SLOW_S: Final = 0.5  # if the reader needs longer for the leased messages, fewer are leased next time
_SETTLE_S: Final = 1.0  # messages that the reader has taken are settled at least so often
_RENEW_S: Final = 10.0  # well below usual leases
_END_S: Final = 10.0  # to settle and give back, after the command's own time


async def consume(arguments: argparse.Namespace, access: Access) -> int:
    """Print and settle messages, or only look at them, and return the exit status.

    Raises:
        CommandFailed: it could not be done, or there were fewer messages than asked for.
        NoCredentials: there is a token and no password, and `--peek` needs one.
    """
    if sys.stdout is None:  # as after `>&-`
        raise CommandFailed("standard output is closed: nothing was fetched")
    sys.stdout.flush()
    reader = Reader(sys.stdout.fileno())
    if arguments.peek:
        for message in await _peek(arguments, access):
            await _print(reader, message.data)
        return 0
    async with connected(access, timeout_s=arguments.timeout) as client:
        consumer = _Consumer(client, arguments.queue, reader)
        try:
            await _consume(consumer, arguments)
        finally:
            await finish(consumer.end())
    return 0


async def _peek(arguments: argparse.Namespace, access: Access) -> Sequence[Any]:
    """Lease messages, give them back at once, and return them."""
    if access.token:
        text = "--peek needs a password: it logs out to give messages back, which would end the token"
        raise NoCredentials(f"{text}; `sybline queues peek` needs none")
    async with connected(access, timeout_s=arguments.timeout) as client:
        amount = arguments.count or _LEASED_MAX
        request = mq_pb2.RequestMessageData(queueName=arguments.queue, amount=amount)
        try:
            messages: Sequence[Any] = (await client.call_until_known("GetMessages", request)).messages
        finally:
            await finish(_give_back(client))
        return messages


async def _give_back(client: MemberClient) -> None:
    try:
        await client.log_out(within_s=_END_S)
    except CommandFailed as error:
        text = "the messages that were fetched could not be given back: they wait for their lease to end"
        raise CommandFailed(text) from error


async def _print(reader: Reader, body: bytes) -> None:
    if sys.stdout.isatty():  # a terminal executes escape sequences, and any producer can send them
        body = escape_controls(body.decode(errors="backslashreplace"), is_multiline=True).encode()
    try:
        await reader.take(body + b"\n")
    except (BrokenPipeError, ConnectionResetError):
        raise BrokenPipeError from None
    except OSError as error:
        raise CommandFailed(f"standard output: {error.strerror}") from error


async def _consume(consumer: "_Consumer", arguments: argparse.Namespace) -> None:
    """Fetch and print as many messages as were asked for; without a number, until the queue is empty."""
    wanted: int | None = arguments.count
    while wanted is None or consumer.printed < wanted:
        try:
            fetched = await consumer.fetch(None if wanted is None else wanted - consumer.printed)
        except CallFailed as error:
            if wanted is None or consumer.left_s > PAUSE_S:
                raise
            raise CommandFailed(f"{_too_few(consumer.printed, arguments)}; {error}") from error
        if fetched:
            await consumer.print(fetched)
        elif wanted is None:
            return
        elif consumer.left_s <= PAUSE_S:
            raise CommandFailed(_too_few(consumer.printed, arguments))
        else:
            await asyncio.sleep(PAUSE_S)


def _too_few(printed: int, arguments: argparse.Namespace) -> str:
    return f"{printed} of {arguments.count} messages came within {arguments.timeout:g} s"


class _Consumer:
    """One session that consumes a queue: the leased messages, and those of them that the reader has taken."""

    def __init__(self, client: MemberClient, queue: str, reader: Reader) -> None:
        self.printed = 0
        self._client = client
        self._queue = queue
        self._reader = reader
        self._amount = 1
        self._leased = 0  # messages, neither settled nor given back
        self._taken: list[bytes] = []  # ids, not settled yet
        self._settled_s = self._now_s()

    @property
    def left_s(self) -> float:
        """Return the seconds left of the command's time."""
        return self._client.left_s

    async def fetch(self, amount_max: int | None) -> Sequence[Any]:
        """Lease some messages; without `amount_max` as many as suits the reader."""
        amount = self._amount if amount_max is None else min(self._amount, amount_max)
        self._leased = amount  # a call that is cut off may have leased them
        fetched: Sequence[Any] = (await self._ask(amount)).messages
        self._leased = len(fetched)
        return fetched

    async def print(self, fetched: Sequence[Any]) -> None:
        """Print messages, each after the reader has taken the one before, and settle them.

        Raises:
            BrokenPipeError: the reader has gone.
            CommandFailed: the reader is too slow for the command's time, or a call failed.
        """
        began_s = self._now_s()
        for message in fetched:
            await self._hand_over(message.data)
            self._taken.append(message.id)
            self.printed += 1
            if self._now_s() - self._settled_s >= _SETTLE_S:
                await self._settle()
        is_slow = self._now_s() - began_s > _SLOW_S
        await self._settle()
        self._amount = max(1, self._amount // 2) if is_slow else min(_LEASED_MAX, 2 * self._amount)

    async def end(self) -> None:
        """Settle the messages that the reader has taken, and return the others.

        Raises:
            CommandFailed: one of the two was not possible. The text says where the messages are.
        """
        if not self._leased:
            return
        self._client.extend(_END_S)
        try:
            await self._settle()
        finally:
            if self._leased:
                await self._give_back()

    async def _give_back(self) -> None:
        if self._client.has_own_session:
            await _give_back(self._client)
        else:
            text = f"{self._leased} messages that were not read stay leased to the session of the token"
            raise CommandFailed(f"{text}; the next `sybline consume` with it gets them first")

    async def _hand_over(self, body: bytes) -> None:
        """Print a body; while the reader lets it wait, renew the leases."""
        printing = asyncio.ensure_future(_print(self._reader, body))
        try:
            while not printing.done():
                await asyncio.wait({printing}, timeout=min(_RENEW_S, max(0.0, self.left_s)))
                if printing.done():
                    break
                if self.left_s <= 0:
                    raise CommandFailed("time is over, and the reader of standard output has not taken everything")
                await self._settle()
                await self._ask(self._leased)  # it returns the messages that the session leases, and renews them (L-2)
            printing.result()
        finally:
            printing.cancel()

    async def _settle(self) -> None:
        self._settled_s = self._now_s()
        if self._taken:
            request = mq_pb2.BatchAckUpdate(queueName=self._queue, id=self._taken)
            try:
                await self._client.call_until_known("BatchAck", request)
            except CallFailed as error:
                text = f"{len(self._taken)} messages were printed and may come again, because settling them failed"
                raise CommandFailed(f"{text}: {error}") from error
            self._leased -= len(self._taken)
            self._taken.clear()

    async def _ask(self, amount: int) -> Any:
        return await self._client.call_until_known(
            "GetMessages", mq_pb2.RequestMessageData(queueName=self._queue, amount=amount)
        )

    def _now_s(self) -> float:
        return asyncio.get_running_loop().time()
