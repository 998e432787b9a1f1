"""Bounds the bytes that a connection has read and not yet stored (Z-7).

Small amounts are always allowed. Beyond that, reading pauses until the connection gets a reservation of the member's
receive memory. The reservation is released after each commit, so that busy publishers take turns. No large message is
started during a resource alarm, except for a job's follow-up or result.
"""

import asyncio
from contextlib import suppress
from typing import Final

from sybline import limits
from sybline.amqp.context import Client
from sybline.amqp_codec import methods
from sybline.delivery.consumer import RETRY_S
from sybline.delivery.in_flight import LARGE_BYTES, MemoryHolder, Reservation
from sybline.errors import Overloaded
from sybline.service.amqp_model.errors import AmqpError, ReplyCode
from sybline.service.error_mapping import to_call_error

ITEM_OVERHEAD_BYTES: Final = 200  # The memory of a frame or a message that waits, without its bytes.
_READ_BYTES: Final = 256 * limits.KIB + limits.AMQP_FRAME_BYTES_MAX  # The most that one read of a socket adds.


class InputBackpressure:
    """Counts a connection's buffered input bytes for backpressure. Call `update` after changing the counts."""

    def __init__(self, client: Client) -> None:
        api_context = client.context.api_context
        self._client = client
        self._publisher = client.context.gate.publisher
        self._now_s = api_context.clock.monotonic_s
        self._receiving = api_context.in_flight.receiving
        self._share_bytes = api_context.request_bytes_max
        self.waiting_bytes = 0  # Frames and messages that will be handled without further input.
        self.incomplete_bytes = 0  # Bodies and transactions that need further input.
        self.producer = b""  # That of the latest message, if it is numbered.
        self.is_call = False  # The latest message is a call of the API, which no alarm blocks.
        self._is_blocked = False  # The cluster accepts no publishes.
        self._share: Reservation | None = None
        self._share_since_s = self._progress_s = 0.0
        self._has_progressed = False  # Something was committed or handled since the share was taken.
        self._last_waiting_bytes = 0
        self._reserving: asyncio.Task[None] | None = None
        self._is_paused = False

    def add_incomplete_bytes(self, size: int) -> None:
        """Count the bytes of a partly received body or of an uncommitted transaction.

        Raises:
            AmqpError: these bytes exceed the limit. Pausing would not help, because only further input frees them.
        """
        self.incomplete_bytes += size
        if self.incomplete_bytes > 2 * self._share_bytes:
            text = f"incomplete messages and open transactions exceed {2 * self._share_bytes} bytes; commit more often"
            raise AmqpError(ReplyCode.RESOURCE_ERROR, text)

    def update(self, *, has_committed: bool = False) -> None:
        """Take or release the memory reservation, and pause or resume reading."""
        is_small = self.waiting_bytes + self.incomplete_bytes <= LARGE_BYTES
        if is_small and self._share is None and not self._is_paused:
            return
        if has_committed or self.waiting_bytes < self._last_waiting_bytes:
            self._has_progressed, self._progress_s = True, self._now_s()
        self._last_waiting_bytes = self.waiting_bytes
        if is_small or self._is_blocked or self._should_release_reservation:
            self.release()
        if not (is_small or self._is_blocked or self._share or self._reserving):
            self._hold_reservation(self._receiving.try_reserve(self._memory_owner, self._share_bytes))
            if self._share is None:
                self._reserving = self._client.spawn(self._reserve())
        self._is_paused = not is_small and (self._share is None or self.waiting_bytes > self._share_bytes // 2)
        self._client.wire.set_paused(self, is_paused=self._is_paused)

    @property
    def _should_release_reservation(self) -> bool:
        """Return whether to release the memory reservation to the next connection.

        It is kept while a message is partly read; otherwise every waiting connection would buffer a partial message.
        That exception is limited in time, because a client that interleaves channels always has a partial message.
        """
        if not self._has_progressed:
            return False
        return (
            self.incomplete_bytes <= _READ_BYTES or self._now_s() - self._share_since_s > limits.AMQP_UPLOAD_S_MAX / 2
        )

    @property
    def _memory_owner(self) -> MemoryHolder:
        """Return the user to charge for receive memory. All of a user's connections get at most half of that memory."""
        return self._client.context.api_context.memory_holder(self._client.login, by_user=True)

    def _hold_reservation(self, share: Reservation | None) -> None:
        self._share, self._has_progressed = share, False
        self._share_since_s = self._progress_s = self._now_s()
        if self.incomplete_bytes and not self.is_call and self._publisher.find_block_reason(self.producer) is not None:
            self.release()

    async def _reserve(self) -> None:
        while self._share is None:  # This ends with the connection. Those who hold the shares have a deadline.
            if self.incomplete_bytes and not self.is_call:
                await self.wait_while_blocked(self.producer)
            with suppress(Overloaded):
                within_s = limits.AMQP_UPLOAD_S_MAX
                self._hold_reservation(
                    await self._receiving.reserve(self._memory_owner, self._share_bytes, within_s=within_s)
                )
        self._reserving = None
        self.update()

    async def wait_while_blocked(self, producer: bytes) -> bool:
        """Wait until the cluster accepts this producer's publishes (Z-5), and return whether it had to wait."""
        has_waited = False
        while (blocker := self._publisher.find_block_reason(producer)) is not None:
            has_waited = True
            self._set_blocked(methods.ConnectionBlocked(to_call_error(blocker, 0.0).text))
            await asyncio.sleep(RETRY_S)  # Alarms have no notification.
        self._set_blocked(methods.ConnectionUnblocked())
        return has_waited

    def _set_blocked(self, notice: methods.ConnectionBlocked | methods.ConnectionUnblocked) -> None:
        if self._is_blocked == isinstance(notice, methods.ConnectionBlocked):
            return
        self._is_blocked = not self._is_blocked
        self.update()
        if self._client.supports("connection.blocked"):
            self._client.send(0, notice)

    def report_upload(self) -> None:
        """Tell a client that its message is still arriving, because its ping waits behind that (ADR-0065)."""
        wire = self._client.wire
        is_uploading = wire.has_read and (wire.has_partial_frame or self.incomplete_bytes)
        if is_uploading and not (wire.has_written or self._is_blocked) and self._client.supports("connection.blocked"):
            self._client.send(0, methods.ConnectionUnblocked())

    def check_progress(self) -> None:
        """Close the connection if it has held its memory reservation for too long without a commit."""
        if self._share is not None and self._now_s() - self._progress_s > limits.AMQP_UPLOAD_S_MAX:
            text = f"a large message or transaction was not completed within {limits.AMQP_UPLOAD_S_MAX:g} s"
            self._client.fail(AmqpError(ReplyCode.RESOURCE_ERROR, text))

    def release(self) -> None:
        """Release the memory reservation."""
        if self._share is not None:
            self._share.release()
            self._share = None

    def close(self) -> None:
        """Release all memory. Frames that arrive while the connection closes are not buffered."""
        self.waiting_bytes = self.incomplete_bytes = 0
        self.update()
