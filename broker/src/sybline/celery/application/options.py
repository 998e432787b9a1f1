"""The options of `setup`, which an application keeps as `sybline_options`."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from sybline import limits
from sybline.queue_options.job_limits import JobLimits


@dataclass(frozen=True, slots=True, kw_only=True)
class SetupOptions:
    """Only a worker's main process reads them, so they are not pickled with the application."""

    history_ms: int | None = None
    queue_limits: Mapping[str, JobLimits] = field(default_factory=dict)
    queue_backends: Mapping[str, object] = field(default_factory=dict)  # For their tasks that a worker does not know.
    queue_order: tuple[str, ...] = ()
    spread_unknown: bool = False
    silence_s: float | None = None
    grace_s: float = limits.RESUME_GRACE_S_DEFAULT
