"""Grants, renews and expires leases. A lease is a consumer's time-limited hold on an unacked message.

A fetch leases ready messages in order, as many as fit into one response (L-1, L-2, L-5, O-2, Z-3). A lease ends at its
deadline or with its session (L-4, S-4, S-5). `requeuing.handle_failed_attempt` handles a failed attempt.
"""

from array import array
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import accumulate, islice
from operator import itemgetter
from typing import Final

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.accounts.sessions import Session
from sybline.state_machine.commands import AnnounceConsumers, Caller, LeaseMessages, Renew, RenewAll
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.metadata.sizes import OWN_SIZES
from sybline.state_machine.permissions.access import authenticate
from sybline.state_machine.queues import ttl
from sybline.state_machine.queues.dead_lettering import dead_letters
from sybline.state_machine.queues.leases import requeuing, subscriptions
from sybline.state_machine.queues.leases.consumed_queue import find_consumed_queue
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.holding import ConsumerLeases
from sybline.state_machine.queues.structures.key_table import END
from sybline.state_machine.queues.structures.ranges import ATTEMPTS_MAX, MessageRange
from sybline.state_machine.queues.structures.turns import GroupRoundRobin
from sybline.state_machine.replies import AnyReply, Delivery, Done, Leased, Reason, Rejected, Reply
from sybline.state_machine.state import State

_ID_FIELD_BYTES: Final = 2 + limits.MESSAGE_ID_BYTES
# The most bytes that an encoded message needs besides its body.
_OVERHEAD_MAX: Final = limits.MESSAGE_ID_BYTES + 2 + 2 * (1 + 4)
_CONSUMERS_BEFORE_V3: Final = 10_000  # CONSUMERS_PER_QUEUE_MAX in state versions 1 and 2.
_SKIPPED_GROUPS_MAX: Final = 100  # In one lease command, of the groups that a lowered limit has left without a slot.
_SMALLER_GROUPS: Final = 10  # Messages that expired together are redelivered in batches of a tenth of their number.


@lru_cache(maxsize=4096)
def encoded_bytes(size_bytes: int) -> int:
    """Return the bytes that one message adds to an encoded MessageCollection (Z-3)."""
    body = 1 + _varint_bytes(size_bytes) + size_bytes if size_bytes else 0  # Protobuf omits an empty body.
    inner = _ID_FIELD_BYTES + body
    return 1 + _varint_bytes(inner) + inner


