"""Reads what job figures need from a message. It runs for each message, so it searches before it parses."""

import re
from contextlib import suppress
from datetime import datetime
from typing import Final

from sybline.delivery.job_records import Copy, RetryRecord
from sybline.jobs.unknown_jobs import WAITED_HEADER
from sybline.service.jobs import MessageContent, may_have_name
from sybline.state_machine.commands import Enqueue, EnqueueFrame

# Celery gives each task the header `retries`, which is 0 in AMQP's form or in JSON. taskiq's label is `_retries`.
_RETRY: Final = re.compile(rb'retries(?!I\0\0\0\0|": ?0)')
# The start of Celery's header `task`, up to the length of a short name, in AMQP's form or in protobuf.
_TASK: Final = re.compile(rb"\x04task(?:S\0\0\0|(?<=\x0a\x04task)\x12)[\x01-\x7f]")
_TABLE: Final = b"F\0"  # The start of a nested AMQP table, which may have its own `task`.
_ETA, _EXPIRES = b"\x03etaS", b"\x07expiresS"  # These AMQP headers of Celery, unless they are null.
_JSON_START: Final = ord("{")
_WAITED: Final = re.compile(WAITED_HEADER.encode())  # A worker that does not know a job sends it again with this.
_DIGITS_MAX: Final = 15


class FrameworkJobReader:
    """The `JobReader` for the frameworks of `jobs.py`."""

    def read_start(self, body: memoryview, headers: bytes) -> tuple[str, int, int]:
        if (
            (found := _TASK.search(headers)) is not None
            and headers.find(_TABLE, 0, found.start()) < 0
            and headers.find(_ETA) < 0
            and headers.find(_EXPIRES) < 0
        ):
            return headers[(at := found.end()) : at + headers[at - 1]].decode(errors="backslashreplace"), 0, 0
        if not may_have_name(body, headers):
            return "", 0, 0
        content = MessageContent(body, headers, "")
        return content.job(), to_unix_ms(content.header("eta")), to_unix_ms(content.header("expires"))

    def may_have_retries(self, command: Enqueue) -> bool:
        for headers in command.headers.sets if isinstance(command, EnqueueFrame) else ():
            if _RETRY.search(headers) or _WAITED.search(headers):
                return True
        bodies, runs = command.bodies, command.runs
        if len(bodies) == 0 or (bodies[0] != _JSON_START and len(runs) == runs[0].count == 1):
            return False
        return bool(_RETRY.search(bodies) or _WAITED.search(bodies))

    def read_identity(self, body: memoryview, headers: bytes) -> tuple[str, Copy]:
        content = MessageContent(body, headers, "")
        return content.job_id(), _read_copy(content)

    def read_retry(self, body: memoryview, headers: bytes, at_ms: int) -> tuple[str, RetryRecord] | None:
        content = MessageContent(body, headers, "")
        if not any(copy := _read_copy(content)):
            return None
        return content.job(), RetryRecord(content.job_id(), copy, at_ms, content.error())


def _read_copy(content: MessageContent) -> Copy:
    waited = content.header(WAITED_HEADER) or ""
    return content.retries(), int(waited) if waited.isdecimal() and len(waited) <= _DIGITS_MAX else 0


def to_unix_ms(text: str | None) -> int:
    """Return the time of a header such as `expires`, or 0 if it has none."""
    if text and text != "null":
        with suppress(ValueError, OverflowError):  # A header may be anything.
            time = datetime.fromisoformat(text)
            return int(time.timestamp() * 1000) if time.tzinfo else 0
    return 0
