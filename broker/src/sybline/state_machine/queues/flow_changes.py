"""The commands that carry only a change: of a queue's flow control, or of the exceptions for its groups (F-21)."""

from msgspec import structs

from sybline import limits
from sybline.queue_options import BY_NAME, FLOW_OPTIONS, GROUP_EXCEPTION_OPTIONS, UNIQUE_OPTIONS
from sybline.state_machine.commands import ChangeGroups, ChangeQueue, OptionChanges
from sybline.state_machine.declared.stored_options import StoredOptions
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import authorise
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.queues import flow_control, job_defaults, options
from sybline.state_machine.queues.leases import subscriptions
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.group_limits import GroupException
from sybline.state_machine.queues.structures.groups import hash_group_name
from sybline.state_machine.replies import AnyReply, Done, Reason, Rejected
from sybline.state_machine.state import State


def _find_queue(state: State, command: ChangeQueue | ChangeGroups) -> Queue | Rejected:
    rejected = authorise(state, command.caller, Action.CREATE_QUEUE, (command.queue,))
    if rejected is not None:
        return rejected
    queue = state.find_queue(command.caller, command.queue)
    if queue is not None and queue.delays_for:
        return Rejected(Reason.HOLDING_QUEUE, queue.name, (queue.delays_for,))
    return queue or Rejected(Reason.QUEUE_NOT_FOUND, command.queue)


def _check_changes(changes: OptionChanges, allowed: tuple[str, ...]) -> None:
    """Raise ValueError if a command has an option or a value that no member would propose."""
    for name, value in changes:
        if name not in allowed or BY_NAME[name].normalize(value) != value:
            raise ValueError(f"this command cannot set {name} to {value!r}")
        BY_NAME[name].check(value)


def decide_change_queue(state: State, meta: Meta, command: ChangeQueue) -> Decision:
    """Handle ChangeQueue. Its options depend on no other, so it cannot conflict with a concurrent change."""
    if isinstance(queue := _find_queue(state, command), Rejected):
        return queue
    _check_changes(command.changes, (*FLOW_OPTIONS, *UNIQUE_OPTIONS))
    for name in (name for name, value in command.changes if value):
        if queue.history is not None:
            return Rejected(Reason.NOT_FOR_STREAMS, queue.name, (name,))
        if queue.dead_letter_of and not BY_NAME[name].applies_to_dead_letters:
            return Rejected(Reason.NOT_FOR_DEAD_LETTERS, queue.name, (name,))
    has = options.upgrade_declaration(state, queue.declared)
    own = StoredOptions(has.own.config, structs.replace(has.own.features, **dict(command.changes)))
    declared = job_defaults.keep_choices(state, queue, has.with_own_options(own))
    if declared == queue.declared:
        return Done(changed=False)

    def change() -> AnyReply:
        options.redefine_queue(state, queue, declared, command.caller)
        return Done()

    return change


def decide_change_groups(state: State, meta: Meta, command: ChangeGroups) -> Decision:
    """Handle ChangeGroups, which changes all of its groups or none."""
    if isinstance(queue := _find_queue(state, command), Rejected):
        return queue
    if queue.history is not None:
        return Rejected(Reason.NOT_FOR_STREAMS, queue.name, ("limits for groups",))
    if queue.dead_letter_of:
        return Rejected(Reason.NOT_FOR_DEAD_LETTERS, queue.name, ("limits for groups",))
    exceptions = None if queue.group_limits is None else queue.group_limits.exceptions
    changed: dict[int, GroupException] = {}
    count = len(exceptions or ())
    for name, changes in command.groups:
        _check_changes(changes, GROUP_EXCEPTION_OPTIONS)
        if not (number := hash_group_name(name)):
            raise ValueError("a group needs a name")
        before = changed.get(number) or (exceptions and exceptions.get(number)) or GroupException(name)
        after = before.with_changes(dict(changes), state.now_ms)
        count += before.is_empty - after.is_empty
        if after != before:
            changed[number] = after
    if count > limits.GROUP_EXCEPTIONS_MAX:
        return Rejected(
            Reason.LIMIT, "groups of a queue that are paused or have own limits", (limits.GROUP_EXCEPTIONS_MAX,)
        )
    if not changed:
        return Done(changed=False)

    def change() -> AnyReply:
        flow_control.apply_exceptions(state, queue, changed)
        subscriptions.track_consumers(state, queue, command.caller)  # A pause stops the idle time.
        return Done()

    return change
