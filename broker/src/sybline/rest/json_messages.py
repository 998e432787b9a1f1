"""Converts API messages to and from protobuf's JSON mapping: 64-bit numbers are strings, bytes are base64.

protobuf's parser is lenient: it skips characters that are not base64, takes the last of two spellings of a field, and
reads `[]` as an empty message. So a request is checked here before the parser gets it.
"""

import base64
import re
from collections.abc import Mapping
from functools import cache
from types import MappingProxyType
from typing import Any, Final

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.json_format import ParseDict, ParseError
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from sybline import limits
from sybline.documents.document import VALUES_MAX, DocumentError
from sybline.documents.json_reader import parse_json
from sybline.queue_options import FIELDS, LIMITS, InvalidOption, expand_rate_limit_text
from sybline.rest.defaults import find_warnings
from sybline.rest.selections import reject_empty_selection
from sybline.service.errors import CallError, TrustedText, escape
from sybline.service.request_counts import check_entry_count, entries_max
from sybline.service.validation import invalid
from sybline.util.byte_sizes import to_bytes
from sybline.util.choices import to_choice
from sybline.util.durations import parse_duration_ms
from sybline.v1 import mq_pb2

_BATCH_VALUES_MAX: Final = 2 + 4 * limits.REST_BATCH_MESSAGES_MAX  # A message is an object with up to three fields.
_INDEX: Final = re.compile(r"\[[0-9]+\]")
_EXACT_FLOAT_MAX: Final = 1 << 53
_WORD_BOUNDARY: Final = re.compile("(?<=[a-z0-9])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])")
_BASE64_LINE_LENGTHS: Final = (64, 76)  # of openssl, and of base64(1) and MIME
_EXPECTED: Final = {
    FieldDescriptor.TYPE_STRING: "a string",
    FieldDescriptor.TYPE_BOOL: "true or false",
    FieldDescriptor.TYPE_INT32: "a whole number of 32 bits",
    FieldDescriptor.TYPE_UINT32: f"a whole number from 0 to {(1 << 32) - 1}",
    FieldDescriptor.TYPE_UINT64: f"a whole number from 0 to {(1 << 64) - 1}",
    FieldDescriptor.TYPE_FIXED64: f"a whole number from 0 to {(1 << 64) - 1}",
}
# The fields whose range is narrower than that of their type.
_ALLOWED: Final = {
    **{f"QueueOptions.{each.name}": each.allowed for each in FIELDS},
    **{f"PartialLimits.{each.name}": each.allowed for each in LIMITS},
    **{f"QueueLimits.{each.key}": each.allowed for each in LIMITS},
    "PublishMessageRequest.delay_ms": f"milliseconds from 0 to {limits.DELAY_MS_MAX}",
    "PublishMessageRequest.ttl_ms": f"milliseconds from 0 to {limits.TTL_MS_MAX}",
    "PublishMessageRequest.deliver_at_ms": "a Unix time in milliseconds",
    "PublishMessageRequest.priority": f"a whole number from 0 to {limits.PRIORITY_MAX}",
    "FetchMessagesRequest.max_messages": f"a whole number from 1 to {limits.FETCHED_MESSAGES_MAX}",
}


def parse_json_body(body: bytes, *, is_batch: bool = False) -> dict[str, Any]:
    """Parse a request body as a JSON object. An empty body is an empty object.

    Args:
        body: The request body.
        is_batch: Whether it is a batch of messages, which may have more values than other requests.

    Raises:
        CallError: The body is not a JSON object, or is ambiguous.
    """
    if not body or body.isspace():
        return {}
    try:
        parsed = parse_json(body, values_max=_BATCH_VALUES_MAX if is_batch else VALUES_MAX)
    except DocumentError as error:
        raise invalid("request", "the body must be JSON: {}", TrustedText(error)) from error
    if not isinstance(parsed, dict):
        raise invalid("request", "the body must be a JSON object")
    if is_batch and isinstance(messages := parsed.get("messages"), list):
        check_entry_count("messages", len(messages), limits.REST_BATCH_MESSAGES_MAX)
    return parsed


