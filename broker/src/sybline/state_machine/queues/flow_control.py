"""Applies a queue's flow-control options, such as rate and unacked limits (F-14 to F-18, F-20, F-21).

`leasing.py` and `round_robin.py` enforce them.

These functions mutate the state while a command is applied, and cannot fail.
"""

from collections.abc import Iterable, Mapping
from itertools import islice
from typing import Final
from zlib import crc32

from sybline.state_machine.declared.stored_options import QueueFeatures
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures import group_slots
from sybline.state_machine.queues.structures.group_limits import GroupException, GroupLimits
from sybline.state_machine.queues.structures.groups import hash_group_name
from sybline.state_machine.queues.structures.key_table import END
from sybline.state_machine.queues.structures.throttle import Throttle
from sybline.state_machine.queues.structures.turns import GroupLimitProgress, GroupRoundRobin
from sybline.state_machine.replies import Rejected
from sybline.state_machine.state import State
from sybline.state_machine.table_shares import GROUP_RATES
from sybline.state_machine.vhosts import shares

SWEPT_PER_TICK_MAX: Final = 1_000  # Rows of marks. Each takes up to 20 us.
WOKEN_PER_TICK_MAX: Final = 1_000  # Groups. Each takes about 10 us.
_BUCKETS_PER_SWEEP: Final = 2_000  # Each takes about 5 us.
_BUCKET_SWEEP_MS: Final = 1_000
_BUCKET_SWEEP_PERCENT: Final = 75  # Of the buckets' share of the memory.


def apply_flow_options(state: State, queue: Queue, before: QueueFeatures) -> None:
    """Apply a queue's new flow-control options. Changed limits for all groups reach the existing ones in batches."""
    options, own = queue.options, queue.group_limits
    is_changed = options.group_max_unacked != before.group_max_unacked
    if options.group_rate_limit or (own is not None and len(own.exceptions)):
        own = queue.group_limits = own or GroupLimits(queue)
        if own.configure(*queue.common_group_limits()):
            own.mark_buckets_stale()
            is_changed = True
    elif own is not None:
        # After its last exception, no group of a queue with turns has a limit that it did not have before.
        is_changed = is_changed or bool(before.group_rate_limit) or not options.group_max_unacked
        own = queue.group_limits = None
    if is_changed:
        turns = queue.turns = queue.turns or GroupRoundRobin(queue, 0)
        turns.limit = queue.slots_per_group
        if queue.blocked or own is not None:
            turns.sweep = GroupLimitProgress(0, state.now_ms)
            state.timers.sweeps.arm(queue)
        else:
            _finish_group_limit_change(queue, turns)
    is_needed = options.has_flow_control or queue.turns is not None
    queue.throttle = (
        (queue.throttle or Throttle()).after_option_change(before, options, state.now_ms) if is_needed else None
    )


def apply_exceptions(state: State, queue: Queue, exceptions: Mapping[int, GroupException]) -> None:
    """Replace the exceptions of some groups, with immediate effect."""
    queue.mark_dirty()
    if queue.group_limits is None:  # No other group gets another limit by this, so it needs no sweep.
        queue.group_limits = GroupLimits(queue)
        queue.group_limits.configure(*queue.common_group_limits())
        queue.turns = queue.turns or GroupRoundRobin(queue, 0)
        queue.turns.limit = queue.slots_per_group
    for number, exception in exceptions.items():
        queue.group_limits.put_exception(number, exception, state.now_ms)
        if queue.marked is not None and (group := queue.marked.groups.get(number)) is not None:
            for key in [group.key_at(index) for index in range(group.slots)]:
                group_slots.return_slots(queue, key, key + 1)
            group_slots.update_group_schedule(queue, number, group)
    state.timers.group_rates.arm(queue)
    apply_flow_options(state, queue, queue.options)


def check_new_bucket(state: State, queue: Queue) -> Rejected | None:
    """Return a rejection if the token buckets of groups have used up their memory (Z-9)."""
    return shares.check_queue_table(state, GROUP_RATES, queue)


