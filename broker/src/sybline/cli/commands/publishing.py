"""The implementation of `sybline publish` and `sybline request`, on the Python client.

Messages without publish options use the unary RPC with an idempotency key, which needs only the permission
SubmitMessage. Messages with options or an empty body need the streaming RPC and the permission SubmitBatchedMessages.
"""

import argparse
import asyncio
import logging
import re
import secrets
import sys
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Final

import grpc

from sybline.cli.arguments import UsageError, print_diagnostics
from sybline.cli.commands.consuming import open_stdout, print_body
from sybline.cli.member_client import RESTART_S, CallFailed, CommandFailed, SessionRenewer
from sybline.cli.signals import run_shielded
from sybline.cli.stdio import read_lines
from sybline.client.broker import Broker
from sybline.client.connections.access import Access
from sybline.client.connections.connection import NO_SESSION
from sybline.client.errors import BrokerError, UnavailableError
from sybline.client.publishing.publish_options import PublishKeywords, read_options
from sybline.client.retries import retry_while
from sybline.util.text import escape_controls

_MAX_ATTEMPTS: Final = 3  # for --create, if the cluster has no default


async def publish(arguments: argparse.Namespace, access: Access) -> int:
    """Publish the texts from the arguments, or the lines of standard input, and return the exit status.

    Raises:
        CommandFailed: a message was rejected, or not confirmed in time. The text says how many were published.
    """
    options = _read_publish_options(arguments)
    async with connected_broker(access, arguments.timeout) as broker:
        if arguments.create:
            await broker.ensure_queue(arguments.routing_key)
            if arguments.unique_key and not (arguments.unique_until or arguments.unique_for or arguments.replace):
                text = "a queue that --create makes ignores unique keys; give it --unique-until with `queues update`"
                print_diagnostics([text], kind="note: ")
        published, duplicates = await _publish_all(broker, arguments, options)
        print(f"published: {published}" + (f", of which duplicates: {duplicates}" if duplicates else ""))
    return 0


async def request(arguments: argparse.Namespace, access: Access) -> int:
    """Publish a request, print the body of its reply, and return the exit status.

    Raises:
        CommandFailed: the request was rejected, or no reply came in time.
    """
    output = open_stdout("nothing was published")
    async with connected_broker(access, arguments.timeout) as broker:
        reply = await broker.request(
            arguments.routing_key,
            arguments.text,
            timeout=broker.remaining_s,
            exchange=arguments.exchange,
            priority=arguments.priority,
            group=arguments.group,
        )
    await print_body(output, reply.body)
    return 0


@asynccontextmanager
async def connected_broker(access: Access, timeout_s: float) -> AsyncIterator["BrokerWithDeadline"]:
    """Yield a client that is logged in, and turn its errors into CommandFailed."""
    logging.getLogger("sybline.client").addHandler(logging.NullHandler())  # the command prints its own errors
    broker = BrokerWithDeadline(access, timeout_s)
    try:
        await broker.log_in()
        yield broker
    except BrokerError as error:
        raise CommandFailed(broker.format_error(error)) from error
    finally:
        await run_shielded(broker.close())


def _read_publish_options(arguments: argparse.Namespace) -> PublishKeywords:
    options = PublishKeywords(
        exchange=arguments.exchange,
        delay=arguments.delay,
        deliver_at=arguments.deliver_at,
        ttl=arguments.ttl,
        priority=arguments.priority,
        group=arguments.group,
        unique_key=arguments.unique_key,
        unique_until=arguments.unique_until,
        unique_for=arguments.unique_for,
        unique_retry=arguments.unique_retry,
        replace=arguments.replace,
    )
    try:
        read_options(options)
    except ValueError as error:  # Each flag is valid, so they contradict each other.
        raise UsageError(re.sub(r"unique_(\w+)", r"--unique-\1", str(error)).replace("replace", "--replace")) from error
    return options


