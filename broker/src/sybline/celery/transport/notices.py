"""Logs each warning only once, because kombu repeats declarations, in some cases for every task."""

import itertools
import logging
from collections.abc import Iterator
from functools import lru_cache
from typing import Final

_SUBJECTS_MAX: Final = 1_000
log = logging.getLogger(__name__)


@lru_cache(maxsize=_SUBJECTS_MAX)
def _occurrence_counter(subject: str) -> Iterator[int]:
    return itertools.count()


def log_once(text: str, level: int = logging.WARNING, *, subject: str = "") -> None:
    """Log a text, unless this process has logged it, or another text with the same `subject`."""
    if not next(_occurrence_counter(subject or text)):
        log.log(level, "%s", text)
