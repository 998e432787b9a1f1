"""Formats errors for invalid settings: the key as it was written, its value, and the allowed values.

Secrets are never shown. Neither are values of unknown keys, because such a key may be a misspelt secret.
"""

import difflib
import re
from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from sybline import limits
from sybline.util.watched_files import InvalidContentError

if TYPE_CHECKING:
    from sybline.config.settings import Settings

UNKNOWN_KEY: Final = ": unknown key"
HIDDEN = "(not shown)"
_PASSWORD_IN_URL: Final = re.compile(r"://[^/,]*@")


class ConfigError(InvalidContentError):
    """The settings are invalid. `problems` has one line for each reason.

    `warnings` are the non-fatal configuration warnings. `settings` is set if at least the TLS settings are valid, so
    that the caller can also check the certificate files and report all errors together.
    """

    def __init__(
        self, problems: tuple[str, ...], *, warnings: tuple[str, ...] = (), settings: "Settings | None" = None
    ) -> None:
        super().__init__("\n".join(problems))
        self.problems = problems
        self.warnings = warnings
        self.settings = settings


@dataclass(frozen=True, slots=True)
class Problem:
    """A validation error and the settings involved. It is suppressed if one of them already failed to parse."""

    text: str
    keys: frozenset[str] = frozenset()


def quote_value(value: object) -> str:
    """Return a value for an error line: quoted, printable and short."""
    if not isinstance(value, str | int | float):
        return "a group of keys" if isinstance(value, dict) else "a list"
    text = str(value)
    most = limits.SHOWN_VALUE_CHARACTERS_MAX
    return ascii(text) if len(text) <= most else f"{text[:most]!a}…"


def format_invalid_value(name: str, value: object, allowed: str, *, is_secret: bool = False) -> str:
    """Return the error line for a value that is out of range or malformed."""
    is_hidden = is_secret or _PASSWORD_IN_URL.search(str(value)) is not None
    return f"{name}: {HIDDEN if is_hidden else quote_value(value)} is not allowed; allowed: {allowed}"


def format_unknown_key(name: str, word: str, known: Iterable[str]) -> str:
    """Return the error line for an unknown key, suggesting the closest known one."""
    nearest = difflib.get_close_matches(word, list(known), n=1, cutoff=0.6)
    return f"{name}{UNKNOWN_KEY}" + (f"; did you mean {nearest[0]}?" if nearest else "")
