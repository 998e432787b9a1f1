"""Reads what delivery needs from a message. It runs for each message, so it searches before it parses."""

import re
from collections.abc import Iterable
from typing import Final

from sybline.amqp_codec.fields import with_length_prefix
from sybline.delivery.job_records import Copy, RetryRecord
from sybline.jobs.frameworks import CELERY, TASKIQ, list_fields
from sybline.jobs.unknown_jobs import WAITED_HEADER
from sybline.service.message_content import MessageContent, may_have_name
from sybline.state_machine.commands import Enqueue, EnqueueFrame


def _any_of(names: Iterable[str]) -> bytes:
    return b"(?:%b)" % "|".join(map(re.escape, sorted(set(names)))).encode()


# A counter that is not 0, in AMQP's form or in JSON. One word for all frameworks is the quickest to search for.
_RETRY: Final = re.compile(_any_of(each.lstrip("_") for each in list_fields("retries")) + rb'(?!I\0\0\0\0|": ?0)')
# A time that is not null: in AMQP's form, in protobuf or in JSON.
_ANY_ETA: Final = re.compile(_any_of(list_fields("eta")) + rb'(?:S\0|[lL]\0|\x12.[0-9]|": ?["0-9])', re.DOTALL)
_ETA_KEYS: Final = [b'"%b"' % each.encode() for each in list_fields("eta")]  # In a long body, these are found faster.
# Most jobs are Celery's, so their names take a shortcut. _TASK ends with the length of a short name.
_NAME, _ETA, _EXPIRES = (with_length_prefix(each.encode(), 1) for each in (CELERY.name, CELERY.eta, CELERY.expires))
_TASK: Final = re.compile(rb"%b(?:S\0\0\0|(?<=\x0a%b)\x12)[\x01-\x7f]" % (_NAME, _NAME))
_TABLE: Final = b"F\0"  # The start of a nested AMQP table, which may have its own `task`.
# These headers unless they are null, by the last byte but one of _TASK: in AMQP's form, and in protobuf.
_TIMES: Final = {0: (_ETA + b"S", _EXPIRES + b"S"), 0x12: (_ETA + b"\x12", _EXPIRES + b"\x12")}
_TASKIQ_NAME: Final = TASKIQ.name.encode()
_JSON_START: Final = ord("{")
_WAITED: Final = re.compile(WAITED_HEADER.encode())  # A worker that does not know a job sends it again with this.
_DIGITS_MAX: Final = 15


class FrameworkJobReader:
    """The `JobReader` for the frameworks of `jobs/frameworks.py`."""

    def read_start(self, body: memoryview, headers: bytes) -> tuple[str, int, int]:
        if (found := _TASK.search(headers)) is not None and headers.find(_TABLE, 0, found.start()) < 0:
            eta, expires = _TIMES[headers[(at := found.end()) - 2]]
            if headers.find(eta) < 0 and headers.find(expires) < 0:
                return headers[at : at + headers[at - 1]].decode(errors="backslashreplace"), 0, 0
        if not may_have_name(body, headers):
            return "", 0, 0
        content = MessageContent(body, headers, "")
        return content.job(), content.eta_ms(), content.expires_ms()

    def acks_failures(self, body: memoryview, headers: bytes) -> bool:
        return headers.find(_TASKIQ_NAME) >= 0 and MessageContent(body, headers, "").framework() is TASKIQ

    def may_have_eta(self, bodies: memoryview, headers: bytes) -> bool:
        has_key = bodies and bodies[0] == _JSON_START and any(map(bytes(bodies).__contains__, _ETA_KEYS))
        return bool(_ANY_ETA.search(headers) or (has_key and _ANY_ETA.search(bodies)))

    def may_have_retries(self, command: Enqueue) -> bool:
        for headers in command.headers.sets if isinstance(command, EnqueueFrame) else ():
            if _RETRY.search(headers) or _WAITED.search(headers):
                return True
        bodies, runs = command.bodies, command.runs
        if len(bodies) == 0 or (bodies[0] != _JSON_START and len(runs) == runs[0].count == 1):
            return False
        return bool(_RETRY.search(bodies) or _WAITED.search(bodies))

    def name_first_copy(self, body: memoryview, headers: bytes) -> str | None:
        """Return a job's name, or None if the message may be a retry."""
        may_be_retry = _RETRY.search(headers) or (body and body[0] == _JSON_START and _RETRY.search(body))
        return None if may_be_retry else self.read_start(body, headers)[0]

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
