"""The fast path for publishes with one routing key and one body size that fit into all their queues (ADR-0031).

It never rejects. Any publish that it cannot store falls back to `publishing.py`, which handles rejections and overflow.
"""

from collections.abc import Sequence
from typing import Final, TypeAlias

from msgspec import Struct, structs

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.cancelling.arrivals import find_arrivals
from sybline.state_machine.commands import NO_DELIVERY_OPTIONS, Enqueue, EnqueueFrame, EnqueueNumbered
from sybline.state_machine.metadata.header_values import COPIES_MARK
from sybline.state_machine.metadata.occurrences import KEY_OR_SCHEDULE_HINT
from sybline.state_machine.metadata.sizes import merge_size_runs
from sybline.state_machine.metadata.unique_rules import UniqueRule
from sybline.state_machine.permissions.access import authenticate, has_session
from sybline.state_machine.queues import flow_control, uniqueness
from sybline.state_machine.queues.enqueue import retries, storing
from sybline.state_machine.queues.enqueue.parts import are_options_valid, header_counting_threshold
from sybline.state_machine.queues.enqueue.periodic import has_occurrences
from sybline.state_machine.queues.enqueue.publishing import action_of, find_queues
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.groups import hash_group_name
from sybline.state_machine.queues.structures.marks import MessageAttributes
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.replies import Rejected
from sybline.state_machine.state import State
from sybline.state_machine.streams.retention import counts_all_headers
from sybline.state_machine.vhosts.vhost import Vhost

_COPIES_BYTE: Final = COPIES_MARK[0]
_NO_LIMIT: Final = 1 << 64
_RouteKey: TypeAlias = tuple[object, ...]


def count_fast_path_messages(command: Enqueue) -> int:
    """Return the message count if the publish is eligible for the fast path, or else 0."""
    if len(command.runs) != 1 or len(command.routing_keys) != 1 or command.idempotency_key:
        return 0
    if type(command) is EnqueueFrame or type(command) is EnqueueNumbered:
        if command.sizes or len(command.exchanges) > 1:
            return 0
        for options in command.delivery_options:
            if (
                len(command.delivery_options) > 1
                or options.delay_ms
                or options.deliver_at_ms
                or not are_options_valid(options)
            ):
                return 0
        for stored in command.headers.sets:
            if stored and stored[0] == _COPIES_BYTE:  # `has_cc_keys`, without a call per message.
                return 0
    elif type(command) is not Enqueue:
        return 0
    run = command.runs[0]
    is_whole = 0 < run.size_bytes <= limits.BODY_BYTES_MAX and run.count * run.size_bytes == len(command.bodies)
    return run.count if is_whole and not run.key_number else 0


class _Route(Struct, frozen=True, gc=False):
    """A cached routing result for a destination that has passed the user's permission check."""

    user: str
    scope: str  # Of the user's producers.
    vhost: Vhost
    routing_key: str
    queues: Sequence[Queue]
    takes_turns: bool  # The groups of all its queues do.
    uncounted_header_bytes: int | None  # The lowest of its queues.
    is_unique: bool  # One of its queues has an option of unique jobs.


def _find_route(state: State, command: Enqueue) -> _Route | None:
    """Return the route, or None if the publish is rejected or its route depends on its headers."""
    caller, (exchange, key) = command.caller, command.destination(0)
    if isinstance(queues := find_queues(state, caller, key, action_of(command), exchange), Rejected):
        return None
    vhost = state.vhost_of(caller)
    if vhost.exchanges.reads_headers(exchange, key):
        return None
    scope = state.accounts.dedup_namespace_of(caller)
    takes_turns = all(queue.turns is not None for queue in queues)
    uncounted = 0 if state.streams and any(map(counts_all_headers, queues)) else header_counting_threshold(state, vhost)
    is_unique = any(queue.options.is_unique for queue in queues)
    return _Route(caller.user, scope, vhost, key, queues, takes_turns, uncounted, is_unique)


