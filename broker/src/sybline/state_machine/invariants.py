"""Checks the invariants that hold after every command. It is used in tests and diagnostics, not during apply.

A broken invariant raises AssertionError. It is a bug of the state machine, never the fault of a command.
"""

from collections import Counter
from itertools import pairwise

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.queues import side_tables
from sybline.state_machine.queues.dead_lettering import dead_letters, moving, wait_lists
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.removal import LOST
from sybline.state_machine.queues.structures import group_slots
from sybline.state_machine.queues.structures.digest_table import INDEXED
from sybline.state_machine.queues.structures.ranges import MessageRange, RangeSet
from sybline.state_machine.queues.structures.subscribers import PROCESS_BYTES
from sybline.state_machine.state import State
from sybline.state_machine.table_shares import OF_QUEUES
from sybline.state_machine.vhosts.vhost import Vhost


def check_invariants(state: State) -> None:
    """Raise AssertionError if the state is inconsistent."""
    state.accounts.check_invariants()
    state.sessions.check_invariants()
    state.outside.check_invariants()
    state.idempotency.check_invariants()
    state.results.check_invariants()
    state.producers.check_invariants()
    state.retries.check_invariants()
    state.requests.check_invariants()
    for queue in state.queues.values():
        _check_sorted_and_disjoint(queue)
        _check_delivery_tables(queue)
        _check_groups(queue)
        _check_unique_keys(queue)
        _check_counters(queue)
        _check_leases(state, queue)
        _check_moved_messages(queue)
        _check_dead_letter_links(state, queue)
        side_tables.check_invariants(queue)
    for cancellations in state.cancellations.values():
        cancellations.check_invariants()
    for vhost in state.vhosts.values():
        _check_vhost(state, vhost)
        _check_routing(vhost)
    _check_accounts(state)
    _check_derived_state(state)
    assert state.error_memory.bytes == sum(each.errors.memory_bytes for each in state.queues.values() if each.errors)
    for table, count in OF_QUEUES.items():
        assert state.queue_rows.total(table) == sum(map(count, state.queues.values()))
        for vhost in state.vhosts.values():
            assert state.queue_rows.total(table, vhost.number) == sum(map(count, vhost.queues.values()))
    assert all(name in state.queues for name in state.ownership.queues), "no owner outlives its queue"
    assert all(map(state.accounts.user, state.ownership.users)), "no owner outlives its user"


def _check_sorted_and_disjoint(queue: Queue) -> None:
    """Check that each list is sorted, and no message is in two of them (L-3, P-6)."""
    for spans in queue.range_sets:
        found = _ranges(spans)
        assert found == sorted(found), "ranges are sorted"
        assert sum(stop - start for start, stop in found) == spans.messages
    for level in queue.levels:
        fresh = [(run.key, run.end) for run in level.fresh.iterate()]
        assert fresh == sorted(fresh), "runs are sorted"
        assert sum(stop - start for start, stop in fresh) == level.fresh.messages
        assert len(fresh) == len(level.fresh)
        assert all(queue.level_of(key) is level for span in level.in_order() for key in (span.key, span.end - 1))
    if queue.marked is None and (first := queue.fresh.first_key()) is not None:
        below = max((span.end for spans in queue.range_sets for span in spans), default=0)
        assert below <= first, "what has a history comes before what has none"
    ranges = sorted((span.key, span.end) for span in queue.ranges())
    assert sum(stop - start for start, stop in ranges) == queue.total - queue.retained
    for (_, stop), (start, _) in pairwise(ranges):
        assert stop <= start, "no message is in two places"
    assert not ranges or ranges[-1][1] - 1 <= queue.last_key
    assert sorted(map(_key, queue.parked.spans)) == sorted(parked.span.key for parked in queue.parked)


