"""Translates RabbitMQ's `x-` arguments into the options of queues and exchanges.

The AMQP listener and the definitions import both use this module. Unknown arguments are accepted, as in RabbitMQ. A
known argument that affects delivery is either translated or rejected.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from math import ceil, isfinite
from typing import Any, Final

from sybline import limits
from sybline.amqp_codec.properties import DELAY_HEADER
from sybline.conventions.exchange_kinds import (
    AMQP_TYPES,
    BY_QUEUE_NAME,
    DELAYED_KIND,
    DELAYED_TYPE,
    HASH_PROPERTIES,
    ROUTING_KEYS_ALIAS,
    ExchangeKind,
)
from sybline.queue_options import QueueOptions
from sybline.queue_options.flow_keys import (
    DEDUPLICATION,
    FLOW_ARGUMENTS,
    write_flow_keys,
)
from sybline.util.choices import to_choice

CONSUMER_TIMEOUT: Final = "x-consumer-timeout"
QUEUE_TYPE: Final = "x-queue-type"
STREAM: Final = "stream"
DEFAULT_TYPES: Final = ("classic", "quorum")  # What the default type of a virtual host can be.
QUEUE_TYPES: Final = (*DEFAULT_TYPES, STREAM)
MAX_AGE: Final = "x-max-age"
_AGE_UNITS_S: Final = {"s": 1, "m": 60, "h": 3_600, "D": 86_400, "M": 30 * 86_400, "Y": 365 * 86_400}
# The arguments that a redeclaration must repeat.
COMPARED_ARGUMENTS: Final = (
    QUEUE_TYPE,
    "x-message-ttl",
    "x-expires",
    "x-max-length",
    "x-max-length-bytes",
    "x-overflow",
    "x-dead-letter-exchange",
    "x-dead-letter-routing-key",
    "x-dead-letter-strategy",
    "x-max-priority",
    "x-single-active-consumer",
    "x-delivery-limit",
)
EFFECTIVE_ARGUMENTS: Final = (*COMPARED_ARGUMENTS, CONSUMER_TIMEOUT)
STREAM_ARGUMENTS: Final = (QUEUE_TYPE, MAX_AGE, "x-max-length-bytes")  # Those that a stream compares instead.
OVERFLOWS: Final = {"drop-head": "drop_oldest", "reject-publish": "skip"}
_NO_STREAM: Final = "the queue is not a stream"
# What would change delivery and has no equivalent. Elsewhere, the same names mean nothing to RabbitMQ either.
_UNSUPPORTED_OF_CONSUMERS: Final = {"x-stream-offset": _NO_STREAM, "x-stream-reader": _NO_STREAM}
_UNSUPPORTED_OF_DECLARATIONS: Final = {
    "x-delayed-retry-type": "it is not supported; set the queue's retry_delay_ms with `sybline queues`",
}
_UNSUPPORTED_OF_EXCHANGES: Final = {
    **_UNSUPPORTED_OF_DECLARATIONS,
    DEDUPLICATION: "an exchange does not deduplicate; give this argument to its queues",
}
HASH_HEADER: Final = "hash-header"
HASH_PROPERTY: Final = "hash-property"


def _invalid(name: str, why: str) -> ValueError:
    return ValueError(f"invalid arg '{name}': {why}")


def _read_number(arguments: Mapping[str, object], name: str, least: int, most: int) -> int | None:
    value = arguments.get(name)
    if value is None:
        return None
    if isinstance(value, bool) or not isinstance(value, int) or not least <= value <= most:
        raise _invalid(name, f"it must be an integer from {least} to {most}, not {value!r}")
    return int(value)


def _read_argument[T: (str, bool)](arguments: Mapping[str, object], name: str, kind: type[T]) -> T | None:
    value = arguments.get(name)
    if value is None or isinstance(value, kind):
        return value
    raise _invalid(name, f"it must be a {'string' if kind is str else 'boolean'}, not {value!r}")


def _check_supported(arguments: Mapping[str, object], unsupported: Mapping[str, str]) -> None:
    for name, advice in unsupported.items():
        if arguments.get(name) not in (None, 0, "disabled"):
            raise _invalid(name, advice)


def check_queue_consumer(arguments: Mapping[str, object]) -> None:
    """Raise ValueError if the consumer of an ordinary queue has an argument for streams."""
    _check_supported(arguments, _UNSUPPORTED_OF_CONSUMERS)


def consumer_priority(arguments: Mapping[str, object]) -> int:
    """Return the priority in the arguments of a consumer. Raise ValueError if it is invalid."""
    return _read_number(arguments, "x-priority", -(1 << 63), (1 << 63) - 1) or 0


def delay_ms(headers: Mapping[str, object]) -> int:
    """Return a message's `x-delay` if it is a positive number or numeric string, else 0, as RabbitMQ's plugin does."""
    value = headers.get(DELAY_HEADER)
    if isinstance(value, bool) or not isinstance(value, int | float | str | bytes):
        return 0
    try:
        number = float(value)
    except ValueError:
        return 0
    return max(0, ceil(number)) if isfinite(number) else 0


def consumer_timeout_ms(arguments: Mapping[str, object]) -> int | None:
    """Return the ack timeout in the arguments of a queue or a consumer."""
    return _read_number(arguments, CONSUMER_TIMEOUT, 1, (1 << 63) - 1)


def queue_options(arguments: Mapping[str, object]) -> QueueOptions:
    """Translate a queue's `x-` arguments to options. Durations below the supported minimum are raised to it.

    Raises:
        ValueError: an argument is invalid or not supported. The error message names the argument.
    """
    _check_supported(arguments, _UNSUPPORTED_OF_DECLARATIONS)
    consumer_timeout_ms(arguments)
    queue_type = _read_argument(arguments, QUEUE_TYPE, str)
    if queue_type not in (None, *QUEUE_TYPES):
        raise _invalid(QUEUE_TYPE, "it must be classic, quorum or stream")
    if queue_type == STREAM:
        return _stream_options(arguments)
    ttl_ms = _read_number(arguments, "x-message-ttl", 0, limits.TTL_MS_MAX)
    expires_ms = _read_number(arguments, "x-expires", 1, limits.TTL_MS_MAX)
    redeliveries = _read_number(arguments, "x-delivery-limit", -1, limits.QUEUE_NUMBER_MAX - 1)
    return QueueOptions(
        message_ttl_ms=None if ttl_ms is None else max(ttl_ms, limits.TTL_MS_MIN),
        expires_ms=None if expires_ms is None else max(expires_ms, limits.QUEUE_EXPIRY_MS_MIN),
        max_attempts=None if redeliveries is None else redeliveries + 1,
        max_priority=_read_number(arguments, "x-max-priority", 0, limits.QUEUE_PRIORITY_MAX),
        single_active_consumer=_read_argument(arguments, "x-single-active-consumer", bool),
        **_read_limits(arguments),
        **_read_dead_letter_target(arguments),
    )


def with_queue_type(arguments: Mapping[str, object], queue_type: str) -> Mapping[str, object]:
    """Return the arguments, with `x-queue-type` added for a stream so that they are translated as a stream's."""
    return {**arguments, QUEUE_TYPE: STREAM} if queue_type == STREAM else arguments


