"""Streams.Consume: the adapter between a gRPC stream and a `delivery.consumer.Consumer` (T-3 to T-5).

Requests and small deliveries are handled in callbacks. Anything that may block runs in the writer task.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack, nullcontext, suppress
from functools import partial
from operator import attrgetter
from typing import Final
from urllib.parse import unquote

import grpc

from sybline import limits
from sybline.api.delivery_columns import fill_response
from sybline.api.direct import get_nonblocking_writer, read_each
from sybline.api.messaging.consume_request import (
    CREDIT_MAX,
    check_consumer_timeout,
    check_slots,
    encode_session_id,
    note_ack_errors,
    note_endings,
    read_nacks_and_rejects,
    read_ranges,
    read_resumption,
)
from sybline.api.preauth import read_request
from sybline.api.stream_reads import check_history, read_options
from sybline.conventions.identities import RESUMABLE_KEY, RESUME_GRACE_KEY
from sybline.delivery.batcher import Outcome
from sybline.delivery.bodies import DISK_S, BodyReader, MemoryRequest
from sybline.delivery.consumer import Consumer
from sybline.delivery.multiplexer import set_outcome
from sybline.delivery.resumption import ConsumerResumeState
from sybline.delivery.rows import Rows
from sybline.delivery.shared_credit import SharedCredit
from sybline.delivery.streams.named_reader import OffsetStoringReader
from sybline.delivery.streams.reader import StreamReader
from sybline.errors import SyblineError
from sybline.jobs.cancelling import CANNOT_STOP_CHARACTERS_MAX, CANNOT_STOP_KEY
from sybline.service.call import Call
from sybline.service.error_mapping import rejection_error
from sybline.service.member import MemberServices
from sybline.service.request_counts import decode_request
from sybline.service.validation import check_known_fields, check_queue_name, check_subscription, invalid
from sybline.service.wall_time import wall_time
from sybline.state_machine.commands import Nack, PositionRange, Reject
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.replies import Delivery, Reason, Rejected
from sybline.util.large_field import LargeField
from sybline.util.tasks import Wakeup, retrieve_exception
from sybline.v1 import streams_pb2 as pb

ANSWER_DELAY_S: Final = 0.25  # A busy member holds a confirm of acks this long, to send it with a delivery.
_CLOSE_S: Final = 2.0  # How long a closing stream waits for the client, and for its session to close.
_SHARED_BYTES_MAX: Final = 16 * limits.KIB  # Readers of a stream share so large an encoding, which costs a copy.
_GRPC_JS: Final = "grpc-node-js/"  # In the user agent.
_BODIES: Final = LargeField(pb.ConsumeResponse, "bodies")
_bodies = attrgetter("bodies")


class ConsumeStream:
    """Serves one Streams.Consume call: delivers messages, and handles credit, acks and nacks."""

    _consumer: Consumer  # It exists once the first request is accepted.

    def __init__(self, services: MemberServices, call: Call) -> None:
        self._api_context = services.api_context
        self._gate = services.gate
        self._bodies: BodyReader | StreamReader = services.bodies
        self._streams, self._marks = services.streams, services.marks
        self._missed: int | None = None  # What the client knows of `StreamReader.missed`.
        self._consumers = services.gate.consumers
        self._directory = services.directory
        self._call = call
        self._long_calls = services.long_calls
        self._is_resumable = False
        self._slots: SharedCredit | None = None
        self._session: pb.ConsumerSession | None = None  # Until the first response has carried it.
        self._try_write = get_nonblocking_writer(call.context)
        self._work: Callable[[], Awaitable[None]] | None = None  # What the writer must do before anything else.
        self._requests = 0
        self._answered = 0  # The value of `answered` that the client has.
        self._last_with_acks = 0  # The number of the last request that had acks or nacks.
        self._awaited = 0  # The client waits for `answered` to reach this.
        self._held_until_s = 0.0  # When the confirm that waits for a delivery is due, or 0 if there is none.
        self._answer_timer: asyncio.TimerHandle | None = None
        self._prefetch = 0  # Credit plus unacked messages when the client last granted credit.
        self._is_ending = self._expects_goaway = False
        self._is_half_closed = False
        self._is_keepalive_due = False  # The client is waiting for the response to a keepalive.
        self._writer = Wakeup()
        self._reader = Wakeup()

    def end(self) -> None:
        """Deliver no more messages, and ask the client to open another stream. Acks and nacks are still accepted."""
        self._is_ending = True
        self._writer.wake()

    @property
    def is_busy(self) -> bool:
        """Return whether it has messages or uncommitted acks that no other RPC could take over."""
        return not self._is_resumable and (self._consumer.used_credit > 0 or not self._consumer.is_settled)

    @property
    def _has_grace(self) -> bool:
        """Return whether it has leases, and its client has asked that they outlast a broken connection."""
        is_asked = self._is_resumable and self._call.headers.get(RESUME_GRACE_KEY) == "true"
        return is_asked and self._consumer.uses_leases and self._consumer.used_credit > 0

    def wind_down(self) -> None:
        """End the stream before its connection gets a GOAWAY."""
        self._expects_goaway = True
        self._consumer.drain()
        self.end()

    async def serve(self) -> None:
        """Deliver messages until the client closes the stream.

        Raises:
            CallError, SyblineError: the stream cannot continue.
        """
        first = decode_request(
            pb.ConsumeRequest, await read_request(self._call.context, asyncio.timeout(self._call.remaining_s()))
        )
        check_known_fields(first, "request")
        check_queue_name(first.queue, field="queue")
        check_subscription(first.subscription)
        await self._gate.authorize(self._call, Action.GET_MESSAGES, (first.queue,))
        if first.consumer_timeout_ms:
            check_consumer_timeout(first.consumer_timeout_ms)
        resumption = await self._read_resumption(first)
        consumer = await self._open_consumer(first, resumption)
        if resumption is not None and (consumer.uses_leases or consumer.is_named):
            self._prepare_resumable_session_response(first, consumer, resumption.held)
        consumer.priority = first.priority
        if (reason := self._call.headers.get(CANNOT_STOP_KEY)) is not None:
            consumer.cannot_stop = unquote(reason)[:CANNOT_STOP_CHARACTERS_MAX]
            former = resumption and resumption.former
            consumer.cancelled += [each for each in self._consumers.notices if each.holder == former]
        self._consumer = consumer
        consumer.credit_bytes = 0 if first.credit_bytes else None
        # grpc-js cannot ping a connection after its GOAWAY, and takes that for a failed keepalive.
        is_exposed = _GRPC_JS in self._call.headers.get("user-agent", "")
        postponing = getattr(self._call.context, "postponing_goaway", nullcontext) if is_exposed else nullcontext
        with postponing(self):
            await self._deliver(first)

    async def _deliver(self, first: pb.ConsumeRequest) -> None:
        consumer = self._consumer
        reading = asyncio.create_task(self._read_requests(first))
        reading.add_done_callback(self._on_requests_ended)
        closed: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        is_broken = is_interrupted = False
        try:
            self._directory.register_push_consumer(self._call, consumer, lambda: self._prefetch)
            await asyncio.create_task(
                self._write_responses()
            )  # Each wakeup would otherwise resume the whole call stack.
            reading.result()
            consumer.may_resume = consumer.is_draining
            if consumer.unacked:
                await self._check_connection()
        except asyncio.CancelledError, grpc.aio.InternalError:
            # The connection broke, unless this member is shutting down and cancelled the stream itself.
            # A GOAWAY may also break it just before the client resumes.
            is_interrupted = self._long_calls.has_ended or (self._expects_goaway and self._is_resumable)
            is_broken = not is_interrupted
            raise
        except SyblineError:  # The cluster has failed, and not the client.
            is_interrupted = True
            raise
        finally:
            reading.cancel()
            if self._answer_timer is not None:
                self._answer_timer.cancel()
            self._directory.unregister_push_consumer(consumer.key, consumer.holder.consumer)
            if is_interrupted and self._is_resumable:
                self._consumers.suspend(consumer, partial(set_outcome, closed))
            elif is_broken and self._has_grace:
                self._consumers.close_after_grace(consumer)
            else:
                self._consumers.close(consumer, partial(set_outcome, closed), is_broken=is_broken)
        # Requeue the messages before the client sees the end. The wait is bounded, because nothing commits while the
        # whole cluster shuts down.
        await asyncio.wait((closed,), timeout=_CLOSE_S)

    async def _read_resumption(self, first: pb.ConsumeRequest) -> ConsumerResumeState | None:
        """Return the client's resume request, or None if the client does not resume its calls."""
        if first.subscription and self._call.headers.get(RESUMABLE_KEY) == "true":
            return read_resumption(first, self._call.caller)
        if first.HasField("resume"):
            raise invalid("resume", "resuming a consumer needs the subscription field, and the metadata syb-resumable")
        return None

    def _prepare_resumable_session_response(
        self, first: pb.ConsumeRequest, consumer: Consumer, held: Sequence[PositionRange]
    ) -> None:
        holder = consumer.token if isinstance(consumer, OffsetStoringReader) else consumer.holder.consumer
        self._session = pb.ConsumerSession(id=encode_session_id(first, self._call.caller, holder))
        self._is_resumable = self._is_keepalive_due = True
        if (kept := consumer.kept) is not None:
            self._session.kept.SetInParent()
            self._session.kept.ids.extend([each.position for each in kept])
            self._session.kept.counts.extend([each.count for each in kept])
            if consumer.uses_leases and (gone := self._api_context.machine().missing_among(consumer.key, held)):
                self._session.gone.ids.extend([each.position for each in gone])
                self._session.gone.counts.extend([each.count for each in gone])
            self._consumers.resumes += 1

    async def _open_consumer(self, first: pb.ConsumeRequest, resumption: ConsumerResumeState | None) -> Consumer:
        caller, options = self._call.caller, read_options(self._call, first.stream, self._marks)
        if first.HasField("stream"):
            await self._gate.catch_up(self._call)
            if not check_history(self._call, first.queue, first.stream, self._marks) and resumption is not None:
                resumption = ConsumerResumeState(resumption.id_prefix)  # Its acks are those of other messages.
        else:
            prefix = resumption.id_prefix if resumption else b""
            consumer = await self._consumers.open(
                caller, first.queue, self._on_change, first.subscription, id_prefix=prefix
            )
            if not isinstance(consumer, Rejected):
                consumer.own_timeout_ms = first.consumer_timeout_ms
                if (
                    resumption
                    and resumption.former
                    and (rejected := await self._consumers.resume(consumer, resumption))
                ):
                    raise rejection_error(rejected)
                return consumer
            if consumer.reason is not Reason.NOT_FOR_STREAMS:
                raise rejection_error(consumer)
        if first.priority:
            raise invalid("priority", "streams do not support consumer priority: every reader gets every message")
        if first.consumer_timeout_ms:
            raise invalid("consumer_timeout_ms", "streams do not support a consumer timeout: readers hold no leases")
        self._bodies = await self._streams.open(
            caller, first.queue, options, self._on_change, first.subscription, resumption
        )
        return self._bodies

    async def _check_connection(self) -> None:
        """Distinguish a clean half-close from a broken connection.

        gRPC reports EOF in both cases, and cancels the call only shortly after a connection breaks. A write fails
        immediately, though. The distinction matters because a consumer's crash must count as a failed delivery attempt,
        or a poison message would be redelivered forever (N-5).

        Raises:
            InternalError: the connection is broken.
        """
        with suppress(TimeoutError):  # The client is not reading.
            async with asyncio.timeout(_CLOSE_S):
                await self._call.context.write(b"")

    # --- requests ---
    async def _read_requests(self, request: pb.ConsumeRequest) -> None:
        self._handle_request(request)
        while True:
            while self._consumer.settlements.pending_ranges >= CREDIT_MAX:
                await self._reader.wait()
            if not await read_each(self._call.context, self._on_raw_request):
                return

    def _on_raw_request(self, raw: bytes) -> bool:
        self._handle_request(decode_request(pb.ConsumeRequest, raw))
        return self._consumer.settlements.pending_ranges < CREDIT_MAX

    def _on_requests_ended(self, reading: "asyncio.Task[None]") -> None:
        retrieve_exception(reading)
        self._is_half_closed = True
        self._consumer.stop_leasing()
        self._writer.wake()

    def _handle_request(self, request: pb.ConsumeRequest) -> None:
        consumer = self._consumer
        self._requests += 1
        done = read_ranges(request.done, consumer.uses_leases)
        messages = sum([each.count for each in done])
        others: list[Nack | Reject] = []
        if request.HasField("returned") or request.HasField("rejected"):
            others = read_nacks_and_rejects(request, consumer, self._api_context.machine())
            messages += sum(each.count for command in others for each in command.ranges)
        if messages > CREDIT_MAX:
            raise invalid("ranges", "request acks or nacks {} messages; the limit is {}", messages, CREDIT_MAX)
        credit, credit_bytes = request.credit, request.credit_bytes
        prefetch = consumer.credit + credit + max(0, consumer.unacked - messages)
        if credit and prefetch > CREDIT_MAX:
            text = "credit for {} unacked messages exceeds the limit of {}"
            raise invalid("credit", text, prefetch, CREDIT_MAX)
        if credit_bytes and consumer.credit_bytes is None:
            raise invalid("credit_bytes", "byte credit can be granted only if the first request granted some")
        if request.HasField("slots"):
            self._set_slots(request.slots)
        if request.done_errors:
            note_ack_errors(request, consumer, self._api_context.machine())
        if request.unstarted_ids or request.unstored_ids:
            note_endings(request, consumer, [*done, *(each for command in others for each in command.ranges)])
        if messages:
            self._last_with_acks = self._requests
            consumer.settle(self._requests, done, others)
        if request.awaits_answer:
            self._gate.multiplexer.end_linger()
        if request.awaits_answer or (messages and not credit):
            self._awaited = self._last_with_acks
            self._on_change()
        if credit:
            self._prefetch = prefetch
        if credit or credit_bytes:
            consumer.add_credit(credit, credit_bytes)
        if request.keepalive:
            self._respond_to_keepalive()

    def _set_slots(self, given: pb.Slots) -> None:
        check_slots(given)
        self._slots = self._slots or self._consumers.join_slots(self._consumer, given.name)
        self._slots.set_slots(given.count, given.order, given.revision)
        self._consumer.set_withheld(given.withheld)

    # --- responses ---
    def _respond_to_keepalive(self) -> None:
        """Respond inline if the writer task has nothing to send first, because waking it costs more."""
        self._is_keepalive_due = True
        if self._writer.is_waiting and self._try_write:
            response = self._begin_response().SerializeToString()
            if self._try_write(response):
                return
            self._work = partial(self._call.context.write, response)
        self._writer.wake()

    def _on_change(self) -> None:
        """Deliver leased messages inline if that cannot block, and wake the writer task only if work remains."""
        if not self._writer.is_waiting:
            return
        consumer = self._consumer
        self._reader.wake()
        if consumer.is_draining or consumer.failure is not None or self._is_half_closed or consumer.cancelled:
            self._writer.wake()
        elif consumer.has_pending_deliveries:
            try:
                self._work = self._send_now()
            except Exception as error:  # noqa: BLE001 - the writer raises it, so that it cannot reach the commit (C-9)
                self._work = partial(_raise, error)
            if self._work is not None:
                self._writer.wake()
        elif self._is_confirm_due():
            self._writer.wake()

    async def _write_responses(self) -> None:
        consumer, is_ending_sent = self._consumer, False
        while True:
            if self._is_ending and not consumer.is_draining:
                consumer.drain()
            self._reader.wake()
            is_ending_due = consumer.is_drained and not is_ending_sent
            if (work := self._work) is not None:
                self._work = None
                await work()
                del work  # It holds a response.
            elif consumer.has_pending_deliveries:
                self._work = self._send_now()
            elif is_ending_due or consumer.cancelled or self._is_keepalive_due or self._is_confirm_due():
                response = self._begin_response()
                response.ending = is_ending_due
                is_ending_sent |= is_ending_due
                await self._call.context.write(response.SerializeToString())
            elif (failure := consumer.failure) is not None:
                raise rejection_error(failure) if isinstance(failure, Rejected) else failure.with_traceback(None)
            elif self._is_half_closed and consumer.is_settled:
                return
            else:
                await self._writer.wait()

    def _is_confirm_due(self) -> bool:
        """Return whether committed acks must be confirmed now, instead of piggybacking on the next delivery."""
        consumer = self._consumer
        if isinstance(consumer, StreamReader) and consumer.missed != self._missed:
            return True
        if consumer.settlements.committed_tag == self._answered:
            return False
        is_awaited = self._awaited > self._answered or self._is_half_closed or consumer.failure is not None
        if is_awaited or (consumer.uses_leases and not self._gate.multiplexer.is_busy):
            return True
        loop = asyncio.get_running_loop()
        now_s = loop.time()
        self._held_until_s = self._held_until_s or now_s + ANSWER_DELAY_S
        if self._answer_timer is None and now_s < self._held_until_s:  # A delivery leaves it running for later acks.
            self._answer_timer = loop.call_at(self._held_until_s, self._on_confirm_timer)
        return now_s >= self._held_until_s

    def _on_confirm_timer(self) -> None:
        self._answer_timer = None
        self._on_change()

    def _begin_response(self) -> pb.ConsumeResponse:
        """Return a response that confirms the acks and nacks committed since the last one."""
        consumer = self._consumer
        self._is_keepalive_due = False
        response, machine = pb.ConsumeResponse(), self._api_context.machine()
        if (consumer.unacked or not consumer.is_settled) and machine.ack_affects_publishes(consumer.key):
            response.acks_affect_publishes = True
            response.acks_affect_other_keys = machine.shares_state_with_other_keys(consumer.key)
        if consumer.unacked and self._is_resumable:
            response.consumer_timeout_ms = consumer.timeout_ms
            response.max_attempts = machine.attempts_before_removal(consumer.key)
        if self._session is not None:
            response.session.CopyFrom(self._session)
            self._session = None
        while consumer.cancelled:
            notice = consumer.cancelled.pop()
            response.cancelled.add(ids=notice.ids, by=notice.by, terminate=notice.terminate)
        if consumer.settlements.committed_tag != self._answered:
            self._answered, self._held_until_s = consumer.settlements.committed_tag, 0.0
            response.answered, response.answered_too_late = self._answered, consumer.settlements.too_late
        if isinstance(consumer, StreamReader) and (consumer.missed != self._missed or consumer.has_filter):
            self._missed = response.stream.missed = consumer.missed
            response.stream.start_offset, response.stream.next_offset = consumer.start_offset, consumer.read_offset
            response.stream.incarnation = self._marks.encode_incarnation(consumer.number, self._call.headers)
            response.history = self._marks.issue()
        return response

    def _send_now(self) -> Callable[[], Awaitable[None]] | None:
        """Send the next leased messages now and return None, or return an async function that finishes the send."""
        deliveries = self._consumer.take_pending_deliveries()
        rows = self._bodies.read_now(self._consumer.key, deliveries)
        if rows is None:
            return partial(self._read_and_send, deliveries)
        response = self._encode(rows)
        self._consumer.update_credit_after_send(
            rows.body_bytes, sum([each.count for each in deliveries]) - rows.messages
        )
        return None if self._try_write and self._try_write(response) else partial(self._call.context.write, response)

    async def _read_and_send(self, deliveries: Sequence[Delivery]) -> None:
        queue, write = self._consumer.key, self._call.context.write
        missing = sum([each.count for each in deliveries])  # Ends up as the number of bodies that were deleted.
        body_bytes = 0
        with ExitStack() as held:
            memory = MemoryRequest(self._api_context.memory_holder(self._call.caller), DISK_S, held.callback)
            async for rows in self._bodies.read(queue, deliveries, memory, within_s=DISK_S):
                missing -= rows.messages
                body_bytes += rows.body_bytes
                await write(self._encode(rows))
        self._consumer.update_credit_after_send(body_bytes, missing)

    def _encode(self, rows: Rows) -> bytes:
        self._consumer.on_sent(rows)
        response = self._begin_response()
        if self._consumer.uses_leases:
            return self._encode_messages(rows, response)
        response.history = self._marks.issue()
        if rows.body_bytes > _SHARED_BYTES_MAX:
            return self._encode_messages(rows, response)
        if rows.encoded[0] is not pb.ConsumeResponse:
            rows.encoded = pb.ConsumeResponse, self._encode_messages(rows, pb.ConsumeResponse())
        messages: bytes = rows.encoded[1]
        return response.SerializeToString() + messages  # protobuf merges the two.

    def _encode_messages(self, rows: Rows, response: pb.ConsumeResponse) -> bytes:
        fill_response(rows, response, wall_time(self._api_context))
        return _BODIES.encode(response, map(_bodies, rows.rows), rows.body_bytes)


async def _raise(error: Exception) -> None:
    raise error
