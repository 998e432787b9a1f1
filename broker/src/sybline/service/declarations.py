"""Turns the options in a request into those of a command, given the existing queue (Q-3, Q-9).

The state machine compares encodings, and must keep doing so, because replicas of earlier releases apply the same log.
The log has two encodings for "no attempt limit", and two for "one attempt". So the API proposes a matching declaration
in the encoding of the existing queue.
"""

from typing import Any

from sybline.queue_options import LIMITS, POLICY_FIELDS, QueueOptions, check_combination, check_dead_letter_queue
from sybline.service.error_mapping import rejection_error
from sybline.state_machine.policy import DEFAULT_POLICY, QueuePolicy
from sybline.state_machine.read import QueueStats
from sybline.state_machine.replies import Reason, Rejected


def read_options(queue: QueueStats) -> QueueOptions:
    """Return the options of a queue. The functions below get its own ones: see `QueueStats.without_policies`."""
    limits = QueueOptions.from_stored(queue, dead_letters=bool(queue.dead_letters))
    return limits.with_defaults(QueueOptions.from_policy(queue.policy))


def match_existing(requested: QueueOptions, queue: QueueStats | None) -> dict[str, Any] | None:
    """Return the limits to propose if the queue has the requested limits, or was created with them (Q-9).

    Unspecified options match any value. Return None if the queue differs or does not exist.
    """
    if queue is None:
        return None
    for stored in filter(None, (queue, queue.declared)):
        options = QueueOptions.from_stored(stored, dead_letters=bool(queue.dead_letters))
        if requested.with_defaults(options).to_stored() == options.to_stored():
            return {each.stored: getattr(stored, each.stored) for each in LIMITS}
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
    return change_limits(requested, queue)  # The state machine will reject this, and name a real difference.


def change_limits(requested: QueueOptions, queue: QueueStats) -> dict[str, Any]:
    """Return the queue's limits with the requested ones changed. Those that stay keep their encoding."""
    existing = read_options(queue)
    wanted = requested.with_defaults(existing)
    equal = [each.stored for each in LIMITS if getattr(wanted, each.name) == getattr(existing, each.name)]
    return wanted.to_stored() | {name: getattr(queue, name) for name in equal}


def resolve_policy(requested: QueueOptions, queue: QueueStats | None, *, dead_letters: bool) -> QueuePolicy | None:
    """Return the policy to propose for a declaration. It is None if it is the default, which older members accept.

    Raises:
        InvalidOption: options conflict.
        CallError: the queue neither has the requested policy, nor was created with it.
    """
    specified = requested.policy()
    if not specified:
        return None
    if queue is None:
        check_combination(requested, dead_letters=dead_letters)
        policy = QueuePolicy(**requested.completed().policy())
    else:
        policy = _match_policy(specified, queue)
    return None if policy == DEFAULT_POLICY else policy


def _match_policy(specified: dict[str, Any], queue: QueueStats) -> QueuePolicy:
    """Return the whole matching policy, because a temporary queue may be gone when the command is applied.

    A mismatch is rejected here for the same reason: a mix of both policies could create a queue that nobody asked for.
    """
    for policy in filter(None, (queue.policy, queue.declared_policy)):
        if all(getattr(policy, name) == value for name, value in specified.items()):
            return policy
    name = next(name for name, value in specified.items() if getattr(queue.policy, name) != value)
    values = (getattr(queue.policy, name), specified[name])
    shown = (str(value).lower() if isinstance(value, bool) else value for value in values)
    raise rejection_error(Rejected(Reason.QUEUE_EXISTS, queue.name, (name, *shown)))


def change_policy(requested: QueueOptions, queue: QueueStats) -> QueuePolicy | None:
    """Return the queue's policy with the requested options changed, or None if it stays as it is.

    Raises:
        InvalidOption: options conflict, or have no meaning for this queue.
        CallError: an option is fixed.
    """
    if queue.owner or not queue.keys:  # Only a dead-letter queue can be without routing keys.
        check_dead_letter_queue(requested)
    wanted = requested.with_defaults(read_options(queue)).fit_backoff(requested)
    for each in POLICY_FIELDS:
        if each.is_fixed and getattr(wanted, each.name) != getattr(queue.policy, each.name):
            raise rejection_error(Rejected(Reason.OPTION_FIXED, queue.name, (each.name,)))
    check_combination(wanted, dead_letters=bool(queue.dead_letters))
    policy = QueuePolicy(**wanted.policy())
    return None if policy == queue.policy else policy
