"""Parses the ETA or the expiry of a job, for members and for applications."""

from contextlib import suppress
from datetime import datetime
from typing import Final

_DIGITS_MAX: Final = 15


def parse_time_s(value: object) -> float | None:
    """Return the Unix time of an ISO 8601 text, or None. Only the application knows what one without a zone means."""
    if value and isinstance(value, str):
        with suppress(ValueError, OverflowError):  # A header may be anything.
            time = datetime.fromisoformat(value)
            return time.timestamp() if time.tzinfo else None
    return None


def parse_time_ms(text: str, *, is_in_body: bool) -> int:
    """Return a time in Unix milliseconds, or 0. A field of a body may also have it as that number."""
    if is_in_body and (whole := text.partition(".")[0]).isdecimal():
        return int(whole) if len(whole) <= _DIGITS_MAX else 0
    return int((parse_time_s(text) or 0) * 1000)
