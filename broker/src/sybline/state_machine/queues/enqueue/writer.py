"""Stores the messages of a publish in their target queues."""

from array import array
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from itertools import accumulate, pairwise

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.cancelling.arrivals import Arrival, cancel_arrival, find_arrivals
from sybline.state_machine.commands import (
    NO_DELIVERY_OPTIONS,
    Enqueue,
    EnqueueFrame,
    EnqueueMigrated,
)
from sybline.state_machine.meta import Meta
from sybline.state_machine.metadata.header_values import has_cc_keys
from sybline.state_machine.metadata.headers import HeaderRows
from sybline.state_machine.queues import removal, uniqueness, waiting_jobs
from sybline.state_machine.queues.enqueue import overflow, retries, storing
from sybline.state_machine.queues.enqueue.parts import SameKeyMessages, average_header_bytes, count_messages_and_bytes
from sybline.state_machine.queues.queue import Queue, add_count
from sybline.state_machine.queues.routing.destinations import Destinations
from sybline.state_machine.queues.structures.groups import hash_group_name
from sybline.state_machine.queues.structures.marks import MessageAttributes
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.replies import KeyRejected, Reason, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.streams.retention import counts_all_headers


class PublishWriter:
    """Stores the parts of one publish. It must get all of them in their order, because that gives their positions."""

    __slots__ = (
        "_arrivals",
        "_destinations",
        "_first",
        "_headers",
        "_position",
        "_skips",
        "_state",
        "_vhost",
        "rejections",
        "stored",
    )

    def __init__(
        self, state: State, meta: Meta, destinations: Destinations, rejections: dict[int, KeyRejected]
    ) -> None:
        self._state = state
        self._destinations = destinations
        self._vhost = state.vhost_of(destinations.command.caller)
        self._first = self._position = meta.index * limits.BATCH_MESSAGES_MAX + meta.first_number
        self.rejections = rejections  # By key number. Only the leading messages that a record counts are stored.
        self.stored: dict[int, int] = {}  # By key number, the messages so far that were not rejected.
        self._skips: dict[tuple[int, Queue], int] = {}  # How many messages of a key a queue took before it skipped.
        self._headers: HeaderRows | None = None  # A stream needs the sizes of all headers.
        self._arrivals: dict[int, Arrival] = {}  # By position.

    def isolate_arrivals(self, parts: list[SameKeyMessages]) -> list[SameKeyMessages]:
        """Give each message that may be cancelled a part of its own. Call this first, and store what it returns."""
        start, cut = self._first, list[SameKeyMessages]()
        self._arrivals = {each.position: each for each in find_arrivals(self._state, self._destinations.command, start)}
        for part in parts if self._arrivals else ():
            bounds = {at + end for at in range(part.run.count) if start + at in self._arrivals for end in (0, 1)}
            cut += [part.cut(*each) for each in pairwise(sorted({0, *bounds, part.run.count}))]
            start += part.run.count
        return cut or parts

    def store_all(self, parts: Sequence[SameKeyMessages]) -> None:
        """Store the whole publish in all queues of its routes."""
        is_delayed = parts and parts[0].due_ms and not (self.rejections or self._arrivals)
        if is_delayed and _try_store_delayed_fast_path(self._state, self._destinations, parts, self._position):
            return
        routes: dict[int, tuple[Queue, ...]] = {}  # The budget of a frame has paid for one search of each key.
        for part in parts:
            number = part.run.key_number
            if number not in routes and not self.is_rest_rejected(number):
                routes[number] = self._destinations.queues_of(self._vhost, number)
            self.store(part, routes.get(number, ()))

    def is_rest_rejected(self, number: int) -> bool:
        """Return whether all further messages with this key number are rejected."""
        return number in self.rejections and self.rejections[number].stored <= self.stored.get(number, 0)

    def store(
        self,
        part: SameKeyMessages,
        queues: Iterable[Queue],
        unique_keys: uniqueness.KeyedMessages | None = None,
        replaced: Mapping[Queue, list[MessageRange]] | None = None,
    ) -> list[Queue]:
        """Store the next part in these queues. Return those that take any of it; they delete their `replaced`."""
        takers = []
        number, messages = part.run.key_number, part.run.count
        before, most_taken = self.stored.get(number, 0), 0
        if number in self.rejections:
            messages = min(messages, self.rejections[number].stored - before)
        for queue in queues:
            waiting = replaced.get(queue) if replaced else None
            if not (messages and (taken := self._count_taken(queue, part, before, messages, waiting))):
                continue
            if (arrival := self._arrivals.get(self._position)) is not None:
                routing_key = self._destinations.command.routing_keys[number]
                if cancel_arrival(self._state, queue, arrival, routing_key, part.delivery_options.group):
                    continue
            if waiting:
                waiting_jobs.delete_waiting(self._state, queue, waiting, removal.REPLACED)
            if unique_keys:
                uniqueness.take_keys(self._state, queue, self._position, taken, unique_keys)
            self._append(queue, part, taken)
            takers.append(queue)
            if unique_keys:
                retries.spare_in_delay_queue(self._state, queue, self._position, unique_keys)
            if most_taken:  # Each queue takes the leading messages, so these are in an earlier one too.
                self._state.count_copies(self._vhost.number, min(taken, most_taken))
            most_taken = max(most_taken, taken)
        self.stored[number] = before + messages
        self._position += part.run.count
        return takers

    def _count_taken(
        self, queue: Queue, part: SameKeyMessages, before: int, messages: int, replaced: list[MessageRange] | None
    ) -> int:
        """Return how many of the messages a queue takes, and record those that it skips."""
        command = self._destinations.command
        # Migrated messages can wait at their source, so they push out nothing.
        if queue.options.overflow != "skip" and type(command) is not EnqueueMigrated:
            return messages
        skip = part.run.key_number, queue
        if skip in self._skips:
            taken = 0
        elif overflow.waives_limits(self._state, queue, command) or (
            replaced and waiting_jobs.fits_instead(queue, replaced, count_messages_and_bytes((part,)).body_bytes)
        ):
            taken = messages
        else:
            taken = min(messages, _count_fitting(queue, part.run.size_bytes, part.own_sizes))
        if taken < messages:
            self._skips.setdefault(skip, before + taken)
            _record_skipped_or_rejected(self._state, command, queue, messages - taken, taken)
        return taken

    def _append(self, queue: Queue, part: SameKeyMessages, taken: int) -> None:
        run, own_sizes, options, due_ms, header_bytes = part
        sizes = own_sizes if own_sizes is None or taken == run.count else own_sizes[:taken]
        state, position, number = self._state, self._position, run.key_number
        queue.counters.published += taken
        if queue.is_plain and options is NO_DELIVERY_OPTIONS and not header_bytes:
            queue.append_without_delivery_options(position, taken, run.size_bytes, state.entered_s, sizes)
            return
        command, routing_headers = self._destinations.command, self._destinations.headers
        routing_key: str | None = command.routing_keys[number]
        if counts_all_headers(queue) and isinstance(command, EnqueueFrame):
            self._headers = self._headers or HeaderRows(command.headers)
            header_bytes = average_header_bytes(self._headers, position - self._first, run.count, 0)
        if number in routing_headers and _needs_cc_keys_from_log(state, queue, routing_headers[number]):
            queue.keys_kept_from, routing_key = position + taken, None
        kept = MessageAttributes(
            options.ttl_ms, options.priority, hash_group_name(options.group), routing_key, header_bytes
        )
        overflow.store_and_drop_excess(
            state, queue, MessageRange(position, taken, run.size_bytes, 0), sizes, kept, due_ms
        )

    def list_skips(self) -> list[KeyRejected]:
        """Return a record of the reply for each full queue that has skipped messages."""
        return [
            KeyRejected(number, Rejected(Reason.SKIPPED, queue.name), took)
            for (number, queue), took in self._skips.items()
        ]