def parse_age_ms(value: object) -> int | None:
    """Parse a RabbitMQ age such as `7D` to milliseconds. Return None if the value has another format."""
    found = re.fullmatch("([0-9]{1,15})([smhDMY])", value) if isinstance(value, str) else None
    return None if found is None else min(int(found[1]) * _AGE_UNITS_S[found[2]] * 1000, limits.RETENTION_MS_MAX)


def read_max_age_ms(value: object, name: str = MAX_AGE) -> int | None:
    """Return the age in an argument or a policy key, if there is one. Raise ValueError if it is invalid."""
    if not (age_ms := parse_age_ms(value)) and value is not None:
        raise _invalid(name, f"it must be a positive number and one of the units s, m, h, D, M or Y, not {value!r:.40}")
    return age_ms


def _stream_options(arguments: Mapping[str, object]) -> QueueOptions:
    for name in (*COMPARED_ARGUMENTS, "x-queue-mode", "x-max-in-memory-length", "x-max-in-memory-bytes"):
        if name not in STREAM_ARGUMENTS and arguments.get(name) is not None:
            raise _invalid(
                name, f"a stream does not support it; set its retention with {MAX_AGE} and x-max-length-bytes"
            )
    # These three tune how RabbitMQ stores a stream.
    _read_number(arguments, "x-stream-max-segment-size-bytes", 0, limits.QUEUE_BYTES_MAX)
    _read_number(arguments, "x-stream-filter-size-bytes", 16, 255)
    _read_number(arguments, "x-initial-cluster-size", 1, limits.QUEUE_NUMBER_MAX)
    body_bytes = _read_number(arguments, "x-max-length-bytes", 0, limits.QUEUE_BYTES_MAX)
    return QueueOptions(
        retention_ms=read_max_age_ms(arguments.get(MAX_AGE)),
        retention_bytes=None if body_bytes is None else max(1, body_bytes),
    )


def _read_limits(arguments: Mapping[str, object]) -> dict[str, Any]:
    messages = _read_number(arguments, "x-max-length", 0, limits.QUEUE_BYTES_MAX)
    body_bytes = _read_number(arguments, "x-max-length-bytes", 0, limits.QUEUE_BYTES_MAX)
    overflow = _read_argument(arguments, "x-overflow", str) or "drop-head"
    if overflow not in OVERFLOWS:
        raise _invalid("x-overflow", f"{overflow!r} is not supported; use drop-head or reject-publish")
    if messages is None and body_bytes is None:
        return {}
    return {
        "max_messages": 0 if body_bytes == 0 else messages and min(messages, limits.QUEUE_NUMBER_MAX),
        "max_bytes": body_bytes,
        "overflow": OVERFLOWS[overflow],
        "limits_exclude_unacked": True,
    }


