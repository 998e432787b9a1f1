"""Reads a message as a job: its name, its id and its last error, from where its framework keeps them."""

import base64
import json
import re
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import msgspec

from sybline import limits
from sybline.amqp_codec.fields import with_length_prefix
from sybline.amqp_codec.properties import has_property
from sybline.service.header_sets import PROPERTY_HEADERS, HeaderLookup
from sybline.state_machine.metadata.header_values import is_amqp_header_set
from sybline.util.error_texts import Frame, add_frames
from sybline.util.text import cut_to_bytes

_BODY: Final = "body:"  # Marks a field of a JSON body. Other places are headers.
_PARSED_BYTES_MAX: Final = 1 * limits.MIB  # Parsing a larger body would stall the member.
_TRACEBACK: Final = "Traceback (most recent call last):"
_GROUP_TRACEBACK: Final = f"+ Exception Group {_TRACEBACK}"
_GROUP_MEMBER: Final = re.compile(r"^ +\+[-+]+ (?:\d+|\.\.\.) -+$", re.MULTILINE)  # The line above each.
_GROUP_LINE: Final = re.compile(r"^ +\| (.*)", re.MULTILINE)
_FRAME: Final = re.compile(r'^  File "([^"\n]+)", line (\d{1,9}), in (.+)$', re.MULTILINE)
_RETRIES_DIGITS_MAX: Final = 9
_GROUP_SUMMARY: Final = re.compile(r"\(\d+ sub-exceptions?\)$", re.MULTILINE)


class Framework(NamedTuple):
    """Where a framework keeps the name, the id and the error of a job, and how often it has retried the job."""

    name: str
    id: str
    error: str
    retries: str = ""


# The first framework whose name a message has applies, and otherwise the last. Spring's recoverer sets the header for
# the error, and programs on other frameworks can do the same.
FRAMEWORKS: Final = {
    "Celery": Framework("task", "id", "x-exception-message", "retries"),
    "taskiq": Framework("task_name", "task_id", "x-exception-message", "_retries"),
    "dramatiq": Framework("body:actor_name", "body:message_id", "body:traceback", "body:retries"),
    "Spring": Framework("__TypeId__", "message-id", "x-exception-message"),
    "AMQP": Framework("type", "message-id", "x-exception-message"),
}
_NAMING_HEADERS: Final = re.compile(
    b"|".join(re.escape(with_length_prefix(each.name.encode(), 1)) for each in FRAMEWORKS.values())
)


class _Options(msgspec.Struct):
    traceback: Any = None
    retries: Any = None


class _JsonBody(msgspec.Struct):
    """The fields of dramatiq's messages, and of the envelope in which Celery's transport sybline:// sends a task."""

    actor_name: Any = None
    message_id: Any = None
    options: _Options | None = None
    body: Any = None
    headers: dict[str, Any] | None = None
    properties: dict[str, Any] | None = None


_NOT_JSON: Final = _JsonBody()
_decoder: Final = msgspec.json.Decoder(_JsonBody)


