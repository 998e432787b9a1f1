"""Parsers for the arguments of several commands. An error says which values are allowed."""

import argparse
import os
import re
from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Final

from sybline.util.text import trim

_DAY_S: Final = 86_400
_DIGITS_MAX: Final = 20
_FIELD_MAX: Final = (1 << 64) - 1  # the largest number in a call
_HIDDEN: Final = "***"
_SECRET_OPTION: Final = re.compile(r"(?i)-p|--?[\w-]*(pass(word|wd)?|token|secret|pepper)")
_SECRET_IN_WORD: Final = re.compile(
    r"(?is)(?:password|token|secret|pepper)[=:\s]+(.+)"  # --password=…
    r"|^(?:[^/]*//)?[^:/]*:(.+)@"  # sybline://user:…@host
)


def hide_secrets(message: str, words: Sequence[str]) -> str:
    """Mask the passwords in a usage error. No option takes one, but users type them by mistake."""
    secrets = [word for before, word in pairwise(words) if _SECRET_OPTION.fullmatch(before) and word[:2] != "--"]
    secrets += [found[1] or found[2] for word in words if (found := _SECRET_IN_WORD.search(word))]
    for secret in filter(None, secrets):
        for spelling in (secret, repr(secret)[1:-1], ascii(secret)[1:-1]):
            message = re.sub(rf"(?<![\w-]){re.escape(spelling)}(?![\w-])", _HIDDEN, message)
    return message


def check_text(text: str) -> str:
    """Return a text from the command line or the environment if it is UTF-8. Python accepts any bytes there.

    Raises:
        argparse.ArgumentTypeError: the text is not UTF-8.
    """
    try:
        text.encode()
    except UnicodeEncodeError as error:
        raise argparse.ArgumentTypeError(f"{os.fsencode(text)!r} is not UTF-8 text") from error
    return text


def parse_text(text: str) -> str:
    """Parse a text and trim surrounding white space, as the settings do."""
    return trim(check_text(text))


def whole_number(first: int, last: int | None = None) -> Callable[[str], int]:
    """Return a parser for integers from `first` to `last`, which defaults to the largest uint64."""
    allowed = f"a whole number from {first}" + ("" if last is None else f" to {last}")

    def parse(text: str) -> int:
        digits = trim(text)
        if digits.isascii() and digits.isdecimal() and len(digits) <= _DIGITS_MAX:
            number = int(digits)
            if first <= number <= (_FIELD_MAX if last is None else last):
                return number
        raise argparse.ArgumentTypeError(f"{text!a} is not allowed; allowed: {allowed}")

    return parse


def seconds(text: str) -> float:
    """Parse a positive duration of at most one day.

    Raises:
        argparse.ArgumentTypeError: the text is not a number in that range.
    """
    try:
        parsed = float(text)
    except ValueError:
        parsed = 0.0
    if not 0 < parsed <= _DAY_S:
        allowed = f"seconds, more than 0 and at most {_DAY_S}"
        raise argparse.ArgumentTypeError(f"{text!a} is not allowed; allowed: {allowed}")
    return parsed
