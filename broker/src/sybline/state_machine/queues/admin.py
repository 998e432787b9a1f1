"""Administrative commands on queues: create, delete, bind, purge, access lists (Q-1 to Q-7, R-3 to R-6, A-5).

Each `decide_*` function validates a command, and returns a reply or a function that applies the change. The checks run
in this order: session and permission, existence, limits.
"""

from collections.abc import Sequence
from dataclasses import replace

from msgspec import structs

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.cancelling.orphans import orphans_of
from sybline.state_machine.commands import (
    Bind,
    ConfigureQueue,
    DeclareQueue,
    DeleteQueue,
    PositionRange,
    Purge,
    SetQueueAccess,
    Unbind,
)
from sybline.state_machine.declared.declarations import read_declaration
from sybline.state_machine.declared.declared_queue import Declared
from sybline.state_machine.declared.stored_options import (
    DEFAULT_FEATURES,
    FIXED_FIELDS,
    NO_RETRY_LIMIT,
    QueueConfig,
    QueueFeatures,
    StoredOptions,
)
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import authorise, decide
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.topology import DefineQueue
from sybline.state_machine.queues import deletion, flow_control, job_defaults, options, peeking, removal
from sybline.state_machine.queues.dead_lettering import dead_letters
from sybline.state_machine.queues.enqueue import overflow
from sybline.state_machine.queues.leases import subscriptions
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.replies import AnyReply, Done, Moved, Reason, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.streams import job_history
from sybline.state_machine.vhosts import shares


# --- queues ---
def decide_declare_queue(state: State, meta: Meta, command: DeclareQueue) -> Decision:
    """Handle CreateQueue, which also creates the queue's binding and, if requested, its dead-letter queue (Q-1)."""
    rejected = decide(state, command.caller, DefineQueue(command))
    if rejected is not None:
        return rejected
    if state.version >= versions.VHOSTS:
        read_declaration(command.declaration)  # Policies read it in an effect, which must not fail.
    declared = options.upgrade_declaration(state, command.declared)
    config = declared.own.config
    vhost = state.vhost_of(command.caller)
    existing = vhost.queues.get(command.name)
    if existing is not None:
        return _decide_redeclaration(state, existing, config, command)
    letters = vhost.queues.get(command.name + limits.DEAD_LETTER_SUFFIX)
    if command.dead_letter and letters is not None and letters.dead_letter_of != command.name:
        return Rejected(Reason.DEAD_LETTER_NAME_TAKEN, letters.name)
    added = 1 + (command.dead_letter and letters is None)
    rejected = shares.check_new_queues(state, command.caller, added) or _check_binding_limits(state, command)
    if rejected is not None:
        return rejected
    return lambda: _create_queue(state, command, declared)


def _decide_redeclaration(state: State, queue: Queue, config: QueueConfig, command: DeclareQueue) -> Decision:
    """Handle the redeclaration of an existing queue (Q-3), which restarts a temporary queue's idle timer (F-10)."""
    if subscriptions.is_locked_for(queue, command.caller):
        return Rejected(Reason.QUEUE_LOCKED, queue.name)
    has = options.upgrade_declaration(state, queue.declared)
    if command.definition is not None and command.declared.is_stream != has.is_stream:
        return Rejected(Reason.QUEUE_EXISTS, queue.name, ("type", has.type.kind, command.declared.type.kind))
    own = config if has.original_options.config == config else has.own.config
    rejected = _find_declaration_mismatch(queue, own, config, command.routing_key) or _find_feature_mismatch(
        queue, command.features
    )
    if rejected is not None or not queue.options.is_temporary:
        return rejected or Done(changed=False)

    def change() -> AnyReply:
        subscriptions.restart_idle_timer(state, queue)
        return Done(changed=False)

    return change


def _find_feature_mismatch(existing: Queue, features: QueueFeatures | None) -> Rejected | None:
    own = existing.declared.own.features
    if features is None or features in (own, existing.declared.original_options.features):
        return None
    pairs = ((field, getattr(own, field), getattr(features, field)) for field in features.__struct_fields__)
    field, old, new = next(each for each in pairs if each[1] != each[2])
    return Rejected(Reason.QUEUE_EXISTS, existing.name, (field, _format_value(old), _format_value(new)))


