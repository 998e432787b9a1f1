"""Reads what job figures need from a message. It runs for each message, so it searches before it parses."""

import re
from contextlib import suppress
from datetime import datetime
from typing import Final

from sybline.service.jobs import MessageContent
from sybline.state_machine.commands import Enqueue, EnqueueFrame

# Celery gives each task the header `retries`, which is 0 in AMQP's form or in JSON. taskiq's label is `_retries`.
_RETRY: Final = re.compile(rb'retries(?!I\0\0\0\0|": ?0)')
_ETA: Final = b"\x03etaS"  # An AMQP header with a text. Over `sybline://`, such tasks wait in a queue with figures.


class FrameworkJobReader:
    """The `JobReader` for the frameworks of `jobs.py`."""

    def read_start(self, body: memoryview, headers: bytes) -> tuple[str, int]:
        content = MessageContent(body, headers, "")
        if _ETA in headers:
            with suppress(ValueError, OverflowError):  # A header may be anything.
                eta = datetime.fromisoformat(content.header("eta") or "")
                return content.job(), int(eta.timestamp() * 1000) if eta.tzinfo else 0
        return content.job(), 0

    def may_have_retries(self, command: Enqueue) -> bool:
        sets = command.headers.sets if isinstance(command, EnqueueFrame) else ()
        return any(map(_RETRY.search, sets)) or bool(_RETRY.search(command.bodies))

    def read_retry(self, body: memoryview, headers: bytes) -> str | None:
        content = MessageContent(body, headers, "")
        return content.job() if content.is_retry() else None
