"""The options of a publish: their names, their ranges, and their form on the wire."""

import math
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple, TypeAlias, TypedDict

from sybline import limits
from sybline.amqp_codec.properties import UNIQUE_KEY_HEADER, unique_headers
from sybline.clock import SystemClock
from sybline.util.durations import to_seconds

Duration: TypeAlias = float | timedelta | str  # A number is in seconds, and a text has a unit.
# A delay that is computed from a point in time may come out slightly negative. Up to this many seconds, it means none.
OVERDUE_S_MAX: Final = 1
_DAY_MS: Final = 24 * 3_600 * 1000
_EPOCH: Final = datetime.fromtimestamp(0, UTC)


class PublishKeywords(TypedDict, total=False):
    """The keyword arguments that every publish method accepts. None stands for the default, except in `mandatory`.

    Attributes:
        exchange: The exchange that routes the message. Default: the default exchange.
        delay: Seconds, a timedelta or a text such as "5min" until the message is ready for consumers, up to 2 years.
        deliver_at: When the message is ready, as a datetime with a time zone, up to 2 years from now.
        ttl: The duration after which the message expires, counted from when it is ready.
        priority: From 0 to 255; higher is delivered first. A queue caps it at its `max_priority`.
        group: Messages of one group are delivered one at a time, in order, unless the queue sets `group_max_unacked`.
            At most 255 bytes.
        unique_key: A queue with `unique_until` or `unique_for_ms` drops the message while this key is taken. It is sent
            as the header `x-deduplication-header`. The next four need it.
        unique_until: "delivery", "ack" or "none": until when this message takes its key, whatever its queue says.
        unique_for: Likewise, the duration for which it takes the key, up to 30 days.
        unique_retry: The message continues the job that has its key. It takes the key too, and is never dropped.
        replace: Delete the waiting message with this key, if this one is stored. It needs the permission PurgeQueue.
        mandatory: Whether it is an error if no queue is bound to the routing key. Default: True.
    """

    exchange: str | None
    delay: Duration | None
    deliver_at: datetime | None
    ttl: Duration | None
    priority: int | None
    group: str | None
    unique_key: str | None
    unique_until: str | None
    unique_for: Duration | None
    unique_retry: bool | None
    replace: bool | None
    mandatory: bool


class PublishOptions(NamedTuple):
    """The validated options of a message."""

    exchange: str = ""
    delay_ms: int = 0
    deliver_at_ms: int = 0
    ttl_ms: int = 0
    priority: int = 0
    group: str = ""
    mandatory: bool = True
    unique_headers: tuple[tuple[str, str], ...] = ()

    @property
    def has_options(self) -> bool:
        """Whether any option has a field in the request. The client implements `mandatory` and the headers."""
        return any(self[:-2])


DEFAULT_OPTIONS: Final = PublishOptions()
_NAMES: Final = PublishKeywords.__optional_keys__
_RULE_NAMES: Final = frozenset(("unique_until", "unique_for", "unique_retry", "replace"))


def read_options(keywords: PublishKeywords) -> PublishOptions | None:
    """Validate the options of a publish. Return None if all have their defaults.

    Raises:
        TypeError: an option is unknown, or has the wrong type.
        ValueError: an option is out of range.
    """
    if not _NAMES.issuperset(keywords):
        unknown, known = min(keywords.keys() - _NAMES), ", ".join(sorted(_NAMES))
        raise TypeError(f"unexpected keyword argument {unknown!r}: the options of a publish are {known}")
    delay, deliver_at, ttl = keywords.get("delay"), keywords.get("deliver_at"), keywords.get("ttl")
    if delay is not None and deliver_at is not None:
        raise ValueError("pass either delay or deliver_at, not both")
    mandatory = keywords.get("mandatory", True)
    if not isinstance(mandatory, bool):
        raise TypeError(f"mandatory must be True or False, not {type(mandatory).__name__}")
    options = PublishOptions(
        _read_name("exchange", keywords.get("exchange"), limits.QUEUE_NAME_BYTES_MAX),
        0 if delay is None else read_duration_ms("delay", delay, limits.DELAY_MS_MAX, may_be_zero=True),
        0 if deliver_at is None else _read_deliver_at_ms(deliver_at),
        0 if ttl is None else read_duration_ms("ttl", ttl, limits.TTL_MS_MAX, may_be_zero=False),
        _read_priority(keywords.get("priority")),
        _read_name("group", keywords.get("group"), limits.GROUP_BYTES_MAX),
        mandatory,
        _read_unique_headers(keywords),
    )
    return None if options == DEFAULT_OPTIONS else options


