"""Reads what job figures need from a message. It runs for each message, so it searches before it parses."""

import re
from contextlib import suppress
from datetime import datetime
from typing import Final

from sybline.service.jobs import MessageContent, may_have_name
from sybline.state_machine.commands import Enqueue, EnqueueFrame

# Celery gives each task the header `retries`, which is 0 in AMQP's form or in JSON. taskiq's label is `_retries`.
_RETRY: Final = re.compile(rb'retries(?!I\0\0\0\0|": ?0)')
# The start of Celery's header `task`, up to the length of a short name, in AMQP's form or in protobuf.
_TASK: Final = re.compile(rb"\x04task(?:S\0\0\0|\x12)[\x01-\x7f]")
_ETA: Final = b"\x03etaS"  # An AMQP header with a text. Over `sybline://`, such tasks wait in a queue with figures.


class FrameworkJobReader:
    """The `JobReader` for the frameworks of `jobs.py`."""

    def read_start(self, body: memoryview, headers: bytes) -> tuple[str, int]:
        has_eta = _ETA in headers
        if (found := _TASK.search(headers)) is not None and not has_eta:
            return headers[(at := found.end()) : at + headers[at - 1]].decode(errors="backslashreplace"), 0
        if not may_have_name(body, headers):
            return "", 0
        content = MessageContent(body, headers, "")
        if has_eta:
            with suppress(ValueError, OverflowError):  # A header may be anything.
                eta = datetime.fromisoformat(content.header("eta") or "")
                return content.job(), int(eta.timestamp() * 1000) if eta.tzinfo else 0
        return content.job(), 0

    def may_have_retries(self, command: Enqueue) -> bool:
        for headers in command.headers.sets if isinstance(command, EnqueueFrame) else ():
            if _RETRY.search(headers):
                return True
        return _RETRY.search(command.bodies) is not None

    def read_retry(self, body: memoryview, headers: bytes) -> str | None:
        content = MessageContent(body, headers, "")
        return content.job() if content.is_retry() else None
