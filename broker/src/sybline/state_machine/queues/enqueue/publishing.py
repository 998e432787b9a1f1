"""Publishing: Enqueue stores a batch in every queue of its routes, or in none (P-1 to P-8, R-1, R-7).

The cost grows with the number of runs (consecutive messages stored as one record), not of messages. Bodies stay in the
log entry.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Final

from sybline import limits
from sybline.jobs.frameworks import DRAMATIQ_SUFFIXES
from sybline.state_machine import versions
from sybline.state_machine.commands import Caller, Enqueue, EnqueueFrame, EnqueueNumbered, EnqueuePart
from sybline.state_machine.meta import Decision, Effect, Meta
from sybline.state_machine.metadata.header_values import read_cc_keys
from sybline.state_machine.permissions.access import authenticate, decide
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.messages import AddToQueue, PerformAction, Publish
from sybline.state_machine.queues import flow_control
from sybline.state_machine.queues.enqueue import overflow
from sybline.state_machine.queues.enqueue.filling import accept_what_fits
from sybline.state_machine.queues.enqueue.overflow import NO_LOAD, Load
from sybline.state_machine.queues.enqueue.parts import (
    SameKeyMessages,
    count_messages_and_bytes,
    header_counting_threshold,
    split_batch_into_same_key_messages,
    validate_unary_publish,
    with_header_sizes,
)
from sybline.state_machine.queues.enqueue.periodic import find_filter
from sybline.state_machine.queues.enqueue.writer import PublishWriter
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.routing import holding_queues
from sybline.state_machine.queues.routing.destinations import Destinations, find_destinations
from sybline.state_machine.replies import AnyReply, Enqueued, KeyRejected, PartlyEnqueued, Reason, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.streams.retention import counts_all_headers
from sybline.state_machine.vhosts import shares
from sybline.state_machine.vhosts.names import split_principal
from sybline.state_machine.vhosts.vhost import Vhost

_KEYS_NAMED_MAX = 10
SIZES_PER_RUN: Final = 16  # This many sizes cost a queue about as much as one run.
_MARKED_COST: Final = 4
_COST_BY_OVERFLOW: Final = {"reject": _MARKED_COST, "skip": _MARKED_COST, "drop_oldest": 25}
WITHOUT_ROOM = (Reason.QUEUE_FULL, Reason.QUEUE_BYTES_FULL, Reason.BATCH_NEVER_FITS)


def action_of(command: Enqueue) -> Action:
    """Return the permission that a publish needs."""
    is_batch = command.batch or isinstance(command, EnqueueFrame)
    return Action.SUBMIT_BATCHED_MESSAGES if is_batch else Action.SUBMIT_MESSAGE


def decide_enqueue(state: State, meta: Meta, command: Enqueue) -> Decision:
    """Handle SubmitMessage and SubmitBatchedMessages. The first check that fails gives the error (P-1)."""
    caller = command.caller
    action = action_of(command)
    rejected = decide(state, caller, PerformAction(action, command.routing_keys))
    if rejected is not None:
        return rejected
    validate_unary_publish(command)
    if command.idempotency_key:
        earlier = reply_to_duplicate(state, command)
        if earlier is not None:
            return earlier
    vhost = state.vhost_of(caller)
    keys = vhost.routing.keys
    if any(key not in keys for key in command.routing_keys):
        unknown = [key for key in command.routing_keys if key not in keys]
        return Rejected(Reason.KEY_NOT_FOUND, unknown[0], tuple(unknown[:_KEYS_NAMED_MAX]))
    rejected = check_run_count(_count_added_records(vhost, command))
    if rejected is not None:
        return rejected
    loads = _load_per_queue(vhost, command)
    for queue in loads:
        is_guarded = queue.producers is not None or queue.name.endswith(DRAMATIQ_SUFFIXES)
        if is_guarded and (rejected := decide(state, caller, AddToQueue(queue.name, action))):
            return rejected
    for queue, load in loads.items():
        rejected = _queue_full_rejection(state, queue, load)
        if rejected is not None:
            return _count_rejection(state, queue, load, rejected)
    rejected = _check_quota(vhost, sum([load.body_bytes for load in loads.values()]))
    if rejected is not None:
        return partial(
            _count_vhost_full_rejections, state, {queue: load.messages for queue, load in loads.items()}, rejected
        )
    return lambda: _store(state, meta, command)


def decide_enqueue_frame(state: State, meta: Meta, command: EnqueueFrame) -> Decision:
    """Handle one message batch (frame) of a streaming publish RPC. Unlike Enqueue, it may be stored partially."""
    rejected = authenticate(state, command.caller)
    if rejected is not None:
        return rejected
    parts = split_batch_into_same_key_messages(state, command)
    user, producer = state.accounts.dedup_namespace_of(command.caller), command.producer
    if producer and (earlier := state.producers.check_sequence(user, command)) is not None:
        return earlier
    if _has_idempotency_key(command) and (earlier := reply_to_duplicate(state, command)) is not None:
        return earlier
    if producer and (rejected := shares.check_producer(state, user, producer)) is not None:
        return rejected
    vhost = state.vhost_of(command.caller)
    if (uncounted_bytes := header_counting_threshold(state, vhost)) is not None:
        parts = with_header_sizes(parts, command.headers, uncounted_bytes)
    destinations = find_destinations(vhost, command, state.version)
    if destinations.held:
        return _decide_held_frame(state, meta, command, destinations, parts)
    return _decide_routed_frame(state, meta, command, destinations, parts)


def _decide_held_frame(
    state: State, meta: Meta, command: EnqueueFrame, destinations: Destinations, parts: list[SameKeyMessages]
) -> Decision:
    """Handle a frame with messages for delayed exchanges, which may need their holding queues first (R-14)."""
    vhost, now_ms = state.vhost_of(command.caller), state.timer_ms
    # A time in the past takes the same way, because a key has only one route.
    parts = [
        each._replace(due_ms=now_ms) if not each.due_ms and each.run.key_number in destinations.held else each
        for each in parts
    ]
    held = map(destinations.of, sorted(destinations.held))
    if not (lacking := [each for each in held if holding_queues.list_missing(vhost, each)]):
        return _decide_routed_frame(state, meta, command, destinations, parts)

    def change() -> AnyReply:
        holding_queues.delete_unused(state, vhost)
        for destination in lacking:
            if _check_held_publish(state, command.caller, destination) is None:
                for exchange in holding_queues.list_missing(vhost, destination):
                    holding_queues.create(state, vhost, exchange)
        return _decide_routed_frame(state, meta, command, destinations, parts)()

    return change


def _check_held_publish(state: State, caller: Caller, destination: tuple[str, str, bytes]) -> Rejected | None:
    """The access lists of the queues that are bound now apply, because a due message has no user."""
    vhost = state.vhost_of(caller)
    queues = vhost.route(*destination)
    denied = decide(state, caller, Publish(Action.SUBMIT_BATCHED_MESSAGES, *destination, queues))
    # Over AMQP, a queue may be bound later, as with RabbitMQ's plugin. Its publishers would not notice a rejection.
    if not (denied or queues or _is_from_amqp(state, caller)) and state.version >= versions.UNROUTABLE_DELAYS:
        return Rejected(Reason.UNROUTABLE, destination[0], (destination[1],))
    return denied or holding_queues.check_creation(state, caller, holding_queues.list_missing(vhost, destination))


def _is_from_amqp(state: State, caller: Caller) -> bool:
    return (session := state.sessions.get(caller.consumer)) is not None and session.connection is not None


def _find_queues_of_key(state: State, destinations: Destinations, number: int) -> tuple[Queue, ...] | Rejected:
    caller = destinations.command.caller
    exchange, key, headers = destination = destinations.of(number)
    if number in destinations.held:
        return _check_held_publish(state, caller, destination) or destinations.queues_of(state.vhost_of(caller), number)
    return find_queues(state, caller, key, Action.SUBMIT_BATCHED_MESSAGES, exchange, headers)


def _has_idempotency_key(command: EnqueueFrame) -> bool:
    """Delivery options keep a key from members that would ignore it (P-8)."""
    return bool(command.idempotency_key and command.delivery_options)


def _decide_routed_frame(
    state: State, meta: Meta, command: EnqueueFrame, destinations: Destinations, parts: list[SameKeyMessages]
) -> Effect:
    user = state.accounts.dedup_namespace_of(command.caller)
    by_key: dict[int, list[SameKeyMessages]] = defaultdict(list)
    for part in parts:
        by_key[part.run.key_number].append(part)
    routes, rejections = _route_keys(state, destinations, parts, by_key)
    duplicates = find_filter(state, command, destinations, routes) if command.headers.sets else None
    if duplicates is None:
        rejections |= _reject_what_does_not_fit(state, command, routes, by_key)
    elif (rejected := check_run_count(duplicates.count_runs(parts))) is not None:
        rejections |= {number: KeyRejected(number, rejected) for number in routes}
        duplicates = None

    def change() -> AnyReply:
        writer = PublishWriter(state, meta, destinations, rejections)
        if duplicates is None:
            writer.store_all(writer.isolate_arrivals(parts))
            skips = writer.list_skips()
        else:
            duplicates.store_all(writer.isolate_arrivals(parts), writer)
            skips = writer.list_skips() + duplicates.list_duplicates()
        reply: AnyReply = Enqueued(meta.index)
        if rejections or skips:
            _count_queue_full_rejections(state, command, destinations, rejections)
            reply = PartlyEnqueued(meta.index, (*(rejections[number] for number in sorted(rejections)), *skips))
        if _has_idempotency_key(command) and not rejections:
            state.idempotency.store(user, command.idempotency_key, command.digest, meta.index, state.now_ms)
        return record_for_resends(state, meta, user, command, reply)

    return change


def record_for_resends(state: State, meta: Meta, user: str, command: EnqueueFrame, reply: AnyReply) -> AnyReply:
    """Keep a frame's reply for its producer, and return it. That of a part also covers the earlier parts."""
    newest = state.producers.last_sequence(user, command.producer) if state.gaps.entries else 0
    if isinstance(command, EnqueuePart):
        keys = reply.keys if isinstance(reply, PartlyEnqueued) else ()
        reply = state.producers.record_frame_part(user, command, keys, meta.index, state.now_ms)
    elif isinstance(command, EnqueueNumbered):
        state.producers.record_numbered(user, command, reply, state.now_ms)
    elif command.producer:
        state.producers.remember(user, command.producer, command.sequence, reply, state.now_ms)
    if command.sequence < newest:
        state.producers.record_late_frame(user, command, newest)
    return reply


