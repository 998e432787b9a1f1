"""Reads the headers and texts of a stored message, in whichever form its protocol has left them."""

import base64
import json
import re
from collections.abc import Iterator
from functools import lru_cache
from typing import Final

from sybline import limits
from sybline.amqp_codec.fields import with_length_prefix
from sybline.amqp_codec.properties import has_property
from sybline.jobs.content import JobContent
from sybline.jobs.frameworks import FRAMEWORKS
from sybline.service.header_sets import PROPERTY_HEADERS, HeaderLookup
from sybline.state_machine.metadata.header_values import is_amqp_header_set

_NAMING_HEADERS: Final = re.compile(
    b"|".join(re.escape(with_length_prefix(each.name.encode(), 1)) for each in FRAMEWORKS)
)
# A text that no conversion to text can produce: it has no escape, quote or bracket, and is no JSON number or constant.
_VERBATIM: Final = re.compile(r"(?!([\d.eE+-]+|true|false|null|NaN|-?Infinity)$)[\w.:@/-]+")


class MessageContent(JobContent):
    """The body and the headers of one message. Each is parsed only if a question needs it."""

    __slots__ = ("group", "headers", "stored_headers")

    def __init__(self, body: bytes | memoryview, stored_headers: bytes, group: str) -> None:
        super().__init__(body)
        self.stored_headers = stored_headers
        self.headers = HeaderLookup(stored_headers)
        self.group = group

    def header(self, name: str) -> str | None:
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

    def may_have_value(self, text: str) -> bool:
        """Return False if a quick search shows that no header or field of a job has this value."""
        if len(text) > limits.COUNTED_VALUE_BYTES_MAX or (encoded := _encode_if_verbatim(text)) in self.stored_headers:
            return True
        return self.body[:1] == b"{" and (encoded in (body := bytes(self.body)) or b"\\" in body)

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


@lru_cache(maxsize=64)
def _encode_if_verbatim(text: str) -> bytes:
    return text.encode() if _VERBATIM.fullmatch(text) else b""


def may_have_name(body: memoryview, stored_headers: bytes) -> bool:
    """Return False if a quick search shows that a message has no job name."""
    if _NAMING_HEADERS.search(stored_headers) or (body and body[0] == ord("{")):
        return True
    return is_amqp_header_set(stored_headers) and has_property(stored_headers[1:3], "type")


def _undo_escapes(body: bytes) -> str:
    """Return a JSON document without escapes, or "" if it has none. Reading it as one string is faster than parsing."""
    if b"\\" not in body or not body.lstrip().startswith((b"{", b"[", b'"')):
        return ""
    quoted = body.replace(rb"\\", rb"\u005c").replace(rb"\"", b'"').replace(b'"', rb"\"")
    try:
        return str(json.loads(b'"%s"' % quoted, strict=False))
    except ValueError:  # It is not JSON.
        return ""
