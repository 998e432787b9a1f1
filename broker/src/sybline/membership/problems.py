"""Health problems of a reachable member (ADR-0037). Their names appear in metrics and on the wire, and are fixed."""

from collections.abc import Iterable
from enum import StrEnum
from typing import Final


class HealthProblem(StrEnum):
    """A problem that makes a reachable member count as unhealthy."""

    DISK_STALLED = "disk_stalled"
    DISK_FULL = "disk_full"
    RECOVERING = "recovering"
    DIVERGED = "diverged"


_TEXTS: Final[dict[str, str]] = {
    HealthProblem.DISK_STALLED: "the disk hangs or is very slow",
    HealthProblem.DISK_FULL: "the disk has no room for the copy of the leader's data that this member needs",
    HealthProblem.RECOVERING: "it is recovering its log from the other members",
    HealthProblem.DIVERGED: "its state differs from that of the majority",
}


def describe_problems(problems: Iterable[str]) -> str:
    """Describe health problems as text. Unknown problems, reported by a later release, are shown by name."""
    return "; ".join(_TEXTS.get(each, each) for each in problems)
