"""Stores the messages of one connection, and confirms them once they are committed.

One frame is in flight at a time, and all that arrives meanwhile forms the next one. That keeps the order without a
producer row in the state. A message whose outcome is unknown is never nacked: the connection is closed instead.
"""

import asyncio
from collections import Counter, deque
from functools import partial
from itertools import islice
from typing import Final

from sybline import limits
from sybline.amqp.content import Published
from sybline.amqp.context import Client
from sybline.amqp.intake import ITEM_OVERHEAD_BYTES, AmqpIntake
from sybline.amqp_codec import methods
from sybline.amqp_codec.frames import append_message
from sybline.amqp_codec.method_codec import encode_method
from sybline.delivery.batcher import Outcome
from sybline.delivery.consumer import RETRY_S
from sybline.delivery.frames import join_marked_rows, join_rows
from sybline.delivery.in_flight import LARGE_BYTES
from sybline.errors import NotApplied, Overloaded, SyblineError
from sybline.service.backpressure import find_publish_blocker
from sybline.service.header_sets import read_properties
from sybline.state_machine.commands import NO_MARKS, EnqueueFrame, EnqueueRun, Marks
from sybline.state_machine.headers import NO_HEADERS, join_headers, shared_headers
from sybline.state_machine.queues.publishing import WITHOUT_ROOM
from sybline.state_machine.replies import Enqueued, KeyRejected, PartlyEnqueued, Reason, Rejected

_FRAME_BYTES: Final = 1 * limits.MIB  # A frame ends with the message that exceeds this.
_FRAME_MESSAGES_MAX: Final = limits.MARKED_ROWS_MAX
_NO_ROUTE: Final = 312
_UNROUTABLE: Final = (Reason.UNROUTABLE, Reason.KEY_NOT_FOUND)


def held_bytes(message: Published) -> int:
    """Return the memory that a waiting message takes."""
    return len(message.body) + len(message.headers) + ITEM_OVERHEAD_BYTES


class _Flight:
    """The messages of one frame."""

    __slots__ = ("bytes", "command", "key_numbers", "messages")

    def __init__(self, client: Client, waiting: deque[Published]) -> None:
        """Take as many messages as one frame can hold."""
        self.messages: list[Published] = []
        self.key_numbers: dict[tuple[str, str], int] = {}
        if len(waiting) == 1 and waiting[0].marks is NO_MARKS and waiting[0].body:
            self._take_only(client, waiting.pop())
        else:
            self._take_many(client, waiting)

    def _take_only(self, client: Client, message: Published) -> None:
        """Build the frame of a client that waits for each confirm, as most of a fleet do."""
        key, exchange = destination = message.target.destination
        self.messages.append(message)
        self.key_numbers[destination] = 0
        self.bytes = held_bytes(message)
        runs, headers = (EnqueueRun(0, 1, len(message.body)),), shared_headers(message.headers)
        self.command = EnqueueFrame(
            client.login, (key,), runs, memoryview(message.body), headers=headers, exchanges=(exchange,)
        )

    def _take_many(self, client: Client, waiting: deque[Published]) -> None:
        self.bytes = cost = steps = 0
        rows: list[EnqueueRun] = []
        is_marked, target, number, run_cost = False, None, 0, 0
        has_marks = any(each.marks is not NO_MARKS for each in islice(waiting, _FRAME_MESSAGES_MAX))
        while waiting and self.bytes < _FRAME_BYTES and len(rows) < _FRAME_MESSAGES_MAX:
            message = waiting[0]
            if message.target is not target:
                target = message.target
                if target.destination not in self.key_numbers:
                    if steps > limits.FRAME_ROUTE_STEPS_MAX // 2:  # AMQP has no retryable rejection.
                        break
                    steps += client.machine().route_steps(*target.destination)
                number = self.key_numbers.setdefault(target.destination, len(self.key_numbers))
                run_cost = client.machine().run_cost(*target.destination, is_marked=has_marks)
            cost += run_cost
            if cost > limits.PUBLISH_COST_MAX and rows:
                break
            self.messages.append(waiting.popleft())
            rows.append(EnqueueRun(number, 1, len(message.body)))
            self.bytes += held_bytes(message)
            is_marked = is_marked or message.marks is not NO_MARKS or not message.body
        self.command = self._build_command(client, rows, is_marked=is_marked)

    def _build_command(self, client: Client, rows: list[EnqueueRun], *, is_marked: bool) -> EnqueueFrame:
        messages = self.messages
        marks: tuple[Marks, ...] = ()
        if is_marked:
            runs, sizes, marks = join_marked_rows(rows, [each.marks for each in messages])
        else:
            runs, sizes = join_rows(rows)
        has_headers = any(each.headers for each in messages)
        keys, exchanges = zip(*self.key_numbers, strict=True)
        return EnqueueFrame(
            client.login,
            keys,
            tuple(runs),
            memoryview(b"".join([each.body for each in messages])),
            headers=join_headers([(1, each.headers) for each in messages]) if has_headers else NO_HEADERS,
            sizes=sizes,
            exchanges=exchanges,
            marks=marks,
        )


