"""Parses and combines the flow-control policy keys, which are also queue arguments with an `x-` prefix (F-18)."""

from collections.abc import Mapping
from typing import Any, Final

from sybline.queue_options import FIELDS, FLOW_OPTIONS, InvalidOption, expand_rate_limit_text
from sybline.queue_options.rates import choose_stricter_rate

FLOW_KEYS: Final = {each.name_without_unit.replace("_", "-"): each for each in FIELDS if each.name in FLOW_OPTIONS}
FLOW_ARGUMENTS: Final = tuple(f"x-{key}" for key in FLOW_KEYS)


def read_flow_keys(table: Mapping[str, object], prefix: str = "", *, is_stream: bool = False) -> dict[str, Any]:
    """Parse the flow-control options from a policy or, with `prefix="x-"`, from queue arguments.

    Raises:
        ValueError: an option is invalid. The error message names its key.
    """

    def invalid(key: str, why: object) -> ValueError:
        return ValueError(f"invalid {'arg' if prefix else 'key'} '{prefix}{key}': {why}")

    given = {key: each for key, each in FLOW_KEYS.items() if table.get(prefix + key) is not None}
    try:
        options = expand_rate_limit_text(
            {each.name: each.normalize(table[prefix + key]) for key, each in given.items()}
        )
    except InvalidOption as error:
        raise invalid("rate-period", error) from error
    for key, each in given.items():
        if is_stream:
            raise invalid(key, "a stream has no flow control, because each of its readers gets all messages")
        if not each.allows(options[each.name]):
            raise invalid(key, f"it must be {each.allowed}, not {table[prefix + key]!r:.60}")
        if key in ("rate-period", "rate-burst") and "rate-limit" not in given:
            raise invalid(key, f"it needs {prefix}rate-limit")
    return options


def write_flow_keys(options: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    """Convert the active flow-control options to policy keys or arguments; the inverse of `read_flow_keys`."""
    effective = merge_stricter_limits(options, {})
    return {prefix + key: effective[each.name] for key, each in FLOW_KEYS.items() if effective.get(each.name)}


def merge_stricter_limits(first: Mapping[str, Any], second: Mapping[str, Any]) -> dict[str, Any]:
    """Merge two sets of flow-control options, taking the stricter value of each limit."""
    chosen: dict[str, Any] = choose_stricter_rate(first, second)
    for name in ("paused", "max_unacked", "group_max_unacked"):
        if values := [each[name] for each in (first, second) if each.get(name)]:
            chosen[name] = min(values)
    return chosen
