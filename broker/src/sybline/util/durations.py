"""Durations as people write them: `500ms`, `30s`, `1h30m`, `7d`."""

import re
from typing import Final

_UNITS_MS: Final = {"d": 86_400_000, "h": 3_600_000, "m": 60_000, "s": 1_000, "ms": 1}
_PART: Final = r"([0-9]{1,15})(ms|s|m|h|d)"


def parse_duration_ms(text: str) -> int | None:
    """Return the milliseconds of a duration, or None if the text is not one. Only 0 needs no unit."""
    if text != "0" and not re.fullmatch(f"(?:{_PART})+", text):
        return None
    return sum(int(number) * _UNITS_MS[unit] for number, unit in re.findall(_PART, text))


def write_duration(milliseconds: int) -> str:
    """Return the exact text of a duration, in the largest unit that divides it."""
    unit = next(unit for unit, length in _UNITS_MS.items() if milliseconds % length == 0)
    return f"{milliseconds // _UNITS_MS[unit]}{unit}" if milliseconds else "0"
