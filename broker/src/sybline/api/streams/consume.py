"""Streams.Consume: delivers messages against credit, and receives acks and nacks as ranges (T-3 to T-5).

Each stream opens its own session, so it is an ordinary consumer whose leases are in the log. Leases are short and are
renewed while the stream is open, so a dead member does not hold messages for long.
"""

import asyncio
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise
from typing import Final, NamedTuple

import grpc
from google.protobuf.message import DecodeError

from sybline import limits
from sybline.api.bodies import BodyReader
from sybline.api.call import Call
from sybline.api.context import ApiContext
from sybline.api.error_mapping import queue_not_found, rejection_error
from sybline.api.gate import Gate
from sybline.api.preauth import read_request
from sybline.api.validation import check_queue_name, invalid
from sybline.api.waiters import LongCalls
from sybline.auth.tokens import hash_token, new_consumer, new_token
from sybline.errors import NoLeader, NotApplied, Overloaded, SyblineError
from sybline.replication.interface import Add
from sybline.state_machine.actions import Action
from sybline.state_machine.commands import (
    Ack,
    AnyCommand,
    Caller,
    Checkout,
    CloseSession,
    Discard,
    Nack,
    OpenSession,
    PositionRange,
    Renew,
)
from sybline.state_machine.replies import AckResult, AnyReply, CheckedOut, Delivery, Rejected
from sybline.util.large_field import LargeField
from sybline.util.tasks import note_outcome
from sybline.v1 import streams_pb2 as pb

LEASE_MS: Final = 15_000  # The messages of a dead member are requeued within this time.
RENEW_S: Final = 4.0
DISK_S: Final = LEASE_MS / 1000  # The timeout for reading the bodies of a lease; then they are requeued.
FRAME_BYTES: Final = 1 * limits.MIB  # Body bytes per lease, which always has at least one message.
CREDIT_MAX: Final = 10_000  # The maximum number of unacked messages.
_PENDING_ACKS_MAX: Final = 64  # The maximum number of requests with uncommitted acks.
_CLOSE_S: Final = 2.0  # How long a closing stream waits for the client, and for its session to close.
_RETRY_S: Final = 0.5  # The delay before retrying a command that was definitely not applied.
_BODIES: Final = LargeField(pb.ConsumeResponse, "bodies")
_PendingAcks = tuple["asyncio.Task[AnyReply]", ...]  # The uncommitted acks and nacks of one request.


class _Lease(NamedTuple):
    """A Checkout whose messages have not been sent to the client yet."""

    reply: "asyncio.Future[AnyReply]"
    amount: int  # The maximum number of messages that it leases.
    is_early: bool  # Whether it was piggybacked on the publish of its messages.


