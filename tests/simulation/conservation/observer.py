"""Tells the checker what a cluster does. It translates commands, replies and read views, and holds no rule."""

import math
from bisect import bisect
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from typing import Any

from sybline import limits
from sybline.state_machine import commands, replies, versions
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.metadata.header_values import digest_of_key, read_cc_keys, read_values
from sybline.state_machine.metadata.headers import NO_HEADERS, HeaderRows
from sybline.state_machine.metadata.sizes import has_mixed_sizes
from sybline.state_machine.reads.statistics import QueueStats
from sybline.state_machine.replies import Reason
from sybline.util.binary import NUMBERS, column_from_bytes
from tests.simulation.conservation.checker import Checker
from tests.simulation.conservation.options import Options, read_arguments
from tests.simulation.conservation.routing import Binding, Exchange, Topology
from tests.simulation.conservation.steps import (
    ACKED,
    DEAD_LETTERED,
    REDRIVEN,
    REMOVED,
    UNIQUE_KEYS,
    Listed,
    Listing,
    Place,
    Published,
    Purge,
    Redrive,
    Step,
)

_KEYS_AT_ONCE = 5
_UNROUTABLE = (Reason.UNROUTABLE, Reason.KEY_NOT_FOUND)


class Observer:
    """Follows a log from its first entry."""

    def __init__(self, arguments: Mapping[str, Mapping[str, Any]], totals: "Counter[str]") -> None:
        """`arguments` has those of each queue that is declared over AMQP. They say what its user has asked for."""
        self.checker = Checker(totals)
        self._arguments = arguments
        self._keys: dict[int, tuple[str, bytes]] = {}  # With the header set, by message id.
        self._listings: dict[str, tuple[QueueStats, Listing]] = {}

    def applied(self, machine: StateMachine, command: object, reply: object) -> Step:
        """Check the entry that the machine has just applied, and return it as a step.

        Raises:
            Finding: the manual does not explain what has happened.
        """
        due_ms, now_ms = machine.next_due_ms(), machine.now_ms
        step = Step(
            f"entry {machine.applied_index}, {command}: {reply}"[:1_500],
            now_ms + machine.log_time_converter.timer_offset_ms,
            now_ms,
            self._list_queues(machine),
            has_lanes=machine.version >= versions.DEAD_LETTER_LANES,
            is_idle=(due_ms is None or due_ms > now_ms) and not machine.has_dead_letters_awaiting_routing_keys(),
        )
        parts = [(command, reply)]
        if isinstance(command, commands.BatchCommand) and isinstance(reply, replies.Replies):
            parts = list(zip(command.commands, reply.replies, strict=True))
        first = machine.applied_index * limits.BATCH_MESSAGES_MAX
        for each, its_reply in parts:
            if isinstance(each, commands.Enqueue):
                is_result = isinstance(each, commands.StoreResults)  # It takes positions, but enters no queue.
                published = [] if is_result else list(_read_publish(each, its_reply, first, step.now_ms, machine))
                self._keys.update((one.id, (one.key, _headers_of(each, one.id - first))) for one in published)
                step.published += published
                first += sum(run.count for run in each.runs)
            elif not isinstance(its_reply, replies.Rejected):
                _read_consumer(step, each, its_reply)
                _read_administrator(step, each, its_reply)
                _read_job_change(step, each)
        self.checker.check(step)
        return step

    def supply_keys(self, machine: StateMachine) -> commands.RouteDeadLetters | None:
        """Return the command that a real leader would build from its log now, for drivers that have no such task."""
        if not machine.has_dead_letters_awaiting_routing_keys():
            return None
        queue, wanted = machine.dead_letters_awaiting_routing_keys(_KEYS_AT_ONCE)
        return commands.RouteDeadLetters(queue, tuple((key, *self._keys[position]) for key, position in wanted))

    def _list_queues(self, machine: StateMachine) -> dict[str, Listing]:
        known, self._listings = self._listings, {}
        for stats in machine.queue_stats():
            earlier = known.get(stats.name)
            consumers = machine.subscription_count(stats.name)
            is_same = earlier is not None and earlier[0] == stats and earlier[1].consumers == consumers
            self._listings[stats.name] = earlier if earlier and is_same else (stats, self._list(machine, stats))
        return {name: listing for name, (_, listing) in self._listings.items()}

    def _list(self, machine: StateMachine, stats: QueueStats) -> Listing:
        messages = tuple(
            Listed(
                each.position,
                machine.body_position(stats.name, each.position) or 0,
                each.state,
                each.size_bytes,
                tuple((one.queue, one.reason, one.count) for one in each.dead_letter_info.history())
                if each.dead_letter_info
                else (),
            )
            for each in machine.peek(stats.name, 0)
        )
        options = replace(_read_options(stats), is_from_amqp=stats.name in self._arguments)
        if stats.name in self._arguments and stats.declared.own == stats.declared.original_options:
            options = replace(options, **read_arguments(self._arguments[stats.name]))
        counters = stats.counters
        counted = Counter({(ACKED, ""): counters.settled, (REDRIVEN, ""): counters.redriven})
        counted.update({(REMOVED, reason): number for reason, number in counters.removed.items()})
        counted.update({(DEAD_LETTERED, reason): number for reason, number in counters.dead_lettered.items()})
        return Listing(options, messages, machine.subscription_count(stats.name), counted)


