"""Stores the messages of one connection, and confirms them once they are committed.

One batch is in flight at a time, and all that arrives meanwhile forms the next one. That keeps the order without a
replicated producer sequence number. A message with an unknown outcome is never nacked: the connection closes instead.
A client that numbers its messages can then send them again without storing a copy (T-15).
"""

import asyncio
from collections import deque
from collections.abc import Iterable, Sequence
from functools import partial
from itertools import islice, pairwise
from typing import Any, Final

from msgspec import structs

from sybline import limits
from sybline.amqp.content import PendingPublish
from sybline.amqp.context import Client
from sybline.amqp.intake import InputBackpressure
from sybline.amqp.linger import PipelineLinger
from sybline.amqp_codec import methods
from sybline.amqp_codec.extensions import (
    DUPLICATE_TEXT,
    NACK_REASON_CODE,
    NOTICES_PROPERTY,
    RETURN_DUPLICATE_HEADER,
)
from sybline.amqp_codec.fields import decode_table, encode_table
from sybline.amqp_codec.frames import append_message
from sybline.amqp_codec.method_codec import encode_method
from sybline.amqp_codec.properties import join_properties, split_properties
from sybline.delivery.batcher import Outcome
from sybline.delivery.consumer import RETRY_S
from sybline.delivery.in_flight import LARGE_BYTES, MemoryHolder, Reservation
from sybline.delivery.publish_batch import ApplyCostBudget, build_batch
from sybline.delivery.vhost_turns import WINDOW_BYTES, WINDOW_MESSAGES
from sybline.errors import NotApplied, PublishBlocked, SyblineError
from sybline.jobs.schedule_headers import CLAIM_DENIED, read_denial
from sybline.service.error_mapping import rejection_error
from sybline.service.header_sets import read_properties
from sybline.state_machine.commands import NO_DELIVERY_OPTIONS, EnqueueMigrated, EnqueueNumbered, EnqueueRun
from sybline.state_machine.dedup.outcomes import message_outcomes
from sybline.state_machine.metadata.header_values import has_cc_keys
from sybline.state_machine.metadata.unique_rules import REPLACE_NAME
from sybline.state_machine.queues.enqueue.publishing import WITHOUT_ROOM
from sybline.state_machine.replies import Enqueued, PartlyEnqueued, Reason, Rejected, Resent
from sybline.state_machine.table_shares import is_table_full

_BATCH_BYTES: Final = 1 * limits.MIB  # A batch ends with the message that exceeds this.
_BATCH_MESSAGES_MAX: Final = limits.MARKED_ROWS_MAX
_MOVED_MESSAGES_MAX: Final = 256  # In one queue, these are within the budget of an entry.
_NO_ROUTE: Final = 312
_NACKED: Final = (*WITHOUT_ROOM, Reason.VHOST_FULL, Reason.UNIQUE_KEYS_FULL, Reason.ROUTES_CHANGED)
_REPLY_TEXT_BYTES_MAX: Final = 255
_UNROUTABLE: Final = (Reason.UNROUTABLE, Reason.KEY_NOT_FOUND)