def _check_delivery_tables(queue: Queue) -> None:
    tables = queue.marked
    if tables is None:
        return
    for table in (tables.marks, tables.expiries, tables.header_sizes):
        assert sum(row[1] for row in table) == table.messages
    assert tables.expiries.earliest_ms() == min((row[2] for row in tables.expiries), default=None)
    assert tables.schedule.earliest_ms() == min((row[2] for row in tables.schedule), default=None)
    for span in tables.overdue:
        assert queue.leased.at(span.key) or queue.parked.spans.at(span.key), "an expired message is not requeued (F-4)"
    by_priority = [
        (each, span.key, span.count) for each in queue.priorities for span in queue.blocked_with_priority(each) or ()
    ]
    assert by_priority == sorted((queue.priority_of(span.key), span.key, span.count) for span in tables.blocked)


def _check_groups(queue: Queue) -> None:
    tables, turns, limit = queue.marked, queue.turns, queue.slots_per_group
    own = queue.group_limits
    assert (own is not None) == bool(queue.options.group_rate_limit or (own is not None and len(own.exceptions)))
    assert (queue.throttle is not None) == (queue.options.has_flow_control or turns is not None)
    assert limit == (0 if turns is None else turns.limit)
    if tables is None:
        return
    groups = tables.groups.values()
    for number, group in tables.groups.items():
        assert queue.holds_key(group.key_at(0))
        for index in range(group.slots + group.blocked):
            is_blocked = tables.blocked.at(group.key_at(index)) is not None
            assert is_blocked == (index >= group.slots), "the first messages of a group hold its slots (F-8)"
        if turns is None or turns.sweep is None:
            assert group.slots or group.ticket or (own and own.is_held(number)), "every group can proceed"
            free = limit - group.slots if own is None else own.count_free_slots(number, group)
            assert group.deliverable == max(0, min(group.blocked, free))
            for index in range(group.slots) if own is not None and own.holds_redeliveries(number) else ():
                assert not group_slots.requeued_between(queue, key := group.key_at(index), key + 1), (
                    "it awaits a turn (F-20)"
                )
            assert bool(group.ticket) == bool(group.deliverable), "a group with a free slot is in line (F-17)"
    assert sum(group.blocked for group in groups) == tables.blocked.messages
    if turns is not None:
        in_line = {(ticket, number) for line in turns.lines.values() for ticket, _, number in line}
        assert in_line == {(group.ticket, number) for number, group in tables.groups.items() if group.ticket}
        assert turns.deliverable == sum(group.deliverable for group in groups)


def _check_unique_keys(queue: Queue) -> None:
    if queue.unique is None:
        return
    queue.unique.of_messages.check_invariants()
    queue.unique.recent.check_invariants()
    queue.unique.own_windows.check_invariants()
    queue.unique.by_route.check_invariants()
    held = [key for key, _, flags in queue.unique.of_messages.dump() if flags & INDEXED] if queue.delays_for else []
    assert [row[0] for row in queue.unique.by_route.dump() if row[2] & INDEXED] == held
    assert [row[0] for row in queue.unique.own_windows.dump()] == [row[0] for row in queue.unique.own_ends]
    for key, _, flags in queue.unique.of_messages.dump():
        assert not (flags & INDEXED and queue.parked.spans.at(key)), "a dead letter frees its unique key (F-19)"


def _ranges(spans: RangeSet) -> list[tuple[int, int]]:
    found = [(span.key, span.end) for span in spans]
    assert all(start < stop for start, stop in found), "no range is empty"
    return found


def _key(span: MessageRange) -> int:
    return span.key


