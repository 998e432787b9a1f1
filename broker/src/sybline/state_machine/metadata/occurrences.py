"""Reads the occurrence of a periodic job from a message's headers (F-25)."""

import re
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from sybline import limits
from sybline.jobs.frameworks import CELERY
from sybline.jobs.retries import has_copied_headers
from sybline.jobs.schedule_headers import (
    CATCH_UP_HEADER,
    CLAIM_HEADER,
    CLOCK_HEADER,
    DUE_HEADER,
    EXTRA_HEADER,
    JOB_HEADER,
    LAST_RUN_HEADER,
    NEXT_HEADER,
    OCCURRENCE_HEADERS,
    OUTCOME_HEADER,
    PART_HEADER,
    SCHEDULE_HEADER,
    SCHEDULER_HEADER,
)
from sybline.state_machine.metadata.header_values import UNIQUE_KEY_NAME, header_finder, header_reader
from sybline.state_machine.metadata.unique_rules import read_flag
from sybline.util.text import as_text, cut_to_bytes

SCHEDULE_NAME: Final = SCHEDULE_HEADER.encode()
# Both headers' names contain this, so that one search of each message rules out both on the fast path.
KEY_OR_SCHEDULE_HINT: Final = b"edu"
assert all(KEY_OR_SCHEDULE_HINT in name for name in (UNIQUE_KEY_NAME, SCHEDULE_NAME))
_PREFIX: Final = b"x-sybline-"
_TIME: Final = re.compile("(?!.{10}$)[0-9]{1,14}")  # Seconds have ten digits, and microseconds sixteen.
_PART: Final = re.compile("[0-9]{1,9}")
_SCHEDULER_BYTES_MAX: Final = 64
_OUTCOMES: Final = ("sent", "skipped", "missed")


class Occurrence(NamedTuple):
    """The values of `schedule_headers.py`. A missing time is 0."""

    name: str
    due_ms: int
    next_ms: int
    clock_ms: int
    is_catch_up: bool
    last_ms: int
    scheduler: str = ""
    claim_ms: int | None = None
    outcome: str = ""
    part: int = 0
    job: str = ""
    is_extra: bool = False


def has_keys_or_schedules(sets: Iterable[bytes]) -> bool:
    """Return whether a queue may drop a message with one of these header sets as a duplicate."""
    joined = b"".join(sets)
    return joined.find(UNIQUE_KEY_NAME) >= 0 or joined.find(SCHEDULE_NAME) >= 0


def read_occurrence(stored: bytes, *, with_claims: bool = False) -> Occurrence | None:
    """Return the occurrence that a header set names, or None."""
    if stored.find(SCHEDULE_NAME) < 0:
        return None
    try:
        find = header_reader(stored)
        return None if has_copied_headers(find) else parse_occurrence(find, with_claims=with_claims)
    except ValueError:  # Adapters reject such headers.
        return None


def check_schedule_headers(stored: bytes) -> None:
    """Raise ValueError if a header set has an invalid occurrence."""
    if stored.find(_PREFIX) >= 0:
        parse_occurrence(header_finder(stored))


def parse_occurrence(find: Callable[[str], object], *, with_claims: bool = True) -> Occurrence | None:
    """Build an occurrence from the headers that `find` returns. Raise ValueError, which quotes no value."""
    if all(find(each) is None for each in OCCURRENCE_HEADERS):
        return None
    name = as_text(find(SCHEDULE_HEADER))
    if not 0 < len(name.encode()) <= limits.SCHEDULE_NAME_BYTES_MAX:
        raise ValueError(f"invalid header {SCHEDULE_HEADER}: it must have 1 to {limits.SCHEDULE_NAME_BYTES_MAX} bytes")
    due_ms, next_ms = _read_time(find, DUE_HEADER, default=""), _read_time(find, NEXT_HEADER)
    if 0 < next_ms <= due_ms:
        raise ValueError(f"invalid header {NEXT_HEADER}: it must be later than {DUE_HEADER}")
    last_ms = _read_time(find, LAST_RUN_HEADER)
    if 0 < due_ms <= last_ms:
        raise ValueError(f"invalid header {LAST_RUN_HEADER}: it must be earlier than {DUE_HEADER}")
    sent = Occurrence(name, due_ms, next_ms, _read_time(find, CLOCK_HEADER), read_flag(find, CATCH_UP_HEADER), last_ms)
    return _add_claim(sent, find) if with_claims else sent


def _add_claim(sent: Occurrence, find: Callable[[str], object]) -> Occurrence:
    scheduler, outcome = as_text(find(SCHEDULER_HEADER)), as_text(find(OUTCOME_HEADER))
    claim_ms = None if find(CLAIM_HEADER) is None else _read_time(find, CLAIM_HEADER)
    if len(scheduler.encode()) > _SCHEDULER_BYTES_MAX:
        raise ValueError(f"invalid header {SCHEDULER_HEADER}: it must have at most {_SCHEDULER_BYTES_MAX} bytes")
    if claim_ms is not None and (sent.due_ms or not scheduler):
        raise ValueError(f"invalid header {CLAIM_HEADER}: it needs {SCHEDULER_HEADER}, and 0 in {DUE_HEADER}")
    if claim_ms and 0 < sent.next_ms <= claim_ms:
        raise ValueError(f"invalid header {NEXT_HEADER}: it must be later than {CLAIM_HEADER}")
    if outcome and not (outcome in _OUTCOMES and claim_ms):
        raise ValueError(f"invalid header {OUTCOME_HEADER}: it needs a claim, and one of {', '.join(_OUTCOMES)}")
    if not _PART.fullmatch(part := as_text(find(PART_HEADER)) or "0"):
        raise ValueError(f"invalid header {PART_HEADER}: it must be a whole number of up to nine digits")
    job = cut_to_bytes(as_text(find(JOB_HEADER) or find(CELERY.name)), limits.SCHEDULE_NAME_BYTES_MAX)
    is_extra = as_text(find(EXTRA_HEADER)) == "1"  # No value is invalid, because earlier versions accepted any.
    return sent._replace(
        scheduler=scheduler, claim_ms=claim_ms, outcome=outcome, part=int(part), job=job, is_extra=is_extra
    )


def _read_time(find: Callable[[str], object], name: str, default: str = "0") -> int:
    if not _TIME.fullmatch(text := as_text(find(name)) or default):
        raise ValueError(f"invalid header {name}: it must be a Unix time in whole milliseconds")
    return int(text)