def _find_declaration_mismatch(
    existing: Queue, has: QueueConfig, config: QueueConfig, routing_key: str
) -> Rejected | None:
    """Return a rejection for the first requested limit or routing key that differs from the queue's, or None.

    `has` holds the limits to compare with. They may be the queue's original limits, so that clients can still redeclare
    it after an administrator changed them (Q-9). Values must be identical; `service.declarations` handles different
    values that mean the same.
    """
    fields = (
        ("size", has.size, config.size),
        ("retryLimit", has.retry_limit, config.retry_limit),
        ("hasDLQueue", has.dead_letter, config.dead_letter),
        ("maxBytes", has.max_bytes, config.max_bytes),
    )
    for field, old, new in fields:
        if old != new:
            return Rejected(Reason.QUEUE_EXISTS, existing.name, (field, _format_value(old), _format_value(new)))
    if routing_key not in existing.keys:
        bound = min(existing.keys, default="")
        return Rejected(Reason.QUEUE_EXISTS, existing.name, ("routingKey", bound, routing_key))
    return None


def _format_value(value: int | str) -> str | int:
    return str(value).lower() if isinstance(value, bool) else value


def _create_queue(state: State, command: DeclareQueue, declared: Declared) -> AnyReply:
    vhost = state.vhost_of(command.caller)
    queue = state.add_queue(vhost.number, command.name, declared, dead_letter_of="")
    flow_control.apply_flow_options(state, queue, DEFAULT_FEATURES)
    subscriptions.track_consumers(state, queue, command.caller)
    if command.dead_letter:
        _attach_dead_letter_queue(state, queue)
    vhost.routing.bind(command.routing_key, queue)
    job_history.follow_option(state, queue)
    options.apply_matching_policies(state, queue, is_new=True)
    if job_defaults.keeps_jobs(state, queue):
        options.recompute_options(state, queue)
    return Done()


def _attach_dead_letter_queue(state: State, queue: Queue) -> None:
    """Create a new queue's dead-letter queue, or reuse an existing one (D-6).

    A reused queue gets the new queue's length limits, and keeps its messages even if they exceed them.
    """
    config = QueueConfig(queue.config.size, NO_RETRY_LIMIT, dead_letter=False, max_bytes=queue.config.max_bytes)
    name = queue.name + limits.DEAD_LETTER_SUFFIX
    letters = state.vhosts[queue.vhost].queues.get(name)
    if letters is None:
        declared = options.upgrade_declaration(state, Declared(StoredOptions(config)))
        letters = state.add_queue(queue.vhost, name, declared, dead_letter_of=queue.name)
    else:
        had, own = letters.declared, StoredOptions(config, letters.options)
        declared = had.with_own_options(own) if had.definitions else replace(had, own=own)
    letters.mark_dirty()
    letters.declared, letters.config, letters.source = declared, config, queue
    state.waits.wake(letters.number)
    queue.dead_letters = letters


def decide_configure_queue(state: State, meta: Meta, command: ConfigureQueue) -> Decision:
    """Handle ConfigureQueue, which changes a queue's options (Q-9).

    A dead-letter queue never gets a limit on delivery attempts (D-3).
    """
    rejected = decide(state, command.caller, DefineQueue(command))
    if rejected is not None:
        return rejected
    queue = state.find_queue(command.caller, command.queue)
    if queue is None:
        return Rejected(Reason.QUEUE_NOT_FOUND, command.queue)
    own_config, own_features = queue.declared.own
    if command.expected not in (None, (own_config.size, own_config.retry_limit, own_config.max_bytes, own_features)):
        return Rejected(Reason.OPTIONS_CHANGED, queue.name)
    config, features = _read_options(queue, command)
    for field in features.__struct_fields__ if queue.delays_for else FIXED_FIELDS:
        if getattr(features, field) != getattr(own_features, field):
            return Rejected(Reason.OPTION_FIXED, queue.name, (field,))
    if command.definition is not None and command.definition.dead_letters != config.dead_letter:
        return Rejected(Reason.OPTIONS_CHANGED, queue.name)  # It was deleted and created again.
    declared = reconfigure(state, queue, command)
    if declared.is_stream != queue.declared.is_stream:
        return Rejected(Reason.OPTION_FIXED, queue.name, ("type",))
    if declared.is_stream and config.retry_limit > 0:
        return Rejected(Reason.NOT_FOR_STREAMS, queue.name, ("max_attempts",))
    if declared.is_stream and limits.STREAM_MESSAGES_MAX < config.size < limits.QUEUE_NUMBER_MAX:
        return Rejected(Reason.NOT_FOR_STREAMS, queue.name, (f"max_messages above {limits.STREAM_MESSAGES_MAX}",))
    if declared == queue.declared:
        return Done(changed=False)

    def change() -> AnyReply:
        options.redefine_queue(state, queue, declared, command.caller)
        return Done()

    return change


