"""One pika connection with one channel, for coroutines. Every wait ends with the connection, or ends it."""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any

import pika
from pika.adapters.asyncio_connection import AsyncioConnection
from pika.channel import Channel
from pika.exceptions import ChannelClosedByBroker, ConnectionClosedByBroker, ConnectionClosedByClient

CALL_S = 12.0  # A member without a leader closes its connections sooner.
HEARTBEAT_S = 5
BY_CLIENT, DROPPED, TIMED_OUT = "200 by the client", "dropped by the client", "client timeout"
NOT_OPENED, LOST = "not opened", "lost without a code"
FORCED = "320 by the broker"
EXPECTED_ENDS = (BY_CLIENT, DROPPED, TIMED_OUT, NOT_OPENED, LOST, FORCED)


class ConnectionEnded(Exception):
    """The connection has ended; `Connection.end` says how."""


class Connection:
    """Connects at once; `open` waits for it."""

    channel: Channel

    def __init__(self, url: str) -> None:
        self.end = ""  # how it ended
        self.end_text = ""
        self._is_open = self._is_closed = False
        self._changed = asyncio.Event()
        options = f"heartbeat={HEARTBEAT_S}&socket_timeout={CALL_S / 2}&stack_timeout={CALL_S - 1}"
        self._pika = AsyncioConnection(
            pika.URLParameters(f"{url}/%2F?{options}"), self._on_open, self._on_closed, self._on_closed
        )

    async def open(self) -> None:
        """Wait for the login, and open the channel."""
        await self.until(lambda: self._is_open)
        self.channel = await self.call(lambda callback: self._pika.channel(on_open_callback=callback))
        self.channel.add_on_close_callback(self._on_channel_closed)
        self.channel.add_on_cancel_callback(lambda _: self.drop("consumer cancelled by the broker"))

    async def call(self, method: Callable[..., object], *arguments: object, **options: object) -> Any:
        """Call a method of pika that takes a callback, and return its reply."""
        replies: list[object] = []

        def on_reply(reply: object) -> None:
            replies.append(reply)
            self.notify()

        self.check()
        method(*arguments, callback=on_reply, **options)
        await self.until(lambda: replies)
        return replies[0]

    async def until(self, condition: Callable[[], object]) -> None:
        """Wait for a condition that a callback makes true, and give the connection up if that takes too long."""
        if not await self.within(CALL_S, condition):
            self.drop(TIMED_OUT)
            raise ConnectionEnded

    async def within(self, seconds: float, condition: Callable[[], object]) -> bool:
        """Return whether a condition comes true in time."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not condition():
                    self.check()
                    self._changed.clear()
                    await self._changed.wait()
        return bool(condition())

    def notify(self) -> None:
        """Let the waiting coroutine check its condition."""
        self._changed.set()

    def check(self) -> None:
        """Raise ConnectionEnded unless the connection can be used."""
        if self.end or (self._is_open and not self._pika.is_open and not self._pika.is_closing):
            raise ConnectionEnded

    async def close(self) -> None:
        """Close it with the handshake."""
        self.check()
        self._pika.close()
        await self.until(lambda: self._is_closed)

    def drop(self, end: str = DROPPED, text: str = "") -> None:
        """Close the socket without a word, as a client does that crashes."""
        if self.end:
            return
        self.end, self.end_text = end, text
        if not self._is_closed:
            self._pika._terminate_stream(ConnectionEnded(end))  # pika has no public way to abort
        self.notify()

    def _on_open(self, _: object) -> None:
        self._is_open = True
        self.notify()

    def _on_channel_closed(self, _: object, error: BaseException) -> None:
        if isinstance(error, ChannelClosedByBroker):
            self.drop(f"channel {error.reply_code} by the broker", error.reply_text)

    def _on_closed(self, _: object, error: BaseException) -> None:
        self._is_closed = True
        cause = _root_cause(error)
        if isinstance(cause, ConnectionClosedByBroker):
            self.drop(f"{cause.reply_code} by the broker", cause.reply_text)
        elif isinstance(cause, ConnectionClosedByClient):
            self.drop(BY_CLIENT)
        else:
            self.drop(LOST if self._is_open else NOT_OPENED, type(cause).__name__)
        self.notify()


def _root_cause(error: BaseException) -> BaseException:
    """Return the error inside the wrappers that pika adds while it connects."""
    while True:
        inner = [*getattr(error, "exceptions", ()), getattr(error, "exception", None), error.__cause__, *error.args]
        wrapped = next((each for each in inner if isinstance(each, BaseException)), None)
        if wrapped is None or isinstance(error, ConnectionClosedByBroker):
            return error
        error = wrapped
