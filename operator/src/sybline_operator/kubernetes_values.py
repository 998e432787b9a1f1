"""Parses Kubernetes quantities such as "10Gi", and RFC 3339 timestamps."""

from datetime import datetime

from kubernetes.utils import parse_quantity

from sybline_operator.json_object import Json


def bytes_of(quantity: str) -> int:
    """Return the bytes of a quantity such as "10Gi".

    Raises:
        ValueError: it is not a quantity.
    """
    return int(parse_quantity(quantity))  # type: ignore[no-untyped-call]  # not annotated


def is_greater(one: str | int, other: str | int) -> bool:
    """Return whether one quantity is greater than another, in any unit.

    Raises:
        ValueError: one of them is not a quantity.
    """
    return bool(parse_quantity(one) > parse_quantity(other))  # type: ignore[no-untyped-call]  # not annotated


def multiply(quantity: str, factor: str) -> str:
    """Return the product of two quantities, or raise ValueError."""
    return f"{parse_quantity(quantity) * parse_quantity(factor):f}"  # type: ignore[no-untyped-call]  # not annotated


def condition_age_s(status: Json, condition: str, value: str, now: str) -> float:
    """Return how many seconds a condition has had a value, or 0 if it is missing or has another value."""
    for reported in status.get("conditions", ()):
        if reported["type"] == condition and reported["status"] == value:
            return seconds_between(reported["lastTransitionTime"], now)
    return 0.0


def seconds_between(earlier: str, later: str) -> float:
    """Return the seconds between two RFC 3339 timestamps, at least 0."""
    return max(0.0, (datetime.fromisoformat(later) - datetime.fromisoformat(earlier)).total_seconds())
