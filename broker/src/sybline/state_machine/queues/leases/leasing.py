"""Grants leases. A lease is a consumer's time-limited hold on an unacked message.

A fetch leases ready messages in order, as many as fit into one response (L-1, L-2, L-5, O-2, Z-3).
"""

from typing import Final

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.commands import Caller, LeaseMessages, ResumeConsumer
from sybline.state_machine.meta import Decision
from sybline.state_machine.queues import side_tables, ttl
from sybline.state_machine.queues.dead_lettering import dead_letters
from sybline.state_machine.queues.leases import isolation, subscriptions, workers
from sybline.state_machine.queues.leases.consumed_queue import find_consumed_queue
from sybline.state_machine.queues.leases.lease_expiry import ensure_lease_record
from sybline.state_machine.queues.leases.renewal import renewed_deadline_ms
from sybline.state_machine.queues.leases.response_capacity import (
    ResponseCapacity,
    add_range_to_plan,
    add_ready_ranges_to_plan,
)
from sybline.state_machine.queues.leases.round_robin import take_round_robin
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.holding import ConsumerLeases
from sybline.state_machine.queues.structures.ranges import ATTEMPTS_MAX, MessageRange
from sybline.state_machine.queues.structures.states import LEASED
from sybline.state_machine.replies import AnyReply, Delivery, Leased, Reason, Rejected, Reply
from sybline.state_machine.state import State

_CONSUMERS_BEFORE_V3: Final = 10_000  # CONSUMERS_PER_QUEUE_MAX in state versions 1 and 2.


class _LeasePlan:
    """The messages that a fetch will renew and lease, as (range, number of its leading messages) pairs.

    Only the last pair may cover less than its whole range.
    """

    __slots__ = ("for_turns", "fresh", "ready", "renewed", "suspects")

    def __init__(self) -> None:
        self.renewed: list[tuple[MessageRange, int]] = []
        self.ready: list[tuple[MessageRange, int]] = []
        self.fresh: list[tuple[MessageRange, int]] = []  # The head of `fresh`, which is cheaper to take.
        # If groups take turns, each lease decides which message is next. So the effect fills this room as it goes.
        self.for_turns: ResponseCapacity | None = None
        self.suspects: isolation.SuspectAllowance | None = None


def decide_lease(state: State, command: LeaseMessages, authenticated: Caller) -> Decision:
    """Handle GetMessages, which leases messages to a consumer (L-1, L-2).

    Permissions are checked for `authenticated`: the consumer's own session or, if that does not exist yet, the client's
    login session.
    """
    caller = command.caller
    queue = find_consumed_queue(state, authenticated, command.queue)
    if isinstance(queue, Rejected):
        return queue
    if queue.subscribers is None and (queue.marked is None or not ttl.has_expired(state, queue)):
        return _decide_leases(state, queue, command)
    is_subscribed = queue.subscribers is not None and caller.consumer in queue.subscribers.by_consumer
    if not is_subscribed and (rejected := subscriptions.check_fetch(queue, command.login)) is not None:
        return rejected
    if subscriptions.active_consumer(queue) not in (None, caller.consumer):
        return Leased(())

    def change() -> AnyReply:
        if queue.options.expires_ms and not is_subscribed:
            subscriptions.restart_idle_timer_after_fetch(state, queue)
        ttl.expire_in_queue(state, queue)
        if ttl.has_expired(state, queue):  # Ticks and further lease commands remove the rest.
            return Leased(())
        decided = _decide_leases(state, queue, command)
        return decided if isinstance(decided, Reply) else decided()

    return change


def _decide_leases(state: State, queue: Queue, command: LeaseMessages) -> Decision:
    caller = command.caller
    # In version 1, each fetch first redelivered the caller's leases, so one failing message blocked the others.
    is_repeated = command.repeated or state.version < versions.FETCH_RETURNS_NEW
    holding = queue.holdings.get(caller.consumer)
    if not is_repeated and holding is not None and holding.messages >= limits.LEASED_PER_CONSUMER_MAX:
        return Rejected(Reason.LIMIT, "leased messages of a session", (limits.LEASED_PER_CONSUMER_MAX,))
    plan = _plan_leases(state, queue, command, is_repeated=is_repeated)
    if not (
        plan.renewed or plan.ready or plan.fresh or plan.for_turns or (plan.suspects and plan.suspects.awaits_alone)
    ):
        return Leased(())
    if holding is None:
        most = limits.CONSUMERS_PER_QUEUE_MAX if state.version >= versions.FLEET_LIMITS else _CONSUMERS_BEFORE_V3
        if len(queue.holdings) >= most:
            return Rejected(Reason.LIMIT, "consumers of a queue", (most,))
    return lambda: _grant_leases(state, queue, caller, plan, command.lease_ms)


def _plan_leases(state: State, queue: Queue, command: LeaseMessages, *, is_repeated: bool) -> _LeasePlan:
    plan, now_ms = _LeasePlan(), state.now_ms
    capacity = ResponseCapacity(min(command.amount, limits.FETCH_AMOUNT_MAX), command.answer_bytes_max)
    consumer = command.caller.consumer
    holding = queue.holdings.get(consumer)
    if holding is not None and holding.deadlines:
        if is_repeated:
            _plan_renewals(plan, queue, holding, capacity, command.lease_ms, now_ms)
        capacity.limit_messages(limits.LEASED_PER_CONSUMER_MAX - holding.messages)
    if state.sessions.reserved_workers and isolation.is_worker_reserved(state, queue, consumer, command.login):
        return plan
    if queue.suspects is not None and isolation.has_suspects(queue) and workers.isolates_suspects(state, queue):
        plan.suspects = capacity.suspects = isolation.SuspectAllowance(state, queue, consumer, command.login)
    if queue.throttle is not None:
        capacity.limit_messages(queue.throttle.allowed_deliveries(queue.options, queue.leased.messages, now_ms))
        if queue.turns is not None:
            if not capacity.is_full and (queue.turns.top_priority() >= 0 or queue.ready):
                plan.for_turns = capacity
            return plan
    # Whether delivery takes the returned messages and then the head of `fresh`, with no need to merge lists.
    is_simple = queue.marked is None or not (queue.max_priority or queue.returned.messages)
    if not is_simple:
        add_ready_ranges_to_plan(plan.ready, queue, queue.ready_in_order(), capacity, consumer, now_ms)
        return plan
    if queue.returned.messages:
        add_ready_ranges_to_plan(plan.ready, queue, queue.returned, capacity, consumer, now_ms)
    if not capacity.is_full:
        for span in queue.fresh.iterate():
            add_range_to_plan(plan.fresh, queue, span, capacity)
            if capacity.is_full:
                break
    return plan


