"""When a queue may or must hold back a group (flow-control.md)."""

from collections import defaultdict
from collections.abc import Mapping
from typing import Any

from tests.simulation.conservation.rules import Copy
from tests.simulation.conservation.steps import STUCK, UNEXPECTED, Finding, Step

_TOKEN_LATE_MS = 20  # reference/flow-control.md


class Limits:
    """The groups of one queue."""

    def __init__(self) -> None:
        self._exceptions: dict[str, dict[str, Any]] = defaultdict(dict)
        self._blocked_ms: dict[tuple[str, float], int] = {}  # Since when, by group and time between its tokens.

    def check_groups(self, step: Step, queue: str, copies: Mapping[int, Copy]) -> None:
        """Check the copies after a step."""
        for group, changes in step.exceptions.get(queue, ()):
            self._exceptions[group].update(changes)
        options, before, self._blocked_ms = step.queues[queue].options, self._blocked_ms, {}
        active = [each for each in copies.values() if each.message.group and each.state not in ("scheduled", "parked")]
        for group in sorted({each.message.group for each in active}):
            own, members = self._exceptions[group], [each for each in active if each.message.group == group]
            leased = [each for each in members if each.state == "leased"]
            # A lowered limit takes no slot back, so only first deliveries count.
            is_new = any((queue, each.id) in step.delivered and each.deliveries == 1 for each in leased)
            slots = 0 if own.get("paused") else own.get("max_unacked") or options.group_max_unacked or 1
            if is_new and len(leased) > slots and not queue.endswith("-dlq"):
                raise Finding(UNEXPECTED, f"group {group} of {queue} has {len(leased)} unacked: {own}, {options}")
            was_served = any(name == queue for name, _ in step.delivered)
            if step.is_idle and slots and not was_served and all(each.state == "blocked" for each in members):
                wait_ms = 1_000 / own["rate_limit"] if own.get("rate_limit") else options.group_token_ms
                since_ms = self._blocked_ms[group, wait_ms] = before.get((group, wait_ms), step.uptime_ms)
                if not wait_ms or step.uptime_ms > since_ms + wait_ms + _TOKEN_LATE_MS:
                    raise Finding(STUCK, f"group {group} of {queue} is blocked without a reason: {own}, {options}")
