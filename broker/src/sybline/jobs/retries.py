"""Says whether a message is a retry: the counter that its framework keeps in it is above 0.

Unique keys and schedules depend on the answer, so all members and old logs must get the same one. Each such rule names
its state version, and a change needs a new one. That is also why they search a body instead of parsing it: whether a
parser accepts a deeply nested one depends on its version and on the stack.
"""

import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from sybline.jobs.frameworks import BODY, CELERY, KNOWN_TO_VERSION_9, field_of
from sybline.util.text import as_text

_DIGITS_MAX: Final = 9
_POSITIVE: Final = re.compile("[1-9][0-9]*")
_DEATHS_HEADER: Final = "x-death"
_IN_HEADERS: Final = [each for each in KNOWN_TO_VERSION_9 if not each.name.startswith(BODY)]
_IN_BODIES: Final = [  # In a JSON string, the quotes of a counter would be escaped.
    (body, rb'"%b": ?[1-9]' % field_of(each.retries).encode())
    for each in KNOWN_TO_VERSION_9
    for body in each.retry_bodies
]
_BODY_COUNTER: Final = re.compile(b"|".join(sorted({counter for _, counter in _IN_BODIES})))
_RETRY_BODY: Final = re.compile(b"|".join(body % counter for body, counter in _IN_BODIES), re.DOTALL)
# The usual names of a counter in programs without a known framework.
_OTHER_COUNTER: Final = re.compile(
    r"(x-|_)?(retry|retries|retried|attempts?)([-_]?(count|attempts?))?|(x-|mt-re)delivery-count",
    re.IGNORECASE | re.ASCII,
)
_HEADER_HINTS: Final = (b"retr", b"attempt", b"count", _DEATHS_HEADER.encode())  # Every header above contains one.


def read_counter(text: str) -> int:
    """Return the number of retries for a job's state, figures and history, which are not replicated."""
    return int(text) if text.isdecimal() and len(text) <= _DIGITS_MAX else 0


# --- for unique keys, from state version 9 on (F-22) ---
def may_have_counter(stored_headers: bytes) -> bool:
    """Return False if a quick search shows that the next two functions would find nothing."""
    return any(map(stored_headers.lower().__contains__, _HEADER_HINTS))


def has_retry_headers(find: Callable[[str], object]) -> bool | None:
    """Return whether a framework has counted a retry in the headers, or None if they have no framework's counter."""
    for framework in _IN_HEADERS:
        if (count := as_text(find(framework.retries))) and find(framework.name) is not None:
            return _POSITIVE.fullmatch(count) is not None
    return None


def seems_to_have_run(headers: Mapping[Any, object]) -> bool:
    """Return whether the headers of a message without a known framework suggest an earlier attempt."""
    counts = [as_text(value) for name, value in headers.items() if _OTHER_COUNTER.fullmatch(str(name))]
    return bool(headers.get(_DEATHS_HEADER)) or any(map(_POSITIVE.fullmatch, counts))


def may_have_retry_body(bodies: memoryview) -> bool:
    """Return False if one search shows that `is_retry_body` holds for none of these joined bodies."""
    return _BODY_COUNTER.search(bodies) is not None


def is_retry_body(body: memoryview) -> bool:
    """Return whether a framework has counted a retry in this body."""
    return _RETRY_BODY.match(body) is not None


# --- for schedules, from state version 8 on (F-25) ---
def has_copied_headers(find: Callable[[str], object]) -> bool:
    """Return whether a message has its job's headers only as a retry of Celery, or as a republished dead letter."""
    return as_text(find(CELERY.retries)) not in ("", "0") or bool(find(_DEATHS_HEADER))
