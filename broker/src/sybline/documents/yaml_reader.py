"""Reads YAML without guessing types: every scalar but null stays text, and the caller's schema says what it means.

So `no`, `060`, `12:30` and `2024-01-01` stay strings where a name is expected; as a number, `060` is 60, not octal.
PyYAML only parses; the values are built here from its events, within limits that aliases cannot exceed.
"""

import re
from collections.abc import Iterator
from pathlib import PurePath
from typing import Any, Final

import yaml

from sybline.documents.document import (
    DEPTH_MAX,
    VALUES_MAX,
    Document,
    DocumentError,
    DocumentSyntaxError,
    KeyPath,
    decode_text,
    quote_key,
)
from sybline.documents.json_reader import read_json
from sybline.util.text import explain_invisible_character_near

_ALIASED_CHARACTERS_MAX: Final = 16 * 1024 * 1024  # of all the text that aliases repeat
_NULLS: Final = frozenset({"", "~", "null", "Null", "NULL"})
_MERGE_KEY: Final = "<<"
_TAG: Final = "tag:yaml.org,2002:"
_TYPED_TAGS: Final = frozenset(_TAG + name for name in ("null", "bool", "int", "float"))
_KNOWN_TAGS: Final = _TYPED_TAGS | {None, _TAG + "str", _TAG + "seq", _TAG + "map"}
# YAML 1.1 ends a line at these, even in a comment. YAML 1.2 and editors do not.
_AMBIGUOUS_BREAK: Final = re.compile("[\x85\u2028\u2029]")
_SURROGATE: Final = re.compile("[\ud800-\udfff]")
_QUOTE_IT: Final = "if it is text, put it in quotes"
# PyYAML's own messages quote the input, which may be a secret.
_HINTS: Final = {
    "mapping values are not allowed": "check the indentation, and put text that contains ': ' in quotes",
    "could not find expected ':'": "a key needs ': ' after it",
    "found unexpected end of stream": "a quote is not closed",
    "found unknown escape": "a backslash in double quotes starts an escape; use single quotes",
    "expected <block end>": "check the indentation",
    "expected ',' or": "a comma or a closing bracket is missing",
}


class Unquoted(str):
    """A YAML scalar without quotes: text, a number or a boolean, whichever the schema expects in its place."""

    __slots__ = ()


def read_json_or_yaml(raw: bytes, name: str = "", *, values_max: int = VALUES_MAX) -> Document:
    """Return the document in a file that may have either format. Valid JSON is always read as JSON.

    Args:
        raw: The content of the file. The caller limits its size while reading it.
        name: The name of the file. With `.json`, invalid JSON is an error even if it is valid YAML.
        values_max: The maximum number of values, at any depth.

    Raises:
        DocumentError: it is invalid, ambiguous, or exceeds a limit.
    """
    text = decode_text(raw).lstrip()
    if text.startswith(("{", "[", "//", "/*")):
        try:
            return read_json(raw, values_max=values_max)
        except DocumentSyntaxError as not_json:
            if PurePath(name).suffix.lower() == ".json":
                raise
            try:
                return read_yaml(raw, values_max=values_max)  # flow style: {queues: {orders: {}}}
            except DocumentSyntaxError as not_yaml:
                raise (not_json if text[1:].lstrip().startswith('"') else not_yaml) from None
    return read_yaml(raw, values_max=values_max)


def read_yaml(raw: bytes, *, values_max: int = VALUES_MAX) -> Document:
    """Return the one document in a YAML text, made of `dict`, `list`, `str`, `Unquoted` and None.

    Args:
        raw: UTF-8, with or without a byte order mark. The caller limits its size while reading it.
        values_max: The maximum number of values, at any depth. An alias counts like the value that it repeats.

    Raises:
        DocumentError: it is invalid, ambiguous, or exceeds a limit.
    """
    text = decode_text(raw)
    if found := _AMBIGUOUS_BREAK.search(text):
        code = f"{ord(found[0]):04X}"
        reason = f"U+{code} is a line break in YAML 1.1 but not in 1.2; remove it, or write \\u{code} in double quotes"
        raise DocumentError(reason, text.count("\n", 0, found.start()) + 1)
    builder = _Builder(_parse_events(text), values_max)
    return Document(builder.build_document(), builder.find_line)


def _parse_events(text: str) -> Iterator[Any]:
    line = 1
    try:
        for event in yaml.parse(text, Loader=yaml.BaseLoader):
            line = event.end_mark.line + 1 if event.end_mark else line
            yield event
    except yaml.MarkedYAMLError as error:
        problem = error.problem or ""
        is_unfinished = problem.startswith(("could not find expected ':'", "found unexpected end of stream"))
        mark = error.context_mark if is_unfinished else error.problem_mark  # the context is where a key or quote begins
        assert mark is not None
        hint = next((f"; {hint}" for start, hint in _HINTS.items() if problem.startswith(start)), "")
        hint = explain_invisible_character_near(text.encode(), mark.line) or hint
        raise DocumentSyntaxError(f"not valid YAML{hint}", mark.line + 1, mark.column + 1) from None
    except yaml.reader.ReaderError as error:
        line = text.count("\n", 0, error.position) + 1
        raise DocumentSyntaxError("not valid YAML; there is a control character", line) from None
    except ValueError, OverflowError:
        raise DocumentSyntaxError("not valid YAML; an escape or a number is out of range", line) from None


