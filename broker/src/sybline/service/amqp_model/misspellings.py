"""Logs likely misspellings of arguments and headers, which are otherwise ignored. AMQP cannot warn the client."""

from collections.abc import Mapping
from functools import cache
from typing import Final

import structlog

from sybline.amqp_codec.properties import DELAY_HEADER
from sybline.queue_options.advice import unit_warnings
from sybline.state_machine.declared.arguments import list_misspellings

log = structlog.get_logger(__name__)

DELAY_MISSPELLINGS: Final = frozenset({"X-Delay", "X-DELAY", "X-delay", "x-Delay", "x_delay"})


def warn_of_misspelled_arguments(queue: str, arguments: Mapping[str, object]) -> None:
    """Log a warning for each queue argument that looks like a misspelling of a known one, or lacks its unit."""
    for name, meant in list_misspellings(arguments):
        log.warning("amqp_name_ignored", queue=queue, argument=name, did_you_mean=meant)
    for warning in unit_warnings(arguments, "x-"):
        log.warning("duration_without_unit", queue=queue, text=warning)


@cache
def warn_of_misspelled_delay_header() -> None:
    """Warn about a misspelled delay header, at most once per process."""
    log.warning("amqp_name_ignored", header="one that differs in case or separator", did_you_mean=DELAY_HEADER)
