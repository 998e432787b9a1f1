"""The option `results`, and what all clients share when they wait for one."""

import math
from typing import Final

from sybline import limits
from sybline.util.durations import to_seconds, write_duration

WAIT_S: Final = 5.0  # The length of one long poll. A member that hangs is noticed only after its end.


def read_ttl_ms(value: object, name: str = "results") -> int:
    """Return how long results are kept, from a duration such as "1d", a timedelta or seconds, or raise ValueError."""
    seconds = to_seconds(value)
    if isinstance(seconds, int | float) and seconds is not True and 0 < seconds * 1000 <= limits.RESULT_TTL_MS_MAX:
        return math.ceil(seconds * 1000)
    most = write_duration(limits.RESULT_TTL_MS_MAX)
    raise ValueError(f'{name} must be a duration such as "1d" or a timedelta, above 0 and up to {most}; not {value!r}')


def explain_withheld(key: str) -> str:
    """Return the text for a key that has a result only in a queue of others."""
    return f"the result {key!r} belongs to a queue that this user may neither send to nor consume"