def _read_options(queue: Queue, command: ConfigureQueue) -> StoredOptions:
    own = queue.declared.own
    retry_limit = NO_RETRY_LIMIT if queue.dead_letter_of else command.retry_limit
    config = QueueConfig(command.size, retry_limit, own.config.dead_letter, command.max_bytes)
    features = command.features or own.features
    if command.definition is not None and own.features.paused and "paused" not in command.explicit:
        features = structs.replace(features, paused=True)  # A deployment must not end a pause by omitting it (F-14).
    return StoredOptions(config, features)


def reconfigure(state: State, queue: Queue, command: ConfigureQueue) -> Declared:
    """Return a queue's declaration after a ConfigureQueue command."""
    has, own = options.upgrade_declaration(state, queue.declared), _read_options(queue, command)
    if command.definition is not None:
        return Declared.of(command.definition, has.original).with_own_options(own)
    if command.explicit:
        values = own.by_name()
        has = Declared.of(has.definition.with_options({name: values[name] for name in command.explicit}), has.original)
    return job_defaults.keep_choices(state, queue, has.with_own_options(own), command.explicit)


def decide_delete_queue(state: State, meta: Meta, command: DeleteQueue) -> Decision:
    """Handle DeleteQueue (Q-4, Q-5)."""
    rejected = authorise(state, command.caller, Action.DELETE_QUEUE, (command.queue,))
    if rejected is not None:
        return rejected
    queue = state.find_queue(command.caller, command.queue)
    if queue is None:
        return Done(changed=False)
    if queue.source is not None:
        return Rejected(Reason.DEAD_LETTER_OWNED, queue.name, (queue.source.name,))
    if command.if_empty and queue.total > queue.leased.messages:
        return Rejected(Reason.QUEUE_NOT_EMPTY, queue.name, (queue.total - queue.leased.messages,))

    def change() -> AnyReply:
        deletion.delete_with_empty_dead_letter_queue(state, queue)
        return Done()

    return change


def decide_purge(state: State, meta: Meta, command: Purge) -> Decision:
    """Handle Purge, which removes all messages or the listed ones. Leased ones stay unless `include_leased` (Q-7)."""
    rejected = authorise(state, command.caller, Action.PURGE_QUEUE, (command.queue,))
    if rejected is not None:
        return rejected
    queue = state.find_queue(command.caller, command.queue)
    if queue is None:
        return Rejected(Reason.QUEUE_NOT_FOUND, command.queue)
    if queue.history is not None:
        return Rejected(Reason.NOT_FOR_STREAMS, queue.name, ("a purge; lower its retention, or delete it",))
    if command.positions and state.version >= versions.PURGE_IN_ANY_STATE:
        return lambda: _purge_by_ids(state, queue, command)
    if command.positions:
        return lambda: _purge_positions(state, queue, command.positions)
    if command.only_backlog and (queue.scheduled or queue.delayed.messages or queue.parked.messages):
        return lambda: _purge_backlog(state, queue)
    stay = 0 if command.include_leased else queue.leased.messages
    if queue.total == stay and (command.only_backlog or orphans_of(state, queue) is None):
        return Moved(0)

    def change() -> AnyReply:
        removed = queue.total - stay
        if not command.only_backlog:
            state.drop_cancelled_orphans(queue)
        removal.remove(state, queue, "all" if command.include_leased else "unleased", removal.PURGED)
        dead_letters.register_dead_letter_waits(state, queue)
        dead_letters.on_space_freed(state, queue)
        return Moved(removed)

    return change


def _purge_backlog(state: State, queue: Queue) -> AnyReply:
    removed, most = 0, limits.MOVES_PER_COMMAND_MAX
    while removed < most and (span := next(overflow.droppable_ranges(state, queue), None)) is not None:
        span.count = min(span.count, most - removed)
        removed += span.count
        queue.detach_range(span)
        removal.remove(state, queue, span, removal.PURGED)
    dead_letters.on_space_freed(state, queue)
    return Moved(removed)


def _purge_by_ids(state: State, queue: Queue, command: Purge) -> AnyReply:
    removed, parked = 0, queue.parked.messages
    for span in peeking.messages_at(queue, command.positions):
        if command.include_leased or queue.leased.at(span.key) is None:
            removal.detach_in_any_state(state, queue, span)
            removal.remove(state, queue, span, removal.PURGED)
            removed += 1
    if queue.parked.messages < parked:
        dead_letters.retry_parked(state, queue)
    dead_letters.on_space_freed(state, queue)
    return Moved(removed)


def _purge_positions(state: State, queue: Queue, positions: Sequence[PositionRange]) -> AnyReply:
    removed = 0
    for span in peeking.pending_messages_at(queue, positions):
        queue.detach_range(span)
        removal.remove(state, queue, span, removal.PURGED)
        removed += 1
    if state.version >= versions.PURGE_OF_PARKED:
        named = {each.position + number for each in positions for number in range(each.count)}
        removed += dead_letters.purge_parked_heads(state, queue, named)
    dead_letters.on_space_freed(state, queue)
    return Moved(removed)


