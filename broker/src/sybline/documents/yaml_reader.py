"""Reads YAML without guessing types: every scalar but null stays text, and the caller's schema says what it means.

So `no`, `060`, `12:30` and `2024-01-01` stay strings where a name is expected; as a number, `060` is 60, not octal.
"""

import re
from functools import partial
from pathlib import PurePath
from typing import Any, Final

import yaml
from yaml.composer import Composer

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
from sybline.documents.json_reader import read_json

_ALIASED_CHARACTERS_MAX: Final = 16 * 1024 * 1024  # of all the text that aliases repeat
_NULLS: Final = frozenset({"", "~", "null", "Null", "NULL"})
_TAG: Final = "tag:yaml.org,2002:"
_UNQUOTED_TAG: Final = "?"  # The tag of a scalar with neither quotes nor a tag of its own.
_KNOWN_TAGS: Final = {None, *(_TAG + name for name in ("null", "bool", "int", "float", "str", "seq", "map"))}
# YAML 1.1 ends a line at these, even in a comment. YAML 1.2 and editors do not.
_AMBIGUOUS_BREAK: Final = re.compile("[\x85\u2028\u2029]")
# A plain space would be syntax in these places of an unquoted scalar. Another, such as U+00A0, only looks like it.
_FALSE_SEPARATOR: Final = re.compile(r"(?:^-?|:)([^\S \t\n])")
_TOO_DEEP: Final = f"nested too deeply: more than {DEPTH_MAX} levels"
_QUOTE_IT: Final = "if it is text, put it in quotes"
# For those of libyaml's messages that do not name the usual cause. None of its messages quotes the input.
_HINTS: Final = {
    "found character that cannot start any token": f"indent with spaces, not tabs; {_QUOTE_IT}",
    "mapping values are not allowed in this context": "check the indentation, and quote text that contains ': '",
    "did not find expected key": "check the indentation",
    "exceeded maximum nesting depth": _TOO_DEEP,
    "found unexpected end of stream": "a quote is not closed",
    "found unknown escape character": "a backslash in double quotes starts an escape; use single quotes",
    "found invalid Unicode character escape code": (
        "write the character itself, because JSON's surrogate pairs need a file name that ends in .json"
    ),
}


class Unquoted(str):
    """A YAML scalar without quotes: text, a number or a boolean, whichever the schema expects in its place."""

    __slots__ = ()


def read_json_or_yaml(raw: bytes, name: str, *, values_max: int = VALUES_MAX) -> Document:
    """Read a file as JSON if its name ends in `.json`, and otherwise as YAML, which includes nearly all JSON."""
    read = read_json if PurePath(name).suffix.lower() == ".json" else read_yaml
    return read(raw, values_max=values_max)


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
    if (at := text.find("\n\ufeff")) >= 0:  # libyaml would take it for indentation.
        raise DocumentError("there is a byte order mark inside the file; remove it", text.count("\n", 0, at) + 2)
    try:
        return _Loader(text, values_max).load()
    except yaml.MarkedYAMLError as error:
        problem = str(error.problem)
        is_unfinished = problem in ("could not find expected ':'", "found unexpected end of stream")
        mark = error.context_mark if is_unfinished else error.problem_mark  # The context is the key or the quote.
        hint = f"; {_HINTS[problem]}" if problem in _HINTS else ""
        raise _error_at(mark, f"not valid YAML: {problem}{hint}") from None
    except yaml.reader.ReaderError as error:
        line = text.encode().count(b"\n", 0, error.position) + 1
        raise DocumentError(f"not valid YAML: {error.reason}", line) from None


def _error_at(mark: Any, reason: str) -> DocumentError:
    return DocumentError(reason, mark.line + 1, mark.column + 1)


def _find_line(node: Any, path: KeyPath) -> int | None:
    """Return the line of an entry. For one that `<<` has merged, it is the line of the enclosing entry."""
    line = None
    for step in path:
        entries: dict[str | int, Any] = {}
        if isinstance(node, yaml.SequenceNode):
            entries = {index: (item, item) for index, item in enumerate(node.value)}
        elif isinstance(node, yaml.MappingNode):
            entries = {key.value: (key, value) for key, value in node.value}
        if step not in entries:
            break
        first, node = entries[step]
        line = first.start_mark.line + 1
    return line