def check_new_groups(state: State, queues: Iterable[Queue], groups: Iterable[str]) -> Rejected | None:
    """Return a rejection if one of these groups will need a bucket for which there is no room.

    A delivery cannot be rejected, and forgetting a bucket would let its group exceed the rate. So the publish is.
    """
    full = [(q.group_limits, each) for q in queues if q.group_limits and (each := check_new_bucket(state, q))]
    for group in filter(None, groups) if full else ():
        for own, rejected in full:
            if own.lacks_bucket(hash_group_name(group)):
                return rejected
    return None


def bucket_sweep_due_ms(state: State) -> int | None:
    """Return when a tick must look for refilled buckets. While there are few, only new ones displace them."""
    is_crowded = state.queue_rows.total(GROUP_RATES) * 100 > state.rows_max(GROUP_RATES) * _BUCKET_SWEEP_PERCENT
    return state.buckets_swept_ms + _BUCKET_SWEEP_MS if is_crowded else None


def sweep_buckets(state: State) -> None:
    """Delete some refilled buckets. Those of an idle queue would otherwise shut out new groups, or keep an alarm on."""
    if (due_ms := bucket_sweep_due_ms(state)) is None or due_ms > state.now_ms:
        return
    state.buckets_swept_ms, left = state.now_ms, _BUCKETS_PER_SWEEP
    queues = state.queue_rows.list_queues(GROUP_RATES)
    first = crc32(state.index.to_bytes(8)) % len(queues)  # Each queue comes first now and then.
    for queue in queues[first:] + queues[:first]:
        if left <= 0 or queue.group_limits is None:
            return
        visits, groups = min(left, queue.group_limits.bucket_count), () if queue.marked is None else queue.marked.groups
        left -= visits
        queue.mark_dirty()
        queue.group_limits.forget_buckets(visits, state.now_ms, groups)
        state.timers.group_rates.arm(queue)  # A visit applies a changed rate.


def wake_groups(state: State) -> None:
    """Put the next batch of the groups that have got a token back into their lines."""
    for _ in range(WOKEN_PER_TICK_MAX):
        if (queue := state.timers.group_rates.first_due(state.now_ms)) is None:
            return
        assert queue.group_limits is not None
        number = queue.group_limits.wake_next()
        if (group := queue.ensure_attribute_tables().groups.get(number)) is not None:
            group_slots.update_group_schedule(queue, number, group)


def apply_changed_group_limits(state: State) -> None:
    """Apply changed limits to the next batch of message groups, longest-waiting queue first."""
    left = SWEPT_PER_TICK_MAX
    while left > 0 and (queue := state.timers.sweeps.first_due(state.now_ms)) is not None:
        left -= 1 + _apply_group_limit(state, queue, left)


def _apply_group_limit(state: State, queue: Queue, budget: int) -> int:
    """Apply changed limits to the next batch of groups, and return the work done.

    Groups are visited in the order of their first blocked messages, which is the same on every member.
    """
    turns, tables = queue.turns, queue.ensure_attribute_tables()
    assert turns is not None
    assert turns.sweep is not None
    queue.mark_dirty()
    if queue.group_limits is not None and queue.group_limits.stale_buckets:  # They say which groups must wait.
        used = queue.group_limits.refresh_stale_buckets(budget, state.now_ms)
        state.timers.group_rates.arm(queue)
        turns.sweep = GroupLimitProgress(0, state.now_ms)
        return used
    rows = list(islice(tables.marks.between(turns.sweep.key, END), budget + 1))
    for key, count, _, _, number, _ in rows[:budget]:
        group_slots.return_slots(queue, key, key + count)
        group = tables.groups.get(number)
        if group is not None and group.blocked and key <= group.key_at(group.slots) < key + count:
            group_slots.update_group_schedule(queue, number, group)
    if len(rows) > budget:
        turns.sweep = GroupLimitProgress(rows[-1][0], state.now_ms)
    else:
        _finish_group_limit_change(queue, turns)
    return len(rows)


def _finish_group_limit_change(queue: Queue, turns: GroupRoundRobin) -> None:
    turns.sweep = None
    if not turns.limit:
        queue.turns = None
        if not queue.options.has_flow_control:
            queue.throttle = None
