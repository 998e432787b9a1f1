"""Why a stopping member does not exit yet, and the one place where it waits (C-6, ADR-0044, ADR-0071)."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from enum import StrEnum
from typing import Final

import structlog

log = structlog.get_logger(__name__)

_POLL_S: Final = 0.1


class ReasonToStay(StrEnum):
    """The texts are those of the log. `draining.py`, `returning.py` and `majority.py` supply them, in this order."""

    BUSY_WORKERS = "workers may still have unacked messages"
    ABSENT_WORKERS = "workers have not resumed their jobs yet"
    RETURNED_WORKERS = "workers that reach no other member are finishing their jobs here"
    MAJORITY = "running jobs could not be acked without this member"
    UNKNOWN_MAJORITY = "the leader has not confirmed that running jobs can be acked without this member"


async def stay(list_reasons: Callable[[], Awaitable[list[ReasonToStay]]], within_s: float) -> list[ReasonToStay]:
    """Wait until no reason is left, and log each change of the list. Return the reasons that outlast `within_s`."""
    reasons: list[ReasonToStay] = []
    with suppress(TimeoutError):
        async with asyncio.timeout(within_s):
            while True:
                before, reasons = reasons, await list_reasons()
                if reasons != before:
                    log.info("amqp_drain_waits", reasons=list(map(str, reasons)))
                if not reasons:
                    break
                await asyncio.sleep(_POLL_S)
    return reasons
