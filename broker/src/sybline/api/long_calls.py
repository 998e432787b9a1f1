"""Calls that stay open although nothing happens: streams, and fetches that wait for a message.

Owns how many there may be, what wakes them, and how they end when this member stops: clients go on elsewhere without an
error.
"""

import asyncio
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from sybline import limits
from sybline.api.consumers import ConsumerDirectory
from sybline.api.early_leases import EarlyLeases
from sybline.api.error_texts import refuse
from sybline.api.late_answers import LateAnswers
from sybline.api.parts import ApiParts
from sybline.api.ready_queues import ReadyQueues

_SOON_S: Final = 1.0


class LongCalls:
    """The long calls of this member."""

    def __init__(self, parts: ApiParts) -> None:
        self.ready = ReadyQueues(parts.machine, parts.clock)
        self.consumers = ConsumerDirectory(parts)
        self._consume_streams = 0
        parts.log.on_applied(self.ready.look, is_awaited=self._awaits_messages)
        self.early = EarlyLeases(parts.machine)
        parts.log.accompany(self.early)
        self.answers = LateAnswers(parts.log)
        parts.log.accompany(self.answers)
        self._endings: set[asyncio.Event] = set()  # of all that are open
        self._open = Counter[str]()  # by user
        self.has_ended = False  # this member stops

    @contextmanager
    def opened(self, user: str) -> Iterator[asyncio.Event]:
        """Count a call while the block lasts. The event is set when the call has to end.

        Raises:
            CallError: too many are open, here or of this user.
        """
        if self._open[user] >= limits.LONG_CALLS_PER_USER_MAX or len(self._endings) >= limits.LONG_CALLS_MAX:
            text = "limit reached: {} open streams and waiting calls on this member, {} of them of user {}"
            values = (len(self._endings), self._open[user], user)
            raise refuse("RESOURCE_EXHAUSTED", text, *values, reason="LIMIT", retry_after_s=_SOON_S)
        ending = asyncio.Event()
        self._endings.add(ending)
        self._open[user] += 1
        try:
            yield ending
        finally:
            self._endings.discard(ending)
            self._open[user] -= 1
            if not self._open[user]:
                del self._open[user]

    @contextmanager
    def consuming(self) -> Iterator[None]:
        """Count a stream that consumes while the block lasts."""
        self._consume_streams += 1
        try:
            yield
        finally:
            self._consume_streams -= 1

    def _awaits_messages(self) -> bool:
        """Return whether this member must hear of new messages at once. A stream without credit may get some soon."""
        return self._consume_streams > 0 or self.ready.are_awaited()

    def end(self) -> None:
        """End all calls. Those that begin later have to look at `has_ended`."""
        self.has_ended = True
        for ending in self._endings:
            ending.set()
