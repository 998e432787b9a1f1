"""Reads a message as a job, from the places that `frameworks.py` names."""

import json
from abc import ABC, abstractmethod
from typing import Any, Final

import msgspec

from sybline import limits
from sybline.jobs.frameworks import BODY, ERROR_HEADER, FRAMEWORKS, OPTIONS, Framework, field_of, list_fields
from sybline.jobs.retries import read_counter
from sybline.jobs.times import parse_time_ms
from sybline.jobs.tracebacks import read_error
from sybline.util.text import cut_to_bytes

_PARSED_BYTES_MAX: Final = 1 * limits.MIB  # Parsing a larger body would stall the member.


def _define_object(mark: str, **others: Any) -> Any:
    """Return a type with only the fields that are read, so that the decoder skips a job's arguments."""
    names = [name for part in ("name", "id", "error", "retries", "eta", "expires") for name in list_fields(part, mark)]
    return msgspec.defstruct("JsonObject", [(*each, None) for each in (dict.fromkeys(names, Any) | others).items()])


# The last three fields are those of the envelope in which Celery's former transport sybline:// has stored tasks.
_JsonBody: Final = _define_object(
    BODY, options=_define_object(OPTIONS) | None, body=Any, headers=dict | None, properties=dict | None
)
_NOT_JSON: Final = _JsonBody()
_decoder: Final = msgspec.json.Decoder(_JsonBody)


class JobContent(ABC):
    """The job in one message. Its body is parsed only if a question needs it."""

    __slots__ = ("_framework", "_json", "body")

    def __init__(self, body: bytes | memoryview) -> None:
        self.body = body
        self._json: Any = None
        self._framework: tuple[Framework, str] | None = None

    @abstractmethod
    def header(self, name: str) -> str | None:
        """Return a header or an AMQP property as text, or None if the message has none of this name."""

    def _parse_body(self) -> Any:
        if self._json is None:
            is_object = self.body[:1] == b"{" and len(self.body) <= _PARSED_BYTES_MAX
            try:
                self._json = _decode_json(self.body) if is_object else _NOT_JSON
            except msgspec.DecodeError, ValueError, RecursionError:  # A body may be anything.
                self._json = _NOT_JSON
        return self._json

    def _read(self, place: str, kinds: tuple[type, ...] = (str,)) -> str:
        """Return the text at a place, or "". A field of the body must be of one of these kinds."""
        if not place.startswith((BODY, OPTIONS)):
            text = (place and self.header(place)) or ""
            return "" if text == "null" else text  # Spring sets null for an exception without a message.
        body = self._parse_body()
        value = getattr(body if place.startswith(BODY) else body.options, field_of(place), None)
        return str(value) if type(value) in kinds else ""

    def _read_time_ms(self, place: str) -> int:
        return parse_time_ms(self._read(place, (str, int, float)), is_in_body=place.startswith((BODY, OPTIONS)))

    def _find_framework(self) -> tuple[Framework, str]:
        """Return the message's framework, and the name of the job."""
        if self._framework is None:
            for framework in FRAMEWORKS:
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
        return read_counter(self._read(self.framework().retries, (int,)))

    def eta_ms(self) -> int:
        """Return the Unix time before which a worker merely holds the job, or 0."""
        return self._read_time_ms(self.framework().eta)

    def expires_ms(self) -> int:
        """Return the Unix time after which a worker does not run the job, or 0."""
        return self._read_time_ms(self.framework().expires)

    def framework(self) -> Framework:
        """Return the entry of FRAMEWORKS that applies."""
        return self._find_framework()[0]

    def error(self, nacked: str = "") -> str:
        """Return the error with its frames: that of the last nack, or else what the framework has recorded, or ""."""
        if nacked:
            return nacked
        text = self._read(ERROR_HEADER)
        if not text and (place := self.framework().error) != ERROR_HEADER:
            text = self._read(place)
        return read_error(text)


def _decode_json(body: bytes | memoryview) -> Any:
    try:
        return _decoder.decode(body)
    except msgspec.ValidationError:
        raise
    except msgspec.DecodeError:  # Python's encoder also writes NaN, Infinity and lone surrogates.
        fields = json.loads(bytes(body), parse_constant=str)
        # Encoding a job's arguments again would take several times as long as parsing them.
        text = json.dumps({name: fields.get(name) for name in _JsonBody.__struct_fields__}, ensure_ascii=False)
        return _decoder.decode(text.encode(errors="replace"))