def _read_options(stats: QueueStats) -> Options:
    policy = stats.options
    is_routed = policy.dead_letter_exchange or policy.dead_letter_routing_key
    return Options(
        max_messages=stats.size,
        max_bytes=stats.max_bytes or math.inf,
        max_attempts=stats.retry_limit if stats.retry_limit > 0 else math.inf,
        overflow=policy.overflow,
        limits_exclude_unacked=policy.limits_exclude_unacked,
        message_ttl_ms=policy.message_ttl_ms or math.inf,
        max_priority=policy.max_priority,
        dead_letter_queue=stats.dead_letters,
        keeps_only_failures=stats.keeps_only_failures,
        source=stats.source,
        dead_letter_exchange=policy.dead_letter_exchange if is_routed else None,
        dead_letter_routing_key=policy.dead_letter_routing_key,
        drop_unroutable_dead_letters=policy.drop_unroutable_dead_letters,
        exclusive=policy.exclusive,
        auto_delete=policy.auto_delete,
        expires_ms=policy.expires_ms or math.inf,
        unique_until=policy.unique_until,
        unique_for_ms=policy.unique_for_ms,
        group_max_unacked=policy.group_max_unacked,
        group_token_ms=(policy.group_rate_period_ms or 1_000) / (policy.group_rate_limit or math.inf),
    )


def _read_publish(command: Any, reply: Any, first: int, now_ms: int, machine: StateMachine) -> Iterator[Published]:
    """Yield the messages that were confirmed, or called unroutable, which lets a publisher drop them."""
    if isinstance(reply, replies.Rejected | replies.Resent) or getattr(reply, "duplicate", False):
        return
    if reply.index != machine.applied_index:
        return  # The reply to an earlier copy of this frame.
    refusals = getattr(reply, "keys", ())
    if isinstance(reply, replies.PartEnqueued):
        refusals = next((each.keys for each in reply.rejected if each.sequence == command.sequence), ())
    seen = Counter[int]()
    for number, (key_number, size, marks) in enumerate(_messages_of(command)):
        applying = [
            each.refused for each in refusals if each.key_number == key_number and each.stored <= seen[key_number]
        ]
        dropping = [each for each in applying if each.reason is Reason.DUPLICATE]  # They have the bounds of ranges.
        duplicate_in = frozenset(each.subject for each in dropping if bisect(each.values, seen[key_number]) % 2)
        seen[key_number] += 1
        reasons = {each.reason for each in applying} - {Reason.SKIPPED, Reason.DUPLICATE}
        if reasons.issubset(_UNROUTABLE):
            at_ms = machine.log_time_converter.wall_to_timer(marks.deliver_at_ms) if marks.deliver_at_ms else 0
            headers = read_values(_headers_of(command, number)).headers
            yield Published(
                first + number,
                *command.destination(key_number),
                size,
                max(now_ms + marks.delay_ms, at_ms),
                marks.ttl_ms or math.inf,
                marks.priority,
                cc=tuple(read_cc_keys(_headers_of(command, number))),
                group=marks.group,
                unique_key=headers.get("x-deduplication-header", ""),
                unique_until=headers.get("x-unique-until", ""),
                is_retry="x-unique-retry" in headers,
                replaces="x-unique-replace" in headers,
                duplicate_in=duplicate_in,
                is_unroutable=bool(reasons),
                skipped_by=frozenset(each.subject for each in applying if each.reason is Reason.SKIPPED),
            )


