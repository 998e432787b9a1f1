"""Parses and formats human-readable durations: `500ms`, `1.5s`, `5min`, `1h30m`, `7 days`."""

import math
import re
import warnings
from collections.abc import Callable, Mapping
from datetime import timedelta
from fractions import Fraction
from typing import Final

_UNITS_MS: Final = {"d": 86_400_000, "h": 3_600_000, "m": 60_000, "s": 1_000, "ms": 1}
_OTHER_NAMES: Final = {
    "d": "day days",
    "h": "hr hrs hour hours",
    "m": "min mins minute minutes",
    "s": "sec secs second seconds",
    "ms": "msec millis millisecond milliseconds",
}
_SPELLINGS_MS: Final = {
    name: _UNITS_MS[unit] for unit, names in _OTHER_NAMES.items() for name in (unit, *names.split())
}
_MONTH_MS, _YEAR_MS = 30 * _UNITS_MS["d"], 365 * _UNITS_MS["d"]  # As in RabbitMQ.
_AGE_SPELLINGS_MS: Final = {
    **_SPELLINGS_MS,
    **dict.fromkeys(("month", "months"), _MONTH_MS),
    **dict.fromkeys(("y", "year", "years"), _YEAR_MS),
}
_CAPITAL_M: Final = re.compile("(?<=[0-9]) ?M(?![A-Za-z])")
_NUMBER: Final = r"[0-9]{1,15}(?:\.[0-9]{1,15})?|\.[0-9]{1,15}"
_PART: Final = f"({_NUMBER}) ?([a-z]+)"


def parse_duration_ms(
    text: str, *, default_unit: str = "", is_age: bool = False, warn: Callable[[str], object] | None = None
) -> int | None:
    """Return the milliseconds of a duration, rounded up, or None if the text is not one.

    Args:
        text: The duration.
        default_unit: The unit of a plain number. Without it, only 0 needs no unit.
        is_age: The duration is a retention or a stream position, so it may have years, and `M` means months.
        warn: Called with a warning if `M` was read as minutes. The default is `warnings.warn`.
    """
    if is_age:
        return _parse(_CAPITAL_M.sub("months", text), default_unit, _AGE_SPELLINGS_MS)
    # Stored Kubernetes resources have `M` for minutes, because their schema allows it.
    if (milliseconds := _parse(text, default_unit, _SPELLINGS_MS)) and _CAPITAL_M.search(text):
        (warn or warnings.warn)(
            f"{text.strip():.40} is read as {write_duration(milliseconds)}, because M means minutes here, and "
            "months only in a retention; write min for minutes, or d for days"
        )
    return milliseconds


def _parse(text: str, default_unit: str, units_ms: Mapping[str, int]) -> int | None:
    text = text.strip().lower()
    if re.fullmatch(_NUMBER, text):
        text += default_unit or ("ms" if text == "0" else "")
    parts = re.findall(_PART, text) if re.fullmatch(f"{_PART}(?: ?{_PART})*", text) else []
    if not parts or any(unit not in units_ms for _, unit in parts):
        return None
    return math.ceil(sum(Fraction(number) * units_ms[unit] for number, unit in parts))


def parse_seconds(text: str) -> float | None:
    """Return the seconds of a duration or of a plain number, or None if the text is neither."""
    try:
        return float(text)
    except ValueError:
        milliseconds = parse_duration_ms(text)
    return None if milliseconds is None else milliseconds / 1000


def to_seconds(value: object) -> object:
    """Convert a timedelta or a duration string to seconds. Other values are returned unchanged."""
    if isinstance(value, timedelta):
        return value.total_seconds()
    milliseconds = parse_duration_ms(value) if isinstance(value, str) else None
    return value if milliseconds is None else milliseconds / 1000


def read_seconds(name: str, value: object, least: float, most: float) -> float:
    """Return the seconds of an option that is a number, a timedelta or a duration string, or raise ValueError."""
    seconds = to_seconds(value)
    if isinstance(seconds, bool) or not isinstance(seconds, int | float) or not least <= seconds <= most:
        bounds = f"at least {least:g}" if most == math.inf else f"from {least:g} to {most:g}"
        raise ValueError(f"{name} must be {bounds} seconds, or None, not {value!r}")
    return seconds


def write_duration(milliseconds: int) -> str:
    """Return the exact text of a duration, in the largest unit that divides it."""
    unit = next(unit for unit, length in _UNITS_MS.items() if milliseconds % length == 0)
    return f"{milliseconds // _UNITS_MS[unit]}{unit}" if milliseconds else "0"