def read_message[M: Message](
    body: bytes, message: M, in_path: Mapping[str, str] = MappingProxyType({}), warnings: list[str] | None = None
) -> M:
    """Parse a JSON request body into the protobuf `message`, and return it.

    Args:
        body: The request body, a JSON object or nothing.
        message: The empty message.
        in_path: The fields that the path of the request gives.
        warnings: A list that collects warnings about values that have no effect.

    Raises:
        CallError: A field is unknown or given twice, or its value does not fit.
    """
    given = parse_json_body(body, is_batch=isinstance(message, mq_pb2.BatchMessages))
    reject_empty_selection(message.DESCRIPTOR.full_name, given)
    checked = _check_message(message.DESCRIPTOR, given, "", [] if warnings is None else warnings)
    if warnings is not None:
        warnings += find_warnings(message.DESCRIPTOR.full_name, given)
    return ParseDict(add_path_fields(checked, in_path), message)


# --- names of fields ---
def normalise_field_names(given: Mapping[str, Any], names: tuple[str, ...], prefix: str = "") -> dict[str, Any]:
    """Return an object with its camelCase or snake_case keys normalised to the matching entries of `names`.

    `prefix` is the position of the object in the request, for errors.

    Raises:
        CallError: A key is unknown, or two keys spell the same name.
    """
    spellings, named = _field_names_by_spelling(names), {}
    for key, value in given.items():
        name = spellings.get(key)
        if name is None:
            accepted = TrustedText(", ".join(names) or "none")
            raise invalid(escape(prefix + key), "there is no field {}; the fields are: {}", prefix + key, accepted)
        if name in named:
            first = next(each for each in given if spellings[each] == name)
            raise invalid(prefix + name, "{} and {} are the same field; give it once", prefix + first, prefix + key)
        named[name] = value
    return named


def add_path_fields(given: Mapping[str, Any], in_path: Mapping[str, str]) -> dict[str, Any]:
    """Merge the URL's path parameters into the fields of the request body.

    Raises:
        CallError: The body and the path give different values for a field.
    """
    for name, value in in_path.items():
        if given.get(name) not in (None, "", value):
            raise invalid(
                name,
                "{} is {} in the URL path, but has a different value in the body; they must match",
                TrustedText(name),
                value,
            )
    return {**given, **in_path}


@cache
def _field_names_by_spelling(names: tuple[str, ...]) -> dict[str, str]:
    spellings: dict[str, str] = {}
    for name in names:
        first, *others = name.split("_")
        camel_case = first + "".join(word[:1].upper() + word[1:] for word in others)
        spellings |= dict.fromkeys((name, camel_case, _WORD_BOUNDARY.sub("_", name).lower()), name)
    return spellings


# --- values ---
def _check_message(descriptor: Any, given: Any, place: str, warnings: list[str]) -> dict[str, Any]:
    """Validate a JSON object against a protobuf descriptor, and return it normalised for `ParseDict`."""
    if not isinstance(given, dict):
        raise _invalid_value(place, "a JSON object")
    prefix, fields = f"{place}." if place else "", descriptor.fields_by_name
    named = normalise_field_names(given, tuple(fields), prefix)
    if "rate_limit" in named or "group_rate_limit" in named:
        try:
            named = expand_rate_limit_text(named)
        except InvalidOption as error:
            raise invalid(prefix + error.option, "{}", TrustedText(error)) from error
    checked = {
        name: _check_field(fields[name], value, prefix + name, warnings)
        for name, value in named.items()
        if value is not None
    }
    for oneof in descriptor.oneofs if len(checked) > 1 else ():
        if len(chosen := [each.name for each in oneof.fields if each.name in checked]) > 1:
            raise _invalid_value(place or "the body", f"an object with only one of {', '.join(chosen)}")
    return checked


def _check_field(field: Any, value: Any, place: str, warnings: list[str]) -> Any:
    if field.is_repeated and isinstance(value, list | dict) and len(value) > limits.LIST_ENTRIES_MAX:
        check_entry_count(path := _INDEX.sub("", place), len(value), entries_max(path))
    if field.message_type is not None and field.message_type.GetOptions().map_entry:
        if not isinstance(value, dict):
            raise _invalid_value(place, "a JSON object")
        entry = field.message_type.fields_by_name["value"]
        return {key: _check_value(entry, each, f"{place}.{escape(key)}", warnings) for key, each in value.items()}
    if field.is_repeated:
        if not isinstance(value, list):
            raise _invalid_value(place, "a list")
        return [_check_value(field, each, f"{place}[{index}]", warnings) for index, each in enumerate(value)]
    return _check_value(field, value, place, warnings)