def _read_dead_letter_target(arguments: Mapping[str, object]) -> dict[str, Any]:
    exchange = _read_argument(arguments, "x-dead-letter-exchange", str)
    routing_key = _read_argument(arguments, "x-dead-letter-routing-key", str)
    strategy = _read_argument(arguments, "x-dead-letter-strategy", str)
    if strategy not in (None, "at-most-once", "at-least-once"):
        raise _invalid("x-dead-letter-strategy", f"it must be at-most-once or at-least-once, not {strategy!r}")
    if exchange is None:
        if routing_key is not None:
            raise _invalid("x-dead-letter-routing-key", "it needs x-dead-letter-exchange")
        return {}
    if exchange == ROUTING_KEYS_ALIAS and not routing_key:
        raise _invalid("x-dead-letter-exchange", f"{exchange!r} needs x-dead-letter-routing-key")
    if exchange in ("", ROUTING_KEYS_ALIAS):
        # A queue's name is its routing key. Naming the key needs a permission on that key only.
        exchange = None if routing_key else BY_QUEUE_NAME
    return {
        "dead_letter_exchange": exchange,
        "dead_letter_routing_key": routing_key or None,
        "empty_dead_letter_routing_key": (routing_key == "" and exchange != BY_QUEUE_NAME) or None,
        "drop_unroutable_dead_letters": strategy != "at-least-once",
    }


def from_queue_options(options: QueueOptions) -> dict[str, object]:
    """Return the `x-` arguments that best approximate the options of a queue declared without a RabbitMQ type."""
    messages = None if options.max_messages == limits.QUEUE_NUMBER_MAX else options.max_messages
    is_limited = messages is not None or options.max_bytes
    has_target = options.dead_letter_exchange or options.dead_letter_routing_key
    exchange = "" if options.dead_letter_exchange == BY_QUEUE_NAME else options.dead_letter_exchange
    key = "" if options.empty_dead_letter_routing_key else options.dead_letter_routing_key or None
    found = {
        "x-message-ttl": options.message_ttl_ms or None,
        "x-expires": options.expires_ms or None,
        "x-max-length": messages,
        "x-max-length-bytes": options.max_bytes or None,
        "x-overflow": "reject-publish" if is_limited and options.overflow != "drop_oldest" else None,
        "x-dead-letter-exchange": exchange if has_target else None,
        "x-dead-letter-routing-key": key,
        "x-max-priority": options.max_priority or None,
        "x-single-active-consumer": options.single_active_consumer or None,
        "x-delivery-limit": options.max_attempts - 1 if options.max_attempts else None,
        CONSUMER_TIMEOUT: options.consumer_timeout_ms or None,
    }
    return {name: value for name, value in found.items() if value is not None} | write_flow_keys(
        options.specified(), "x-"
    )


def exchange_kind(type_name: str, arguments: Mapping[str, object]) -> ExchangeKind:
    """Return the kind of an exchange. `x-delayed-message` maps to its `x-delayed-type`.

    Raises:
        ValueError: the type is unknown or not supported.
    """
    _check_supported(arguments, _UNSUPPORTED_OF_EXCHANGES)
    if type_name == DELAYED_TYPE:
        type_name = _read_argument(arguments, DELAYED_KIND, str) or ""
        if not type_name:
            raise _invalid(DELAYED_KIND, "it is required for an x-delayed-message exchange")
    for kind, name in AMQP_TYPES.items():
        if name == type_name:
            return kind
    raise ValueError(f"unknown exchange type {type_name!r}; use one of {', '.join(AMQP_TYPES.values())}")


def hash_source_argument(kind: ExchangeKind, arguments: Mapping[str, object]) -> dict[str, str]:
    """Return the argument that names what a consistent-hash exchange hashes instead of the routing key, if any."""
    names = (HASH_HEADER, HASH_PROPERTY) if kind == "consistent_hash" else ()
    found = {name: value for name in names if (value := _read_argument(arguments, name, str))}
    if len(found) > 1:
        raise _invalid(HASH_PROPERTY, f"it cannot be combined with {HASH_HEADER}")
    if found.get(HASH_PROPERTY, HASH_PROPERTIES[0]) not in HASH_PROPERTIES:
        raise _invalid(HASH_PROPERTY, f"it must be one of {', '.join(HASH_PROPERTIES)}, not {found[HASH_PROPERTY]!r}")
    return found


def alternate_exchange(arguments: Mapping[str, object]) -> str:
    """Return the alternate exchange in the arguments of an exchange, or "" if there is none."""
    name = _read_argument(arguments, "alternate-exchange", str)
    if name in (ROUTING_KEYS_ALIAS, BY_QUEUE_NAME):
        raise _invalid("alternate-exchange", "a default exchange cannot be an alternate; name another exchange")
    return name or ""


def list_misspellings(names: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Yield (argument, known name) for arguments that differ from a known one in case, separators or prefix."""
    known = (*COMPARED_ARGUMENTS, *FLOW_ARGUMENTS)
    for name in names:
        for meant in {to_choice(name, known), to_choice(f"x-{name}", known)}:
            if meant != name and meant in known:
                yield name, meant
