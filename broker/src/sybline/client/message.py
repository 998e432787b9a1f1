"""A message that an asyncio consumer has received, and its ack, nack and reject."""

import asyncio
from collections.abc import Generator
from math import ceil
from types import TracebackType
from typing import Any, Final

from sybline import limits
from sybline.client.consume_stream import ConsumeStream
from sybline.client.delivery import Delivered, Facts
from sybline.client.status import log
from sybline.client.timeouts import check_timeout, wait_limit_s

RETURN_DELAY_S_MAX: Final = limits.RETURN_DELAY_MS_MAX // 1000
INTERRUPTED_S: Final = 1.0  # after a block was cancelled: a program that ends has closed its consumer by then


class Confirmation:
    """The result of `ack`, `nack` and `reject`. Await it to wait until that is stored, or ignore it.

    Raises:
        AckError: the lease had expired, or the stream ended first.
        UnavailableError: no member confirmed it in time.
    """

    __slots__ = ("_message", "_timeout")  # no `__init__`, because each ack of a fast consumer would pay for its call

    _message: "Message"
    _timeout: float | None

    def __await__(self) -> Generator[Any, None, None]:
        return self._message._wait_until_stored(self._timeout).__await__()


class Message(Delivered):
    """A message of a queue. `async with message:` acks it at the end, or nacks it if the block raises.

    Only the first ack, nack or reject of a message counts. If the block is cancelled because the program ends, that is
    no failed attempt.
    """

    __slots__ = ("_consumer", "_request", "_stream")

    def __init__(self, stream: ConsumeStream, id_: int, body: bytes, facts: Facts) -> None:
        self.id = id_
        self.body = body
        self._facts = facts
        self._stream = stream
        self._request = 0  # of the stream, which has the answer; 0: there is none yet
        self._consumer: object = None  # it lives until its message is answered, also if the program dropped it

    @property
    def is_lost(self) -> bool:
        """Return whether the message may be delivered again: its stream was over, or its lease, before its answer."""
        return self._request in self._stream.late or (self._stream.is_over and not self._is_stored())

    def _is_stored(self) -> bool:
        """Return whether a member has stored the answer, as far as this client knows."""
        return 0 < self._request <= self._stream.stored_requests and self._request not in self._stream.late

    def ack(self, *, timeout: float | None = None) -> Confirmation:
        """Remove the message from its queue. The ack is sent soon; await the result to wait until it is stored.

        Args:
            timeout: Seconds for that wait. Default: the broker's timeout.
        """
        return self._answer(self._stream.done, timeout)

    def nack(self, *, delay: float = 0.0, timeout: float | None = None) -> Confirmation:
        """Requeue the message as a failed attempt. It keeps its place in the queue.

        Args:
            delay: Seconds before it is delivered again, up to 7 days.
            timeout: As for `ack`.
        """
        check_delay(delay)
        is_first = not self._request
        confirmation = self._answer(self._stream.returned, timeout)
        if delay and is_first:
            self._stream.delays_ms[self.id] = ceil(delay * 1000)
        return confirmation

    def reject(self, *, timeout: float | None = None) -> Confirmation:
        """Never deliver the message again: it becomes a dead letter, or is deleted if its queue keeps none.

        Args:
            timeout: As for `ack`.
        """
        return self._answer(self._stream.rejected, timeout)

    def _answer(self, ids: list[int], timeout: float | None = None) -> Confirmation:
        confirmation = Confirmation()
        confirmation._message = self
        confirmation._timeout = None if timeout is None else check_timeout(timeout)
        if not self._request:
            stream = self._stream
            self._consumer = None
            self._request = stream.requests + 1
            stream.answered_bytes += len(self.body)
            if not ids:  # otherwise an earlier answer has said so
                stream.has_news.set()
                if stream.is_over:
                    text = "queue %r: an ack or nack came after the end of its stream; message %d is delivered again"
                    log.warning(text, stream.queue, self.id)
            ids.append(self.id)
        return confirmation

    async def _wait_until_stored(self, timeout: float | None) -> None:
        await self._stream.wait_until_stored(self._request, wait_limit_s(timeout, self._stream.timeout))

    async def __aenter__(self) -> "Message":
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if kind is None:
            self._answer(self._stream.done)  # as `_leave_block` does, with one call less for each message
        else:
            self._leave_block(kind)

    def _leave_block(self, kind: type[BaseException] | None) -> None:
        """Answer at the end of a block. `kind`: of what it raised."""
        if kind is None:
            self._answer(self._stream.done)
        elif issubclass(kind, Exception):
            self._answer(self._stream.returned)
        else:
            # Cancelled, or interrupted by Ctrl-C or `sys.exit`. If the consumer ends now, members return the message,
            # and not as failed. Otherwise the program only gave up this one, for instance because of a time limit.
            self._consumer = None
            asyncio.get_running_loop().call_later(INTERRUPTED_S, self._nack_unless_requeued)

    def _nack_unless_requeued(self) -> None:
        if not self._stream.is_over:
            self._answer(self._stream.returned)


def check_delay(delay: float) -> None:
    """Raise ValueError unless members take this delay."""
    if not 0 <= delay <= RETURN_DELAY_S_MAX:
        raise ValueError(f"delay must be from 0 to {RETURN_DELAY_S_MAX}, not {delay}")