def _check_value(field: Any, value: Any, place: str, warnings: list[str]) -> Any:
    if field.message_type is not None:
        return _check_message(field.message_type, value, place, warnings)
    if field.type == FieldDescriptor.TYPE_BYTES:
        return _check_base64(value, place)
    if isinstance(value, str):
        value = _parse_shorthand(field, value, warnings)
    if not _matches_field_type(field, value):
        raise _invalid_value(place, _describe_allowed(field))
    return value


def _is_duration(field: Any) -> bool:
    return bool(field.name.endswith("_ms") and not field.name.endswith("_at_ms"))


def _parse_shorthand(field: Any, text: str, warnings: list[str]) -> object:
    """Convert a text such as `30s` or `topic` to its protobuf value. Return other texts unchanged."""
    if field.enum_type is not None:
        names, prefix = field.enum_type.values_by_name, field.enum_type.name
        return next((each for each in (to_choice(text, names), to_choice(prefix + text, names)) if each in names), text)
    if not _is_duration(field):
        return to_bytes(text) if field.name.endswith("bytes") else text
    milliseconds = parse_duration_ms(text, is_age=field.name == "retention_ms", warn=warnings.append)
    return text if milliseconds is None else milliseconds


def _describe_allowed(field: Any) -> str:
    if field.enum_type is not None:
        return f"one of {', '.join(field.enum_type.values_by_name)}"
    allowed = _ALLOWED.get(f"{field.containing_type.name}.{field.name}") or _EXPECTED[field.type]
    return f'{allowed}, or a duration such as "30s"' if _is_duration(field) else allowed


def _matches_field_type(field: Any, value: Any) -> bool:
    if field.type == FieldDescriptor.TYPE_STRING:
        return isinstance(value, str)
    if isinstance(value, bool):  # protobuf would take it for an enum's number or a float, with a warning.
        return bool(field.type == FieldDescriptor.TYPE_BOOL)
    if value is None or (isinstance(value, float) and abs(value) >= _EXACT_FLOAT_MAX):  # It has lost precision.
        return False
    try:
        ParseDict({field.name: [value] if field.is_repeated else value}, GetMessageClass(field.containing_type)())
    except ParseError, OverflowError:
        return False
    return True


def _check_base64(value: Any, place: str) -> str:
    """Validate base64 (standard or URL-safe, padded or not), and return it URL-safe and without line breaks.

    protobuf decodes it as URL-safe. There, Python warns of `+` and `/`, and a later version will drop them.
    """
    if isinstance(value, str) and value.isascii():
        text = _strip_line_breaks(value)
        alphabet = b"-_" if "-" in text or "_" in text else None
        standard = text.replace("-", "+").replace("_", "/")  # With `alphabet`, Python would warn of a mixed value.
        try:
            encoded = base64.b64encode(base64.b64decode(standard + "=="), alphabet).decode()
        except ValueError:
            pass
        else:
            if text in (encoded, encoded.rstrip("=")):
                return text.replace("+", "-").replace("/", "_")
    raise _invalid_value(
        place, "base64; to publish plain text, use /broker/submit" if place.endswith("data") else "base64"
    )


def _strip_line_breaks(text: str) -> str:
    """Unwrap base64 that is wrapped at 64 or 76 columns. Text with irregular line breaks is returned unchanged."""
    if text.count("\n") > 1 + len(text) // min(_BASE64_LINE_LENGTHS):  # Each line would become an object.
        return text
    *full, last = re.split("\r?\n", text.removesuffix("\n").removesuffix("\r"))
    is_wrapped = any(all(len(line) == length for line in full) for length in _BASE64_LINE_LENGTHS)
    return "".join((*full, last)) if is_wrapped else text


def _invalid_value(place: str, expected: str) -> CallError:
    """Return the error for an invalid value. The value is not quoted, because it may be a password."""
    return invalid(place, "{} must be {}", TrustedText(place), TrustedText(expected))
