"""A message that an asyncio consumer has received, and its ack, nack and reject."""

import asyncio
import math
import time
from collections.abc import Generator
from functools import partial
from types import TracebackType
from typing import Any, Final, Literal, TypeAlias

from sybline import limits
from sybline.client.connections.status import log
from sybline.client.connections.timeouts import check_timeout, effective_timeout_s
from sybline.client.consuming.consume_stream import ConsumeStream
from sybline.client.consuming.delivery import Delivered, DeliveryInfo
from sybline.client.errors import UnavailableError
from sybline.client.headers import NO_HEADERS, Headers
from sybline.client.publishing.payload import Body
from sybline.client.publishing.publish_options import Duration, read_duration_ms
from sybline.client.publishing.replies import send_reply
from sybline.util.error_texts import describe_error

RETURN_DELAY_S_MAX: Final = limits.RETURN_DELAY_MS_MAX // 1000
# Delay of the nack after a cancelled block. An exiting program has closed its consumer by then.
INTERRUPTED_S: Final = 1.0
_Kind: TypeAlias = Literal["done", "returned", "rejected"]  # The lists of acks, nacks and rejects in `ConsumeStream`.
# Leases end in real time. freezegun replaces `time.monotonic`, and its jump would discard every prefetched message.
read_lease_clock_s: Final = partial(time.clock_gettime, time.CLOCK_MONOTONIC)


class Confirmation:
    """The result of `ack`, `nack` and `reject`. Await it to wait for the cluster's confirmation, or ignore it.

    Raises:
        AckError: The lease had expired, or the streaming RPC ended first.
        UnavailableError: No member confirmed it in time.
    """

    __slots__ = ("_message", "_timeout")  # no `__init__`, because each ack of a fast consumer would pay for its call

    _message: "Message"
    _timeout: float | None

    def __await__(self) -> Generator[Any]:
        return self._message._wait_until_stored(self._timeout).__await__()


