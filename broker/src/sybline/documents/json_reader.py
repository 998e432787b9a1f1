"""Reads JSON as RFC 8259 defines it, and rejects what parsers disagree on: duplicate keys, NaN, lone surrogates.

The standard library's C parser does the work. The limits are checked before it allocates anything, and positions are
computed only for errors.
"""

import json
import math
import re
from codecs import BOM_UTF8
from collections.abc import Callable, Iterator
from functools import partial
from itertools import accumulate
from typing import Any, Final

from sybline.documents.document import (
    DEPTH_MAX,
    VALUES_MAX,
    Document,
    DocumentError,
    KeyPath,
    decode_text,
    describe_space,
    quote_key,
)

_NUMBER_CHARACTERS_MAX: Final = 400  # the largest float has 309 digits
_SLICE_BYTES: Final = 64 * 1024  # Splitting a text at its quotes takes up to 20 times its size.
_NOT_BRACKETS: Final = bytes(set(range(256)) - set(b"[]{}"))
_DEPTH_STEPS: Final = dict.fromkeys(b"[{", 1) | dict.fromkeys(b"]}", -1)
_SURROGATE_START: Final = re.compile(rb"u[dD]")  # a quick check that most texts fail
_LONE_SURROGATE: Final = re.compile(rb"\\u[dD](?:[89abAB]..(?!\\u[dD][c-fC-F])|[c-fC-F](?<!\\u[dD][89abAB]..\\u[dD].))")
# A string, with its colon if it is a key; a bracket; or a number or literal.
_TOKEN: Final = re.compile(rb'("(?:[^"\\]++|\\.)*+")(\s*+:)?|[\[\]{}]|[^\s"\[\]{}:,]++', re.DOTALL)


class _DuplicateKeyError(Exception):
    """Raised by a parser hook for a duplicate key. Hooks get no position, so the caller locates the key."""


class _NumberError(Exception):
    """Raised by a parser hook for NaN, Infinity or an oversized number. Its argument is the number's text."""


class _Float(float):
    """A float that keeps its source text as `str`, so that a text setting of 1.10 does not become 1.1."""

    __slots__ = ("text",)
    text: str

    def __str__(self) -> str:
        return self.text


def parse_json(
    raw: bytes,
    *,
    values_max: int = VALUES_MAX,
    build_object: Callable[[list[tuple[str, Any]]], Any] | None = None,
) -> Any:
    """Return the value of a JSON text.

    Args:
        raw: UTF-8, with or without a byte order mark. The caller limits its size while reading it.
        values_max: The maximum number of values, at any depth. It bounds the memory of the result.
        build_object: Builds each object from its pairs, for a format that gives duplicate keys a meaning.

    Raises:
        DocumentError: the text is empty, invalid, ambiguous, or exceeds a limit.
    """
    raw = raw.removeprefix(BOM_UTF8)
    check_json_limits(raw, values_max)
    text = decode_text(raw)
    try:
        value = (_DECODER if build_object is None else _build_decoder(build_object)).decode(text)
    except json.JSONDecodeError as error:
        raise _explain_syntax(error) from None  # its `doc` is the whole text
    except _DuplicateKeyError:
        raise _duplicate_key_error(raw) from None
    except _NumberError as error:
        number = error.args[0].encode()
        offset = next(token.start() for token in _TOKEN.finditer(raw) if token[0].startswith(number))
        is_constant = number.endswith((b"NaN", b"Infinity"))
        reason = "NaN and Infinity are not JSON values" if is_constant else "a number is too large"
        raise _error_at(raw, offset, reason) from None
    if _SURROGATE_START.search(raw) and (lone := _LONE_SURROGATE.search(raw.replace(b"\\\\", b"  "))):
        raise _error_at(raw, lone.start(), r"the surrogate escapes \ud800 to \udfff must come in pairs")
    return value


def read_json(raw: bytes, *, values_max: int = VALUES_MAX) -> Document:
    """Like `parse_json`, but return a Document, which can look up an entry's line for error messages."""
    return Document(parse_json(raw, values_max=values_max), partial(_find_line, raw.removeprefix(BOM_UTF8)))


