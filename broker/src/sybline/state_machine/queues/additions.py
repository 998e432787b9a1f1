"""The commands that give a queue in use a dead-letter queue, or the job defaults (Q-10)."""

from typing import Final

from msgspec import structs

from sybline import limits
from sybline.jobs.frameworks import DRAMATIQ_SUFFIXES
from sybline.queue_options.job_limits import read_job_limits
from sybline.state_machine import versions
from sybline.state_machine.commands import AddDeadLetterQueue, Caller, SetJobDefaults
from sybline.state_machine.declared.declared_queue import Declared
from sybline.state_machine.declared.queue_definition import QueueDefinition
from sybline.state_machine.declared.stored_options import NO_LIMITS, Options
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import authorise, decide
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.topology import CreateDeadLetterQueue
from sybline.state_machine.queues import job_defaults, options
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.replies import AnyReply, Done, Reason, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.vhosts import shares

# The dead-letter queue of the job defaults has these options up to state version 11.
_BOUNDED: Final[Options] = {"max_messages": 100_000, "max_bytes": 256 * limits.MIB, "overflow": "drop_oldest"}


def decide_add_dead_letter_queue(state: State, meta: Meta, command: AddDeadLetterQueue) -> Decision:
    """Handle AddDeadLetterQueue. The queue's original declaration stays valid (Q-9)."""
    if isinstance(queue := _find_queue(state, command, "dead_letters"), Rejected):
        return queue
    has = options.upgrade_declaration(state, queue.declared)
    if has.definition.dead_letters:
        return Done(changed=False)
    if has.own.features.routes_dead_letters:  # The member has checked that, so it was set meanwhile.
        return Rejected(Reason.OPTIONS_CHANGED, queue.name)
    is_missing = job_defaults.find_dead_letter_queue(state, queue) is None
    if is_missing and (rejected := _check_creation(state, command.caller, queue)) is not None:
        return rejected
    declared = Declared.of(structs.replace(has.definition, dead_letters=True), has.original)

    def change() -> AnyReply:
        if is_missing:
            config = has.own.config
            _create(state, queue, {"max_messages": max(1, config.size), "max_bytes": config.max_bytes})
        options.redefine_queue(state, queue, declared, command.caller)
        return Done()

    return change


def decide_set_job_defaults(state: State, meta: Meta, command: SetJobDefaults) -> Decision:
    """Handle SetJobDefaults, which creates the dead-letter queue if dead letters have no target."""
    if isinstance(queue := _find_queue(state, command, "job defaults"), Rejected):
        return queue
    lacks_target = command.enabled and not queue.has_dead_letter_target
    history_ms = queue.default_history_ms if command.history_ms is None else command.history_ms
    if command.limits and read_job_limits(dict(command.limits)) != command.limits:
        raise ValueError(f"no member would propose the limits {command.limits}")
    is_replaced = job_defaults.replaces_limits(queue.job_limits, command.limits, keeps=command.keeps_limits)
    is_same = (queue.has_job_defaults, queue.default_history_ms) == (command.enabled, history_ms)
    if is_same and not (lacks_target or is_replaced):
        return Done(changed=False)
    is_missing = lacks_target and job_defaults.find_dead_letter_queue(state, queue) is None
    if is_missing and (rejected := _check_creation(state, command.caller, queue)) is not None:
        return rejected

    def change() -> AnyReply:
        if is_missing:
            _create(state, queue, {} if state.version >= versions.KEPT_JOBS else _BOUNDED)
        queue.mark_dirty()
        queue.has_job_defaults = command.enabled
        queue.default_history_ms = history_ms if command.enabled else 0
        if is_replaced or not command.enabled:
            queue.job_limits = command.limits if command.enabled else None
        options.redefine_queue(state, queue, options.upgrade_declaration(state, queue.declared), command.caller)
        if state.version >= versions.KEPT_JOBS:
            _update_dramatiq_queues(state, queue)
        return Done()

    return change


def _update_dramatiq_queues(state: State, source: Queue) -> None:
    """Apply the job defaults of a queue to those with its failed and delayed jobs, or undo that."""
    names = (source.name + each for each in DRAMATIQ_SUFFIXES)
    for queue in filter(None, map(state.vhosts[source.vhost].queues.get, names)):
        had_ttl_ms = queue.options.message_ttl_ms
        options.recompute_options(state, queue)
        if queue.marked is not None and had_ttl_ms and not 0 < queue.options.message_ttl_ms <= had_ttl_ms:
            queue.marked.expiries.keep_only(())  # The jobs that have failed already are kept too.
            queue.marked.overdue.clear()


def keep_existing_jobs(state: State) -> None:
    """Migrate to state version 12, in which no default deletes a job."""
    for _, queue in sorted(state.numbers.items()):
        if queue.has_job_defaults:
            options.recompute_options(state, queue)
            _update_dramatiq_queues(state, queue)
        elif queue.dead_letter_of and queue.declared.definitions:
            _lift_bound(state, queue)


def _lift_bound(state: State, letters: Queue) -> None:
    """Remove the limits that the job defaults have set. A limit that somebody has changed stays, with its overflow."""
    has = letters.declared
    if has.original != QueueDefinition().with_options(_BOUNDED):
        return
    own = has.own.by_name()
    lifted = {name: NO_LIMITS[name] for name in ("max_messages", "max_bytes") if own[name] == _BOUNDED[name]}
    if len(lifted) == 2:
        lifted["overflow"] = "reject"
    declared = Declared.of(has.definition.with_options(lifted), has.original)
    options.redefine_queue(state, letters, declared, Caller("", b""))


def _find_queue(state: State, command: AddDeadLetterQueue | SetJobDefaults, wanted: str) -> Queue | Rejected:
    if (rejected := authorise(state, command.caller, Action.CREATE_QUEUE, (command.queue,))) is not None:
        return rejected
    queue = state.find_queue(command.caller, command.queue)
    if queue is None:
        return Rejected(Reason.QUEUE_NOT_FOUND, command.queue)
    if queue.history is not None:
        return Rejected(Reason.NOT_FOR_STREAMS, queue.name, (wanted,))
    if queue.delays_for:
        return Rejected(Reason.HOLDING_QUEUE, queue.name, (queue.delays_for,))
    if queue.dead_letter_of:
        return Rejected(Reason.NOT_FOR_DEAD_LETTERS, queue.name, (wanted,))
    return queue


def _check_creation(state: State, caller: Caller, queue: Queue) -> Rejected | None:
    if (rejected := decide(state, caller, CreateDeadLetterQueue(queue.name))) is not None:
        return rejected
    if (name := queue.name + limits.DEAD_LETTER_SUFFIX) in state.vhosts[queue.vhost].queues:
        return Rejected(Reason.DEAD_LETTER_NAME_TAKEN, name)
    return shares.check_new_queues(state, caller, 1)


def _create(state: State, queue: Queue, own: Options) -> None:
    letters = job_defaults.create_dead_letter_queue(state, queue, own)
    if state.version < versions.INHERITED_LISTS:
        letters.consumers = queue.consumers
