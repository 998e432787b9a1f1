"""White space around a value that a person wrote is not part of the value.

An editor on Windows leaves a CR at the end of each line, and `echo` a line break at the end of a Secret. People do not
see them, so they must not decide which directory or which password is meant. The rule holds for settings, files of
secrets, variables and arguments, in members, commands and the operator. Pure.
"""

import re
import unicodedata
from codecs import BOM_UTF16_BE, BOM_UTF16_LE
from pathlib import Path
from typing import Final

_BYTE_ORDER_MARK: Final = "\ufeff"  # Unicode calls it a space without width; Python does not count it as white space


def trim(text: str) -> str:
    """Return the value that a text stands for: without white space and byte order marks at both ends."""
    before = ""
    while text != before:
        before, text = text, text.strip().strip(_BYTE_ORDER_MARK)
    return text


# The path that a person wrote, for files and directories that are named on the command line or in a variable.


def trim_path(text: str) -> Path:
    """Return the path that a text stands for: white space around it counts only if it names a file there."""
    return Path(text if _is_there(Path(text)) else trim(text))


def _is_there(path: Path) -> bool:
    try:
        return path.exists()
    except OSError:  # the name is too long, or its directory may not be read
        return False


# Characters that a reader cannot see: explains them as causes of errors in files, and escapes them in output. Pure.

_NAMES: Final = {"\t": "tab", "\ufeff": "byte order mark"}  # Unicode names them in another way
# What a terminal executes, and what reorders or breaks the text around it. Tab and line feed are not included.
CONTROLS: Final = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]")


def escape_controls(text: str, *, is_multiline: bool = False) -> str:
    """Return text that is safe on a terminal: control and bidi characters are written as Python escapes.

    With `is_multiline`, tabs and line feeds stay.
    """
    escaped = CONTROLS.sub(lambda found: ascii(found[0])[1:-1], text)
    return escaped if is_multiline else escaped.replace("\n", "\\n").replace("\t", "\\t")


def explain_encoding(content: bytes) -> str:
    """Return why bytes are not UTF-8 text, for a line with the name of their file."""
    found = ", but UTF-16: save it as UTF-8" if content.startswith((BOM_UTF16_LE, BOM_UTF16_BE)) else ""
    return f"not UTF-8{found}"


def explain_space(text: str, *, language: str = "YAML") -> str:
    """Return a remark on the first character that looks like a blank or like nothing, and is no white space there."""
    for character in text:
        if character not in " \r\n" and (character.isspace() or unicodedata.category(character) == "Cf"):
            name = _NAMES.get(character) or unicodedata.name(character, ascii(character)).lower()
            return f"; there is a {name} where {language} takes only a blank"
    return ""


def explain_space_near(content: bytes, line: int) -> str:
    """Return the same for the line in which a document stopped making sense and the one before, without comments."""
    lines = content.decode("utf-8-sig").splitlines()[max(0, line - 1) : line + 1]
    return explain_space("\n".join(each.partition(" #")[0] for each in lines))