class Message(Delivered):
    """A delivered message. `async with message:` acks it when the block ends, or nacks it if the block raises.

    Only the first ack, nack or reject of a message counts. If the block is cancelled because the program exits, the
    message is requeued without counting as a failed attempt.
    """

    __slots__ = ("_consumer", "_is_held", "_received_s", "_request", "_stream")

    def __init__(
        self, stream: ConsumeStream, id_: int, body: bytes, info: DeliveryInfo, received_s: float = math.inf
    ) -> None:
        self.id = id_
        self.body = body
        self._info = info
        self._stream = stream
        self._received_s = received_s  # By `read_lease_clock_s`. Its lease began earlier.
        self._request = 0  # The number of the stream's request that carries the ack, or 0 before the ack.
        self._is_held = False  # Its ack waits for an earlier publish.
        self._consumer: object = None  # Keeps the consumer alive until the ack or nack, even if the program dropped it.

    @property
    def is_lost(self) -> bool:
        """Whether the message may be redelivered, because its consumer lost the lease before the ack."""
        if not (self._stream.is_over or self._stream.late or self._stream.successor):
            return False
        is_over = self._find_owning_stream()[
            0
        ].is_over  # First, because the loop's thread may resume and end it meanwhile.
        stream, request = self._find_owning_stream()
        return request in stream.late or (
            is_over and stream.is_over and stream.redelivers and not self._is_ack_stored()
        )

    @property
    def is_cancelled(self) -> bool:
        """Whether its job has been cancelled since its delivery. A long handler can check this, and return early."""
        return self.id in self._stream.cancels.by_id

    def _try_to_start(self, *, is_read_ahead: bool = False) -> bool:
        """Return whether a prefetched message is handed out now. If not, call `_discard`."""
        stream = self._stream if self._stream.successor is None else self._find_owning_stream()[0]
        if self.id in stream.cancels.by_id:
            return False
        if not stream.session or stream.missed is not None:  # No resume would free its credit, or it has no lease.
            return not self.is_lost
        now_s = read_lease_clock_s()
        is_late = now_s - self._received_s >= stream.lease_s
        is_last_attempt = self.failures + 1 >= stream.max_attempts
        # A program that polls less often than its timeout is late for every delivery, and would never get a message.
        waited_for_poll = is_late and stream.timely_start_s < self._received_s
        if is_last_attempt or waited_for_poll:  # If it were skipped, it might never run.
            starts = not self.is_lost or stream.ends_for_skips  # Nor may the skipping of others drop it.
        else:
            starts = not (
                is_late
                or stream.is_over
                or self.id not in stream.held  # The program has acked an earlier delivery.
                or (self.id in stream.redelivered and stream.redelivered[self.id] > self.deliveries)
                or stream.successor is not None  # A resume has not kept it.
            )
        if starts and not (is_late or is_read_ahead):
            stream.timely_start_s = now_s
        return starts

    def _discard(self) -> None:
        if self.is_cancelled:
            self.ack()  # This frees its credit.
        else:
            self._find_owning_stream()[0].discard_expired(self.id, self.deliveries)

    def _find_owning_stream(self) -> tuple[ConsumeStream, int]:
        return self._stream.find_owning_stream(self.id, self._request)

    @property
    def offset(self) -> int | None:
        """The offset of the message in its stream, or None if it comes from an ordinary queue."""
        return None if self._stream.missed is None else self.id

    def _is_ack_stored(self) -> bool:
        """Return whether a member has confirmed the ack, nack or reject."""
        stream, request = self._find_owning_stream()
        return 0 < request <= stream.stored_requests and request not in stream.late

    def ack(self, *, timeout: float | None = None) -> Confirmation:
        """Acknowledge the message, which removes it from its queue.

        The ack is sent in the background; await the result to wait until it is stored.

        Args:
            timeout: Seconds to wait if the result is awaited. Default: the broker's timeout.
        """
        return self._settle("done", timeout)

    def nack(
        self, *, delay: Duration | None = 0.0, error: BaseException | str | None = None, timeout: float | None = None
    ) -> Confirmation:
        """Requeue the message at its original position. This counts toward the queue's `max_attempts`.

        Args:
            delay: Seconds before it is redelivered, up to 7 days. Default: the queue's retry backoff, if it has one.
            error: Why it failed, as an exception or a text. Peeks show its first 512 bytes.
            timeout: Seconds to wait if the result is awaited. Default: the broker's timeout.
        """
        return self._settle("returned", timeout, read_delay_ms(delay), describe_error(error))

    def reject(self, *, error: BaseException | str | None = None, timeout: float | None = None) -> Confirmation:
        """Dead-letter the message. Only a temporary, classic or quorum queue without a dead-letter target deletes it.

        Args:
            error: Why it failed, as an exception or a text. Peeks show its first 512 bytes.
            timeout: Seconds to wait if the result is awaited. Default: the broker's timeout.
        """
        return self._settle("rejected", timeout, 0, describe_error(error))

    def _describe_exception(self, error: BaseException | None) -> str:
        """Return the error text for an exception that the program did not pass itself, or "" if that is turned off."""
        return describe_error(error) if self._stream.sends_exceptions else ""

    async def reply(self, body: Body, headers: Headers = NO_HEADERS, *, timeout: float | None = None) -> None:
        """Publish the reply to a request, and return once it is confirmed. This does not ack the request.

        If the requester is gone or has stopped waiting, the reply is dropped without an error.

        Args:
            body: The body of the reply.
            headers: Its headers.
            timeout: Seconds for the whole call. Default: the broker's timeout.

        Raises:
            ValueError: The message has no header `reply-to`.
        """
        await send_reply(self._stream.publisher, self.headers, body, headers, timeout)

    def _settle(self, kind: _Kind, timeout: float | None = None, delay_ms: int = 0, error: str = "") -> Confirmation:
        confirmation = Confirmation()
        confirmation._message = self
        confirmation._timeout = None if timeout is None else check_timeout(timeout)
        if self._request or self._is_held:
            return confirmation
        stream = self._stream
        if kind == "done" and not stream.acks_affect_publishes:
            self._send(kind)
        else:
            self._is_held = True
            stream.order.add_ack(stream, self.id, partial(self._send_held, kind, delay_ms, error))
        return confirmation

    def _send_held(self, kind: _Kind, delay_ms: int, error: str) -> tuple[ConsumeStream, int]:
        self._send(kind)
        self._is_held = False
        if delay_ms:
            self._stream.delays_ms[self.id] = delay_ms
        if error:
            self._stream.errors[self.id] = error
        return self._stream, self._request

    def _send(self, kind: _Kind) -> None:
        stream = self._stream
        if stream.successor is not None:
            stream = self._stream = stream.prepare_ack_after_reconnect(self.id, len(self.body))
        ids = getattr(stream, kind)
        self._consumer = None
        self._request = stream.requests + 1
        stream.acked_bytes += len(self.body)
        if not ids:  # Otherwise an earlier ack has already woken the writer.
            stream.has_pending.set()
            if stream.is_over and not stream.is_queue_deleted:
                text = "queue %r: an ack or nack came after the end of its RPC; message %d is delivered again"
                log.warning(text, stream.queue, self.id)
        ids.append(self.id)

    async def _wait_until_stored(self, timeout: float | None) -> None:
        timeout_s = effective_timeout_s(timeout, self._stream.timeout)
        if self._is_held:
            text = "an earlier publish was not confirmed in time, and the ack still waits for it"
            error = UnavailableError(text, "OUTCOME_UNKNOWN", outcome_unknown=True)
            timeout_s = await self._stream.order.wait_at_most([lambda: not self._is_held], timeout_s, error)
        await self._stream.wait_until_stored(self.id, self._request, timeout_s)

    async def __aenter__(self) -> "Message":
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if kind is None:
            self._settle("done")  # as `_ack_or_nack_on_exit` does, with one call less for each message
        else:
            self._ack_or_nack_on_exit(kind, self._describe_exception(error))

    def _ack_or_nack_on_exit(self, kind: type[BaseException] | None, error: str = "") -> None:
        """Ack or nack at the end of `async with message`. `kind` is the type of the block's exception, if any."""
        if kind is None:
            self._settle("done")
        elif issubclass(kind, Exception):
            self._settle("returned", error=error)
        else:
            # The block was cancelled, or interrupted by Ctrl-C or `sys.exit`. If the consumer closes now, the message
            # is requeued without a failed attempt. Otherwise the program gave up only this message, for instance on a
            # timeout.
            self._consumer = None
            asyncio.get_running_loop().call_later(INTERRUPTED_S, self._nack_unless_requeued)

    def _nack_unless_requeued(self) -> None:
        if not self._find_owning_stream()[0].is_over:
            self._settle("returned")


def read_delay_ms(delay: Duration | None) -> int:
    """Validate a nack delay and convert it to milliseconds; see `read_duration_ms`."""
    return read_duration_ms("delay", delay, limits.RETURN_DELAY_MS_MAX, may_be_zero=True) if delay else 0
