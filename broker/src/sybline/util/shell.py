"""The one way to write a command that a person may paste into a shell."""

import shlex

from sybline.util.text import escape_controls


def format_command(*words: object) -> str:
    """Return a command on one line, in which each word stays one word, whatever it contains."""
    return " ".join(_quote(str(word)) for word in words)


def flag_words(flag: str, value: object) -> list[str]:
    """Return the words of a flag and its value, or none for an empty value. One with a leading dash stays a value."""
    text = str(value)
    if not text:
        return []
    return [f"{flag}={text}"] if text.startswith("-") else [flag, text]


def operand_words(name: str, *flags: str) -> list[str]:
    """Return the last words of a command: a name and its flags. A name with a leading dash stays a name."""
    return [*flags, "--", name] if name.startswith("-") else [name, *flags]


def _quote(word: str) -> str:
    if escape_controls(word) == word:
        return shlex.quote(word)
    # A shell reads the escapes of control characters within $'…'.
    return "$'" + escape_controls(word.replace("\\", "\\\\").replace("'", "\\'")) + "'"