class FastPathAppender:
    """Collects consecutive publishes of an entry with the same route and options, and stores them together."""

    __slots__ = (
        "_groups",
        "_header_bytes",
        "_mixes_groups",
        "_options",
        "_position",
        "_room",
        "_route",
        "_routes",
        "_runs",
        "_state",
        "_unique_keys",
    )

    def __init__(self, state: State) -> None:
        self._state = state
        self._routes: dict[object, _Route | None] = state.permitted
        # The collected publishes: the count and size of each, and what they share.
        self._runs: list[tuple[int, int]] = []
        self._mixes_groups = False  # Each is one message, whose group is in `_groups` instead of in `_options`.
        self._groups: list[int] = []
        self._unique_keys: dict[bytes, tuple[int, int, UniqueRule]] = {}  # See `KeyedMessages`.
        self._route: _Route | None = None
        self._options = NO_DELIVERY_OPTIONS
        self._position = self._header_bytes = 0
        self._room = 0, 0, 0  # What is left of `_free_capacity`.

    def add(self, command: Enqueue, position: int) -> bool:
        """Add a publish that passed `count_fast_path_messages`, or return False if the fast path cannot take it."""
        state, caller, run = self._state, command.caller, command.runs[0]
        frame = command if isinstance(command, EnqueueFrame) else None
        key = (caller.principal, command.routing_keys, frame and frame.exchanges, command.batch)
        route = self._routes.get(key) or self._add_route(key, command)
        if route is None or not has_session(state, caller, route.user):
            return False
        options, header_bytes, group = NO_DELIVERY_OPTIONS, 0, 0
        if frame is not None:
            if frame.delivery_options:
                options = frame.delivery_options[0]
                if route.takes_turns and options.group and run.count == 1:
                    options, group = structs.replace(options, group=""), hash_group_name(options.group)
            if route.uncounted_header_bytes is not None and (sets := frame.headers.sets):
                if len(sets) > 1:
                    return False
                header_bytes = len(sets[0]) if len(sets[0]) > route.uncounted_header_bytes else 0
        if (
            route is not self._route
            or options != self._options
            or header_bytes != self._header_bytes
            or (group > 0) != self._mixes_groups
        ):
            if self._runs:
                self.flush()
            self._route, self._options, self._header_bytes = route, options, header_bytes
            self._position, self._room, self._mixes_groups = position, _free_capacity(state, route), group > 0
        count, size, (messages, body_bytes, quota_bytes) = run.count, run.size_bytes, self._room
        room = messages - count, body_bytes - count * size, quota_bytes - count * (size + header_bytes)
        if (
            room[0] < 0
            or room[1] < 0
            or room[2] < 0
            or (state.cancellations and find_arrivals(state, command, position))
        ):
            return False
        is_free, rule = True, None
        if frame is not None:
            for stored in frame.headers.sets:
                if route.is_unique or stored.find(KEY_OR_SCHEDULE_HINT) >= 0:
                    is_free, rule = self._read_free_key(route, frame)
                    break
        if not is_free or (
            frame is not None
            and frame.producer
            and not state.producers.try_advance_sequence(
                route.scope, frame.producer, frame.after, frame.sequence, state.now_ms
            )
        ):
            return False
        self._room = room
        self._runs.append((count, size))
        if rule is not None:
            self._unique_keys[rule.digest] = position - self._position, 1, rule
        if group:
            self._groups.append(group)
        state.sessions.mark_used(caller.consumer, state.now_ms)
        return True

    def _read_free_key(self, route: _Route, frame: EnqueueFrame) -> tuple[bool, UniqueRule | None]:
        """Return whether a publish may be stored as it is, and its rule if a queue reads its key."""
        sets = frame.headers.sets
        if (route.is_unique and len(sets) > 1) or has_occurrences(self._state, frame):
            return False, None
        for stored in sets:
            rule = uniqueness.read_rule(self._state, stored)
            if rule is not None and any(uniqueness.reads(queue, rule) for queue in route.queues):
                is_free = len(sets) == frame.runs[0].count == 1 and self._is_free(route, rule)
                return is_free and (rule.is_retry or not retries.find_in_bodies(self._state, frame)), rule
        return True, None

    def _is_free(self, route: _Route, rule: UniqueRule) -> bool:
        if rule.replaces or rule.digest in self._unique_keys:
            return False
        for queue in route.queues:
            if uniqueness.applies(queue, rule) and (
                uniqueness.count_free_keys(queue) <= len(self._unique_keys)
                or uniqueness.is_duplicate(self._state, queue, rule)
                or uniqueness.check_window(self._state, queue, rule) is not None
            ):
                return False
        return True

    def _add_route(self, key: _RouteKey, command: Enqueue) -> _Route | None:
        if key in self._routes or authenticate(self._state, command.caller) is not None:
            return None
        self._state.cache_permission_check(key, route := _find_route(self._state, command))
        return route

    def flush(self) -> None:
        """Store the collected publishes. Call it before anything else reads or changes the queues."""
        state, route, position, options = self._state, self._route, self._position, self._options
        self._route = None
        if route is None or not self._runs:
            return
        runs, self._runs = self._runs, []
        groups, self._groups = self._groups, []
        group = groups[0] if groups else hash_group_name(options.group)
        if groups and groups.count(group) == len(groups):
            groups = []
        marks = measured = MessageAttributes(
            options.ttl_ms, options.priority, group, route.routing_key, self._header_bytes
        )
        if self._header_bytes:
            uncounted = header_counting_threshold(state, route.vhost)
            if uncounted is None or self._header_bytes <= uncounted:  # Only a stream counts them.
                marks = marks._replace(header_bytes=0)
        is_unmarked = options is NO_DELIVERY_OPTIONS and not marks.header_bytes
        if keyed := self._unique_keys:
            for queue in route.queues:
                uniqueness.take_keys(state, queue, position, limits.BATCH_MESSAGES_MAX, keyed)
            self._unique_keys = {}
        joins = state.version >= versions.JOINED_PUBLISHES and len(runs) > 1
        for count, size_bytes, own_sizes in merge_size_runs(runs) if joins else [(*run, None) for run in runs]:
            own_groups, groups = groups[:count], groups[count:]
            for queue in route.queues:
                if queue.is_plain and is_unmarked:
                    queue.append_without_delivery_options(position, count, size_bytes, state.entered_s, own_sizes)
                else:
                    kept = measured if measured is marks or counts_all_headers(queue) else marks
                    span = MessageRange(position, count, size_bytes, 0)
                    storing.store_messages(state, queue, span, own_sizes, kept, 0, own_groups)
                queue.counters.published += count
            if len(route.queues) > 1:
                state.count_copies(route.vhost.number, count * (len(route.queues) - 1))
            position += count
        for queue in route.queues if keyed else ():
            retries.spare_in_delay_queue(state, queue, self._position, keyed)


def _free_capacity(state: State, route: _Route) -> tuple[int, int, int]:
    """Return the messages and bytes that fit into all queues of a route, and the vhost's free bytes per queue."""
    messages = body_bytes = _NO_LIMIT
    for queue in route.queues:
        if queue.group_limits is not None and flow_control.check_new_bucket(state, queue) is not None:
            return 0, 0, 0
        config = queue.config
        messages = min(messages, config.size - queue.total + queue.excluded)
        if config.max_bytes:
            body_bytes = min(body_bytes, config.max_bytes - queue.bytes + queue.excluded_bytes)
    most = route.vhost.settings.max_bytes
    return messages, body_bytes, _NO_LIMIT if most is None else (most - route.vhost.stored.bytes) // len(route.queues)
