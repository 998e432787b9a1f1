"""The headers with which a message carries its own rule of uniqueness (F-22)."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final, NamedTuple

from sybline import limits
from sybline.amqp_codec.properties import (
    UNIQUE_EXPIRES_HEADER,
    UNIQUE_FOR_HEADER,
    UNIQUE_REPLACE_HEADER,
    UNIQUE_RETRY_HEADER,
    UNIQUE_UNTIL_HEADER,
)
from sybline.jobs import retries
from sybline.state_machine.metadata.header_values import UNIQUE_KEY_NAME, hash_unique_key, header_finder, read_values
from sybline.util.text import as_text

_PREFIX: Final = b"x-unique-"
REPLACE_NAME: Final = UNIQUE_REPLACE_HEADER.encode()
_EXPIRES_NAME: Final = UNIQUE_EXPIRES_HEADER.encode()
_FLAGS: Final = {"": False, "false": False, "0": False, "true": True, "1": True}
_DIGITS_MAX: Final = 20


class UniqueRule(NamedTuple):
    """A message's unique key, and how the message takes it. None stands for the option of the queue."""

    digest: bytes
    until: str | None = None  # "delivery", "ack", or "" for none.
    for_ms: int | None = None
    is_retry: bool = False
    replaces: bool = False
    is_carried: bool = True  # A delay queue keeps the key for the next queue. Before state version 8, none did.
    is_listed: bool = False  # Every queue notes the key, for a cancel or a replacement.
    has_run: bool | None = None  # What a counter in its headers suggests, if it has one; see `jobs/retries.py`.
    expires_ms: int | None = None  # So long after its publish, the message takes its key only while it is leased.
    # Only a holding queue reads these two; see `delayed_routes.py`.
    route_digest: bytes = b""
    has_unique_targets: bool = False

    @property
    def may_be_dropped(self) -> bool:
        return not (self.is_retry or self.replaces)


def has_unique_keys(sets: Iterable[bytes]) -> bool:
    """Return whether any of these header sets may have a unique key."""
    return b"\0".join(sets).find(UNIQUE_KEY_NAME) >= 0


def has_replacements(sets: Iterable[bytes]) -> bool:
    """Return whether any of these header sets may ask for a replacement."""
    return b"\0".join(sets).find(REPLACE_NAME) >= 0


def read_unique_rule(stored: bytes) -> UniqueRule | None:
    """Return the rule in a valid header set, or None if it has no key."""
    if not (digest := hash_unique_key(stored)):
        return None
    try:
        return parse_rule(header_finder(stored), digest) if _PREFIX in stored else UniqueRule(digest)
    except ValueError:  # Adapters reject these headers, except in a message that another broker has accepted.
        return UniqueRule(digest)


def as_retry(rule: UniqueRule) -> UniqueRule:
    """Return the rule that a message would have with `x-unique-retry`."""
    return rule._replace(is_retry=True, replaces=False)


def apply_counters(rule: UniqueRule, stored: bytes) -> UniqueRule:
    """Return a rule with what the headers of its message say about earlier attempts."""
    if rule.is_retry or not retries.may_have_counter(stored):
        return rule
    if (is_retry := retries.has_retry_headers(header_finder(stored))) is not None:
        return as_retry(rule) if is_retry else rule._replace(has_run=False)
    return rule._replace(has_run=True) if retries.seems_to_have_run(read_values(stored).headers) else rule


def add_expiry(rule: UniqueRule, stored: bytes) -> UniqueRule:
    """Complete a rule with the header that state version 9 does not know."""
    if _EXPIRES_NAME in stored:
        with suppress(ValueError):  # As in `read_unique_rule`.
            return rule._replace(expires_ms=_read_ms(header_finder(stored), UNIQUE_EXPIRES_HEADER, limits.TTL_MS_MAX))
    return rule


def check_rule(find: Callable[[str], object]) -> None:
    """Raise ValueError if the headers that `find` returns have an invalid rule."""
    parse_rule(find)
    _read_ms(find, UNIQUE_EXPIRES_HEADER, limits.TTL_MS_MAX)


def check_rule_headers(stored: bytes) -> None:
    """Raise ValueError if a header set has an invalid rule."""
    if stored.find(_PREFIX) >= 0:
        check_rule(header_finder(stored))


def parse_rule(find: Callable[[str], object], digest: bytes = b"") -> UniqueRule:
    """Build a rule from the headers that `find` returns. Raise ValueError, which quotes no value, if invalid."""
    until = as_text(find(UNIQUE_UNTIL_HEADER))
    if until not in ("", "delivery", "ack", "none"):
        raise ValueError(f"invalid header {UNIQUE_UNTIL_HEADER}: it must be delivery, ack or none")
    for_ms = _read_ms(find, UNIQUE_FOR_HEADER, limits.UNIQUE_FOR_MS_MAX)
    is_retry, replaces = read_flag(find, UNIQUE_RETRY_HEADER), read_flag(find, UNIQUE_REPLACE_HEADER)
    if replaces and until == "none":
        raise ValueError(f"invalid header {UNIQUE_UNTIL_HEADER}: with {UNIQUE_REPLACE_HEADER}, it cannot be none")
    own_until = "" if until == "none" else until or None
    # A retry copies its job's headers, and must not delete a newer update.
    return UniqueRule(digest, own_until, for_ms, is_retry, replaces and not is_retry)


def _read_ms(find: Callable[[str], object], name: str, most_ms: int) -> int | None:
    if not (text := as_text(find(name))):
        return None
    if not (text.isascii() and text.isdigit() and len(text) <= _DIGITS_MAX and int(text) <= most_ms):
        raise ValueError(f"invalid header {name}: it must be a whole number of milliseconds from 0 to {most_ms}")
    return int(text)


def read_flag(find: Callable[[str], object], name: str) -> bool:
    """Read a header that is true or false."""
    if (flag := _FLAGS.get(as_text(find(name)).lower())) is None:
        raise ValueError(f"invalid header {name}: it must be true or false")
    return flag