# --- bindings ---
def _check_binding_limits(state: State, command: DeclareQueue | Bind) -> Rejected | None:
    """Return the rejection if another binding for this key would exceed a limit, or else None."""
    # Unlike a binding to an exchange, this does not count those that differ only in their arguments.
    bindings = shares.BINDINGS._replace(used=lambda _, vhost: vhost.routing.bindings + len(vhost.exchanges.bindings))
    if (rejected := bindings.check(state, command.caller)) is not None:
        return rejected
    if len(state.vhost_of(command.caller).routing.keys.get(command.routing_key) or ()) >= limits.QUEUES_PER_KEY_MAX:
        return Rejected(Reason.LIMIT, "queues of a routing key", (limits.QUEUES_PER_KEY_MAX,))
    return None


def decide_bind(state: State, meta: Meta, command: Bind) -> Decision:
    """Handle Bind (the AddRoutingKey RPC), which binds a queue to a key of the default exchange (R-3)."""
    rejected = authorise(state, command.caller, Action.ADD_ROUTING_KEY, (command.queue, command.routing_key))
    if rejected is not None:
        return rejected
    queue = state.find_queue(command.caller, command.queue)
    if queue is None:
        return Rejected(Reason.BIND_QUEUE_NOT_FOUND, command.queue)
    if queue.delays_for:
        return Rejected(Reason.HOLDING_QUEUE, queue.name, (queue.delays_for,))
    if command.routing_key in queue.keys:
        return Done(changed=False)
    rejected = _check_binding_limits(state, command)
    if rejected is not None:
        return rejected

    def change() -> AnyReply:
        state.vhosts[queue.vhost].routing.bind(command.routing_key, queue)
        return Done()

    return change


def decide_unbind(state: State, meta: Meta, command: Unbind) -> Decision:
    """Handle Unbind (the DeleteRoutingKey RPC). An ordinary queue must keep at least one routing key (R-4, R-6)."""
    rejected = authorise(state, command.caller, Action.DELETE_ROUTING_KEY, (command.queue, command.routing_key))
    if rejected is not None:
        return rejected
    queue = state.find_queue(command.caller, command.queue)
    if queue is None:
        return Rejected(Reason.BIND_QUEUE_NOT_FOUND, command.queue)
    if command.routing_key not in queue.keys:
        return Done(changed=False)
    if len(queue.keys) == 1 and not queue.dead_letter_of:
        return Rejected(Reason.LAST_BINDING, queue.name)

    def change() -> AnyReply:
        state.vhosts[queue.vhost].routing.unbind(command.routing_key, queue)
        return Done()

    return change


# --- access lists ---
def decide_set_queue_access(state: State, meta: Meta, command: SetQueueAccess) -> Decision:
    """Handle the replacement of a queue's access list."""
    rejected = authorise(state, command.caller, Action.MANAGE_QUEUE_ACCESS, ())
    if rejected is not None:
        return rejected
    queue = state.find_queue(command.caller, command.queue)
    if queue is None:
        return Rejected(Reason.QUEUE_NOT_FOUND, command.queue)
    if max(len(command.producers), len(command.consumers)) > limits.ACCESS_LIST_ENTRIES_MAX:
        return Rejected(Reason.LIMIT, "entries of an access list", (limits.ACCESS_LIST_ENTRIES_MAX,))
    producers, consumers = _to_access_list(command.producers), _to_access_list(command.consumers)
    if (producers, consumers) == (queue.producers, queue.consumers):
        return Done(changed=False)

    def change() -> AnyReply:
        letters = None if queue.declared.own.config.dead_letter else queue.dead_letters  # That of the job defaults.
        if letters is not None and consumers is not None and state.version >= versions.INHERITED_DENIES:
            _restrict_consumers(state, letters, queue.consumers, consumers)
        queue.mark_dirty()
        queue.producers = producers
        queue.consumers = consumers
        return Done()

    return change


def _restrict_consumers(state: State, letters: Queue, before: frozenset[str] | None, after: frozenset[str]) -> None:
    """Remove from a copied list whom its source removes. It admits nobody new, as the list may be deliberate."""
    if letters.consumers is None and before is None and state.version < versions.INHERITED_LISTS:
        kept = after
    elif letters.consumers is not None and before is not None and letters.consumers <= before:
        kept = letters.consumers & after
    else:
        return
    letters.mark_dirty()
    letters.consumers = kept


def _to_access_list(entries: tuple[str, ...]) -> frozenset[str] | None:
    return frozenset(entries) if entries else None
