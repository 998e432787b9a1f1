"""Cuts a frame that is too much work for one log entry into parts (T-10).

Only the member knows what a frame costs, because that depends on the queues behind its keys. A part is a range of rows.
"""

from collections.abc import Sequence
from typing import Final

from sybline import limits
from sybline.api.streams.publish_frame import FrameContent
from sybline.delivery.frames import ROW_MESSAGES
from sybline.state_machine.commands import EnqueueRun
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.queues.publishing import SIZES_PER_RUN
from sybline.state_machine.sizes import has_own_sizes
from sybline.v1 import streams_pb2 as pb

_SHARED_FIELDS: Final = ("routing_keys", "destinations", "headers")  # Rows refer to these by number.
_ROW_FIELDS: Final = tuple(
    each.name for each in pb.PublishRequest.DESCRIPTOR.fields if each.is_repeated and each.name not in _SHARED_FIELDS
)


class Budget:
    """The work that one log entry has been given so far."""

    __slots__ = ("_content", "_costs", "_machine", "_steps", "cost")

    def __init__(self, machine: StateMachine, content: FrameContent) -> None:
        self._machine, self._content = machine, content
        self._costs: dict[int, int] = {}  # Of one run, by key number.
        self._steps = 0
        self.cost = 0.0

    def spend(self, key_number: int, runs: float) -> bool:
        """Add runs of a key, and return whether the entry is still within its limits."""
        cost = self._costs.get(key_number)
        if cost is None:
            content = self._content
            key, exchange = content.keys[key_number], content.exchanges[key_number] if content.exchanges else ""
            if exchange:
                if self._steps > limits.FRAME_ROUTE_STEPS_MAX // 2:  # Bindings may be added before it is applied.
                    return False
                self._steps += self._machine.route_steps(key, exchange)
            cost = self._costs[key_number] = self._machine.run_cost(key, exchange, is_marked=bool(content.marks))
        self.cost += cost * runs
        return self.cost <= limits.PUBLISH_COST_MAX


def is_light(machine: StateMachine, content: FrameContent) -> bool:
    """Return whether a frame needs no cut, and may share a turn of the event loop with others of its stream."""
    budget = Budget(machine, content)
    for run in content.runs:
        if not budget.spend(run.key_number, 1 + run.count // SIZES_PER_RUN if has_own_sizes(run.size_bytes) else 1):
            return False
    return budget.cost <= limits.PUBLISH_COST_MAX // 4


def find_cut(machine: StateMachine, content: FrameContent, start: int) -> int:
    """Return the end of the part that begins with the row `start`. It has at least one row."""
    budget, key_number = Budget(machine, content), None
    for at in range(start, len(content.rows)):
        row = content.rows[at]
        joins_run = row.key_number == key_number and not content.marks
        key_number = row.key_number
        if not budget.spend(key_number, min(1, row.count / ROW_MESSAGES) if joins_run else 1):
            return max(at, start + 1)
    return len(content.rows)


def cut(
    request: pb.PublishRequest, bodies: memoryview, rows: Sequence[EnqueueRun], start: int, end: int
) -> tuple[pb.PublishRequest, memoryview]:
    """Return the rows from `start` to before `end` as a frame with the same key numbers, and its bodies."""
    fields = {name: getattr(request, name) for name in _SHARED_FIELDS}
    fields |= {name: getattr(request, name)[start:end] for name in _ROW_FIELDS}
    sizes = [row.count * row.size_bytes for row in rows[:end]]
    return pb.PublishRequest(**fields), bodies[sum(sizes[:start]) : sum(sizes)]