def _check_counters(queue: Queue) -> None:
    """Check that the counters and byte totals match the messages (B-3)."""
    body_bytes = sum(queue.body_bytes(span.key, span.count, span.size_bytes) for span in queue.ranges())
    assert body_bytes + queue.retained_bytes == queue.bytes, "bytes are exact"
    assert queue.parked_bytes == sum(queue.body_bytes(s.key, s.count, s.size_bytes) for s in queue.parked.spans)
    excluded = list(queue.leased) if queue.options.limits_exclude_unacked else []
    assert queue.excluded == sum(span.count for span in excluded)
    assert queue.excluded_bytes == sum(queue.body_bytes(span.key, span.count, span.size_bytes) for span in excluded)
    assert sum(left for _, _, left in queue.own_sizes.dump()) == sum(
        messages for _, messages in queue.mixed_size_ranges()
    )
    counters = queue.read_only_counters
    came = counters.published + counters.moved_in
    left = counters.settled + counters.redriven + sum(counters.dead_lettered.values()) + sum(counters.removed.values())
    if (history := queue.history) is not None:
        history.check_invariants()
        assert queue.retained == sum(each.summary.messages for each in history.segments)
        assert queue.retained == queue.total - queue.scheduled
        assert queue.retained_bytes == sum(each.summary.body_bytes for each in history.segments)
        left += history.next_offset - queue.retained
        left -= max(0, min(left + queue.total - came, counters.removed.get(LOST, 0)))  # These keep their offsets.
    assert came == left + queue.total, "every message is accounted for (G-3)"


def _check_leases(state: State, queue: Queue) -> None:
    leased = 0
    for consumer, holding in queue.holdings.items():
        assert consumer, "a holder has an identity (N-7)"
        ends = Counter[int]()
        assert holding.messages <= limits.LEASED_PER_CONSUMER_MAX
        for key, deadline_ms in holding.deadlines.items():
            span = queue.leased.at(key)
            assert span is not None
            assert (span.key, span.holder) == (key, consumer)
            assert span.deadline_ms == deadline_ms
            assert holding.due_ms <= max(deadline_ms, state.now_ms)
            assert span.acquired_count > 0
            ends[deadline_ms] += span.count
        assert (holding.messages, holding.ends) == (ends.total(), ends)
        leased += holding.messages
        assert state.holders[consumer][queue.number] is queue
    assert leased == queue.leased.messages
    assert len(queue.holdings) <= limits.CONSUMERS_PER_QUEUE_MAX


def _check_moved_messages(queue: Queue) -> None:
    dead_letters = 0
    for key in queue.moves:
        origin = queue.moves.get(key)
        assert origin is not None
        dead_letters += origin.dead_letter_info is not None
        assert queue.moves.key_of(origin.position) == key
        assert queue.holds_position(origin.position)
        assert queue.holds_key(key), "no record outlives its message"
    assert dead_letters == queue.moves.dead_letters


def _check_dead_letter_links(state: State, queue: Queue) -> None:
    if queue.source is not None:
        assert queue.source.dead_letters is queue
        assert queue.dead_letter_of == queue.source.name
    if queue.dead_letters is not None:
        assert queue.dead_letters.source is queue
        assert queue.config.dead_letter or state.version >= versions.KEPT_FAILURES
    assert state.numbers[queue.number] is queue
    assert (state.job_history_of(queue) is not None) == bool(queue.options.job_history_ms)
    assert queue.keys or queue.dead_letter_of or queue.delays_for or queue.coverage, (
        "an ordinary queue has a binding (R-4)"
    )
    assert not queue.delays_for or queue.total == queue.scheduled + queue.parked.messages, "it only holds (R-14)"
    if state.version < versions.WAIT_LISTS:
        assert queue.number in state.unparking or not dead_letters.needs_polling(state, queue), "parked ones move (D-4)"
        return
    causes = state.waits.awaited_events(queue.number)
    assert bool(causes) == bool(queue.parked.messages), "exactly the queues with parked messages wait (D-4)"
    # The leader retries a queue that awaits its routing keys, even if no target needs them any more.
    if wait_lists.ROUTING_KEYS not in causes and dead_letters.can_unpark(state, queue):
        assert any(each in state.waits.woken for each in causes), "parked messages move as soon as they can (D-4)"
    for route, awaited in () if queue.parked.lanes is None else queue.parked.lanes.fifos_not_waiting_behind_others():
        first = queue.parked.first(route)
        assert first is not None
        assert set(awaited) <= set(causes)
        is_woken = wait_lists.TICK in causes or any(each in state.waits.woken for each in awaited)
        assert is_woken or moving.blocking_events(state, queue, first), "no lane misses its event (D-11)"