def _varint_bytes(value: int) -> int:
    return max(1, (value.bit_length() + 6) // 7)


class _ResponseCapacity:
    """The room left in a response. A message that is larger than a whole response is sent alone."""

    __slots__ = ("bytes", "is_full", "messages", "taken")

    def __init__(self, messages: int, response_bytes: int) -> None:
        self.messages = messages
        self.bytes = response_bytes  # It is negative after an oversized message.
        self.taken = 0
        self.is_full = messages <= 0

    def take(self, count: int, size_bytes: int) -> int:
        """Reserve room for up to `count` messages, and return how many fit. If any does not, the response is full."""
        each = encoded_bytes(size_bytes)
        fits = count if count < self.messages else self.messages
        if fits * each > self.bytes:
            fits = max(self.bytes // each, 0 if self.taken else 1)
        self.taken += fits
        self.messages -= fits
        self.bytes -= fits * each
        self.is_full = fits < count or self.messages == 0
        return fits

    def take_mixed_sizes(self, count: int, sizes: "array[int]") -> int:
        """Like `take`, for messages of different sizes. The caller has already cut `sizes` to the message limit."""
        fits, needed = len(sizes), sum(sizes) + len(sizes) * _OVERHEAD_MAX
        if needed > self.bytes:
            ends = list(accumulate((size + _OVERHEAD_MAX for size in sizes), initial=0))
            fits = max(bisect_right(ends, self.bytes) - 1, 0 if self.taken else 1)
            needed = ends[fits]
        self.taken += fits
        self.messages -= fits
        self.bytes -= needed
        self.is_full = fits < count or self.messages == 0
        return fits

    def limit_messages(self, messages: int) -> None:
        """Limit the number of further messages."""
        if messages < self.messages:
            self.messages = messages
            self.is_full = self.is_full or messages <= 0


class _LeasePlan:
    """The messages that a fetch will renew and lease, as (range, number of its leading messages) pairs.

    Only the last pair may cover less than its whole range.
    """

    __slots__ = ("for_turns", "fresh", "ready", "renewed")

    def __init__(self) -> None:
        self.renewed: list[tuple[MessageRange, int]] = []
        self.ready: list[tuple[MessageRange, int]] = []
        self.fresh: list[tuple[MessageRange, int]] = []  # The head of `fresh`, which is cheaper to take.
        # If groups take turns, each lease decides which message is next. So the effect fills this room as it goes.
        self.for_turns: _ResponseCapacity | None = None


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
    plan = _plan_leases(state.now_ms, queue, command, is_repeated=is_repeated)
    if not (plan.renewed or plan.ready or plan.fresh or plan.for_turns):
        return Leased(())
    if holding is None:
        most = limits.CONSUMERS_PER_QUEUE_MAX if state.version >= versions.FLEET_LIMITS else _CONSUMERS_BEFORE_V3
        if len(queue.holdings) >= most:
            return Rejected(Reason.LIMIT, "consumers of a queue", (most,))
    return lambda: _grant_leases(state, queue, caller, plan, command.lease_ms)


def _plan_leases(now_ms: int, queue: Queue, command: LeaseMessages, *, is_repeated: bool) -> _LeasePlan:
    plan = _LeasePlan()
    capacity = _ResponseCapacity(min(command.amount, limits.FETCH_AMOUNT_MAX), command.answer_bytes_max)
    consumer = command.caller.consumer
    holding = queue.holdings.get(consumer)
    if holding is not None and holding.deadlines:
        if is_repeated:
            _plan_renewals(plan, queue, holding, capacity, command.lease_ms, now_ms)
        capacity.limit_messages(limits.LEASED_PER_CONSUMER_MAX - holding.messages)
    if queue.throttle is not None:
        capacity.limit_messages(queue.throttle.allowed_deliveries(queue.options, queue.leased.messages, now_ms))
        if queue.turns is not None:
            if not capacity.is_full and (queue.turns.top_priority() >= 0 or queue.ready):
                plan.for_turns = capacity
            return plan
    # Whether delivery takes the returned messages and then the head of `fresh`, with no need to merge lists.
    is_simple = queue.marked is None or not (queue.max_priority or queue.returned.messages)
    if not is_simple:
        _plan_ready(plan, queue, queue.ready_in_order(), capacity, consumer, now_ms)
        return plan
    if queue.returned.messages:
        _plan_ready(plan, queue, queue.returned, capacity, consumer, now_ms)
    if not capacity.is_full:
        for span in queue.fresh.iterate():
            _add_range_to_plan(plan.fresh, queue, span, capacity)
            if capacity.is_full:
                break
    return plan


def _plan_ready(
    plan: _LeasePlan,
    queue: Queue,
    spans: Iterable[MessageRange],
    capacity: _ResponseCapacity,
    consumer: bytes,
    now_ms: int,
) -> None:
    for span in spans:
        if capacity.is_full:
            break
        if span.is_withheld_from(consumer, now_ms):
            continue
        if span.max_redelivery_batch:
            capacity.limit_messages(span.max_redelivery_batch - capacity.taken)
            if capacity.is_full:
                break
        _add_range_to_plan(plan.ready, queue, span, capacity)


def _plan_renewals(
    plan: _LeasePlan, queue: Queue, holding: ConsumerLeases, capacity: _ResponseCapacity, lease_ms: int, now_ms: int
) -> None:
    for span in queue.leased_ranges(holding):
        if capacity.is_full:
            break
        if _renewed_deadline_ms(span, lease_ms, now_ms) <= now_ms:
            continue  # It cannot be renewed any more (L-5), so the next tick requeues it.
        _add_range_to_plan(plan.renewed, queue, span, capacity)


def decide_renew(state: State, meta: Meta, command: Renew) -> Decision:
    """Handle the renewal of all of a consumer's leases in a queue. A lease that has ended is not revived."""
    rejected = authenticate(state, command.caller)
    if rejected is not None:
        return rejected
    queue = state.find_queue(command.caller, command.queue)
    holding = None if queue is None else queue.holdings.get(command.caller.consumer)
    if queue is None or holding is None or not holding.deadlines:
        return Done(changed=False)

    def change() -> AnyReply:
        _renew(state, queue, holding.sorted_keys(), command.lease_ms)
        return Done()

    return change


def decide_renew_all(state: State, meta: Meta, command: RenewAll) -> Decision:
    """Handle the renewal of the leases of many consumers. Those whose session has ended or expired are skipped."""
    held = lease_records_of_process(state, command.process, (command.first, command.last))
    renewed = [(session, queue, holding) for session, queue, holding in held if session.live_until_ms > state.now_ms]
    if not renewed:
        return Done(changed=False)

    def change() -> AnyReply:
        for session, queue, holding in renewed:
            keys = (
                holding.keys_between(command.first_key, command.end_key) if command.end_key else holding.sorted_keys()
            )
            # The member of a connection enforces its ack timeout instead of the limit of a lease (L-5).
            _renew(
                state,
                queue,
                keys,
                command.lease_ms,
                is_endless=bool(session.parent) and state.version >= versions.ENDLESS_CONNECTION_LEASES,
            )
            _reschedule_lease_expiry(
                state, queue, session.consumer, holding
            )  # Otherwise ticks would check each at its own time.
        return Done()

    return change


def decide_announce_consumers(state: State, meta: Meta, command: AnnounceConsumers) -> Decision:
    """Record how many consumers are waiting for a queue on one broker process, and drop expired reports."""
    queue = state.queues.get(command.queue)
    if queue is None:
        return Done(changed=False)

    def change() -> AnyReply:
        since_ms = state.now_ms - limits.ANNOUNCEMENT_MS
        queue.announced = {process: each for process, each in queue.announced.items() if each[1] > since_ms}
        queue.announced[command.process] = (command.consumers, state.now_ms, getattr(command, "priority", 0))
        return Done()

    return change


def lease_records_of_process(
    state: State, process: bytes, between: tuple[bytes, bytes] | None = None
) -> Iterator[tuple[Session, Queue, ConsumerLeases]]:
    """Yield the leases of one broker process's consumers, unordered. `between` limits the consumer ids."""
    consumers: Iterable[bytes] = state.holders
    if between is not None:  # Comparing SESSIONS_MAX ids takes a few milliseconds.
        first, last = between
        consumers = [consumer for consumer in consumers if first <= consumer <= last]
    for consumer in consumers:
        if consumer.endswith(process) and (session := state.sessions.get(consumer)) is not None:
            for queue in state.holders[consumer].values():
                holding = queue.holdings[consumer]
                if holding.deadlines:
                    yield session, queue, holding


def _renew(state: State, queue: Queue, keys: list[int], lease_ms: int, *, is_endless: bool = False) -> None:
    for key in keys:
        span = queue.leased.at(key)
        assert span is not None
        until_ms = state.now_ms + lease_ms if is_endless else _renewed_deadline_ms(span, lease_ms, state.now_ms)
        queue.renew(span, span.count, max(span.deadline_ms, until_ms))


def _add_range_to_plan(
    into: list[tuple[MessageRange, int]], queue: Queue, span: MessageRange, capacity: _ResponseCapacity
) -> None:
    """Add as many messages of a range to the lease plan as fit into the response."""
    if span.size_bytes < OWN_SIZES:
        fits = capacity.take(span.count, span.size_bytes)
    else:
        fits = capacity.take_mixed_sizes(
            span.count, queue.own_sizes.sizes_of(span.key, min(span.count, capacity.messages))
        )
    if fits:
        into.append((span, fits))


def _renewed_deadline_ms(span: MessageRange, lease_ms: int, now_ms: int) -> int:
    return max(span.deadline_ms, min(now_ms + lease_ms, span.since_ms + limits.LEASE_RENEWAL_MS_MAX))


def _grant_leases(state: State, queue: Queue, caller: Caller, plan: _LeasePlan, lease_ms: int) -> AnyReply:
    deadline_ms = state.now_ms + lease_ms
    holding = ensure_lease_record(state, queue, caller.consumer, deadline_ms)
    spans: list[MessageRange] = []
    for span, messages in plan.renewed:
        queue.renew(span, messages, _renewed_deadline_ms(span, lease_ms, state.now_ms))
        spans.append(span)
    for span, messages in plan.ready:
        span.count = messages
        queue.detach_range(span)
        spans.append(_lease_range(queue, holding, span, caller.consumer, deadline_ms, state.now_ms))
    if plan.for_turns is not None:
        taken = _take_round_robin(queue, plan.for_turns, caller.consumer, state.now_ms)
        spans += [_lease_range(queue, holding, span, caller.consumer, deadline_ms, state.now_ms) for span in taken]
    if plan.fresh:
        _remove_from_undelivered(queue, plan.fresh)
        for span, messages in plan.fresh:
            span.count = messages
            spans.append(_lease_range(queue, holding, span, caller.consumer, deadline_ms, state.now_ms))
    if queue.throttle is not None and (rate := queue.options.rate) is not None:
        granted = sum([span.count for span in spans[len(plan.renewed) :]])
        queue.throttle = queue.throttle.spend_tokens(rate, granted, state.now_ms)
    if queue.excludes_leased:  # The leases have made room for parked dead letters (D-4).
        state.waits.wake(queue.number)
        if queue.source is not None and state.version < versions.WAIT_LISTS:
            dead_letters.register_dead_letter_waits(state, queue.source)
    return Leased(tuple(_deliveries(queue, spans)))


def _take_round_robin(
    queue: Queue, capacity: _ResponseCapacity, consumer: bytes, now_ms: int
) -> Iterator[MessageRange]:
    """Take messages by priority: requeued ones first, and then round-robin across groups (F-17)."""
    turns, skips_left = queue.turns, _SKIPPED_GROUPS_MAX
    assert turns is not None
    for priority, (fresh, returned) in zip(queue.priorities[::-1], queue.levels[::-1], strict=True):
        if returned.messages:
            requeued = _LeasePlan()
            _plan_ready(requeued, queue, returned, capacity, consumer, now_ms)
            for span, messages in requeued.ready:
                span.count = messages
                returned.remove(span)
                yield span
        # The next message of a group that has had its turn may have a higher priority than this level.
        while not capacity.is_full and ((top := turns.top_priority()) >= priority or fresh.messages):
            ungrouped = turns.ungrouped.get(priority, 0) if fresh.messages and top <= priority else END
            if top < priority or (ungrouped < END and ungrouped < next(iter(turns.lines[top]))[0]):
                span = next(fresh.iterate())
                if _trim_to_capacity(queue, span, span.count if top < priority else 1, capacity):
                    fresh.remove(span.key, span.count)
                    turns.rotate_ungrouped_to_back(priority)
                    yield span
            elif (taken := _take_from_next_groups(queue, turns, top, ungrouped, capacity)) is not None:
                yield taken
            elif not (skips_left := skips_left - 1):
                return


def _take_from_next_groups(
    queue: Queue, turns: GroupRoundRobin, priority: int, before: int, capacity: _ResponseCapacity
) -> MessageRange | None:
    """Take one contiguous range of messages from the next groups in round-robin order, or return None.

    Groups whose place in that order is after `before` are not served.
    """
    tables, line, limit = queue.ensure_attribute_tables(), turns.lines[priority], turns.limit or 1
    rows = iter(line)
    numbers = [next(rows)[2]]
    group = tables.groups[numbers[0]]
    if group.slots >= limit:  # The sweep after a lowered limit has not reached it yet.
        turns.remove(group)
        return None
    key = group.key_at(group.slots)
    span = tables.blocked.range_or_gap_at(key, key + capacity.messages)[1]
    assert span is not None
    if line.messages == 1 and before == END and span.count > 1:  # A lone group has all turns.
        messages = min(span.count, limit - group.slots, group.count_consecutive())
    else:
        # With priorities, a turn may uncover a message that must go before the rest of this line.
        for ticket, _, number in islice(rows, 0 if queue.max_priority else span.count - 1):
            group, key = tables.groups[number], key + 1
            if ticket > before or group.slots >= limit or group.key_at(group.slots) != key:
                break
            numbers.append(number)
        messages = len(numbers)
    if not _trim_to_capacity(queue, span, messages, capacity):
        return None
    queue.unblock_and_rotate_groups(numbers[: span.count], span)
    return span


def _trim_to_capacity(queue: Queue, span: MessageRange, messages: int, capacity: _ResponseCapacity) -> bool:
    """Shorten `span` to at most `messages` that fit into the response, and return whether any fit."""
    fitting: list[tuple[MessageRange, int]] = []
    span.count = messages
    _add_range_to_plan(fitting, queue, span, capacity)
    span.count = fitting[0][1] if fitting else 0
    return span.count > 0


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


def transfer_leases(state: State, queue: Queue, spans: list[MessageRange], consumer: bytes, lease_ms: int) -> Leased:
    """Transfer leases to `consumer` and renew them. Delivery counts and lease start times are unchanged (L-5)."""
    deadlines = [_renewed_deadline_ms(span, lease_ms, state.now_ms) for span in spans]
    holding = ensure_lease_record(state, queue, consumer, min(deadlines))
    for span, deadline_ms in zip(spans, deadlines, strict=True):
        queue.end_lease(span)
        span.holder, span.deadline_ms = consumer, deadline_ms
        queue.lease(holding, span)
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


# --- lease expiry ---
def ensure_lease_record(state: State, queue: Queue, consumer: bytes, deadline_ms: int) -> ConsumerLeases:
    """Return the consumer's lease record, creating it if needed, and schedule an expiry check by the deadline."""
    queue.mark_dirty()
    holding = queue.holdings.get(consumer)
    if holding is None:
        holding = queue.holdings[consumer] = ConsumerLeases(deadline_ms)
        state.holders.setdefault(consumer, {})[queue.number] = queue
        state.holdings += 1
        state.dues.add(deadline_ms, queue, consumer)
    elif deadline_ms < holding.due_ms:
        holding.due_ms = deadline_ms
        state.dues.add(deadline_ms, queue, consumer)
    return holding


def release_leases(state: State, consumer: bytes, *, counted: bool, budget: int) -> int:
    """Requeue up to `budget` ranges of a consumer's unacked messages, in all queues, and return the work done.

    With `counted`, each requeue counts as a failed delivery (S-4); otherwise it does not (S-5).
    """
    used = 0
    for number in sorted(state.holders.get(consumer, ())):
        queue = state.numbers[number]
        holding = queue.holdings[consumer]
        if counted:
            leases = [(deadline_ms, key) for key, deadline_ms in holding.deadlines.items()]
            used += _fail_unacked(state, queue, holding, leases, budget - used, former=b"")[0]
        else:
            for span in queue.leased_ranges(holding):
                if used >= budget:
                    return used
                used += 1
                queue.end_lease(span)
                span.holder = b""
                requeue(state, queue, span)
        if holding.deadlines:
            return used
        state.drop_lease_record(queue, consumer)
    return used


def requeue(state: State, queue: Queue, span: MessageRange, *, batch_max: int = 0) -> None:
    """Requeue messages without counting a failed attempt."""
    span.clear_lease(batch_max)
    queue.counters.returned += span.count
    requeuing.requeue_after(state, queue, span)


def expire_leases(state: State, now_ms: int, budget: int) -> int:
    """Expire overdue leases in the order of (due time, queue, consumer), and return the work done.

    One range is one unit of work, but each dead-lettered message is a unit of its own.
    """
    used = 0
    while used < budget:
        due = state.dues.first(state.numbers)
        if due is None or due[0] > now_ms:
            break
        _, queue, consumer = due
        left = budget - used - 1
        if state.sessions.has_ended(consumer):  # Its leases do not count as failed attempts (S-5).
            used += 1 + release_leases(state, consumer, counted=False, budget=left)
        else:
            used += 1 + _expire_consumer_leases(state, queue, consumer, now_ms, left)
    state.dues.compact(state.queues.values(), state.holdings)
    return used


def _expire_consumer_leases(state: State, queue: Queue, consumer: bytes, now_ms: int, budget: int) -> int:
    holding = queue.holdings[consumer]
    due = [(deadline_ms, key) for key, deadline_ms in holding.deadlines.items() if deadline_ms <= now_ms]
    used, is_done = _fail_unacked(state, queue, holding, due, budget, former=consumer)
    if is_done:
        _reschedule_lease_expiry(state, queue, consumer, holding)
    # It stays due, but behind the others that are due now.
    elif state.version >= versions.QUEUES_TAKE_TURNS and holding.due_ms < now_ms:
        queue.mark_dirty()
        holding.due_ms = now_ms
        state.dues.add(now_ms, queue, consumer)
    return used


def _fail_unacked(
    state: State, queue: Queue, holding: ConsumerLeases, leases: list[tuple[int, int]], budget: int, *, former: bytes
) -> tuple[int, bool]:
    """End leases, given as (deadline, key), whose messages were neither acked nor nacked.

    Any message of a batch may be the poison message. A failed attempt is therefore counted only if a message is the
    only unacked one of its batch. If there are several, they are requeued without counting an attempt and redelivered
    in smaller batches, until the failing one is alone (N-5). In state version 1, each counts as a failed attempt.

    `former` is the consumer that may still ack or nack them (L-6). Returns the work done and whether all leases ended.
    """
    leases.sort(key=None if state.version >= versions.SHARED_FAILURES else itemgetter(1))
    used, batch_deadline_ms, together = 0, -1, 1
    for deadline_ms, key in leases:
        if state.version >= versions.SHARED_FAILURES and deadline_ms != batch_deadline_ms:
            batch_deadline_ms, together = deadline_ms, holding.ends[deadline_ms]
        # Do not leave the last message of a batch to the next tick, which would count it as delivered alone.
        if used >= budget and (together == 1 or holding.ends[deadline_ms] > 1):
            return used, False
        span = queue.leased.at(key)
        assert span is not None
        used += _limit_to_budget(state, queue, span, budget - used) if together == 1 else 1
        queue.end_lease(span)
        span.holder = former
        batch_max = _max_redelivery_batch(state, queue, together)
        if together == 1:
            requeuing.handle_failed_attempt(state, queue, span, by_client=False, batch_max=batch_max)
        else:
            requeue(state, queue, span, batch_max=batch_max)
    return used, True


def _max_redelivery_batch(state: State, queue: Queue, unacked: int) -> int:
    """Return the batch size limit for redelivering `unacked` messages whose leases expired together, or 0 for none.

    Smaller batches isolate a poison message. A dead-letter queue has no limit, because its messages are inspected
    rather than processed.
    """
    if state.version < versions.SHARED_FAILURES or queue.dead_letter_of:
        return 0
    return max(1, unacked // _SMALLER_GROUPS)


def _limit_to_budget(state: State, queue: Queue, span: MessageRange, budget: int) -> int:
    """Shorten `span` to what this command's remaining work limit allows, and return the cost. The rest stays leased."""
    limit = requeuing.delivery_limit(state, queue)
    if not queue.has_dead_letter_target or limit is None or span.failures + 1 < limit:
        return 1
    span.count = min(span.count, budget)  # Each message is moved separately.
    return span.count


def _reschedule_lease_expiry(state: State, queue: Queue, consumer: bytes, holding: ConsumerLeases) -> None:
    queue.mark_dirty()
    if not holding.deadlines:
        state.drop_lease_record(queue, consumer)
        return
    holding.due_ms = min(holding.deadlines.values())
    state.dues.add(holding.due_ms, queue, consumer)
