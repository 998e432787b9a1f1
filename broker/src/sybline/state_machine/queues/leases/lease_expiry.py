"""Ends leases at their deadline or with their session (L-4, S-4, S-5). `requeuing` then handles their messages."""

from itertools import islice
from operator import itemgetter

from sybline.state_machine import versions
from sybline.state_machine.queues import error_budget
from sybline.state_machine.queues.leases import isolation, late_acks, member_losses, requeuing, workers
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.holding import ConsumerLeases
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.state import State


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


def reschedule_lease_expiry(state: State, queue: Queue, consumer: bytes, holding: ConsumerLeases) -> None:
    """Schedule the expiry check for the consumer's earliest deadline, or drop its record if it has no lease."""
    queue.mark_dirty()
    if not holding.deadlines:
        state.drop_lease_record(queue, consumer)
        return
    holding.due_ms = min(holding.ends)
    state.dues.add(holding.due_ms, queue, consumer)


def release_leases(state: State, consumer: bytes, *, counted: bool, budget: int) -> int:
    """Requeue up to `budget` ranges of a consumer's unacked messages, in all queues, and return the work done.

    With `counted`, each requeue counts as a failed delivery (S-4); otherwise it does not (S-5).
    """
    used = 0
    for number in sorted(state.holders.get(consumer, ())):
        queue = state.numbers[number]
        holding = queue.holdings[consumer]
        if counted and not workers.isolates_suspects(state, queue):
            leases = [(deadline_ms, key) for key, deadline_ms in holding.deadlines.items()]
            used += _fail_unacked(state, queue, holding, leases, budget - used, former=b"")[0]
        else:
            if counted and not member_losses.has_member_expired(state, queue, consumer):
                used += _release_suspects(state, queue, consumer, budget - used)
            for span in islice(queue.leased_ranges(holding), max(0, budget - used)):
                used += 1
                queue.end_lease(span)
                span.holder = b""
                requeuing.requeue(state, queue, span)
        if holding.deadlines:
            return used
        state.drop_lease_record(queue, consumer)
    return used


def _release_suspects(state: State, queue: Queue, consumer: bytes, budget: int) -> int:
    """End a lost consumer's running leases, and return the work done. Only a worker's sole one has failed (N-11)."""
    holding = queue.holdings[consumer]
    keys = workers.without_held(state, queue, holding.sorted_keys())
    was_alone = bool(keys) and isolation.note_lost_consumer(state, consumer)
    used, together = 0, holding.messages - (len(holding.deadlines) - len(keys))  # A held range has one message.
    batch_max = _max_redelivery_batch(state, queue, together)
    for span in filter(None, map(queue.leased.at, keys[: max(0, budget)])):
        used += 1
        isolation.note_loss(state, queue, span, together, was_alone=was_alone)
        queue.end_lease(span)
        span.holder = b""
        if was_alone:
            error_budget.set_error(state, queue, span.key, 1, isolation.WORKER_LOST)
            _fail_attempt(state, queue, span, consumer, batch_max)
        else:
            requeuing.requeue(state, queue, span, batch_max=batch_max)
    return used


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
        reschedule_lease_expiry(state, queue, consumer, holding)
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
        is_held = not workers.without_held(state, queue, (key,))
        is_blameless = is_held or member_losses.was_not_renewed(state, queue, span)
        queue.end_lease(span)
        consumer, span.holder = span.holder, former
        batch_max = _max_redelivery_batch(state, queue, together)
        if is_blameless:
            requeuing.requeue(state, queue, span)
        elif together == 1:
            _fail_attempt(state, queue, span, consumer, batch_max)
        else:
            requeuing.requeue(state, queue, span, batch_max=batch_max)
    return used, True


def _fail_attempt(state: State, queue: Queue, span: MessageRange, consumer: bytes, batch_max: int) -> None:
    """Count a lost lease as a failed attempt. An AMQP worker outlives its consumer, and may still ack a dead letter."""
    if _is_last_attempt(state, queue, span):
        span.holder = late_acks.find_resuming_worker(state, consumer) or span.holder
    requeuing.handle_failed_attempt(state, queue, span, batch_max=batch_max)


def _is_last_attempt(state: State, queue: Queue, span: MessageRange) -> bool:
    limit = requeuing.delivery_limit(state, queue)
    return queue.has_dead_letter_target and limit is not None and span.failures + 1 >= limit


def _max_redelivery_batch(state: State, queue: Queue, unacked: int) -> int:
    """Return the batch size limit for redelivering `unacked` messages whose leases expired together, or 0 for none.

    Smaller batches isolate a poison message. A dead-letter queue has no limit, because its messages are inspected
    rather than processed.
    """
    if state.version < versions.SHARED_FAILURES or queue.dead_letter_of:
        return 0
    return max(1, unacked // isolation.SMALLER_GROUPS)


def _limit_to_budget(state: State, queue: Queue, span: MessageRange, budget: int) -> int:
    """Shorten `span` to what this command's remaining work limit allows, and return the cost. The rest stays leased."""
    if not _is_last_attempt(state, queue, span):
        return 1
    span.count = min(span.count, budget)  # Each message is moved separately.
    return span.count
