"""Repeats a publish that has timed out with its original numbers, so that it is stored once (T-2)."""

import asyncio

from sybline.client.connection import Connection
from sybline.client.errors import BrokerError
from sybline.client.frame import Confirm, Skipped
from sybline.client.publish_stream import PublishStream, timed_out


class Resender(PublishStream):
    """A stream for the frames that were in flight at a timeout. A frame is stored only after its predecessors."""

    def __init__(self, connection: Connection, timeout: float, error: BrokerError) -> None:
        super().__init__(connection, timeout)
        self._producer, frames = timed_out[error]
        self._sent.extend(each.copy_for_resend() for each in frames)

    def keep_error(self, error: Exception) -> None:
        """Ignore the errors of the other messages, whose callers have had their own."""

    async def resend(self, body: bytes) -> Skipped | None:
        """Return the outcome of the message with this body, or raise as `publish` does."""
        confirm: Confirm = self._connection.loop().create_future()
        for frame in self._sent:
            self._begin_frame(frame)
        own = next(each for each in self._sent if body in each.bodies)
        own.waiting.append((own.bodies.index(body), confirm, own.deadline_s))
        try:
            return await confirm
        finally:
            if (task := self._task) is not None:
                task.cancel()
                await asyncio.wait([task])
