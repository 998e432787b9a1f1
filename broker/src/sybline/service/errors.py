"""Defines `CallError` and builds the text of every error that a client sees (wire contract §4.2).

Legacy clients search error texts for a few reserved phrases, to decide whether to log in again or look for the leader.
No other error may contain such a phrase, even as part of a queue name or of a peer's message, so client-supplied
strings enter a text only through `quote`. This module does not depend on gRPC.
"""

import unicodedata
from collections.abc import Mapping
from typing import Final

from sybline import limits
from sybline.util.text import cut_to_bytes

NO_SESSION_TEXT: Final = "no valid auth token provided"
NO_LEADER_TEXT: Final = "cannot communicate with non-leader nodes"
RESERVED_TEXTS: Final = (
    NO_SESSION_TEXT,
    NO_LEADER_TEXT,
    "error reading from server: EOF",
    "transport: Error while dialing dial tcp",
)
WITHHELD: Final = "<name withheld>"
BYTES_MAX: Final = "bytes_max"  # The metadata key for the size limit that a request or message exceeded.
_WITHHELD_TEXT: Final = "the request was refused"
_CUT: Final = "…"
_NOT_ONE_LINE: Final = ("Cc", "Cf", "Cs", "Zl", "Zp")  # Control, format, surrogate and line break characters.


class TrustedText(str):
    """A trusted string, which is inserted into an error text without quoting."""

    __slots__ = ()


class CallError(Exception):
    """An error for the client, with a gRPC status. Build it with `call_error`, which sanitizes the text."""

    def __init__(self, code: str, text: str, reason: str) -> None:
        super().__init__(f"{code}: {text}")
        self.code = code  # The name of the gRPC status code.
        self.text = text
        self.reason = reason  # For google.rpc.ErrorInfo.
        self.retry_after_s: float | None = None  # For google.rpc.RetryInfo; None if the error is not retryable.
        self.field = ""  # For google.rpc.BadRequest.
        self.metadata: Mapping[str, str] = {}  # The metadata of ErrorInfo.


def call_error(
    code: str,
    template: str,
    *values: str | int,
    reason: str,
    retry_after_s: float | None = None,
    field: str = "",
    metadata: Mapping[str, str | int] | None = None,
) -> CallError:
    """Build a CallError. `format_error_text` formats its text, and `metadata` becomes the metadata of ErrorInfo."""
    error = CallError(code, format_error_text(template, *values), reason)
    error.retry_after_s = retry_after_s
    error.field = field
    error.metadata = {key: escape(str(value)) for key, value in (metadata or {}).items()}
    return error


def strip_traceback[ErrorT: Exception](error: ErrorT) -> ErrorT:
    """Strip the traceback and cause from an error, because their frames keep the possibly large request alive.

    Frames refer to tasks, and a task refers to the error that ended it. That cycle would stay in memory until the
    garbage collector finds it, which can take hours in a member.
    """
    error.__traceback__ = error.__cause__ = error.__context__ = None
    return error


def no_session(cluster_id: str = "") -> CallError:
    """Return the error for a missing, unknown, expired or revoked token. Legacy clients then log in again.

    Like an HTTP realm, `cluster_id` lets a login form show which cluster is asking for the password.
    """
    error = CallError("UNAUTHENTICATED", NO_SESSION_TEXT, "UNAUTHENTICATED")
    error.metadata = {"cluster_id": cluster_id} if cluster_id else {}
    return error


def no_leader() -> CallError:
    """Return the error of a member that cannot reach a leader (C-2). Legacy clients then search for the leader."""
    error = CallError("UNAVAILABLE", NO_LEADER_TEXT, "NO_LEADER")
    error.retry_after_s = 1.0
    return error


def format_error_text(template: str, *values: str | int) -> str:
    """Format an error text as one line of valid UTF-8, within ERROR_TEXT_BYTES_MAX and without reserved texts.

    Each `{}` is replaced in order. Numbers and `TrustedText`s are inserted as they are, and other strings are quoted.
    """
    parts = [v if isinstance(v, int | TrustedText) else quote(v) for v in values]
    text = template.format(*parts)
    if contains_reserved_text(text):
        return _WITHHELD_TEXT
    return cut_to_bytes(text, limits.ERROR_TEXT_BYTES_MAX)


def quote(name: str) -> str:
    """Escape a client-supplied name and put it in single quotes."""
    return f"'{escape(name)}'"


def escape(name: str) -> str:
    """Escape and truncate a client-supplied text, or return WITHHELD if it contains a reserved text."""
    if contains_reserved_text(name):
        return WITHHELD
    longest = limits.QUOTED_NAME_CHARACTERS_MAX
    shown = name if len(name) <= longest else name[: longest - 1] + _CUT
    if shown.isascii() and shown.isprintable():
        return shown
    return _truncate_characters("".join(map(_escape_character, shown)), longest)


def contains_reserved_text(text: str) -> bool:
    """Return whether a text contains a reserved phrase that legacy clients react to, ignoring case."""
    folded = " ".join(text.casefold().split())
    return any(reserved.casefold() in folded for reserved in RESERVED_TEXTS)


def _escape_character(character: str) -> str:
    if unicodedata.category(character) in _NOT_ONE_LINE:
        code = ord(character)
        return f"\\x{code:02x}" if code < 0x100 else f"\\u{code:04x}"
    return character


def _truncate_characters(text: str, longest: int) -> str:
    return text if len(text) <= longest else text[: longest - 1] + _CUT
