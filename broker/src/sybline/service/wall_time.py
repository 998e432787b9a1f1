"""Converts log time to the Unix time that clients see (L-10)."""

from collections.abc import Callable
from functools import partial
from operator import add
from typing import TypeAlias

from sybline.service.context import ApiContext
from sybline.state_machine.timing.calendar import ToAge

ToWall: TypeAlias = Callable[[int], int]


def wall_time(api_context: ApiContext) -> ToWall:
    """Return a function from log time to Unix time. It uses this member's clock until the cluster's clock is set."""
    calendar = api_context.machine().log_time_converter
    if calendar.offset_ms is not None:
        return calendar.wall_ms_at
    return partial(add, api_context.clock.wall_ms() - api_context.log.now_ms())


def measure_ages(api_context: ApiContext) -> ToAge:
    """Return a function from a log time to the milliseconds that have passed since."""
    return api_context.machine().log_time_converter.ages_at(api_context.log.now_ms())
