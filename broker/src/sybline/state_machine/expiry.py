"""Tick: does what is due, in a fixed order and in bounded batches (L-4, O-3, S-4, S-9, P-8, G-4, P-9, D-4, F-2, F-4).

The leader proposes a tick when log time reaches `next_due_ms`, and another one if work is left.
"""

from collections.abc import Callable, Iterator

from sybline import limits
from sybline.state_machine.accounts import login
from sybline.state_machine.commands import Tick
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.queues import dead_letters, leasing, requeuing, storing, subscriptions, ttl
from sybline.state_machine.replies import AnyReply, Done
from sybline.state_machine.state import State


def decide_tick(state: State, meta: Meta, command: Tick) -> Decision:
    """Decide a tick, in which each kind of work has a budget. Before version 3, all kinds share one."""
    due_ms = next_due_ms(state)
    if due_ms is None or due_ms > state.now_ms:
        return Done(changed=False)

    def change() -> AnyReply:
        now_ms = state.now_ms
        left = limits.EXPIRIES_PER_TICK_MAX
        steps: tuple[Callable[[int, int], int], ...] = (
            lambda now_ms, budget: leasing.expire(state, now_ms, budget),
            lambda now_ms, budget: requeuing.end_delays(state, budget),
            lambda now_ms, budget: login.expire(state, now_ms, budget),
            state.outside.expire,
            state.accounts.operations.expire,
            state.idempotency.expire,
            state.producers.expire,
            state.retries.expire,
            state.requests.expire,
            lambda now_ms, budget: _unpark(state, budget),
        )
        if state.version >= 3:
            login.end_lapsed_connections(state)
            subscriptions.expire(state)
            ttl.expire_due(state)
            storing.release_due(state)
        for step in steps:
            if left <= 0:
                break
            used = step(now_ms, left)
            left -= used if state.version < 3 else 0
        return Done()

    return change


def _unpark(state: State, budget: int) -> int:
    used = 0
    for number in sorted(state.unparking):
        owner = state.unparking[number]
        # The room may have been taken again, and a member that restarted since does not list this queue as due.
        if dead_letters.has_due(state, owner):
            used += dead_letters.unpark(state, owner, budget - used)
        if not dead_letters.needs_ticks(state, owner):
            del state.unparking[number]
    return used


def next_due_ms(state: State) -> int | None:
    """Return the log time at which a tick has work, or None if nothing is scheduled. This is cheap."""
    return min(_dues(state), default=None)


def _dues(state: State) -> Iterator[int]:
    lease = state.dues.first(state.numbers)
    if lease is not None:
        yield lease[0]
    if any(dead_letters.has_due(state, queue) for queue in state.unparking.values()):
        yield state.now_ms
    for timers in (state.timers.delays, state.timers.schedules, state.timers.expiries):
        if (due_ms := timers.next_due_ms()) is not None:
            yield due_ms - state.calendar.timer_offset_ms
    if (due_ms := subscriptions.next_due_ms(state)) is not None:
        yield due_ms
    memories = (state.idempotency, state.producers, state.retries, state.requests)
    for part in (state.sessions, state.outside, state.accounts.operations, *memories):
        due_ms = part.next_due_ms()
        if due_ms is not None:
            yield due_ms
