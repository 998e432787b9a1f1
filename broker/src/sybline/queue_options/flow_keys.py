"""Parses and combines the policy keys of flow control and unique jobs, which are also `x-` arguments (F-18).

The Celery transport reads them in applications. So does the state machine, so a changed rule needs a new state version.
"""

from collections.abc import Mapping
from typing import Any, Final

from sybline.queue_options import (
    FIELDS,
    FLOW_OPTIONS,
    UNIQUE_OPTIONS,
    InvalidOption,
    QueueField,
    expand_rate_limit_text,
)
from sybline.queue_options.rates import choose_stricter_rate

FLOW_KEYS: Final = {
    each.name_without_unit.replace("_", "-"): each for each in FIELDS if each.name in (*FLOW_OPTIONS, *UNIQUE_OPTIONS)
}
DEDUPLICATION: Final = "x-message-deduplication"  # RabbitMQ's plugin has this name in a policy too.
FLOW_ARGUMENTS: Final = (*(f"x-{key}" for key in FLOW_KEYS), DEDUPLICATION)
_STRICTNESS: Final = ("delivery", "ack")
_NO_FLOW_CONTROL: Final = "a stream has no flow control, because each of its readers gets all messages"
_NOT_UNIQUE: Final = "a stream has no unique jobs, because it keeps every message"


def normalize_deduplication(arguments: Mapping[str, Any]) -> Mapping[str, Any]:
    """Replace the texts "true" and "false" of the plugin's queue argument with booleans.

    This happens before the arguments are stored, so that all members read them alike.
    """
    given = arguments.get(DEDUPLICATION)
    if isinstance(given, str) and given.lower() in ("true", "false"):
        return {**arguments, DEDUPLICATION: given.lower() == "true"}
    return arguments


def read_flow_keys(
    table: Mapping[str, object],
    prefix: str = "",
    *,
    is_stream: bool = False,
    keys: Mapping[str, QueueField] = FLOW_KEYS,
) -> dict[str, Any]:
    """Parse the options in `keys` from a policy or, with `prefix="x-"`, from queue arguments.

    Raises:
        ValueError: an option is invalid. The error message names its key.
    """

    def invalid(key: str, why: object) -> ValueError:
        return ValueError(
            f"invalid {'arg' if prefix else 'key'} '{key if key == DEDUPLICATION else prefix + key}': {why}"
        )

    given = {key: each for key, each in keys.items() if table.get(prefix + key) is not None}
    try:
        options = expand_rate_limit_text(
            {each.name: each.normalize(table[prefix + key]) for key, each in given.items()}
        )
    except InvalidOption as error:
        raise invalid(error.option.removesuffix("_ms").replace("_", "-"), error) from error
    for key, each in given.items():
        if is_stream:
            raise invalid(key, _NOT_UNIQUE if each.name in UNIQUE_OPTIONS else _NO_FLOW_CONTROL)
        if not each.allows(options[each.name]):
            raise invalid(key, f"it must be {each.allowed}, not {table[prefix + key]!r:.60}")
        if key.endswith(("rate-period", "rate-burst")) and (limit := f"{key.rpartition('-')[0]}-limit") not in given:
            raise invalid(key, f"it needs {prefix}{limit}")
    if (enables := table.get(DEDUPLICATION)) not in (None, False, "disabled"):  # Earlier releases accepted these.
        if is_stream or enables is not True:
            raise invalid(DEDUPLICATION, _NOT_UNIQUE if is_stream else f"it must be a boolean, not {enables!r:.60}")
        if options.setdefault("unique_until", "ack") != "ack":
            raise invalid(DEDUPLICATION, f"it means {prefix}unique-until ack; leave out one of the two")
    return options


def write_flow_keys(options: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    """Convert the active flow-control options to policy keys or arguments; the inverse of `read_flow_keys`."""
    effective = merge_stricter_limits(options, {})
    return {prefix + key: effective[each.name] for key, each in FLOW_KEYS.items() if effective.get(each.name)}


def merge_stricter_limits(first: Mapping[str, Any], second: Mapping[str, Any]) -> dict[str, Any]:
    """Merge two sets of flow-control options, taking the stricter value of each limit."""
    chosen: dict[str, Any] = choose_stricter_rate(first, second) | choose_stricter_rate(first, second, "group_")
    for name in ("paused", "max_unacked", "group_max_unacked"):
        if values := [each[name] for each in (first, second) if each.get(name)]:
            chosen[name] = min(values)
    for name, strictness in (("unique_until", _STRICTNESS.index), ("unique_for_ms", int)):
        if values := [each[name] for each in (first, second) if each.get(name)]:
            chosen[name] = max(values, key=strictness)
    return chosen
