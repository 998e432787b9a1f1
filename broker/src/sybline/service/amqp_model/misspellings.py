"""Logs likely misspellings of arguments and headers, which are otherwise ignored. AMQP cannot warn the client."""

from collections.abc import Iterable
from functools import cache
from typing import Final

import structlog

from sybline.state_machine.declared.arguments import DELAY, list_misspellings

log = structlog.get_logger(__name__)

DELAY_MISSPELLINGS: Final = frozenset({"X-Delay", "X-DELAY", "X-delay", "x-Delay", "x_delay"})


def warn_of_arguments(queue: str, names: Iterable[str]) -> None:
    """Log the arguments of a new queue that look like known ones."""
    for name, meant in list_misspellings(names):
        log.warning("amqp_name_ignored", queue=queue, argument=name, did_you_mean=meant)


@cache
def warn_of_delay_header() -> None:
    """Log a header in DELAY_MISSPELLINGS, once in the life of the process."""
    log.warning("amqp_name_ignored", header="one that differs in case or separator", did_you_mean=DELAY)
