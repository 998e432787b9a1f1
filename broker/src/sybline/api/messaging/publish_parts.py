"""Splits a publish frame that is too expensive for one log entry into parts (T-10).

Clients cannot do this, because a frame's cost depends on the queues that it is routed to. A part is a range of the
frame's rows.
"""

from collections.abc import Sequence
from itertools import zip_longest
from typing import Final

from sybline import limits
from sybline.api.messaging.publish_frame import ROUTING_KEYS_MAX, FrameContent
from sybline.delivery.publish_batch import ROW_MESSAGES, ApplyCostBudget
from sybline.service.validation import invalid
from sybline.state_machine.commands import EnqueueFrame, EnqueueRun
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.metadata.occurrences import has_keys_or_schedules
from sybline.state_machine.metadata.sizes import has_mixed_sizes
from sybline.state_machine.metadata.unique_rules import has_replacements
from sybline.state_machine.queues.enqueue.publishing import SIZES_PER_RUN
from sybline.state_machine.reads.vhost import VhostReads
from sybline.util.protobuf_compat import is_repeated
from sybline.v1 import streams_pb2 as pb

_SPLIT_KEYS_MAX: Final = ROUTING_KEYS_MAX + limits.HEADER_SETS_MAX
_SHARED_FIELDS: Final = ("routing_keys", "destinations", "headers")  # Rows refer to these by number.
_ROW_FIELDS: Final = tuple(
    each.name for each in pb.PublishRequest.DESCRIPTOR.fields if is_repeated(each) and each.name not in _SHARED_FIELDS
)


def split_by_route(machine: StateMachine, request: pb.PublishRequest, content: FrameContent) -> bool:
    """Duplicate each destination that routes by headers, once per distinct set of headers sent to it (R-11).

    Likewise, separate the messages that a delayed exchange holds from the others (R-14).
    All messages of a destination then have the same route. Return whether `request` was modified.

    Raises:
        CallError: the split yields too many destinations.
    """
    vhost = machine.vhost(content.command.caller.vhost)
    mixed = vhost.destinations(content.command).mixed
    if not mixed:
        return False
    numbers: dict[tuple[int, object], int] = {}  # By the original key number, and by what else decides the route.
    key_numbers = []
    for row, headers, *times in zip_longest(
        content.rows, request.header_numbers, request.delays_ms, request.deliver_at_ms
    ):
        variant = (headers, vhost.has_delayed_exchanges and any(times)) if row.key_number in mixed else None
        key_numbers.append(numbers.setdefault((row.key_number, variant), len(numbers)))
    if len(numbers) > _SPLIT_KEYS_MAX:
        text = "publish frame has {} combinations of routing key and header set; the limit is {}"
        raise invalid("headers", text, len(numbers), _SPLIT_KEYS_MAX)
    destinations = [request.destinations[key] for key, _ in numbers]
    split = pb.PublishRequest(destinations=destinations, key_numbers=key_numbers)
    request.ClearField("destinations")
    request.ClearField("key_numbers")
    request.MergeFrom(split)
    return True


def is_frame_cheap_to_apply(vhost: VhostReads, command: EnqueueFrame) -> bool:
    """Return whether a frame is cheap enough to stay unsplit and share a loop iteration with other frames."""
    budget = ApplyCostBudget(vhost, command.caller, is_marked=bool(command.delivery_options))
    destinations = vhost.destinations(command)
    for run in command.runs:
        runs = 1 + run.count // SIZES_PER_RUN if has_mixed_sizes(run.size_bytes) else 1
        if not budget.spend(destinations.of(run.key_number), runs):
            return False
    header_rows = command.headers.rows if has_keys_or_schedules(command.headers.sets) else 0  # Each may end a run.
    if header_rows and has_replacements(command.headers.sets):
        header_rows = limits.REPLACEMENT_RUNS * sum(run.count for run in command.runs)
    return budget.cost * max(1, header_rows / max(1, len(command.runs))) <= limits.PUBLISH_COST_MAX // 4


def find_split_point(vhost: VhostReads, content: FrameContent, start: int) -> int:
    """Return the row index at which the part beginning at `start` must end to fit one log entry's budget.

    A part has at least one row.
    """
    command, destinations = content.command, vhost.destinations(content.command)
    budget, key_number = ApplyCostBudget(vhost, command.caller, is_marked=bool(command.delivery_options)), None
    may_join = not (command.delivery_options or has_keys_or_schedules(command.headers.sets))
    replaces = has_replacements(command.headers.sets)
    for at in range(start, len(content.rows)):
        row = content.rows[at]
        joins_run = row.key_number == key_number and may_join
        key_number = row.key_number
        runs = min(1, row.count / ROW_MESSAGES) if joins_run else 1
        if not budget.spend(destinations.of(key_number), row.count * limits.REPLACEMENT_RUNS if replaces else runs):
            return max(at, start + 1)
    return len(content.rows)


def slice_frame(
    request: pb.PublishRequest, bodies: memoryview, rows: Sequence[EnqueueRun], start: int, end: int
) -> tuple[pb.PublishRequest, memoryview]:
    """Return rows [start, end) as a new frame with the same routing key table, together with their bodies."""
    fields = {name: getattr(request, name) for name in _SHARED_FIELDS}
    fields |= {name: getattr(request, name)[start:end] for name in _ROW_FIELDS}
    sizes = [row.count * row.size_bytes for row in rows[:end]]
    return pb.PublishRequest(producer=request.producer, **fields), bodies[sum(sizes[:start]) : sum(sizes)]