class _Batch:
    """The published messages that are proposed together as one command."""

    __slots__ = ("bytes", "command", "key_numbers", "memory", "messages")

    def __init__(self, client: Client, waiting: deque[PendingPublish]) -> None:
        """Remove as many messages from `waiting` as fit into one batch, and build their command."""
        self.messages: list[PendingPublish]
        self.key_numbers: list[int]  # Of each message.
        self.memory: Reservation | None = None  # A large batch holds it during its first attempt.
        if waiting[0].target.moved_from:
            self._batch_migrated_messages(client, waiting)
        elif len(waiting) == 1:
            self._batch_single_message(client, waiting.pop())
        else:
            self._batch_messages(client, waiting)

    def _batch_single_message(self, client: Client, message: PendingPublish) -> None:
        """Build a batch of a single message, as a fast path that skips the cost estimate."""
        key, exchange = message.target.destination
        self.messages, self.key_numbers, self.bytes = [message], [0], message.held_bytes
        rows, body = (EnqueueRun(0, 1, len(message.body)),), memoryview(message.body)
        headers, delivery_options = (
            (message.headers,),
            () if message.delivery_options is NO_DELIVERY_OPTIONS else (message.delivery_options,),
        )
        self.command = build_batch(
            client.login,
            (key,),
            rows,
            body,
            exchanges=(exchange,),
            headers=headers,
            delivery_options=delivery_options,
            **self._numbering(),
        )

    def _batch_messages(self, client: Client, waiting: deque[PendingPublish]) -> None:
        self.messages, self.key_numbers, self.bytes = [], [], 0
        starts: list[int] = []
        takes_turns = client.context.gate.publisher.turns.has_other_active_vhost(client.login.vhost)
        bytes_max, count_max = (WINDOW_BYTES, WINDOW_MESSAGES) if takes_turns else (_BATCH_BYTES, _BATCH_MESSAGES_MAX)
        has_options = any(each.delivery_options is not NO_DELIVERY_OPTIONS for each in islice(waiting, count_max))
        vhost = client.vhost()
        budget, has_header_routes = ApplyCostBudget(vhost, client.login, is_marked=has_options), vhost.has_header_routes
        numbers: dict[tuple[tuple[str, str, bytes], bool], int] = {}
        may_hold = has_options and vhost.has_delayed_exchanges  # A delayed message then has another route.
        target, stored, options, size = None, b"", None, 0
        producer, sequence = waiting[0].producer, waiting[0].sequence
        for taken in range(min(len(waiting), count_max)):
            message = waiting[0]
            if message.producer != producer or (producer and message.sequence != sequence + taken):
                break
            if message.target is not target or message.headers is not stored:  # Neighbours often share both.
                target, stored = message.target, message.headers
                if target.moved_from:
                    break
                key, exchange = target.destination
                may_matter = stored and (has_header_routes or has_cc_keys(stored))
                destination = exchange, key, vhost.routing_headers(key, exchange, stored) if may_matter else b""
                number, runs = None, limits.REPLACEMENT_RUNS if stored.find(REPLACE_NAME) >= 0 else 1
            if not budget.spend(destination, runs) and taken:
                break
            if number is None or len(message.body) != size or message.delivery_options is not options:
                number = numbers.setdefault(
                    (destination, may_hold and message.delivery_options.delay_ms > 0), len(numbers)
                )
                size, options = len(message.body), message.delivery_options
                starts.append(taken)
            self.key_numbers.append(number)
            self.messages.append(waiting.popleft())
            self.bytes += message.held_bytes
            if self.bytes >= bytes_max:
                break
        exchanges, keys, _ = zip(*[destination for destination, _ in numbers], strict=True)
        self._build_command(client, keys, exchanges, starts, has_options=has_options)

    def _batch_migrated_messages(self, client: Client, waiting: deque[PendingPublish]) -> None:
        """Batch messages that are being migrated from another broker into one queue.

        To preserve message order, only consecutive messages share an entry in the command's routing key table.
        """
        self.messages, self.key_numbers, self.bytes = [], [], 0
        destination = waiting[0].target.destination
        origins: list[tuple[str, str, bytes]] = []
        while waiting and self.bytes < _BATCH_BYTES and len(self.messages) < _MOVED_MESSAGES_MAX:
            target, stored = waiting[0].target, waiting[0].headers
            if target.moved_from is None or target.destination != destination:
                break
            origin = *target.moved_from, stored if has_cc_keys(stored) else b""
            if origin not in origins[-1:]:
                origins.append(origin)
            self.key_numbers.append(len(origins) - 1)
            self.bytes += waiting[0].held_bytes
            self.messages.append(waiting.popleft())
        keys, exchanges, _ = zip(*origins, strict=True)
        self._build_command(client, keys, exchanges, range(len(self.messages)), has_options=True)
        self.command = EnqueueMigrated(**structs.asdict(self.command), queue=destination[0])

    def _build_command(
        self,
        client: Client,
        keys: tuple[str, ...],
        exchanges: tuple[str, ...],
        starts: Sequence[int],
        *,
        has_options: bool,
    ) -> None:
        """Build the command that enqueues the batch.

        `starts` has the index at which each row begins. A row is a run of messages with the same destination, headers,
        options and body size.
        """
        messages, bounds = self.messages, pairwise([*starts, len(self.messages)])
        rows = [EnqueueRun(self.key_numbers[at], end - at, len(messages[at].body)) for at, end in bounds]
        bodies = memoryview(b"".join([each.body for each in messages]))
        headers = [messages[at].headers for at in starts]
        delivery_options = [messages[at].delivery_options for at in starts] if has_options else ()
        self.command = build_batch(
            client.login,
            keys,
            rows,
            bodies,
            exchanges=exchanges,
            headers=headers,
            delivery_options=delivery_options,
            **self._numbering(),
        )

    def _numbering(self) -> dict[str, Any]:
        first, last = self.messages[0], self.messages[-1]
        if not first.producer:
            return {}
        return {"numbering": (first.producer, first.sequence - 1, last.sequence), "kind": EnqueueNumbered}


