"""Parses, formats and compares the delivery rate limits of queues."""

import re
from collections.abc import Mapping
from fractions import Fraction
from typing import Any, Final, NamedTuple

from sybline import limits
from sybline.util.durations import parse_duration_ms, write_duration

RATE_OPTIONS: Final = ("rate_limit", "rate_period_ms", "rate_burst")
# The prefixes of the RATE_OPTIONS of a whole queue, and of each of its groups.
RATE_PREFIXES: Final = ("", "group_")
_RATE: Final = re.compile(r"([0-9]{1,10}(?:\.[0-9]{1,6})?) ?/ ?([0-9.]{0,20})([a-z][a-z0-9 ]{0,20})")
_SECOND_MS: Final = 1_000
_SCALING_MS: Final = 60_000  # A new worker should get a message within about this time.
_BURST_MIN: Final = 2  # With a default of 1, the time of each commit would be lost from the rate.


class Rate(NamedTuple):
    """A token bucket rate: at most `burst + T * limit / period_ms` deliveries in any interval T."""

    limit: int
    period_ms: int
    burst: int

    @classmethod
    def of(cls, limit: int, period_ms: int = 0, burst: int = 0) -> "Rate":
        """Build a Rate. The period defaults to a second, and the burst to one second's deliveries (at least 2)."""
        period_ms = period_ms or _SECOND_MS
        return cls(limit, period_ms, burst or max(_BURST_MIN, limit * _SECOND_MS // period_ms))

    @property
    def scaling_backlog(self) -> float:
        """The most ready messages that autoscaling counts: what the rate allows in a minute."""
        return self.limit * _SCALING_MS / self.period_ms

    def __str__(self) -> str:
        return f"{self.limit}/{re.sub('^1(?=[a-z])', '', write_duration(self.period_ms))}"


def parse_rate(value: object) -> tuple[int, int] | None:
    """Return the limit and the period of `100/m`, `5/10s` or `0.5/s`, or None if it is malformed or out of range.

    The period is in milliseconds. One second is normalised to 0 (the default), so that `5/s` compares equal to a plain
    limit of 5.
    """
    found = _RATE.fullmatch(value.strip()) if isinstance(value, str) else None
    if found is None:
        return None
    limit, periods = Fraction(found[1]).as_integer_ratio()
    period_ms = periods * (parse_duration_ms((found[2] or "1") + found[3]) or 0)
    if not (0 < limit <= limits.RATE_LIMIT_MAX and 0 < period_ms <= limits.RATE_PERIOD_MS_MAX):
        return None
    return limit, 0 if period_ms == _SECOND_MS else period_ms


def choose_stricter_rate(first: Mapping[str, Any], second: Mapping[str, Any], prefix: str = "") -> dict[str, int]:
    """Return the stricter RATE_OPTIONS of two sets of options: the lower rate and the lower burst."""
    names = [prefix + name for name in RATE_OPTIONS]
    given = [{name: each.get(name, 0) for name in names} for each in (first, second) if each.get(names[0])]
    if len(given) <= 1:
        return given[0] if given else {}
    one, other = (Rate.of(*each.values()) for each in given)
    slower = given[other.limit * one.period_ms < one.limit * other.period_ms]
    burst = min(one.burst, other.burst)
    return slower if Rate.of(*slower.values()).burst == burst else slower | {f"{prefix}rate_burst": burst}