def _check_vhost(state: State, vhost: Vhost) -> None:
    vhost.exchanges.check_invariants()
    assert vhost.schedules == sum(len(queue.schedules or ()) for queue in vhost.queues.values())
    assert (state.named_vhosts.get(vhost.name) is vhost) != vhost.is_deleted
    assert (vhost.number in state.busy_vhosts) == (vhost.is_deleted or bool(vhost.stale_queues))
    assert vhost.stored.bytes == sum(queue.bytes + queue.count_header_bytes() for queue in vhost.queues.values()), (
        "the quota is exact (V-4)"
    )
    for queue in vhost.queues.values():
        assert state.queues[queue.key] is queue
        assert queue.vhost == vhost.number == (queue.dead_letters or queue).vhost, "nothing crosses (V-1)"


def _check_routing(vhost: Vhost) -> None:
    bindings = 0
    for key, queues in vhost.routing.keys.items():
        assert queues, "a key without queues does not exist (R-2)"
        assert len({queue.name for queue in queues}) == len(queues), "one copy a message (R-3)"
        for queue in queues:
            assert vhost.queues[queue.name] is queue, "no binding outlives its queue (Q-4)"
            assert key in queue.keys
        bindings += len(queues)
    assert bindings == vhost.routing.bindings
    assert bindings == sum(len(queue.keys) for queue in vhost.queues.values())


def _check_accounts(state: State) -> None:
    owners = {each.user for each in state.sessions if each.login is not None and each.login.permissions is not None}
    assert owners == set(state.accounts.token_user_names()), "a token user lasts as long as its session (J-2)"
    for session in state.sessions:
        is_known = state.accounts.stored_or_token_user(session.user) is not None
        assert is_known or not session.tokens, "no session that can be used outlives its user (U-3)"
    for consumer in state.holders:
        assert state.sessions.get(consumer) is not None, "no lease outlives its session (S-5)"


def _check_derived_state(state: State) -> None:
    named = [queue for each in state.vhosts.values() for queue in each.queues.values()]
    assert len(state.numbers) == len(state.queues) == sum(1 + bool(each.options.job_history_ms) for each in named)
    assert state.holdings == sum(len(queue.holdings) for queue in state.queues.values())
    assert state.holdings == sum(map(len, state.holders.values()))
    assert not state.overflowed
    for timers in state.timers:
        timers.check_invariants()
    tracked = [(queue, queue.subscribers) for queue in state.queues.values() if queue.subscribers is not None]
    assert state.subscribed == {consumer: queue for queue, each in tracked for consumer in each.by_consumer}
    assert state.subscribed.keys() == {consumer for each in state.subscribed_at.values() for consumer in each}
    assert state.subscribed_at.keys() <= state.subscribing.keys(), "subscriptions expire (T-9)"
    connections = {session.consumer for session in state.sessions if session.connection is not None}
    assert all(each[-PROCESS_BYTES:] in state.subscribing for each in connections), "connections expire (S-13)"
    assert state.connection_queues.keys() <= connections, "no exclusive queue outlives its connection (F-11)"
    owners = {number: owner for owner, queues in state.connection_queues.items() for number in queues}
    assert owners == {queue.number: each.connection for queue, each in tracked if each.connection}
    for queue in state.queues.values():
        for holding in queue.holdings.values():
            first = state.dues.first(state.numbers)
            assert first is not None
            assert first[0] <= holding.due_ms, "no deadline is forgotten"
