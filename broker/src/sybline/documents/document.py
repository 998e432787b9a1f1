"""Shared parts of the JSON and YAML readers: the parsed document, their error, and their limits."""

import re
import unicodedata
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

DEPTH_MAX: Final = 64  # levels of nesting
VALUES_MAX: Final = 100_000  # by default. A parsed value takes up to 200 bytes, however short its text is
_QUOTED_CHARACTERS_MAX: Final = 60

KeyPath = Sequence[str | int]  # the keys and list indexes that lead from the root to a value


class Document(NamedTuple):
    """A parsed file."""

    value: Any
    find_line: Callable[[KeyPath], int | None]  # the line of an entry, from 1; None if it is not known


class DocumentError(ValueError):
    """A document is invalid. The one-line message never quotes a value, because values may be secrets."""

    def __init__(self, reason: str, line: int | None = None, column: int | None = None) -> None:
        super().__init__(reason, line, column)
        self.reason = reason
        self.line = line
        self.column = column

    def __str__(self) -> str:
        if self.line is None:
            return self.reason
        column = "" if self.column is None else f", column {self.column}"
        return f"line {self.line}{column}: {self.reason}"

    def describe(self, source: object) -> str:
        """Return the message with the name of the file before it: `a.yaml line 3, column 1: ...`."""
        return f"{source}: {self}" if self.line is None else f"{source} {self}"


def decode_text(raw: bytes) -> str:
    """Return UTF-8 text without its byte order mark.

    Raises:
        DocumentError: it has another encoding.
    """
    try:
        return raw.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
    # This is outside of `except`, because that error holds the whole text.
    raise DocumentError("not UTF-8; save it as UTF-8, not as UTF-16 or Latin-1", line)


def describe_space(character: str, language: str) -> str:
    """Name a Unicode space that stands for a plain one, as in text that was copied from a web page."""
    name = unicodedata.name(character, "control character").lower()
    return f"there is a {name} where {language} allows only a plain space"


def quote_key(key: str) -> str:
    """Return a key for an error message: in quotes, shortened, and with unprintable characters escaped."""
    return repr(key if len(key) <= _QUOTED_CHARACTERS_MAX else key[:_QUOTED_CHARACTERS_MAX] + "...")


def redact_value_in_key(key: str) -> str:
    """Strip a value that a typo has joined to an unknown key, as in `{password:secret}`, to keep it out of errors."""
    return re.sub(r"(?s)([:=\s])\s*\S.*", r"\1...", key)