def _record_skipped_or_rejected(state: State, command: Enqueue, queue: Queue, messages: int, taken: int) -> None:
    """Count messages that a full queue did not store: as rejected if that fails the publish, else as skipped."""
    session = state.sessions.get(command.caller.consumer)
    is_nacked = session is not None and session.connection is not None
    if state.version >= versions.NACKS_ARE_REJECTIONS and (is_nacked or queue.declared.type.skips_are_rejections):
        reason = Reason.QUEUE_FULL if queue.free_capacity(0) <= taken else Reason.QUEUE_BYTES_FULL
        queue.count_rejected(reason.value, messages, state.now_ms)
    else:
        add_count(queue.counters.refused, overflow.SKIPPED, messages)


def _needs_cc_keys_from_log(state: State, queue: Queue, headers: bytes) -> bool:
    """Return whether dead-lettering will need the message's CC and BCC keys, which only the log stores."""
    return (
        has_cc_keys(headers) and queue.options.keeps_routing_keys and state.version >= versions.COPIES_TRAVEL_TOGETHER
    )


def _try_store_delayed_fast_path(
    state: State, destinations: Destinations, parts: Iterable[SameKeyMessages], position: int
) -> bool:
    """Fast path for messages whose only option is a delay. Return False, with no change, if it does not apply."""
    vhost = state.vhost_of(destinations.command.caller)
    routes = {number: destinations.queues_of(vhost, number) for number in {part.run.key_number for part in parts}}
    rows: defaultdict[Queue, list[tuple[int, int, int, int]]] = defaultdict(list)
    copies = 0
    for run, own_sizes, delivery_options, due_ms, header_bytes in parts:
        if (
            not due_ms
            or own_sizes is not None
            or delivery_options.ttl_ms
            or delivery_options.priority
            or delivery_options.group
            or header_bytes
        ):
            return False
        if len(queues := routes[run.key_number]) > 1:
            copies += run.count * (len(queues) - 1)
        for queue in queues:
            rows[queue].append((position, run.count, due_ms, run.size_bytes))
        position += run.count
    if not all(queue.is_plain for queue in rows):
        return False
    state.count_copies(vhost.number, copies)
    for queue, of_queue in rows.items():
        queue.counters.published += sum([row[1] for row in of_queue])
        storing.store_delayed_fast_path(state, queue, of_queue)
    return True


def _count_fitting(queue: Queue, size_bytes: int, own_sizes: "array[int] | None") -> int:
    """Return how many messages, from the first on, fit within the queue's length and byte limits."""
    if own_sizes is None:
        return queue.free_capacity(size_bytes)
    if not queue.config.max_bytes:
        return queue.free_capacity(0)
    free_bytes = queue.config.max_bytes - queue.bytes + queue.excluded_bytes
    return min(queue.free_capacity(0), bisect_right(list(accumulate(own_sizes)), free_bytes))