async def _publish_all(
    broker: "BrokerWithDeadline", arguments: argparse.Namespace, options: PublishKeywords
) -> tuple[int, int]:
    """Publish the messages one after the other, stop at the first failure, and count them and their duplicates."""
    is_plain, published, duplicates = read_options(options) is None, 0, 0
    async for body in _read_bodies(arguments.texts):
        try:
            if is_plain and body:
                await broker.publish_idempotently(arguments.routing_key, body)
            elif skipped := await broker.publish(arguments.routing_key, body, timeout=broker.remaining_s, **options):
                duplicates += bool(skipped.duplicate_in)
                print_diagnostics([escape_controls(skipped.describe(f"message {published + 1}"))])
        except BrokerError as error:
            needs_queue = error.reason == "KEY_NOT_FOUND" and not arguments.create
            advice = "; --create makes a queue of that name" if needs_queue else ""
            raise CommandFailed(
                f"{broker.format_error(error)}{advice}; messages published so far: {published}"
            ) from error
        published += 1
    return published, duplicates


class BrokerWithDeadline(Broker):
    """A client whose calls share the command's deadline."""

    def __init__(self, access: Access, timeout_s: float) -> None:
        super().__init__(access, timeout=timeout_s)
        self._deadline_s = asyncio.get_running_loop().time() + timeout_s

    @property
    def remaining_s(self) -> float:
        """The seconds until the command's deadline."""
        return max(0.001, self._deadline_s - asyncio.get_running_loop().time())  # 0 would mean one unlimited attempt

    async def log_in(self) -> None:
        """Log in, or renew a saved login. Wait for a leader until the deadline, but fail soon if no member is up."""

        async def attempt() -> None:
            timeout_s = min(RESTART_S, self.remaining_s)
            if self._access.token:
                return await SessionRenewer(self._access, partial(self._call, timeout=timeout_s)).renew()
            return await self.ping(timeout=timeout_s)

        await retry_while(
            attempt, UnavailableError, lambda error: error.reason != "UNAVAILABLE", until_s=self._deadline_s
        )

    async def ensure_queue(self, name: str) -> None:
        """Create a queue with the cluster's defaults and a dead-letter queue. An existing queue stays as it is."""
        max_attempts = (await self.queue_defaults(timeout=self.remaining_s)).max_attempts or _MAX_ATTEMPTS
        try:
            await self.create_queue(name, max_attempts=max_attempts, dead_letters=True, timeout=self.remaining_s)
        except BrokerError as error:
            if error.reason != "QUEUE_EXISTS":
                raise

    async def publish_idempotently(self, key: str, body: bytes) -> None:
        """Publish a message so that it is stored at most once."""
        await retry_while(
            lambda: self.publish(key, body, timeout=self.remaining_s, idempotency_key=secrets.token_hex()),
            UnavailableError,
            # The client gives up before the cluster forgets the key (P-8). Go on only if nothing was stored.
            lambda error: not error.outcome_unknown,
            until_s=self._deadline_s,
        )

    def format_error(self, error: BrokerError) -> str:
        """Format a client error in the same way as the errors of the administrative commands."""
        access = self._access
        if error.reason == NO_SESSION and access.token:
            return access.if_session_ended
        if not isinstance(error.__cause__, grpc.aio.AioRpcError):
            return f"{error} ({error.reason})"
        text = str(CallFailed(access, ", ".join(access.addresses), error.__cause__))
        return f"{text}; the outcome is unknown" if error.outcome_unknown else text


async def _read_bodies(texts: Sequence[bytes]) -> AsyncIterator[bytes]:
    """Yield the texts if there are any, otherwise the non-empty lines of standard input."""
    for text in texts:
        yield text
    if not texts:
        if sys.stdin is None:  # as after `<&-`
            raise CommandFailed("standard input is closed: give the messages as arguments")
        async for line in read_lines(sys.stdin.fileno()):
            if body := line.rstrip(b"\r\n"):
                yield body
