"""Recognizes a retry by the counter that its framework keeps in the message (F-22).

All members must read a message alike, so a further framework needs a new state version. That is also why bodies are
searched and not parsed: whether a parser accepts a deeply nested one depends on its version and on the stack.
"""

import re
from typing import Final

from sybline.jobs.frameworks import BODY, KNOWN_TO_VERSION_9
from sybline.state_machine.metadata.header_values import header_finder, read_values
from sybline.state_machine.metadata.unique_rules import UniqueRule, as_text

_FRAMEWORKS: Final = [(each.name, each.retries) for each in KNOWN_TO_VERSION_9 if not each.name.startswith(BODY)]
_COUNTER_HINTS: Final = (b"retr", b"attempt", b"count", b"x-death")
_COUNTER_NAME: Final = re.compile(
    r"(x-|_)?(retry|retries|retried|attempts?)([-_]?(count|attempts?))?|(x-|mt-re)delivery-count",
    re.IGNORECASE | re.ASCII,
)
_POSITIVE: Final = re.compile("[1-9][0-9]*")
_COUNTER: Final = rb'"retries": ?[1-9]'  # In a JSON string, the quotes would be escaped.
_ANY_COUNTER: Final = re.compile(_COUNTER)
_RETRY_BODY: Final = re.compile(
    b"|".join(body % _COUNTER for each in KNOWN_TO_VERSION_9 for body in each.retry_bodies), re.DOTALL
)


def as_retry(rule: UniqueRule) -> UniqueRule:
    """Return the rule that a message would have with `x-unique-retry`."""
    return rule._replace(is_retry=True, replaces=False)


def apply_counters(rule: UniqueRule, stored: bytes) -> UniqueRule:
    """Return a rule with what the headers of its message say about earlier attempts."""
    if rule.is_retry or not any(map(stored.lower().__contains__, _COUNTER_HINTS)):
        return rule
    find = header_finder(stored)
    for name, counter in _FRAMEWORKS:
        if (count := as_text(find(counter))) and find(name) is not None:
            return as_retry(rule) if _POSITIVE.fullmatch(count) else rule._replace(has_run=False)
    headers = read_values(stored).headers
    counts = [as_text(value) for name, value in headers.items() if _COUNTER_NAME.fullmatch(str(name))]
    return rule._replace(has_run=True) if headers.get("x-death") or any(map(_POSITIVE.fullmatch, counts)) else rule


def may_have_retry_body(bodies: memoryview) -> bool:
    """Return False if one search shows that `is_retry_body` holds for none of these joined bodies."""
    return _ANY_COUNTER.search(bodies) is not None


def is_retry_body(body: memoryview) -> bool:
    """Return whether a framework has counted a retry in this body."""
    return _RETRY_BODY.match(body) is not None