class MessageContent:
    """The body and the headers of one message. Each is parsed only if a question needs it."""

    __slots__ = ("_framework", "_json", "body", "group", "headers", "stored_headers")

    def __init__(self, body: bytes | memoryview, stored_headers: bytes, group: str) -> None:
        self.body = body
        self.stored_headers = stored_headers
        self.headers = HeaderLookup(stored_headers)
        self.group = group
        self._json: _JsonBody | None = None
        self._framework: tuple[Framework, str] | None = None

    def header(self, name: str) -> str | None:
        """Return a header or an AMQP property as text, or None if the message has none of this name."""
        value = self.headers.get(name)
        if value is None and "_" in name and (dashed := name.replace("_", "-")) in PROPERTY_HEADERS:
            value = self.headers.get(dashed)
        if value is None:
            return self._from_envelope(name)
        return value if isinstance(value, str) else value.decode(errors="backslashreplace")

    def _from_envelope(self, name: str) -> str | None:
        envelope = self._parse_body()
        if envelope.headers is None or envelope.properties is None:
            return None
        if name in envelope.headers:
            value = envelope.headers[name]
        elif name.replace("_", "-") not in PROPERTY_HEADERS or not (
            value := envelope.properties.get(name.replace("-", "_"))
        ):
            return None
        if isinstance(value, dict | list):  # It may be nested too deeply to encode.
            return None
        return value if isinstance(value, str) else json.dumps(value)

    def _parse_body(self) -> _JsonBody:
        if self._json is None:
            is_object = self.body[:1] == b"{" and len(self.body) <= _PARSED_BYTES_MAX
            try:
                self._json = _decode_json(self.body) if is_object else _NOT_JSON
            except (msgspec.DecodeError, ValueError, RecursionError):  # A body may be anything.
                self._json = _NOT_JSON
        return self._json

    def has_decoded_text(self, text: str) -> bool:
        """Return whether the body has a text behind JSON's escapes, or in the base64 of Celery's envelope."""
        return any(text in each for each in self.decoded_texts())

    def decoded_texts(self) -> Iterator[str]:
        """Yield the body without JSON's escapes, and the task in Celery's envelope. Each may be empty."""
        body = bytes(self.body)
        yield _undo_escapes(body)
        if b'"base64"' in body:
            task = self._unwrap_task()
            yield task.decode(errors="surrogateescape")
            yield _undo_escapes(task)

    def _unwrap_task(self) -> bytes:
        envelope = self._parse_body()
        if not isinstance(envelope.body, str) or (envelope.properties or {}).get("body_encoding") != "base64":
            return b""
        try:
            return base64.b64decode(envelope.body)
        except ValueError:  # It only looks like an envelope.
            return b""

    def _read(self, place: str) -> str:
        if not place.startswith(_BODY):
            text = self.header(place) or ""
            return "" if text == "null" else text  # Spring sets null for an exception without a message.
        body, field = self._parse_body(), place.removeprefix(_BODY)
        value = getattr(body.options if field in _Options.__struct_fields__ else body, field, None)
        return str(value) if type(value) is (int if field == "retries" else str) else ""

    def _find_framework(self) -> tuple[Framework, str]:
        """Return the message's framework, and the name of the job."""
        if self._framework is None:
            for framework in FRAMEWORKS.values():
                self._framework = framework, self._read(framework.name)
                if self._framework[1]:
                    break
        assert self._framework is not None
        return self._framework

    def job(self) -> str:
        """Return the name of the job, or "" if it has none."""
        return cut_to_bytes(self._find_framework()[1], limits.COUNTED_VALUE_BYTES_MAX)

    def job_id(self) -> str:
        """Return the id of the job, or "" if it has none."""
        return cut_to_bytes(self._read(self._find_framework()[0].id), limits.COUNTED_VALUE_BYTES_MAX)

    def retries(self) -> int:
        """Return how often its framework has published the job again."""
        place = self.framework().retries
        text = place and self._read(place)
        return int(text) if text.isdecimal() and len(text) <= _RETRIES_DIGITS_MAX else 0

    def framework(self) -> Framework:
        """Return the entry of FRAMEWORKS that applies."""
        return self._find_framework()[0]

    def error(self) -> str:
        """Return the error that the framework has recorded in the message, with its frames, or "" if there is none."""
        text = self._read(header := FRAMEWORKS["AMQP"].error)
        if not text and (place := self.framework().error) != header:
            text = self._read(place)
        if _TRACEBACK not in text:
            return cut_to_bytes(text, limits.NACK_ERROR_BYTES_MAX)
        tracebacks = _list_tracebacks(text)
        frames = _FRAME.findall(tracebacks[0].rpartition(_TRACEBACK)[2])
        exceptions = "\n".join(dict.fromkeys(map(_last_exception, tracebacks)))
        return add_frames(exceptions, (Frame(path, int(line), function) for path, line, function in frames))


def may_have_name(body: memoryview, stored_headers: bytes) -> bool:
    """Return False if a quick search shows that a message has no job name."""
    if _NAMING_HEADERS.search(stored_headers) or (body and body[0] == ord("{")):
        return True
    return is_amqp_header_set(stored_headers) and has_property(stored_headers[1:3], "type")


def _decode_json(body: bytes | memoryview) -> _JsonBody:
    try:
        return _decoder.decode(body)
    except msgspec.ValidationError:
        raise
    except msgspec.DecodeError:  # Python's encoder also writes NaN, Infinity and lone surrogates.
        fields = json.loads(bytes(body), parse_constant=str)
        # Encoding a job's arguments again would take several times as long as parsing them.
        text = json.dumps({name: fields.get(name) for name in _JsonBody.__struct_fields__}, ensure_ascii=False)
        return _decoder.decode(text.encode(errors="replace"))


def _undo_escapes(body: bytes) -> str:
    """Return a JSON document without escapes, or "" if it has none. Reading it as one string is faster than parsing."""
    if b"\\" not in body or not body.lstrip().startswith((b"{", b"[", b'"')):
        return ""
    quoted = body.replace(rb"\\", rb"\u005c").replace(rb"\"", b'"').replace(b'"', rb"\"")
    try:
        return str(json.loads(b'"%s"' % quoted, strict=False))
    except ValueError:  # It is not JSON.
        return ""


def _list_tracebacks(text: str) -> list[str]:
    """Return a traceback, or those of the members of its exception group."""
    _, is_group, group = text.rpartition(_GROUP_TRACEBACK)
    if not is_group or f"\n{_TRACEBACK}" in group:
        return [text]
    parts = ["\n".join(_GROUP_LINE.findall(each)) for each in _GROUP_MEMBER.split(group)]
    return [each for each in parts if not _GROUP_SUMMARY.search(_last_exception(each))] or parts[:1]


def _last_exception(traceback: str) -> str:
    """Return what follows the indented frames of Python's last traceback: the exception's type and message."""
    lines = traceback.rpartition(_TRACEBACK)[2].splitlines()
    first = next((at for at, line in enumerate(lines) if line[:1].strip()), 0)
    return "\n".join(lines[first:]).strip()