class AmqpPublisher:
    """The publishes of all channels of a connection, in the order of their arrival."""

    def __init__(self, client: Client, intake: AmqpIntake) -> None:
        self._client = client
        self._intake = intake
        self._context = client.context
        self._log = client.context.parts.log
        self._waiting: deque[Published] = deque()
        self._is_busy = False  # A frame is in flight, or one has failed.
        self._is_closed = self.has_failed = False
        self._added = self._finished = 0
        self._waiters: deque[tuple[int, asyncio.Future[None]]] = deque()  # With the count that each waits for.

    def add(self, message: Published) -> None:
        """Queue a message. Call `flush` after the last one."""
        self._waiting.append(message)
        self._added += 1
        self._intake.waiting_bytes += held_bytes(message)

    async def wait_until_stored(self) -> None:
        """Return once the messages added so far are stored or rejected. If that fails, the connection closes."""
        if self._finished < self._added:
            stored: asyncio.Future[None] = asyncio.get_running_loop().create_future()
            self._waiters.append((self._added, stored))
            self.flush()
            await stored

    def flush(self) -> None:
        """Propose the next frame, unless one is in flight."""
        if self._is_busy or not self._waiting:
            return
        self._is_busy = True
        flight = _Flight(self._client, self._waiting)
        if flight.bytes <= LARGE_BYTES and find_publish_blocker(self._log) is None:
            self._context.gate.multiplexer.publish(flight.command, partial(self._on_first_outcome, flight))
        else:
            self._client.spawn(self._store_with_retries(flight))

    def close(self) -> None:
        """Drop the messages that are not proposed yet. None of them was confirmed."""
        self._waiting.clear()
        self._is_closed = True

    def _on_first_outcome(self, flight: _Flight, outcome: Outcome) -> None:
        if self._is_closed:
            return
        if isinstance(outcome, NotApplied):
            self._client.spawn(self._store_with_retries(flight))
        else:
            self._finish(flight, outcome)

    async def _store_with_retries(self, flight: _Flight) -> None:
        now_s = self._context.parts.clock.monotonic_s
        until_s = now_s() + limits.CALL_DEADLINE_S_DEFAULT
        while True:
            if await self._intake.wait_while_blocked():
                until_s = now_s() + limits.CALL_DEADLINE_S_DEFAULT
            outcome = await self._store(flight)
            if not isinstance(outcome, NotApplied) or now_s() >= until_s:
                self._finish(flight, outcome)
                return
            await asyncio.sleep(RETRY_S)

    async def _store(self, flight: _Flight) -> Outcome:
        deadline_s, replicating = limits.CALL_DEADLINE_S_DEFAULT, self._context.parts.in_flight.replicating
        try:
            reservation = await replicating.reserve(self._client.login.consumer, flight.bytes, within_s=deadline_s)
        except Overloaded as error:
            return error
        try:
            return await self._context.gate.multiplexer.propose(flight.command, deadline_s=deadline_s)
        except SyblineError as error:
            return error
        finally:
            reservation.release()

    # --- outcomes ---
    def _finish(self, flight: _Flight, outcome: Outcome) -> None:
        if type(outcome) is Enqueued:
            for origin, tag in {each.origin: each.tag for each in flight.messages}.items():
                origin.confirm(tag)
        elif type(outcome) is PartlyEnqueued:
            self._report_each(flight, outcome)
        else:
            assert isinstance(outcome, Rejected | SyblineError), outcome
            self.has_failed = True  # It stays busy, so no later message overtakes these.
            self._client.fail(outcome)
            return
        self._is_busy = False
        self._finished += len(flight.messages)
        self._intake.waiting_bytes -= flight.bytes
        while self._waiters and self._waiters[0][0] <= self._finished:
            if not (stored := self._waiters.popleft()[1]).done():
                stored.set_result(None)
        self.flush()
        self._intake.update(has_committed=True)

    def _report_each(self, flight: _Flight, reply: PartlyEnqueued) -> None:
        by_key: dict[int, list[KeyRejected]] = {}
        for each in reply.keys:  # The rejection of a key precedes its skips.
            by_key.setdefault(each.key_number, []).append(each)
        seen = Counter[int]()
        for message in flight.messages:
            number = flight.key_numbers[message.target.destination]
            rejected = next((each.refused for each in by_key.get(number, ()) if each.stored <= seen[number]), None)
            seen[number] += 1
            if rejected is None:
                message.origin.confirm(message.tag)
            else:
                self._report_rejection(message, rejected)

    def _report_rejection(self, message: Published, rejected: Rejected) -> None:
        origin = message.origin
        if rejected.reason in _UNROUTABLE:
            self._context.unroutable += 1
            if message.target.method.mandatory and origin.is_open:
                self._return(message)
            origin.confirm(message.tag)
        elif rejected.reason is Reason.SKIPPED or (message.tag and rejected.reason in WITHOUT_ROOM):
            origin.deny(message.tag)
        else:
            origin.reject(rejected)

    def _return(self, message: Published) -> None:
        wire, published = self._client.wire, message.target.method
        method = encode_method(methods.BasicReturn(_NO_ROUTE, "NO_ROUTE", published.exchange, published.routing_key))
        chunks: list[bytes | memoryview] = []
        properties = read_properties(message.headers)
        append_message(chunks, message.origin.number, method, properties, message.body, wire.frame_bytes_max)
        wire.reply(b"".join(chunks))
