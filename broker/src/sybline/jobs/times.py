"""Parses the ETA or the expiry of a job, for members and for applications."""

from contextlib import suppress
from datetime import datetime


def parse_time_s(value: object) -> float | None:
    """Return the Unix time of an ISO 8601 text, or None. Only the application knows what one without a zone means."""
    if value and isinstance(value, str):
        with suppress(ValueError, OverflowError):  # A header may be anything.
            time = datetime.fromisoformat(value)
            return time.timestamp() if time.tzinfo else None
    return None