class ConsumeStream:
    """One open stream."""

    def __init__(self, parts: ApiContext, gate: Gate, bodies: BodyReader, long_calls: LongCalls, call: Call) -> None:
        self._log = parts.log
        self._machine = parts.machine
        self._gate = gate
        self._bodies = bodies
        self._ready = long_calls.ready
        self._early = long_calls.early
        self._piggybacked_acks = long_calls.acks
        self._directory = long_calls.consumers
        self._call = call
        self._clock = parts.clock
        self._queue = ""
        self._consumer = Caller("", b"")
        self._credit = 0
        self._prefetch = 0  # Credit plus unacked messages when the client last granted credit.
        self._credit_bytes: int | None = None  # None means no limit.
        self._unacked = 0  # Messages that the client holds.
        self._leases: deque[_Lease] = deque()  # In proposal order.
        self._is_measuring = False  # Messages are being sent, and are not yet deducted from the byte credit.
        self._pending_acks: deque[_PendingAcks] = deque()
        self._committed_requests = self._too_late = 0
        self._is_half_closed = False  # The client has half-closed the stream.
        self._is_keepalive_due = False  # The client is waiting for the response to a keepalive.
        self._ending = asyncio.Event()  # Once set, no more messages are leased.
        self._wake = asyncio.Event()
        self._has_room = asyncio.Event()  # Set when there is room for more acks.

    async def serve(self, ending: asyncio.Event) -> None:
        """Deliver messages until the client closes the stream. Once `ending` is set, only accept acks and nacks.

        Raises:
            CallError, SyblineError: the stream cannot continue.
        """
        self._ending = ending
        first = self._parse(await read_request(self._call.context, asyncio.timeout(self._call.remaining_s())))
        self._queue = first.queue
        self._credit_bytes = 0 if first.credit_bytes else None
        check_queue_name(first.queue, field="queue")
        await self._gate.admit(self._call, Action.GET_MESSAGES, (first.queue,))
        # Proposing either raises the state version, or fails with the members that are too old.
        if self._machine().version < Renew.since:
            await self._propose(Renew(self._call.caller, self._queue, LEASE_MS))
        tasks: list[asyncio.Task[None]] = []
        is_broken = False
        try:
            await self._open_consumer()
            self._directory.stream_opened(self._call, self._queue, self._consumer.consumer, lambda: self._prefetch)
            reading = asyncio.create_task(self._read(first))
            reading.add_done_callback(lambda _: self._end_reading())
            watching = asyncio.create_task(self._watch())
            renewing = asyncio.create_task(self._renew_leases())
            # It ends only by failing, and then nothing renews the leases.
            renewing.add_done_callback(lambda _: ending.set())
            tasks += (reading, renewing, watching)
            for task in tasks:
                task.add_done_callback(note_outcome)
            await self._deliver()
            reading.result()
            if self._unacked and not ending.is_set():
                await self._check_connection()
            if renewing.done():
                renewing.result()
        except (asyncio.CancelledError, grpc.aio.InternalError):
            # The connection broke, unless this member is shutting down and cancelled the stream itself.
            is_broken = not ending.is_set()
            raise
        finally:
            for lease in self._leases:
                lease.reply.cancel()
            for task in tasks:
                task.cancel()
            self._directory.stream_closed(self._queue, self._consumer.consumer)
            self._ready.forget(self._queue, self._wake)
            self._early.withdraw(self._queue, self._lease_early)
            closing = asyncio.create_task(self._close(is_broken=is_broken))
            _closing.add(closing)
            closing.add_done_callback(_closing.discard)
        # Requeue the messages before the client sees the end. The wait is bounded, because nothing commits while the
        # whole cluster shuts down.
        await asyncio.wait((closing,), timeout=_CLOSE_S)

    async def _check_connection(self) -> None:
        """Distinguish a clean half-close from a broken connection.

        gRPC reports EOF in both cases, and cancels the call only shortly after a connection breaks. A write fails
        immediately, though. This ensures that a poison message counts a failed attempt for each crash (N-5).

        Raises:
            InternalError: the connection is broken.
        """
        with suppress(TimeoutError):  # The client is not reading.
            async with asyncio.timeout(_CLOSE_S):
                await self._call.context.write(b"")

    # --- the consumer ---
    async def _open_consumer(self) -> None:
        """Open the session that holds this stream's leases. No client receives its token."""
        credential = self._machine().credential(self._call.caller.user)
        epoch = 0 if credential is None else credential.epoch  # If the user was deleted, the command is rejected.
        command = OpenSession(
            self._call.caller.user, epoch, hash_token(new_token()), new_consumer(), limits.STREAM_SESSION_MS
        )
        self._consumer = Caller(command.username, command.consumer)
        reply = await self._propose(command)
        if isinstance(reply, Rejected):
            raise rejection_error(reply)

    async def _watch(self) -> None:
        await self._ending.wait()
        # Otherwise this stream could be woken in place of one that still delivers.
        self._ready.forget(self._queue, self._wake)
        self._ready.wake_consumers()  # It may have just been woken.
        self._wake.set()

    async def _renew_leases(self) -> None:
        """Renew the leases periodically. Stop delivering once the caller's session or the leader is gone."""
        while True:
            await asyncio.sleep(RENEW_S)
            # A partitioned member would never learn of a new message.
            if not (self._may_fetch() and await self._log.wait_for_leader(deadline_s=limits.LEADER_WAIT_S)):
                self._ending.set()
            if self._unacked:
                with suppress(SyblineError):  # The next renewal may succeed; otherwise the leases expire.
                    await self._log.propose(Renew(self._consumer, self._queue, LEASE_MS), deadline_s=RENEW_S)

    def _may_fetch(self) -> bool:
        """Return whether the caller's session is still valid and may consume. Acks are accepted either way."""
        return self._machine().authorise(self._call.caller, Action.GET_MESSAGES, (self._queue,)) is None

    async def _close(self, *, is_broken: bool) -> None:
        with suppress(SyblineError):  # Otherwise the leases, and then the session, expire.
            await self._propose(CloseSession(self._consumer, is_broken))

    async def _propose(self, command: AnyCommand) -> AnyReply:
        log = self._piggybacked_acks if isinstance(command, Ack) else self._log
        return await log.propose(command, deadline_s=limits.CALL_DEADLINE_S_DEFAULT)

    async def _propose_with_retry(self, command: AnyCommand) -> AnyReply:
        """Replicate a command, retrying for up to one lease period while there is no leader or it is overloaded.

        Otherwise every pause of the cluster would end all streams and cause redeliveries.
        """
        ends_s = self._clock.monotonic_s() + LEASE_MS / 1000
        while True:
            try:
                return await self._propose(command)
            except (NoLeader, Overloaded):
                if self._clock.monotonic_s() >= ends_s:
                    raise
            await asyncio.sleep(_RETRY_S)

    # --- requests ---
    async def _read(self, request: pb.ConsumeRequest) -> None:
        while True:
            self._handle_request(request)
            self._wake.set()
            while len(self._pending_acks) >= _PENDING_ACKS_MAX:
                self._has_room.clear()
                await self._has_room.wait()
            raw = await self._call.context.read()
            if raw is grpc.aio.EOF:  # type: ignore[comparison-overlap]  # it has no type
                return
            request = self._parse(raw)

    def _end_reading(self) -> None:
        self._is_half_closed = True
        self._wake.set()

    def _parse(self, raw: bytes) -> pb.ConsumeRequest:
        if raw is grpc.aio.EOF:  # type: ignore[comparison-overlap]  # it has no type
            raise invalid("queue", "the first request must name a queue")
        try:
            return pb.ConsumeRequest.FromString(raw)
        except DecodeError as error:
            raise invalid("request", "request is malformed") from error

    def _handle_request(self, request: pb.ConsumeRequest) -> None:
        done, returned, rejected = map(_ranges, (request.done, request.returned, request.rejected))
        messages = sum(each.count for each in (*done, *returned, *rejected))
        if messages > CREDIT_MAX:
            raise invalid("ranges", "answers to {} messages exceed the limit of {}", messages, CREDIT_MAX)
        self._unacked = max(0, self._unacked - messages)
        self._credit += request.credit
        if request.credit:
            self._prefetch = self._credit + self._unacked
        if self._credit + self._unacked > CREDIT_MAX:
            text = "credit for {} messages without an answer exceeds the limit of {}"
            raise invalid("credit", text, self._credit + self._unacked, CREDIT_MAX)
        if self._credit_bytes is not None:
            self._credit_bytes += request.credit_bytes
        elif request.credit_bytes:
            raise invalid("credit_bytes", "credit for bytes must begin with the first request")
        commands: list[AnyCommand] = []
        if done:
            commands.append(Ack(self._consumer, self._queue, done, batch=True))
        if returned:
            delays_ms = _delays_ms(request, returned)
            commands.append(Nack(self._consumer, self._queue, returned, batch=True, delays_ms=delays_ms))
        if rejected:
            commands.append(Discard(self._consumer, self._queue, rejected))
        replies = tuple(asyncio.create_task(self._propose_with_retry(command)) for command in commands)
        for reply in replies:
            reply.add_done_callback(note_outcome)
            reply.add_done_callback(lambda _: self._wake.set())
        self._pending_acks.append(replies)
        self._is_keepalive_due |= request.keepalive

    # --- responses ---
    async def _deliver(self) -> None:
        is_ending_sent = False
        while not (self._is_half_closed and not self._pending_acks):
            self._wake.clear()
            is_keepalive, self._is_keepalive_due = self._is_keepalive_due, False
            response = self._confirm()
            deliveries = self._take_leased()
            self._is_measuring = self._credit_bytes is not None and bool(deliveries)
            self._lease_ready()  # Pipeline the next lease while these bodies are sent.
            if deliveries:
                await self._send(response, deliveries)
                continue
            if self._ending.is_set() and not self._leases and not is_ending_sent:
                response.ending = is_ending_sent = True
            if is_keepalive or response.ByteSize():
                await self._call.context.write(response.SerializeToString())
                continue
            await self._wake.wait()

    def _confirm(self) -> pb.ConsumeResponse:
        """Return a response that confirms the acks and nacks committed since the last one."""
        response = pb.ConsumeResponse()
        while self._pending_acks and all(reply.done() for reply in self._pending_acks[0]):
            replies = self._pending_acks.popleft()
            self._has_room.set()
            self._committed_requests += 1
            for reply in replies:
                result = reply.result()
                if isinstance(result, Rejected):
                    raise rejection_error(result)
                if isinstance(result, AckResult):
                    self._too_late += sum(failure.count for failure in result.failed)
            if replies:
                response.answered = self._committed_requests
                response.answered_too_late = self._too_late
        return response

    def _free_credit(self) -> int:
        """Return the credit that is not reserved by leases in flight."""
        if self._ending.is_set() or self._is_half_closed:
            return 0
        if self._credit_bytes is not None and (self._credit_bytes <= 0 or self._leases or self._is_measuring):
            return 0  # The remaining byte credit is known only after the last lease has been sent.
        return self._credit - sum(lease.amount for lease in self._leases)

    def _lease_ready(self) -> None:
        """Lease the ready messages, or wait for some. Only one such lease is in flight, to keep ranges contiguous."""
        free = self._free_credit()
        if free <= 0:
            return
        self._early.offer(self._queue, self._lease_early)
        if not all(lease.is_early for lease in self._leases):
            return
        ready = self._machine().ready_messages(self._queue)
        if ready is None:
            raise queue_not_found(self._queue)
        if not ready:
            self._ready.forget(self._queue, self._wake)
            self._ready.wait(self._queue, self._wake)
        elif not self._may_fetch():
            self._ending.set()
        else:
            # More may be ready by the time this is applied. Keep some credit for piggybacked leases, though.
            amount = min(free, max(ready, free // 2), limits.FETCH_AMOUNT_MAX)
            reply = asyncio.create_task(self._propose_with_retry(self._checkout(amount)))
            self._expect(_Lease(reply, amount, is_early=False))

    def _lease_early(self, messages: int, add: Add) -> int:
        """Lease messages that are just being published; see `PiggybackedLeases`."""
        amount = min(messages, self._free_credit(), limits.FETCH_AMOUNT_MAX)
        if amount <= 0 or not self._may_fetch():
            return 0
        reply = add(self._checkout(amount), deadline_s=limits.CALL_DEADLINE_S_DEFAULT)
        self._expect(_Lease(reply, amount, is_early=True))
        return amount

    def _checkout(self, amount: int) -> Checkout:
        bytes_max = FRAME_BYTES if self._credit_bytes is None else min(FRAME_BYTES, self._credit_bytes)
        return Checkout(self._consumer, self._queue, amount, bytes_max, LEASE_MS)

    def _expect(self, lease: _Lease) -> None:
        lease.reply.add_done_callback(note_outcome)
        lease.reply.add_done_callback(lambda _: self._wake.set())
        self._leases.append(lease)

    def _take_leased(self) -> Sequence[Delivery]:
        """Return the messages of the next non-empty lease, or () if there is none yet."""
        while self._leases and self._leases[0].reply.done():
            deliveries = self._leased(self._leases.popleft())
            if deliveries:
                return deliveries
        return ()

    def _leased(self, lease: _Lease) -> Sequence[Delivery]:
        try:
            reply = lease.reply.result()
        except NotApplied:
            if lease.is_early:
                return ()  # The messages are leased once they are ready.
            raise
        if isinstance(reply, Rejected):
            raise rejection_error(reply)
        assert isinstance(reply, CheckedOut)
        messages = sum(each.count for each in reply.deliveries)
        self._credit -= messages
        self._unacked += messages
        return reply.deliveries

    async def _send(self, response: pb.ConsumeResponse, deliveries: Sequence[Delivery]) -> None:
        # Ends up as the number of messages whose bodies were deleted in the meantime.
        gone = sum(each.count for each in deliveries)
        deliveries, facts = self._machine().dead_letters(self._queue, deliveries)
        async for columns in self._bodies.read_columns(deliveries, within_s=DISK_S):
            gone -= sum(columns.counts)
            if self._credit_bytes is not None:
                self._credit_bytes -= sum(map(len, columns.bodies))
            columns.fill(response, facts, self._clock.wall_ms() - self._log.now_ms())
            await self._call.context.write(_BODIES.encode(response, columns.bodies))
            response = pb.ConsumeResponse()
        self._credit += gone  # The client never sees them, so it cannot ack them.
        self._unacked = max(0, self._unacked - gone)


_closing: set["asyncio.Task[None]"] = set()  # The event loop holds only weak references to tasks.


def _ranges(ranges: pb.MessageRanges) -> tuple[PositionRange, ...]:
    ids = ranges.ids
    if not ids:
        return ()
    if len(ids) > CREDIT_MAX:
        raise invalid("ranges", "{} ids exceed the limit of {}", len(ids), CREDIT_MAX)
    counts: Sequence[int] = ranges.counts or [1] * len(ids)
    if len(counts) != len(ids) or not min(counts):
        raise invalid("ranges", "{} ids and {} counts do not fit", len(ids), len(ranges.counts))
    ranges_ = sorted(map(PositionRange, ids, counts), key=_position)
    if any(one.position + one.count > next_.position for one, next_ in pairwise(ranges_)):
        raise invalid("ranges", "a message is answered twice")
    for one in ranges_:
        if one.position % limits.BATCH_MESSAGES_MAX + one.count > limits.BATCH_MESSAGES_MAX:
            text = "no queue has {} messages with ids from {} on"
            raise invalid("ranges", text, one.count, one.position)
    return tuple(ranges_)


def _delays_ms(request: pb.ConsumeRequest, returned: Sequence[PositionRange]) -> tuple[int, ...]:
    """Return the delay of each nacked range, or () if none is delayed."""
    delays_ms, ids = request.return_delays_ms, request.returned.ids
    if not any(delays_ms):
        return ()
    if len(delays_ms) != len(ids):
        raise invalid("return_delays_ms", "{} ids and {} delays do not fit", len(ids), len(delays_ms))
    if max(delays_ms) > limits.RETURN_DELAY_MS_MAX:
        text = "delay of {} ms exceeds the limit of {}"
        raise invalid("return_delays_ms", text, max(delays_ms), limits.RETURN_DELAY_MS_MAX)
    delays = dict(zip(ids, delays_ms, strict=True))
    return tuple(delays[each.position] for each in returned)


def _position(ranged: PositionRange) -> int:
    return ranged.position
