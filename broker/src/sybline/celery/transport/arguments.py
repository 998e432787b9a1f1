"""Converts RabbitMQ's queue arguments and message properties, which kombu uses, to the options of Sybline."""

import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

from kombu.exceptions import ChannelError

from sybline import limits
from sybline.amqp_codec.properties import GROUP_HEADER, UNIQUE_KEY_HEADER, UNIQUE_RULE_HEADERS
from sybline.celery.envelope import has_expiry_grace
from sybline.celery.transport.notices import log_once
from sybline.client.publish_options import PublishKeywords
from sybline.jobs.frameworks import CELERY
from sybline.jobs.retries import has_copied_headers
from sybline.jobs.schedule_headers import SCHEDULE_HEADER, SCHEDULE_HEADERS
from sybline.queue_options.advice import unit_warnings
from sybline.queue_options.flow_keys import (
    FLOW_ARGUMENTS,
    normalize_deduplication,
    read_flow_keys,
)

# By argument: the option, and its range. RabbitMQ's ranges are wider, so a value is clamped and not rejected.
_OPTIONS: Final = {
    "x-max-priority": ("max_priority", 0, limits.QUEUE_PRIORITY_MAX),
    "x-message-ttl": ("message_ttl_ms", limits.TTL_MS_MIN, limits.TTL_MS_MAX),
    "x-expires": ("expires_ms", limits.QUEUE_EXPIRY_MS_MIN, limits.TTL_MS_MAX),
    "x-consumer-timeout": ("consumer_timeout_ms", limits.CONSUMER_TIMEOUT_MS_MIN, limits.TTL_MS_MAX),
}
_WITHOUT_MEANING: Final = {"x-queue-type", "x-queue-mode"}  # every queue is replicated and on disk


def read_queue_arguments(queue: str, arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Convert a declaration's arguments to queue options, and warn about arguments without an equivalent.

    Raises:
        ChannelError: a value is not a number, or is negative.
    """
    try:
        options = read_flow_keys(normalize_deduplication(arguments), "x-")
    except ValueError as error:
        raise ChannelError(f"queue {queue!r}: {error}", (50, 10), "Channel.queue_declare", "406") from error
    for warning in unit_warnings(arguments, "x-"):
        log_once(f"The queue argument {warning}")
    for argument, given in arguments.items():
        if given is None or argument in FLOW_ARGUMENTS or (argument in _WITHOUT_MEANING and given != "stream"):
            continue
        if argument not in _OPTIONS:
            advice = "create the queue beforehand with `sybline queues create` and the options that it needs"
            log_once(f"The queue argument {argument} is not supported and has no effect: {advice}")
            continue
        name, least, most = _OPTIONS[argument]
        value = _to_integer(given)
        if value is None or value < 0:
            text = f"queue {queue!r}: {argument} must be a whole number that is not negative, not {given!r}"
            raise ChannelError(text, (50, 10), "Channel.queue_declare", "406")
        if value > most:
            log_once(f"The queue argument {argument} is {value}, but counts as its maximum, {most}")
        if value := max(least, min(value, most)):
            options[name] = value
    return options


def read_properties(message: Mapping[str, Any], *, delay_s: float, expiry_grace_s: float) -> PublishKeywords:
    """Return the options with which a kombu message is published.

    Args:
        message: The message.
        delay_s: How long the cluster should delay it. A worker requeues a task that arrives early.
        expiry_grace_s: How long an expired task stays, so that a worker can store its result as revoked.
    """
    options: PublishKeywords = {}
    properties, headers = message["properties"], message["headers"]
    if headers.get(CELERY.eta):  # The worker waits for the rest, so the delay can be one that every release accepts.
        delay_s = min(delay_s, limits.FORMER_DELAY_MS_MAX / 1000)
    if delay_s > 0:
        options["delay"] = delay_s
    if GROUP_HEADER in headers and (group := headers[GROUP_HEADER]) not in (None, ""):
        options["group"] = str(group) if type(group) is int else group
    if (key := headers.get(UNIQUE_KEY_HEADER)) is not None:
        options["unique_key"] = key if isinstance(key, str) else json.dumps(key, default=str)
    if rules := _read_rule_headers(headers):
        options.update(rules)
    if priority := _read_property(properties, "priority"):
        options["priority"] = min(priority, limits.PRIORITY_MAX)
    if (ttl_ms := _read_property(properties, "expiration")) is not None:
        ttl_s = max(0.0, min(ttl_ms, limits.TTL_MS_MAX) / 1000 - delay_s)  # Sybline counts from the end of the delay
        ttl_s += expiry_grace_s if has_expiry_grace(headers) else 0
        options["ttl"] = max(limits.TTL_MS_MIN / 1000, min(ttl_s, limits.TTL_MS_MAX / 1000))
    return options


def _read_rule_headers(headers: Mapping[str, Any]) -> Any:
    """Return the option `headers` with a task's own rule of uniqueness and its schedule, which the broker validates."""
    names: tuple[str, ...] = () if headers.get(UNIQUE_KEY_HEADER) is None else UNIQUE_RULE_HEADERS
    if SCHEDULE_HEADER in headers and not has_copied_headers(headers.get):
        names += SCHEDULE_HEADERS
    given = {name: str(headers[name]) for name in names if headers.get(name) is not None}
    return given and {"headers": given}


def _read_property(properties: Mapping[str, Any], name: str) -> int | None:
    """Return a numeric property, or None. Release 0.2.0 accepted any value, so an invalid one is only logged."""
    given = properties.get(name)
    value = _to_integer(given)
    if given is not None and value is None:
        log_once(f"The message property {name} has no effect, because it is not a whole number: {given!r:.100}")
    return None if value is None else max(0, value)


def _to_integer(given: Any) -> int | None:
    with suppress(OverflowError, TypeError, ValueError):
        return int(given)
    return None