class AmqpPublisher:
    """Batches, stores and confirms the publishes of all channels of a connection, in arrival order."""

    def __init__(self, client: Client, intake: InputBackpressure) -> None:
        self._client = client
        self._intake = intake
        self._context = client.context
        self._publisher = client.context.gate.publisher
        self._waiting: deque[PendingPublish] = deque()
        self._in_flight: Sequence[PendingPublish] = ()  # The batch that is proposed, or that has failed.
        self._is_closed = self.has_failed = False
        self._added = self._finished = 0
        self._waiters: deque[tuple[int, asyncio.Future[None]]] = deque()  # With the count that each waits for.
        self._linger = PipelineLinger()

    def add(self, message: PendingPublish) -> None:
        """Queue a message. Call `flush` after the last one."""
        if message.producer and self.unstored:
            self._linger.on_pipelined()
        self._waiting.append(message)
        self._added += 1
        self._intake.waiting_bytes += message.held_bytes

    @property
    def unstored(self) -> int:
        """The number of messages that have no outcome yet."""
        return self._added - self._finished

    def list_unstored(self) -> list[PendingPublish]:
        return [*self._in_flight, *self._waiting]

    async def wait_until_stored(self) -> None:
        """Return once the messages added so far are stored or rejected. If that fails, the connection closes."""
        if self._finished < self._added:
            stored: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._waiters.append((self._added, stored))
            self.flush()
            await stored

    def flush(self) -> None:
        """Propose the next batch, unless one is in flight or more of its messages are about to arrive."""
        if self._in_flight or self._is_closed or not self._waiting:
            return
        may_linger = self._waiting[-1].producer and not self._waiters
        if may_linger and self._linger.should_linger(len(self._waiting), self.flush):
            return
        batch = _Batch(self._client, self._waiting)
        self._in_flight = batch.messages
        if is_large := batch.bytes > LARGE_BYTES:
            batch.memory = self._publisher.memory.try_reserve(self._memory_owner, batch.bytes)
        try:
            if batch.memory or not is_large:
                self._publisher.publish(batch.command, partial(self._on_first_outcome, batch))
                return
        except PublishBlocked:
            if batch.memory:  # It waits below, without the memory.
                batch.memory.release()
        self._client.spawn(self._store_with_retries(batch))

    @property
    def _memory_owner(self) -> MemoryHolder:
        return self._context.api_context.memory_holder(self._client.login)

    def close(self) -> None:
        """Drop the messages that are not proposed yet. None of them was confirmed."""
        self._waiting.clear()
        self._in_flight = ()
        self._is_closed = True

    def _on_first_outcome(self, batch: _Batch, outcome: Outcome) -> None:
        if batch.memory:
            batch.memory.release()
        if self._is_closed:
            return
        if isinstance(outcome, NotApplied):
            self._client.spawn(self._store_with_retries(batch))
        else:
            self._complete_batch(batch, outcome)

    async def _store_with_retries(self, batch: _Batch) -> None:
        now_s = self._context.api_context.clock.monotonic_s
        until_s = now_s() + limits.CALL_DEADLINE_S_DEFAULT
        while True:
            if await self._intake.wait_while_blocked(batch.messages[0].producer):
                until_s = now_s() + limits.CALL_DEADLINE_S_DEFAULT
            outcome = await self._store(batch)
            if isinstance(outcome, PublishBlocked):  # The alarm began while it waited for memory.
                continue
            if not isinstance(outcome, NotApplied) or now_s() >= until_s:
                self._complete_batch(batch, outcome)
                return
            await asyncio.sleep(RETRY_S)

    async def _store(self, batch: _Batch) -> Outcome:
        deadline_s = limits.CALL_DEADLINE_S_DEFAULT
        try:
            with await self._publisher.memory.reserve(self._memory_owner, batch.bytes, within_s=deadline_s):
                return await self._publisher.store(batch.command, deadline_s)
        except SyblineError as error:
            return error

    # --- outcomes ---
    def _complete_batch(self, batch: _Batch, outcome: Outcome) -> None:
        if type(outcome) is Enqueued and len(batch.messages) == 1:
            batch.messages[0].origin.confirm(batch.messages[0].tag)
        elif type(outcome) is Enqueued:
            for origin, tag in {each.origin: each.tag for each in batch.messages}.items():
                origin.confirm(tag)
        elif type(outcome) is PartlyEnqueued:
            self._report_message_outcomes(batch, message_outcomes(batch.command.runs, outcome))
        elif type(outcome) is Resent:
            while len(batch.messages) > len(outcome.outcomes):  # These are new, and go into the next batch.
                self._waiting.appendleft(batch.messages.pop())
                batch.bytes -= self._waiting[0].held_bytes
            self._report_message_outcomes(batch, outcome.outcomes)
        elif type(outcome) is Rejected and is_table_full(outcome):  # Its producer is new, and has found no room.
            self._report_message_outcomes(batch, [outcome] * len(batch.messages))
        else:
            assert isinstance(outcome, Rejected | SyblineError), outcome
            self.has_failed = True  # The batch stays in flight, so no later message overtakes these.
            self._client.fail(outcome)
            return
        self._in_flight = ()
        self._finished += len(batch.messages)
        self._intake.waiting_bytes -= batch.bytes
        while self._waiters and self._waiters[0][0] <= self._finished:
            if not (stored := self._waiters.popleft()[1]).done():
                stored.set_result(None)
        self.flush()
        self._intake.update(has_committed=True)

    def _report_message_outcomes(self, batch: _Batch, outcomes: Iterable[Rejected | None]) -> None:
        for message, rejected in zip(batch.messages, outcomes, strict=True):
            if rejected is None:
                message.origin.confirm(message.tag)
            else:
                self.report_rejection(message, rejected)

    def report_rejection(self, message: PendingPublish, rejected: Rejected) -> None:
        origin = message.origin
        if rejected.reason is Reason.DUPLICATE:
            if _wants_duplicate_returned(message):
                self._send_basic_return(message, DUPLICATE_TEXT)
            origin.confirm(message.tag)
        elif rejected.reason in _UNROUTABLE:
            self._context.unroutable += 1
            if message.target.method.mandatory and origin.is_open:
                self._send_basic_return(message, "NO_ROUTE")
            origin.confirm(message.tag)
        elif rejected.reason is Reason.CLAIM_DENIED:  # It is routine, and a channel's error would have no fields.
            if origin.is_open:
                fields = encode_table(read_denial(rejected.values))
                self._send_basic_return(message, CLAIM_DENIED, join_properties({"headers": fields}))
            origin.confirm(message.tag)
        elif rejected.reason is Reason.SKIPPED or (message.tag and _is_nacked(rejected)):
            if message.producer and message.tag and origin.is_open and self._client.properties.get(NOTICES_PROPERTY):
                text = rejection_error(rejected).text.encode()[:_REPLY_TEXT_BYTES_MAX].decode(errors="ignore")
                self._send_basic_return(structs.replace(message, body=b""), text, code=NACK_REASON_CODE)
            origin.nack(message.tag)
        else:
            origin.close_with_error(rejected)

    def _send_basic_return(
        self, message: PendingPublish, text: str, properties: bytes = b"", code: int = _NO_ROUTE
    ) -> None:
        wire, published = self._client.wire, message.target.method
        method = encode_method(methods.BasicReturn(code, text, published.exchange, published.routing_key))
        chunks: list[bytes | memoryview] = []
        properties = properties or read_properties(message.headers)
        append_message(chunks, message.origin.number, method, properties, message.body, wire.frame_bytes_max)
        wire.reply(b"".join(chunks))


def _is_nacked(rejected: Rejected) -> bool:
    return rejected.reason in _NACKED or is_table_full(rejected)


def _wants_duplicate_returned(message: PendingPublish) -> bool:
    if RETURN_DUPLICATE_HEADER.encode() not in message.headers or not message.origin.is_open:
        return False
    headers = decode_table(split_properties(read_properties(message.headers)).get("headers", b""))
    return bool(headers.get(RETURN_DUPLICATE_HEADER))