def _route_keys(
    state: State,
    destinations: Destinations,
    parts: Sequence[SameKeyMessages],
    by_key: Mapping[int, list[SameKeyMessages]],
) -> tuple[dict[int, tuple[Queue, ...]], dict[int, KeyRejected]]:
    """Return the queues and the rejections of a message batch (frame), by the index of the routing key.

    The limits of the queues are not checked yet.
    """
    routes: dict[int, tuple[Queue, ...]] = {}
    rejections: dict[int, KeyRejected] = {}
    all_header_bytes: dict[int, int] = {}
    caller = destinations.command.caller
    vhost = state.vhost_of(caller)
    stored_runs = steps = added_bytes = 0
    has_delays = any(part.due_ms for part in parts)
    for number, of_key in by_key.items():
        exchange, _, headers = destination = destinations.of(number)
        if exchange or headers:
            if steps > limits.FRAME_ROUTE_STEPS_MAX:
                over_budget = Rejected(Reason.ROUTING_BUDGET_EXCEEDED, values=(limits.FRAME_ROUTE_STEPS_MAX,))
                rejections[number] = KeyRejected(number, over_budget)
                continue
            steps += vhost.routing_cost(*destination)
            if len(by_key) > 1:
                steps += permission_match_cost(state, caller, *destination)
        if number in destinations.mixed:
            rejections[number] = KeyRejected(number, Rejected(Reason.ROUTES_CHANGED, exchange))
            continue
        found = _find_queues_of_key(state, destinations, number)
        rejected, queues = (found, vhost.route(*destination) or ()) if isinstance(found, Rejected) else (None, found)
        runs = sum([1 if own is None else 1 + run.count // SIZES_PER_RUN for run, own, _, _, _ in of_key])
        stored_runs += runs * len(queues)
        groups = (part.delivery_options.group for part in of_key)
        rejected = rejected or check_run_count(stored_runs) or flow_control.check_new_groups(state, queues, groups)
        if rejected is None and vhost.settings.max_bytes is not None:
            header_bytes = sum([part.header_bytes * part.run.count for part in of_key])
            own_bytes = (count_messages_and_bytes(of_key).body_bytes + header_bytes) * len(queues)
            if state.streams and (streams := sum(map(counts_all_headers, queues))):
                all_header_bytes = all_header_bytes or _count_header_bytes_by_key(destinations.command, parts)
                own_bytes += (all_header_bytes[number] - header_bytes) * streams
            rejected = _check_quota(vhost, added_bytes + own_bytes)
            added_bytes += 0 if rejected else own_bytes
        if rejected is not None:
            rejections[number] = KeyRejected(number, rejected)
            continue
        if has_delays and (rejection := _truncate_at_excessive_delay(state, of_key)) is not None:
            rejections[number] = rejection
        routes[number] = queues
    return routes, rejections


def _reject_what_does_not_fit(
    state: State, command: Enqueue, routes: Mapping[int, tuple[Queue, ...]], by_key: Mapping[int, list[SameKeyMessages]]
) -> dict[int, KeyRejected]:
    """Return the rejections by full queues, by the index of the routing key.

    If only some of a key's messages fit, those are stored. Otherwise a frame that combines many publishers' messages
    might never fit into a small queue, however often they retry.
    """
    rejections: dict[int, KeyRejected] = {}
    loads: dict[Queue, Load] = {}
    for number, queues in routes.items():
        of_key = by_key[number]
        load = count_messages_and_bytes(of_key)
        added = {queue: loads.get(queue, NO_LOAD) + load for queue in queues}
        if any(_queue_full_rejection(state, queue, each) for queue, each in added.items()):
            added = {
                each: loads.get(each, NO_LOAD) for each in queues if not overflow.waives_limits(state, each, command)
            }
            if added and (rejection := accept_what_fits(state, of_key, added)) is not None:
                rejections[number] = rejection
        loads.update(added)
    return rejections


def _count_header_bytes_by_key(command: Enqueue, parts: Sequence[SameKeyMessages]) -> dict[int, int]:
    assert isinstance(command, EnqueueFrame)
    totals = Counter[int]()
    for part in with_header_sizes([*parts], command.headers, 0):
        totals[part.run.key_number] += part.header_bytes * part.run.count
    return totals


def _check_quota(vhost: Vhost, body_bytes: int) -> Rejected | None:
    """Return a rejection unless the queues of a virtual host may together hold this many more bytes (V-4)."""
    most, used = vhost.settings.max_bytes, vhost.stored.bytes
    return (
        None
        if most is None or used + body_bytes <= most
        else Rejected(Reason.VHOST_FULL, values=(most, used, body_bytes))
    )


def _truncate_at_excessive_delay(state: State, parts: list[SameKeyMessages]) -> KeyRejected | None:
    """Truncate `parts` at the first one whose delay exceeds the limit, and return its rejection, or None (F-1).

    The check depends on the current time. It runs here and not in the API, so that its result is recorded and a resent
    batch gets the same rejections (T-2).
    """
    now_ms = state.timer_ms
    most_ms = limits.DELAY_MS_MAX if state.version >= versions.LONG_DELAYS else limits.FORMER_DELAY_MS_MAX
    for at, part in enumerate(parts):
        delay_ms = part.due_ms - now_ms
        if delay_ms > most_ms + limits.CLOCK_SKEW_MS_MAX:  # The client's clock may be a little ahead.
            del parts[at:]
            rejected = Rejected(Reason.DELAY_TOO_LONG, values=(delay_ms, most_ms))
            return KeyRejected(part.run.key_number, rejected, sum(each.run.count for each in parts))
    return None


def _count_queue_full_rejections(
    state: State, command: EnqueueFrame, destinations: Destinations, rejections: Mapping[int, KeyRejected]
) -> None:
    """Count the messages rejected by full queues, which shows an operator that a queue is too small."""
    messages = Counter[int]()
    for run in command.runs:
        if run.key_number in rejections:
            messages[run.key_number] += run.count
    for number, key in rejections.items():
        rejected = key.refused
        if rejected.reason in WITHOUT_ROOM or rejected.reason is Reason.UNIQUE_KEYS_FULL:
            queue = state.vhost_of(command.caller).queues[rejected.subject]
            queue.count_rejected(rejected.reason.value, messages[number] - key.stored, state.now_ms)
        elif rejected.reason is Reason.VHOST_FULL:
            queues = destinations.queues_of(state.vhost_of(command.caller), number)
            _count_vhost_full_rejections(state, dict.fromkeys(queues, messages[number]), rejected)


def _count_vhost_full_rejections(state: State, messages: Mapping[Queue, int], rejected: Rejected) -> Rejected:
    """Count rejected messages in each queue that they would have entered."""
    for queue, number in messages.items():
        queue.last_vhost_full_ms = state.now_ms
        if state.version >= versions.COUNTED_VHOST_FULL:
            queue.count_rejected(rejected.reason.value, number, state.now_ms)
    return rejected


def find_queues(
    state: State, caller: Caller, key: str, action: Action, exchange: str = "", headers: bytes = b""
) -> tuple[Queue, ...] | Rejected:
    """Return the queues that a routing key reaches, or a rejection if it is unroutable or not permitted."""
    vhost = state.vhost_of(caller)
    queues = vhost.route(exchange, key, headers)
    if (rejected := decide(state, caller, Publish(action, exchange, key, headers, queues))) is not None:
        return rejected
    if queues is None:
        return (
            Rejected(Reason.EXCHANGE_NOT_FOUND, exchange) if exchange else Rejected(Reason.KEY_NOT_FOUND, key, (key,))
        )
    if not queues:
        if vhost.routing_cost(exchange, key, headers) > limits.ROUTE_STEPS_MAX:
            return Rejected(Reason.ROUTE_TOO_COMPLEX, exchange, (key, limits.ROUTE_STEPS_MAX))
        return Rejected(Reason.UNROUTABLE, exchange, (key,))
    return queues


def permission_match_cost(state: State, caller: Caller, exchange: str, key: str, headers: bytes) -> int:
    """Return the worst-case cost that an existing user's permission regexes add to `find_queues`."""
    grants = state.accounts.grants_of(*split_principal(caller.principal))
    if not exchange or (grants.expressions is None and not grants.topics):
        return 0
    return sum(
        [grants.publish_match_cost(exchange, each) for each in (key, *(read_cc_keys(headers) if headers else ()))]
    )


def check_run_count(runs: int) -> Rejected | None:
    """Return a rejection if a batch has too many runs (consecutive messages that are stored as one record).

    The API's early check counts each run once. The state machine counts it once per target queue.
    """
    if runs <= limits.PUBLISHED_RUNS_MAX:
        return None
    return Rejected(Reason.BATCH_TOO_MIXED, values=(runs, limits.PUBLISHED_RUNS_MAX))


def enqueue_cost_per_run(queues: Iterable[Queue], *, is_marked: bool) -> int:
    """Estimate the work of storing one run in these queues, for comparison with PUBLISH_COST_MAX."""
    plain = _MARKED_COST if is_marked else 1
    return sum([plain if each.is_plain else _COST_BY_OVERFLOW[each.options.overflow] for each in queues])


def reply_to_duplicate(state: State, command: Enqueue) -> AnyReply | None:
    """Return the reply to a publish whose idempotency key is a duplicate or is rejected, or None if the key is new."""
    scope = state.accounts.dedup_namespace_of(command.caller)
    found = state.idempotency.find(scope, command.idempotency_key, command.digest, state.now_ms)
    if found is None:
        return shares.IDEMPOTENCY_KEYS.check(state, command.caller) if command.caller.vhost in state.vhosts else None
    return Enqueued(found, duplicate=True) if isinstance(found, int) else found


def _count_added_records(vhost: Vhost, command: Enqueue) -> int:
    """Return how many message records the publish adds to all queues, as a measure of how long applying it blocks."""
    queues = [len(vhost.routing.keys[key]) for key in command.routing_keys]
    return sum(queues[run.key_number] for run in command.runs)


def _load_per_queue(vhost: Vhost, command: Enqueue) -> dict[Queue, Load]:
    """Return the messages that each queue would get, in the order in which the batch reaches the queues."""
    by_key: dict[int, list[SameKeyMessages]] = defaultdict(list)
    for run in command.runs:
        by_key[run.key_number].append(SameKeyMessages(run))
    loads: dict[Queue, Load] = {}
    for number, parts in by_key.items():
        load = count_messages_and_bytes(parts)
        for queue in vhost.routing.keys[command.routing_keys[number]]:
            loads[queue] = loads.get(queue, NO_LOAD) + load
    return loads


def _queue_full_rejection(state: State, queue: Queue, load: Load) -> Rejected | None:
    if overflow.can_accept(state, queue, load):
        return None
    if queue.is_capped_by_low_disk:
        return Rejected(Reason.QUEUE_FULL, queue.name)
    config, (used, used_bytes) = queue.config, queue.usage
    if used + load.messages <= config.size:
        return Rejected(Reason.QUEUE_BYTES_FULL, queue.name, (config.max_bytes, used_bytes, load.body_bytes))
    if load.messages > config.size and queue.options.overflow == "reject":
        return Rejected(Reason.BATCH_NEVER_FITS, queue.name, (config.size, load.messages))
    return Rejected(Reason.QUEUE_FULL, queue.name, (config.size, used, load.messages))


def _count_rejection(state: State, queue: Queue, load: Load, rejected: Rejected) -> Effect:
    """Return a state change that adds the rejected messages to the queue's counters and replies with `rejected`."""

    def change() -> AnyReply:
        queue.count_rejected(rejected.reason.value, load.messages, state.now_ms)
        return rejected

    return change


def _store(state: State, meta: Meta, command: Enqueue) -> AnyReply:
    writer = PublishWriter(state, meta, Destinations(command, {}), {})
    writer.store_all(writer.isolate_arrivals(list(map(SameKeyMessages, command.runs))))
    if command.idempotency_key:
        scope = state.accounts.dedup_namespace_of(command.caller)
        state.idempotency.store(scope, command.idempotency_key, command.digest, meta.index, state.now_ms)
    return Enqueued(meta.index)