def _error_at(event: Any, reason: str) -> DocumentError:
    return DocumentError(reason, event.start_mark.line + 1, event.start_mark.column + 1)


class _Builder:
    """Builds one document from the parser's events, and records the line of each entry."""

    def __init__(self, events: Iterator[Any], values_max: int) -> None:
        self._events = events
        self._values_max = values_max
        self._values = 0
        self._characters = 0
        self._aliased_characters = 0
        self._anchors: dict[str, tuple[Any, int, int]] = {}  # a value, and how many values and characters it has
        self._lines: dict[tuple[str | int, ...], int] = {}

    def build_document(self) -> Any:
        root = None
        for event in self._events:
            if isinstance(event, yaml.NodeEvent):
                if root is not None and not (isinstance(event, yaml.ScalarEvent) and event.value == ""):
                    raise _error_at(event, "a second document follows '---'; the file must contain only one")
                value = self._build(event, ())
                root = value if root is None else root
        return root

    def find_line(self, path: KeyPath) -> int | None:
        """Return an entry's line number. Inside a YAML alias, use the line of the nearest enclosing entry."""
        above = (tuple(path[:length]) for length in range(len(path), 0, -1))
        return next((self._lines[each] for each in above if each in self._lines), None)

    def _build(self, event: Any, path: tuple[str | int, ...]) -> Any:
        if isinstance(event, yaml.AliasEvent):
            return self._resolve_alias(event)
        if len(path) >= DEPTH_MAX and isinstance(event, yaml.CollectionStartEvent):
            raise _error_at(event, f"nested too deeply: more than {DEPTH_MAX} levels")
        values, characters = self._values, self._characters
        self._count_toward_limit(event, 1)
        if event.tag not in _KNOWN_TAGS:
            raise _error_at(event, f"'!' starts a tag, and tags are not supported; {_QUOTE_IT}")
        value: Any
        if isinstance(event, yaml.MappingStartEvent):
            value = self._build_mapping(path)
        elif isinstance(event, yaml.SequenceStartEvent):
            value = [self._build_entry(each, each, (*path, index)) for index, each in enumerate(self._take_items())]
        else:
            value = self._build_scalar(event)
        if event.anchor is not None:
            self._anchors[event.anchor] = value, self._values - values, self._characters - characters
        return value

    def _take_items(self) -> Iterator[Any]:
        while not isinstance(event := next(self._events), yaml.CollectionEndEvent):
            yield event

    def _build_entry(self, first: Any, event: Any, path: tuple[str | int, ...]) -> Any:
        self._lines[path] = first.start_mark.line + 1
        return self._build(event, path)

    def _build_mapping(self, path: tuple[str | int, ...]) -> dict[str, Any]:
        own: dict[str, Any] = {}
        merged: dict[str, Any] = {}
        seen: set[str] = set()
        for event in self._take_items():
            key = self._build_key(event, path)
            if key in seen:
                reason = f"the key {quote_key(key)} is given twice, again in line {event.start_mark.line + 1}"
                raise DocumentError(reason, self._lines[*path, key])
            seen.add(key)
            value = self._build_entry(event, next(self._events), (*path, key))
            if key == _MERGE_KEY and getattr(event, "style", "") is None:
                for source in reversed(value) if isinstance(value, list) else [value]:  # the first one wins
                    if not isinstance(source, dict):
                        raise _error_at(event, "the value of '<<' must be a mapping or a list of mappings")
                    merged |= source
            else:
                own[key] = value
        return merged | own

    def _build_key(self, event: Any, path: tuple[str | int, ...]) -> str:
        key = self._build(event, (*path, ""))
        self._values -= 1  # as in JSON, a key is not a value
        if key is None and isinstance(event, yaml.ScalarEvent) and event.value:
            key = event.value  # `null` as a name
        if not isinstance(key, str):
            raise _error_at(event, "a key must be a string")
        return str(key)

    def _build_scalar(self, event: Any) -> str | None:
        text: str = event.value
        self._characters += len(text)
        if event.tag in _TYPED_TAGS or (event.tag is None and event.style is None):
            if event.anchor is not None and not text:
                raise _error_at(event, f"'&' starts an anchor, and this one has no value; {_QUOTE_IT}")
            return None if text in _NULLS else Unquoted(text)
        if not _SURROGATE.search(text):
            return text
        try:
            return text.encode("utf-16", "surrogatepass").decode("utf-16")  # joins the pairs that JSON writes
        except UnicodeDecodeError:
            raise _error_at(event, r"the surrogate escapes \ud800 to \udfff must come in pairs") from None

    def _resolve_alias(self, event: Any) -> Any:
        if event.anchor not in self._anchors:
            raise _error_at(event, f"not valid YAML; '*' starts an alias, and this one has no anchor; {_QUOTE_IT}")
        value, values, characters = self._anchors[event.anchor]
        self._count_toward_limit(event, values)
        self._characters += characters
        self._aliased_characters += characters
        if self._aliased_characters > _ALIASED_CHARACTERS_MAX:
            raise _error_at(event, f"aliases expand to more than {_ALIASED_CHARACTERS_MAX} characters")
        return value

    def _count_toward_limit(self, event: Any, values: int) -> None:
        self._values += values
        if self._values > self._values_max:
            raise _error_at(event, f"the document is too large: more than {self._values_max} values")