class _Loader(Composer, yaml.CBaseLoader):
    """PyYAML's loader without types. The composer in Python replaces the one in C, which knows no limits."""

    def __init__(self, text: str, values_max: int) -> None:
        yaml.CBaseLoader.__init__(self, text)
        Composer.__init__(self)
        self._values_max = values_max
        self._depth = self._values = self._characters = self._aliased_characters = 0
        self._sizes: dict[str, tuple[int, int]] = {}  # How many values and characters each anchor has.

    def load(self) -> Document:
        """Return the one document. Empty ones may surround it, as Helm writes them."""
        root = None
        while self.check_node():
            node: Any = self.get_node()
            if node.value == "" and node.tag == _UNQUOTED_TAG:
                continue
            if root is not None:
                raise _error_at(node.start_mark, "a second document follows '---'; the file must contain only one")
            root = node
        return Document(root and self.construct_document(root), partial(_find_line, root))

    def compose_node(self, parent: Any, index: Any) -> Any:
        event: Any = self.peek_event()
        if isinstance(parent, yaml.MappingNode) and index is None:
            self._values -= 1  # As in JSON, a key is not a value.
        if isinstance(event, yaml.AliasEvent):
            self._count_alias(event)
            return super().compose_node(parent, index)
        if event.tag not in _KNOWN_TAGS:
            raise _error_at(event.start_mark, f"'!' starts a tag, and tags are not supported; {_QUOTE_IT}")
        values, characters = self._values, self._characters
        self._count(event, 1, len(getattr(event, "value", "")))
        if isinstance(event, yaml.ScalarEvent):
            _check_scalar(event)
        elif self._depth >= DEPTH_MAX:
            raise _error_at(event.start_mark, _TOO_DEEP)
        self.anchors.pop(event.anchor, None)  # YAML allows an anchor to be redefined, but PyYAML does not.
        self._sizes.pop(event.anchor, None)
        self._depth += 1
        node: Any = super().compose_node(parent, index)
        node.end_mark = None  # Nothing reads it, and a large document has a million nodes.
        self._depth -= 1
        if event.anchor is not None:
            self._sizes[event.anchor] = self._values - values, self._characters - characters
        return node

    def _count_alias(self, event: Any) -> None:
        if event.anchor not in self._sizes:  # An anchor that contains its own alias has no size yet.
            reason = f"not valid YAML: '*' starts an alias, and this one has no anchor; {_QUOTE_IT}"
            raise _error_at(event.start_mark, reason)
        values, characters = self._sizes[event.anchor]
        self._count(event, values, characters)
        self._aliased_characters += characters
        if self._aliased_characters > _ALIASED_CHARACTERS_MAX:
            raise _error_at(event.start_mark, f"aliases expand to more than {_ALIASED_CHARACTERS_MAX} characters")

    def _count(self, event: Any, values: int, characters: int) -> None:
        self._values += values
        self._characters += characters
        if self._values > self._values_max:
            raise _error_at(event.start_mark, f"the document is too large: more than {self._values_max} values")

    def construct_scalar(self, node: Any) -> Any:
        if node.tag == _TAG + "str":
            return node.value
        return None if node.value in _NULLS else Unquoted(node.value)

    def construct_mapping(self, node: Any, deep: bool = False) -> dict[Any, Any]:
        own: dict[str, Any] = {}
        merged: dict[str, Any] = {}
        lines: dict[str, int] = {}
        for key_node, value_node in node.value:
            key, mark = key_node.value, key_node.start_mark
            if not isinstance(key, str) or (key, key_node.tag) == ("", _UNQUOTED_TAG):
                raise _error_at(mark, "a key must be a string")
            if key in lines:
                raise DocumentError(
                    f"the key {quote_key(key)} is given twice, again in line {mark.line + 1}", lines[key]
                )
            lines[key] = mark.line + 1
            value = self.construct_object(value_node)
            if (key, key_node.tag) != ("<<", _UNQUOTED_TAG):
                own[key] = value
                continue
            for source in reversed(value) if isinstance(value, list) else [value]:  # The first one wins.
                if not isinstance(source, dict):
                    raise _error_at(mark, "the value of '<<' must be a mapping or a list of mappings")
                merged |= source
        return merged | own


_Loader.add_implicit_resolver(_UNQUOTED_TAG, re.compile(""), None)


def _check_scalar(event: Any) -> None:
    if event.style or event.tag:
        return
    if event.anchor is not None and not event.value:
        raise _error_at(event.start_mark, f"'&' starts an anchor, and this one has no value; {_QUOTE_IT}")
    if found := _FALSE_SEPARATOR.search(event.value):
        raise _error_at(event.start_mark, f"not valid YAML: {describe_space(found[1], 'YAML')}")
