"""Limits the memory for clients that read their answers slowly, or not at all.

A member keeps a few large answers for each session. The next fetch waits, and its messages stay in the log meanwhile.
"""

import asyncio
from typing import Any
from weakref import WeakValueDictionary

from sybline import limits
from sybline.api.call import Call
from sybline.errors import DeadlinePassed


class Readers:
    """Counts the large answers on their way to each session."""

    def __init__(self) -> None:
        # Only calls keep a reference to the semaphore of their session, so the last one removes it.
        self._places: WeakValueDictionary[bytes, asyncio.Semaphore] = WeakValueDictionary()

    async def wait_for_place(self, call: Call) -> None:
        """Return when the session may get one more large answer. It counts until the call has ended.

        Raises:
            DeadlinePassed: the client did not read the earlier answers in time.
        """
        consumer = call.caller.consumer
        places = self._places.get(consumer)
        if places is None:
            places = asyncio.Semaphore(limits.LARGE_ANSWERS_PER_SESSION_MAX)
            self._places[consumer] = places
        try:
            async with asyncio.timeout(call.remaining_s()):
                await places.acquire()
        except TimeoutError as error:
            raise DeadlinePassed("the session does not take its earlier answers") from error

        context: Any = call.context
        context.add_done_callback(lambda _: places.release())
