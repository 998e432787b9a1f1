"""Limits the memory held for clients that read their responses slowly or not at all.

A member buffers only a few large responses per session, and only as many bytes as its memory budget allows (Z-7). The
next fetch waits, and its messages stay in the log.
"""

import asyncio
from typing import Any
from weakref import WeakValueDictionary

from sybline import limits
from sybline.delivery.in_flight import ByteSemaphore
from sybline.errors import DeadlinePassed
from sybline.service.call import Call


class LargeResponses:
    """Counts the large responses in flight to each session."""

    def __init__(self, sending: ByteSemaphore) -> None:
        self._sending = sending
        # Only calls keep a reference to the semaphore of their session, so the last one removes it.
        self._slots: WeakValueDictionary[bytes, asyncio.Semaphore] = WeakValueDictionary()

    async def admit(self, call: Call, size: int) -> None:
        """Wait until the session may have another large response in flight. It counts until the call ends.

        Raises:
            DeadlinePassed: the client did not read the earlier responses in time.
            Overloaded: the member had no memory for the response in time.
        """
        consumer = call.caller.consumer
        slots = self._slots.get(consumer)
        if slots is None:
            slots = asyncio.Semaphore(limits.LARGE_ANSWERS_PER_SESSION_MAX)
            self._slots[consumer] = slots
        try:
            async with asyncio.timeout(call.remaining_s()):
                await slots.acquire()
        except TimeoutError as error:
            raise DeadlinePassed("the session does not take its earlier answers") from error

        context: Any = call.context
        context.add_done_callback(lambda _: slots.release())
        reservation = await self._sending.reserve(consumer, size, within_s=call.wait_s())
        context.add_done_callback(lambda _: reservation.release())
