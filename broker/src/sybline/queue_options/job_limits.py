"""The options that an application may set in its code, as job defaults (Q-21)."""

from collections.abc import Mapping
from typing import Final, TypeAlias

from sybline.queue_options.kinds import InvalidOption
from sybline.queue_options.options import QueueOptions
from sybline.queue_options.rates import RATE_OPTIONS, RATE_PREFIXES

JobLimits: TypeAlias = tuple[tuple[str, int], ...]  # Sorted by name.
# A further one needs a new state version. `paused` is missing, because nobody could resume the queue.
JOB_LIMITS: Final = (
    *(prefix + name for prefix in RATE_PREFIXES for name in (*RATE_OPTIONS, "max_unacked")),
    "max_attempts",
    "consumer_timeout_ms",
)


def read_job_limits(given: object) -> JobLimits:
    """Parse limits by name, whose values may be text such as `10/s`, or raise InvalidOption."""
    if not isinstance(given, Mapping):
        raise InvalidOption("job_limits", f"the limits must map option names to values, not be {given!r:.60}")
    for name in given:
        if name not in JOB_LIMITS:
            raise InvalidOption("job_limits", f"an application can set {', '.join(JOB_LIMITS)}; not {name!r:.60}")
    options = QueueOptions.read(given).specified()
    for prefix in RATE_PREFIXES:
        for name in (f"{prefix}rate_period_ms", f"{prefix}rate_burst"):
            if options.get(name) and not options.get(f"{prefix}rate_limit"):
                raise InvalidOption(name, f"{name} needs {prefix}rate_limit")
    return tuple(sorted(options.items()))
