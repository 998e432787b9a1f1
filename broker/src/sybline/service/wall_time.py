"""Converts log time to the Unix time that clients see (L-10)."""

from collections.abc import Callable
from functools import partial
from operator import add
from typing import TypeAlias

from sybline.service.context import ApiContext

ToWall: TypeAlias = Callable[[int], int]


def wall_time(parts: ApiContext) -> ToWall:
    """Return the current conversion. This member's own clock stands in until the cluster has set its calendar."""
    calendar = parts.machine().calendar
    if calendar.offset_ms is not None:
        return calendar.wall_ms_at
    return partial(add, parts.clock.wall_ms() - parts.log.now_ms())
