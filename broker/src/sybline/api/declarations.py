"""Compares the declaration of a queue with the existing queue by meaning (Q-3).

The state machine compares encodings, and must keep doing so, because replicas of earlier releases apply the same log.
The log has two encodings for "no attempt limit", and two for "one attempt". So the API proposes a matching declaration
in the encoding of the existing queue.
"""

from typing import Any

from sybline.queue_options import FIELDS, QueueOptions
from sybline.state_machine.read import QueueStats


def read_options(queue: QueueStats) -> QueueOptions:
    """Return the effective options of a queue."""
    return QueueOptions.from_stored(queue, dead_letters=bool(queue.dead_letters))


def match_existing(requested: QueueOptions, queue: QueueStats | None) -> dict[str, Any] | None:
    """Return the limits to propose if the queue has the requested options, or was created with them (Q-9).

    Unspecified options match any value. Return None if the queue differs or does not exist.
    """
    if queue is None:
        return None
    for stored in filter(None, (queue, queue.declared)):
        options = QueueOptions.from_stored(stored, dead_letters=bool(queue.dead_letters))
        if requested.with_defaults(options) == options:
            return {each.stored: getattr(stored, each.stored) for each in FIELDS}
    return None


def resolve_limits(requested: QueueOptions, queue: QueueStats | None, defaults: QueueOptions) -> dict[str, Any]:
    """Return the limits to propose for a declaration.

    Unspecified options are those of the existing queue, or else the cluster's defaults. So a program that declares its
    queue at every start keeps working after the defaults have changed.
    """
    if queue is None:
        return requested.with_defaults(defaults).to_stored()
    if matching := match_existing(requested, queue):
        return matching
    # The state machine will reject this. Equal options keep their encoding, so that the error names a real difference.
    existing = read_options(queue)
    wanted = requested.with_defaults(existing)
    equal = [each.stored for each in FIELDS if getattr(wanted, each.name) == getattr(existing, each.name)]
    return wanted.to_stored() | {name: getattr(queue, name) for name in equal}
