"""Text helpers: trimming of user input, escaping for terminals, and plurals.

Surrounding whitespace is never part of a value. A Windows editor leaves a CR on each line, and `echo` a newline at the
end of a Secret; such invisible characters must not change a path or a password. The rule applies to settings, secret
files, variables and arguments, in members, commands and the operator.
"""

import re
from pathlib import Path
from typing import Final

_LOGGED_CHARACTERS_MAX: Final = 200
_BYTE_ORDER_MARK: Final = "\ufeff"  # A zero-width space, which Python does not count as whitespace.


def trim(text: str) -> str:
    """Strip whitespace and byte order marks from both ends."""
    before = ""
    while text != before:
        before, text = text, text.strip().strip(_BYTE_ORDER_MARK)
    return text


def trim_path(text: str) -> Path:
    """Return a path from an argument or variable. To name a directory that ends in whitespace, append a slash."""
    return Path(trim(text))


# Terminal control characters, and those that reorder or break text. Tab and line feed are not included.
CONTROLS: Final = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]")


def escape_controls(text: str, *, is_multiline: bool = False) -> str:
    """Return text that is safe on a terminal: control and bidi characters are written as Python escapes.

    With `is_multiline`, tabs and line feeds stay.
    """
    escaped = CONTROLS.sub(lambda found: ascii(found[0])[1:-1], text)
    return escaped if is_multiline else escaped.replace("\n", "\\n").replace("\t", "\\t")


def escape_unprintable(text: str) -> str:
    """Like `escape_controls`, for every character that a terminal does not show as itself."""
    return text if text.isprintable() else "".join(each if each.isprintable() else ascii(each)[1:-1] for each in text)


def is_short_for(short: str, name: str) -> bool:
    """Return whether a text is a job's name, with or without its module, and as it is stored or as a table shows it."""
    return any(f".{each}".endswith((f".{short}", f":{short}")) for each in (name, escape_controls(name)))


def quote_for_log(value: object) -> str:
    """Return a value that a client or a provider has sent, shortened and escaped for a log."""
    return ascii(value)[:_LOGGED_CHARACTERS_MAX]


def cut_to_bytes(text: str, bytes_max: int) -> str:
    """Return a text that has at most `bytes_max` bytes in UTF-8. One that was cut ends with an ellipsis."""
    encoded = text.encode()
    return text if len(encoded) <= bytes_max else encoded[: bytes_max - len("…".encode())].decode(errors="ignore") + "…"


def format_count(number: int, noun: str) -> str:
    """Return a number with a noun whose plural is regular, such as `1 message` or `1,000 messages`."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def as_text(value: object) -> str:
    """Return the value of a header as text, or "" for none."""
    if isinstance(value, bytes):
        return value.decode(errors="replace")
    return "" if value is None else str(value)