def _headers_of(command: commands.Enqueue, number: int) -> bytes:
    return next(HeaderRows(getattr(command, "headers", NO_HEADERS)).header_runs(number, 1))[1]


def _messages_of(command: commands.Enqueue) -> Iterator[tuple[int, int, commands.DeliveryOptions]]:
    sizes = iter(column_from_bytes(NUMBERS, getattr(command, "sizes", b"")))
    marks = getattr(command, "delivery_options", ()) or [commands.NO_DELIVERY_OPTIONS] * len(command.runs)
    for run, its_marks in zip(command.runs, marks, strict=True):
        for _ in range(run.count):
            yield run.key_number, next(sizes) if has_mixed_sizes(run.size_bytes) else run.size_bytes, its_marks


def _ids(ranges: Iterable[Any]) -> frozenset[int]:
    return frozenset(each.position + number for each in ranges for number in range(each.count))


def _answered(command: Any, reply: Any) -> set[Place]:
    return {(command.queue, each) for each in _ids(command.ranges) - _ids(reply.failed)}


def _read_consumer(step: Step, command: object, reply: Any) -> None:
    match command:
        case commands.LeaseMessages():
            step.used.add(command.queue)
            for each in sorted(_ids(reply.deliveries)):
                step.delivered.setdefault((command.queue, each), []).append((command.caller.consumer, command.lease_ms))
        case commands.Ack():
            step.acked |= _answered(command, reply)
        case commands.Nack(undelivered=False):
            step.nacked |= _answered(command, reply)
        case commands.Reject():
            step.rejected |= _answered(command, reply)
        case commands.CloseSession(is_broken=False):
            step.closed.add(command.caller.consumer)
        case commands.Subscribe():
            step.used.add(command.queue)
            step.subscribed.add(command.queue)


def _read_job_change(step: Step, command: object) -> None:
    if isinstance(command, commands.CancelByKey):
        step.cancelled |= {(command.queue, key) for key in UNIQUE_KEYS if digest_of_key(key.encode()) == command.digest}
    elif isinstance(command, commands.CancelJobs):
        step.cancelled_jobs |= {(each.queue, each.position) for each in command.jobs}
    elif isinstance(command, commands.RunNow):
        step.run_now |= {(command.queue, each) for each in _ids(command.positions)}


def _read_administrator(step: Step, command: object, reply: Any) -> None:
    def change(method: Any, *arguments: Any) -> None:
        step.changes.append(lambda topology: method(topology, *arguments))

    match command:
        case commands.DeclareQueue():
            step.used.add(command.name)
            if reply.changed:
                change(Topology.with_binding, Binding("", command.routing_key, command.name))
        case commands.DeleteQueue():
            step.deleted.add(command.queue)
        case commands.ChangeGroups():
            step.exceptions[command.queue] = command.groups
        case commands.Purge():
            step.purge = Purge(command.queue, _ids(command.positions), command.include_leased, reply.count)
        case commands.Redrive():
            step.redrive = Redrive(command.queue, command.target, _ids(command.positions), reply.count)
        case commands.Bind():
            change(Topology.with_binding, Binding("", command.routing_key, command.queue))
        case commands.Unbind():
            change(Topology.unbind, Binding("", command.routing_key, command.queue))
        case commands.AddBinding():
            change(Topology.with_binding, _read_binding(command))
        case commands.RemoveBinding():
            change(Topology.unbind, _read_binding(command))
        case commands.DeclareExchange() if reply.changed:
            change(Topology.with_exchange, command.name, Exchange(command.kind, command.alternate, command.auto_delete))
        case commands.ConfigureExchange():
            step.changes.append(partial(_set_alternate, command.name, command.alternate))
        case commands.DeleteExchange():
            change(Topology.without_exchange, command.name)


def _read_binding(command: commands.AddBinding | commands.RemoveBinding) -> Binding:
    return Binding(command.exchange, command.routing_key, command.destination, command.to_exchange, command.arguments)


def _set_alternate(name: str, alternate: str, topology: Topology) -> Topology:
    return topology.with_exchange(name, topology.exchanges[name]._replace(alternate=alternate))