def _plan_renewals(
    plan: _LeasePlan, queue: Queue, holding: ConsumerLeases, capacity: ResponseCapacity, lease_ms: int, now_ms: int
) -> None:
    for span in queue.leased_ranges(holding):
        if capacity.is_full:
            break
        if renewed_deadline_ms(span, lease_ms, now_ms) <= now_ms:
            continue  # It cannot be renewed any more (L-5), so the next tick requeues it.
        add_range_to_plan(plan.renewed, queue, span, capacity)


def _grant_leases(state: State, queue: Queue, caller: Caller, plan: _LeasePlan, lease_ms: int) -> AnyReply:
    deadline_ms = state.now_ms + lease_ms
    holding = ensure_lease_record(state, queue, caller.consumer, deadline_ms)
    spans: list[MessageRange] = []
    for span, messages in plan.renewed:
        queue.renew(span, messages, renewed_deadline_ms(span, lease_ms, state.now_ms))
        spans.append(span)
    for span, messages in plan.ready:
        span.count = messages
        queue.detach_range(span)
        spans.append(_lease_range(queue, holding, span, caller.consumer, deadline_ms, state.now_ms))
    if plan.for_turns is not None:
        taken = take_round_robin(queue, plan.for_turns, caller.consumer, state.now_ms)
        spans += [_lease_range(queue, holding, span, caller.consumer, deadline_ms, state.now_ms) for span in taken]
        if queue.group_limits is not None:
            state.timers.group_rates.arm(queue)
    if plan.fresh:
        _remove_from_undelivered(queue, plan.fresh)
        for span, messages in plan.fresh:
            span.count = messages
            spans.append(_lease_range(queue, holding, span, caller.consumer, deadline_ms, state.now_ms))
    if plan.suspects is not None and (plan.suspects.awaits_alone or plan.suspects.runs_alone):
        isolation.reserve_worker(state, queue, caller.consumer, is_waiting=plan.suspects.awaits_alone)
    if queue.throttle is not None and (rate := queue.options.rate) is not None:
        granted = sum([span.count for span in spans[len(plan.renewed) :]])
        queue.throttle = queue.throttle.spend_tokens(rate, granted, state.now_ms)
    if side_tables.read_slots(queue) != side_tables.NO_TABLES:
        side_tables.on_move(queue, spans[len(plan.renewed) :], LEASED)
    if queue.excludes_leased:  # The leases have made room for parked dead letters (D-4).
        state.waits.wake(queue.number)
        if queue.source is not None and state.version < versions.WAIT_LISTS:
            dead_letters.register_dead_letter_waits(state, queue.source)
    return Leased(tuple(_deliveries(queue, spans)))


def _lease_range(
    queue: Queue, holding: ConsumerLeases, span: MessageRange, consumer: bytes, deadline_ms: int, now_ms: int
) -> MessageRange:
    if span.acquired_count:
        queue.counters.redelivered += span.count
    if span.acquired_count < ATTEMPTS_MAX:
        span.acquired_count += 1
    span.holder = consumer
    span.deadline_ms = deadline_ms
    span.since_ms = now_ms
    span.avoid_until_ms = 0
    queue.lease(holding, span)
    queue.counters.delivered += span.count
    return span


def transfer_leases(state: State, queue: Queue, spans: list[MessageRange], command: ResumeConsumer) -> Leased:
    """Transfer leases to the caller and renew them. Delivery counts and lease start times are unchanged (L-5)."""
    consumer = command.caller.consumer
    deadlines = [renewed_deadline_ms(span, command.lease_ms, state.now_ms, command.timeout_ms) for span in spans]
    holding = ensure_lease_record(state, queue, consumer, min(deadlines))
    for span, deadline_ms in zip(spans, deadlines, strict=True):
        queue.end_lease(span)
        span.holder, span.deadline_ms = consumer, deadline_ms
        queue.lease(holding, span)
    if isolation.has_suspects(queue):
        isolation.reserve_worker(state, queue, consumer, is_waiting=False)
    return Leased(tuple(_deliveries(queue, spans)))


def _remove_from_undelivered(queue: Queue, taken: list[tuple[MessageRange, int]]) -> None:
    run, messages = taken[-1]
    if messages < run.count:
        queue.fresh.drop_head(len(taken) - 1, messages)
    else:
        queue.fresh.drop_head(len(taken), 0)


def _deliveries(queue: Queue, spans: list[MessageRange]) -> list[Delivery]:
    if not queue.moves:
        return [Delivery(each.key, each.count, each.size_bytes, each.failures, each.acquired_count) for each in spans]
    return [
        Delivery(part.position, part.messages, each.size_bytes, each.failures, each.acquired_count)
        for each in spans
        for part in queue.moves.ranges_for_keys(each.key, each.count)
    ]