def _read_unique_headers(keywords: PublishKeywords) -> tuple[tuple[str, str], ...]:
    key = _read_name("unique_key", keywords.get("unique_key"), limits.HEADERS_BYTES_MAX)
    if _RULE_NAMES.isdisjoint(keywords):
        return ((UNIQUE_KEY_HEADER, key),) if key else ()
    until, duration, for_ms = keywords.get("unique_until"), keywords.get("unique_for"), None
    is_retry, replaces = _read_flag("unique_retry", keywords), _read_flag("replace", keywords)
    if until not in (None, "delivery", "ack", "none"):
        raise ValueError(f"unique_until must be delivery, ack or none, not {until!r:.50}")
    if replaces and until == "none":
        raise ValueError("with replace, unique_until cannot be none: the next message could not find this one")
    if duration is not None:
        for_ms = read_duration_ms("unique_for", duration, limits.UNIQUE_FOR_MS_MAX, may_be_zero=True)
    headers = unique_headers(key, until or "", for_ms, is_retry=is_retry, replaces=replaces)
    if headers and not key:
        raise ValueError("unique_until, unique_for, unique_retry and replace need a unique_key")
    return tuple(headers.items())


def _read_flag(name: str, keywords: PublishKeywords) -> bool:
    if not isinstance(flag := keywords.get(name), bool | None):
        raise TypeError(f"{name} must be True or False, not {type(flag).__name__}")
    return bool(flag)


def read_duration_ms(name: str, duration: Duration, most_ms: int, *, may_be_zero: bool) -> int:
    """Convert a duration to milliseconds. It is rounded up, so that nothing happens early."""
    seconds = duration if type(duration) is float else to_seconds(duration)
    if isinstance(seconds, bool) or not isinstance(seconds, int | float):
        allowed = 'a number of seconds or a timedelta, or have a unit as in "30s"'
        raise TypeError(f"{name} must be {allowed}, not {duration!r:.50}")
    if may_be_zero and -OVERDUE_S_MAX < seconds < 0:
        return 0
    if not 0 <= seconds <= most_ms / 1000 or not (seconds or may_be_zero):  # also NaN
        least = "from 0 to" if may_be_zero else "more than 0 and at most"
        raise ValueError(f"{name} must be {least} {most_ms // 1000} seconds ({most_ms // _DAY_MS} days), not {seconds}")
    # Without `round`, the binary error of a number such as 4.03 would add a millisecond.
    return max(1, math.ceil(round(seconds * 1000, 3))) if seconds else 0


def _read_deliver_at_ms(at: datetime) -> int:
    if not isinstance(at, datetime):
        raise TypeError(f"deliver_at must be a datetime, not {type(at).__name__}")
    if at.utcoffset() is None:
        raise ValueError(f"deliver_at must have a time zone, like datetime.now(UTC), but {at.isoformat()} has none")
    at_ms = -((_EPOCH - at) // timedelta(milliseconds=1))  # rounded up
    # Members check this too, but they reject all messages of the frame with that routing key.
    if at_ms - SystemClock().wall_ms() > limits.DELAY_MS_MAX + 1:
        days = limits.DELAY_MS_MAX // _DAY_MS
        raise ValueError(f"deliver_at must be at most {days} days from now, not {at.isoformat()}")
    return max(0, at_ms)


def _read_priority(priority: int | None) -> int:
    if priority is None:
        return 0
    if isinstance(priority, bool) or not isinstance(priority, int):
        raise TypeError(f"priority must be an integer, not {type(priority).__name__}")
    if not 0 <= priority <= limits.PRIORITY_MAX:
        raise ValueError(f"priority must be from 0 to {limits.PRIORITY_MAX}, not {priority}")
    return priority


def _read_name(option: str, name: str | None, bytes_max: int) -> str:
    if name is None:
        return ""
    if not isinstance(name, str):
        raise TypeError(f"{option} must be a string, not {type(name).__name__}")
    try:
        size = len(name.encode())
    except UnicodeEncodeError:
        raise ValueError(f"{option} must be valid Unicode text, not {name!a}") from None
    if size > bytes_max:
        raise ValueError(f"{option} must have at most {bytes_max} bytes, not {size}")
    return name
