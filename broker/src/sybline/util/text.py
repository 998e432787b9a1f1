"""Text helpers: trimming of user input, escaping for terminals, plurals, and hints about invisible characters.

Surrounding whitespace is never part of a value. A Windows editor leaves a CR on each line, and `echo` a newline at the
end of a Secret; such invisible characters must not change a path or a password. The rule applies to settings, secret
files, variables and arguments, in members, commands and the operator.
"""

import re
import unicodedata
from codecs import BOM_UTF16_BE, BOM_UTF16_LE
from pathlib import Path
from typing import Final

_BYTE_ORDER_MARK: Final = "\ufeff"  # A zero-width space, which Python does not count as whitespace.


def trim(text: str) -> str:
    """Strip whitespace and byte order marks from both ends."""
    before = ""
    while text != before:
        before, text = text, text.strip().strip(_BYTE_ORDER_MARK)
    return text


def trim_path(text: str) -> Path:
    """Return a path from an argument or variable, trimmed unless the untrimmed path exists."""
    return Path(text if _exists(Path(text)) else trim(text))


def _exists(path: Path) -> bool:
    try:
        return path.exists()
    except OSError:  # the name is too long, or its directory may not be read
        return False


_NAMES: Final = {"\t": "tab", "\ufeff": "byte order mark"}  # These are clearer than the Unicode names.
# Terminal control characters, and those that reorder or break text. Tab and line feed are not included.
CONTROLS: Final = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]")


def escape_controls(text: str, *, is_multiline: bool = False) -> str:
    """Return text that is safe on a terminal: control and bidi characters are written as Python escapes.

    With `is_multiline`, tabs and line feeds stay.
    """
    escaped = CONTROLS.sub(lambda found: ascii(found[0])[1:-1], text)
    return escaped if is_multiline else escaped.replace("\n", "\\n").replace("\t", "\\t")


def cut_to_bytes(text: str, bytes_max: int) -> str:
    """Return a text that has at most `bytes_max` bytes in UTF-8. One that was cut ends with an ellipsis."""
    encoded = text.encode()
    return text if len(encoded) <= bytes_max else encoded[: bytes_max - len("…".encode())].decode(errors="ignore") + "…"


def format_count(number: int, noun: str) -> str:
    """Return a number with a noun whose plural is regular, such as `1 message` or `1,000 messages`."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


def explain_not_utf8(content: bytes) -> str:
    """Explain why a file's content is not UTF-8 text, for use in an error message."""
    found = ", but UTF-16: save it as UTF-8" if content.startswith((BOM_UTF16_LE, BOM_UTF16_BE)) else ""
    return f"not UTF-8{found}"


def explain_invisible_character(text: str, *, language: str = "YAML") -> str:
    """Return a hint about the first invisible character that `language` does not treat as whitespace, or ""."""
    for character in text:
        if character not in " \r\n" and (character.isspace() or unicodedata.category(character) == "Cf"):
            name = _NAMES.get(character) or unicodedata.name(character, ascii(character)).lower()
            return f"; there is a {name} where {language} allows only a plain space"
    return ""


def explain_invisible_character_near(content: bytes, line: int) -> str:
    """Return a hint about an invisible character on a parse error's line or the one before, ignoring comments."""
    lines = content.decode("utf-8-sig").splitlines()[max(0, line - 1) : line + 1]
    return explain_invisible_character("\n".join(each.partition(" #")[0] for each in lines))


def as_text(value: object) -> str:
    """Return the value of a header as text, or "" for none."""
    if isinstance(value, bytes):
        return value.decode(errors="replace")
    return "" if value is None else str(value)