# --- limits ---
def check_json_limits(raw: bytes | bytearray, values_max: int, entries_max: int | None = None) -> None:
    """Count the values and levels of a text without parsing it. `entries_max` is for the entries of all its lists.

    Raises:
        DocumentError: the text exceeds a limit.
    """
    entries_max = entries_max or values_max
    # Counting the characters inside of strings too gives an upper bound, which is enough for most texts.
    if len(raw) < entries_max and raw.count(b"[") + raw.count(b"{") <= DEPTH_MAX:
        return
    structure = b"".join(_strip_strings(raw))
    brackets = structure.translate(None, _NOT_BRACKETS)
    containers = brackets.count(b"[") + brackets.count(b"{")
    if max(accumulate(map(_DEPTH_STEPS.__getitem__, brackets[: 2 * values_max])), default=0) > DEPTH_MAX:
        raise DocumentError(f"nested too deeply: more than {DEPTH_MAX} levels")
    # Each value but the root follows a comma, or is the first one in its container.
    values = 1 + structure.count(b",") + containers - structure.count(b"[]") - structure.count(b"{}")
    if values > values_max:
        raise DocumentError(f"the document is too large: more than {values_max} values; it has {values}")
    if (entries := values - 1 - structure.count(b":")) > entries_max:
        raise DocumentError(f"the document is too large: more than {entries_max} entries in lists; it has {entries}")


def _strip_strings(raw: bytes | bytearray) -> Iterator[bytes]:
    """Yield the slices of a text without its white space, and with a 0 in place of each string."""
    at, is_inside = 0, False
    while at < len(raw):
        piece = raw[at : at + _SLICE_BYTES].replace(b"\\\\", b"")
        at += _SLICE_BYTES + piece.endswith(b"\\")  # An escape may end in the next slice.
        parts = piece.replace(b'\\"', b"").split(b'"')
        yield b"0".join(parts[is_inside::2]).translate(None, b" \t\r\n")
        is_inside ^= len(parts) % 2 == 0
        if is_inside:
            yield b"0"


# --- the parser's hooks ---
def _build_dict(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    built = dict(pairs)
    if len(built) != len(pairs):
        raise _DuplicateKeyError
    return built


def _parse_float(text: str) -> float:
    number = _Float(text)
    number.text = text
    if not math.isfinite(number):
        raise _NumberError(text)
    return number


def _parse_int(text: str) -> int:
    if len(text) > _NUMBER_CHARACTERS_MAX:
        raise _NumberError(text)
    return int(text)


def _build_decoder(build_object: Callable[[list[tuple[str, Any]]], Any]) -> json.JSONDecoder:
    return json.JSONDecoder(
        object_pairs_hook=build_object, parse_float=_parse_float, parse_constant=_parse_float, parse_int=_parse_int
    )


_DECODER: Final = _build_decoder(_build_dict)


# --- positions ---
def _explain_syntax(error: json.JSONDecodeError) -> DocumentError:
    if not error.doc.strip():
        return DocumentError("not valid JSON: the text is empty")
    found = error.doc[error.pos : error.pos + 1]
    if found.isspace() and not found.isascii():
        problem = describe_space(found, "JSON")
    else:
        problem = error.msg.removesuffix(" at").removesuffix(" starting")
    return DocumentError(f"not valid JSON: {problem[0].lower()}{problem[1:]}", error.lineno, error.colno)


def _error_at(raw: bytes, offset: int, reason: str) -> DocumentError:
    column = len(raw[raw.rfind(b"\n", 0, offset) + 1 : offset].decode()) + 1
    return DocumentError(reason, raw.count(b"\n", 0, offset) + 1, column)


def _iter_entry_positions(raw: bytes) -> Iterator[tuple[list[str | int], int]]:
    """Yield the path and byte offset of each key and list item. The same path list is mutated between yields."""
    path: list[str | int] = []
    for token in _TOKEN.finditer(raw):
        first = raw[token.start()]
        if first in b"]}":
            path.pop()
        elif token[2]:
            path[-1] = json.loads(token[1].decode())
            yield path, token.start()
        else:
            if path and isinstance(path[-1], int):
                path[-1] += 1
                yield path, token.start()
            if first in b"[{":
                path.append(-1 if first in b"[" else "")


def _duplicate_key_error(raw: bytes) -> DocumentError:
    keys: list[set[str | int]] = []  # of each container on the path
    for path, offset in _iter_entry_positions(raw):
        del keys[len(path) :]
        if len(keys) < len(path):
            keys.append(set())
        if path[-1] in keys[-1]:
            return _error_at(raw, offset, f"the key {quote_key(str(path[-1]))} is given twice")
        keys[-1].add(path[-1])
    raise AssertionError("the parser reported a duplicate key, but a rescan of the document found none")


def _find_line(raw: bytes, wanted: KeyPath) -> int | None:
    target = [*wanted]
    return next(
        (raw.count(b"\n", 0, offset) + 1 for path, offset in _iter_entry_positions(raw) if path == target), None
    )
