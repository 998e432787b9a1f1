"""An event loop whose timeouts work while a test has frozen or moved the clock."""

import asyncio
import time


class RealTimeLoop(asyncio.SelectorEventLoop):
    """freezegun replaces `time.monotonic`. Neither it nor time-machine replaces this way to read that clock."""

    def time(self) -> float:
        return time.clock_gettime(time.CLOCK_MONOTONIC)
