"""The Tick command, which runs due timers in a fixed order and in bounded batches.

The rules are L-4, O-3, S-4, S-9, P-8, G-4, P-9, D-4, F-2 and F-4.

The leader proposes a Tick command when log time reaches `next_due_ms`, and another one if work is left.
"""

from collections.abc import Callable, Iterator

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.accounts import login
from sybline.state_machine.cancelling import rows as cancellations
from sybline.state_machine.cancelling.tables import Cancellations
from sybline.state_machine.commands import Tick
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.queues import error_budget, flow_control, orphans, ttl, uniqueness
from sybline.state_machine.queues.dead_lettering import unparking
from sybline.state_machine.queues.enqueue import overflow, storing
from sybline.state_machine.queues.leases import lease_expiry, requeuing, subscriptions
from sybline.state_machine.replies import AnyReply, Done
from sybline.state_machine.results import rules as results
from sybline.state_machine.state import State
from sybline.state_machine.streams import retention
from sybline.state_machine.vhosts import admin as vhosts
from sybline.state_machine.vhosts import policy_admin


def decide_tick(state: State, meta: Meta, command: Tick) -> Decision:
    """Handle Tick, which runs the due timers.

    Each task, such as lease or session expiry, has its own work limit. Before state version 3, they share one limit.
    A task needs no version check if the states of earlier versions never have work for it.
    """
    due_ms = next_due_ms(state)
    if due_ms is None or due_ms > state.now_ms:
        return Done(changed=False)

    def change() -> AnyReply:
        now_ms = state.now_ms
        left = limits.EXPIRIES_PER_TICK_MAX
        steps: tuple[Callable[[int, int], int], ...] = (
            lambda now_ms, budget: lease_expiry.expire_leases(state, now_ms, budget),
            lambda now_ms, budget: requeuing.end_delays(state, budget),
            lambda now_ms, budget: login.expire_sessions(state, now_ms, budget),
            state.outside.expire,
            state.accounts.operations.expire,
            state.idempotency.expire,
            state.producers.expire,
            state.retries.expire,
            state.requests.expire,
            lambda now_ms, budget: unparking.poll_parked(state, budget),
        )
        login.end_expired_connections(state)
        if state.version >= versions.QUEUE_EXPIRY_WAITS:  # Messages expire before their queue does.
            ttl.expire_due(state)
            subscriptions.expire_subscriptions_and_queues(state)
        else:
            subscriptions.expire_subscriptions_and_queues(state)
            ttl.expire_due(state)
        storing.enqueue_due_messages(state)
        retention.enforce_retention(state)
        for step in steps:
            if left <= 0:
                break
            used = step(now_ms, left)
            left -= used if state.version < versions.SEPARATE_TICK_BUDGETS else 0
        overflow.drop_deferred_overflow(state)
        unparking.retry_due_queues(state)
        vhosts.clean_up_deleted_vhost(state)
        policy_admin.refresh_policies_in_next_vhost(state)
        flow_control.apply_changed_group_limits(state)
        flow_control.wake_groups(state)
        flow_control.sweep_buckets(state)
        orphans.sweep(state)
        uniqueness.delete_expired_keys(state)
        error_budget.trim(state)
        cancellations.expire(state)
        results.expire(state)
        return Done()

    return change


def next_due_ms(state: State) -> int | None:
    """Return the log time of the earliest timer or deferred work, or None if there is none. This is cheap."""
    return min(_due_times(state), default=None)


def _due_times(state: State) -> Iterator[int]:
    lease = state.dues.first(state.numbers)
    if lease is not None:
        yield lease[0]
    if unparking.has_parked_work(state) or state.busy_vhosts or error_budget.needs_trimming(state):
        yield state.now_ms
    yield from map(Cancellations.next_due_ms, state.cancellations.values())
    deleting = () if state.is_expiry_suspended else (state.timers.expiries, state.timers.trims)
    for timers in (state.timers.delays, state.timers.schedules, state.timers.unique_keys, *deleting):
        if (due_ms := timers.next_due_ms()) is not None:
            yield due_ms - state.calendar.timer_offset_ms
    for due_ms in (
        subscriptions.next_due_ms(state),
        flow_control.bucket_sweep_due_ms(state),
        orphans.sweep_due_ms(state),
        results.next_due_ms(state),
    ):
        if due_ms is not None:
            yield due_ms
    memories = (state.idempotency, state.producers, state.retries, state.requests)
    queues = (state.timers.surpluses, state.timers.sweeps, state.timers.group_rates)
    for part in (*queues, state.sessions, state.outside, state.accounts.operations, *memories):
        due_ms = part.next_due_ms()
        if due_ms is not None:
            yield due_ms
