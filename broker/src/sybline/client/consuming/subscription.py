"""The streaming RPCs of one consumer: members push messages, and the client sends acks in batches.

When a member shuts down, stops responding or fails, the consumer resumes on a new RPC and keeps its unacked messages
(T-12). `Message.is_lost` reports a message that it could not keep.

An outage stops the clock of leases, and a client cannot tell it from a partition. So a consumer tries to resume until a
member says which messages it has kept.
"""

import asyncio
import secrets
from collections import deque
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple
from urllib.parse import quote

import grpc

from sybline.client.connections.connection import Connection, SessionChannel
from sybline.client.connections.status import log
from sybline.client.connections.streams import run_duplex
from sybline.client.connections.timeouts import effective_timeout_s
from sybline.client.consuming.cancel_notices import CancelNotices
from sybline.client.consuming.consume_stream import ConsumeStream
from sybline.client.consuming.delivery import decode_message_runs
from sybline.client.consuming.handlers import Backoff
from sybline.client.consuming.holdings import NackedOffsets, decode_id_ranges
from sybline.client.consuming.message import Message, read_lease_clock_s
from sybline.client.consuming.prefetch import Prefetch
from sybline.client.consuming.stream_cursor import StreamCursor
from sybline.client.errors import AuthenticationError, UnavailableError, from_rpc
from sybline.client.publishing.publisher import Publisher
from sybline.client.retries import PAUSE_S, backoff_s
from sybline.conventions.identities import CLIENT_NAME_CHARACTERS_MAX, CLIENT_NAME_KEY, RESUMABLE_KEY, RESUME_GRACE_KEY
from sybline.jobs.cancelling import CANNOT_STOP_KEY
from sybline.util.large_field import LargeField
from sybline.v1 import streams_pb2 as pb

_PATH: Final = "/sybline.v1.Streams/Consume"
_BODIES: Final = LargeField(pb.ConsumeResponse, "bodies")
_CLOSE_S: Final = 10.0
REJECTED_LOGIN_S: Final = 30.0  # A cluster that rejects logins is running, so a broken RPC's leases expire before this.
_RESUME_S: Final = 30.0  # The timeout of one attempt, behind the member's own deadlines.
_TURNS_MAX: Final = 8  # Event loop iterations. gRPC needs about four to finish one write and start the next.


class ConsumerOptions(NamedTuple):
    """How members treat a consumer of an ordinary queue."""

    priority: int = 0
    timeout_ms: int = 0  # Its own consumer timeout, or 0 for that of the queue.
    sends_exceptions: bool = True
    client_name: str = ""


class Subscription:
    """Owns the consume RPC and reconnects it.

    It holds no reference to its Consumer, so an abandoned Consumer can be collected.
    """

    def __init__(
        self,
        connection: Connection,
        publisher: Publisher,
        queue: str,
        prefetch: int | None,
        prefetch_bytes: int,
        timeout: float,
        options: ConsumerOptions | None = None,
        cursor: StreamCursor | None = None,
    ) -> None:
        self._options = options or ConsumerOptions()
        self.cursor = cursor or StreamCursor()
        self.timeout = timeout  # The broker's timeout.
        self.is_stopped = False  # the program gets no further message
        self.messages: deque[Message] = deque()
        self._prefetch_bytes = prefetch_bytes
        self._connection = connection
        self._publisher = publisher  # For replies.
        self.queue = queue
        self._name = secrets.token_hex(16)  # Members know by it that a new stream continues this consumer (T-9).
        self.backoff = Backoff(connection, queue)
        self.cancels = CancelNotices()
        self.asks_for_grace = False  # Its messages then outlast a reset, but return later if its process is killed.
        self._prefetch = Prefetch(prefetch)
        self._wakeup = asyncio.Event()
        self._closing = asyncio.Event()
        self._streams: dict[ConsumeStream, asyncio.Task[None]] = {}
        self._resumable: ConsumeStream | None = None  # What the next stream resumes.
        self.is_suspended = False  # That stream's RPC has ended.
        self._is_standby = False
        self._late_renewal = ""  # Why it cannot log in.
        self._has_served = False
        self._error: BaseException | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._task: asyncio.Task[None] | None = None

    def begin(self) -> None:
        """Start the background task that keeps a consume RPC open, unless it was started or the consumer stopped."""
        loop = self._connection.loop()
        if self._task is None and not (self.is_stopped or self._closing.is_set()):
            self._loop = loop
            self._task = asyncio.create_task(self._run())
            self._task.add_done_callback(self._on_task_done)

    async def wait(self) -> None:
        """Wait for the next wakeup, after which the caller must check the message buffer again.

        Raises:
            BrokerError: A non-retryable error occurred.
            StopAsyncIteration: The subscription is stopped or closed.
        """
        if self._error is not None:
            raise self._error
        if self.is_stopped or self._closing.is_set():
            raise StopAsyncIteration
        self._wakeup.clear()
        await self._wakeup.wait()

    async def wait_for_start_offset(self) -> None:
        """Wait until a stream consumer's start offset is resolved, so that `start="next"` sees every later publish.

        Raises:
            BrokerError: The reader was rejected, or no member has responded in time.
        """
        try:
            async with asyncio.timeout(effective_timeout_s(None, self.timeout)):
                with suppress(StopAsyncIteration):
                    while self.cursor.awaits_start_offset:
                        self.begin()
                        await self.wait()
        except TimeoutError:
            await self.close()
            text = "timed out waiting for the broker to resolve the stream's start offset"
            raise UnavailableError(text, "UNAVAILABLE", retryable=True) from None

    def raise_minimum_prefetch(self, in_progress: int) -> None:
        """Raise the adaptive prefetch to the number of messages that the program handles concurrently."""
        self._prefetch.raise_minimum_prefetch(in_progress)
        self._apply_prefetch()

    @property
    def has_adaptive_prefetch(self) -> bool:
        """Whether `on_starved` may change the prefetch."""
        return self._prefetch.is_adaptive

    def on_starved(self) -> None:
        """Adapt the prefetch, because the program wants a message and none is buffered."""
        self._prefetch.on_starved(
            sum(stream.in_progress for stream in self._streams), asyncio.get_running_loop().time()
        )
        self._apply_prefetch()

    def set_prefetch(self, prefetch: int) -> None:
        """Change the maximum number of unacked messages."""
        self._prefetch.set_fixed(prefetch)
        self._apply_prefetch()

    def _apply_prefetch(self) -> None:
        prefetch = self._available_prefetch()
        for stream in self._streams:
            if stream.prefetch != prefetch and not stream.is_ending.is_set():
                stream.prefetch = prefetch
                stream.has_pending.set()

    def _available_prefetch(self) -> int:
        """Return the prefetch for the newest RPC: the total minus the unacked messages of RPCs that are closing."""
        held = sum(stream.unacked for stream in self._streams if stream.is_ending.is_set())
        return max(0, self._prefetch.messages - held)

    def stop(self) -> None:
        """Stop delivering messages to the application, but keep the RPCs open for outstanding acks."""
        self.is_stopped = True
        self.messages.clear()
        self.set_prefetch(0)
        self._wakeup.set()

    def check_connection(self) -> None:
        """Raise UnavailableError if the cluster is unreachable, so that an outage does not look like an empty queue."""
        if self._late_renewal:
            raise UnavailableError(
                f"timed out waiting for a message; {self._late_renewal}", "UNAVAILABLE", retryable=True
            )
        status = self._connection.status
        if status.is_failing or not status.is_connected:
            text = f"timed out waiting for a message, and no member is reachable: {status.last_failure}"
            raise UnavailableError(text, "UNAVAILABLE", retryable=True)

    async def send_pending_acks(self) -> None:
        """Yield to the event loop, a few times at most, until the pending acks have been sent."""
        for _ in range(_TURNS_MAX):
            await asyncio.sleep(0)
            if not any(stream.unsent for stream in self._streams):
                return

    async def flush(self) -> None:
        """Wait, up to a timeout, until all acks so far are stored. Failed acks are logged, not raised."""
        with suppress(TimeoutError):
            async with asyncio.timeout(self._close_timeout_s()):
                await self._connection.order.wait_for_held_acks()
                for stream in filter(None, (self._resumable, *self._streams)):
                    await stream.flush()

    def _close_timeout_s(self) -> float:
        return min(_CLOSE_S, effective_timeout_s(None, self.timeout))

    def abandon(self) -> None:
        """Schedule the subscription to close. Any thread may call this."""
        if self._connection.is_inherited:  # the parent's loop must not be woken from here
            return
        self._closing.set()  # at once, so that no request asks for a further message
        if self._loop is not None:
            with suppress(RuntimeError):  # the loop has ended, and with it the streams
                self._loop.call_soon_threadsafe(self.close_soon)

    def close_soon(self) -> None:
        """Close in the background."""
        closing = asyncio.create_task(self.close())
        _abandoned.add(closing)
        closing.add_done_callback(_abandoned.discard)

    async def close(self) -> None:
        """Send pending acks and close all consume RPCs."""
        if self._connection.order.has_held_acks:
            self.stop()
            await self.flush()
        self._closing.set()
        self.messages.clear()  # Their streams end now, so they could not be acked.
        self._wakeup.set()
        if (former := self._resumable) is not None and former.unconfirmed and (former.is_suspended or former.is_paused):
            await self.flush()  # Only the next stream can send these acks.
        tasks = [*self._streams.values(), *filter(None, (self._task,))]
        if self._task is not None:
            self._task.cancel()
        for stream, serving in self._streams.items():
            stream.has_pending.set()
            if not stream.is_open:
                serving.cancel()
        if tasks:
            _, late = await asyncio.wait(tasks, timeout=self._close_timeout_s())
            for task in late:
                task.cancel()
            await asyncio.gather(*late, return_exceptions=True)
        self._abandon_resume(self._resumable)

    # --- streams ---
    async def _run(self) -> None:
        """Keep a consume RPC open, reconnecting with backoff.

        Raises:
            BrokerError: A non-retryable error occurred.
        """
        clock, pauses, skips_keepalives = asyncio.get_running_loop().time, 0, True
        while not self._closing.is_set() or self.is_suspended:
            began_s = clock()
            stream = ConsumeStream(
                self.queue,
                self._closing,
                self._available_prefetch(),
                counts_bytes=self._prefetch_bytes > 0,
                timeout=self.timeout,
                publisher=self._publisher,
            )
            if skips_keepalives:  # A probe in its place would cost more than the keepalive.
                stream.on_skip = self._connection.status.note_response
            stream.on_expired = self._prefetch.on_expired  # With a full prefetch, the same messages would expire again.
            stream.sends_exceptions, stream.cancels = self._options.sends_exceptions, self.cancels
            serving = self._streams[stream] = asyncio.create_task(self._run_rpc(stream))
            serving.add_done_callback(partial(self._on_stream_task_done, stream))
            ending = asyncio.create_task(stream.is_ending.wait())
            try:
                await asyncio.wait((serving, ending), return_when=asyncio.FIRST_COMPLETED)
            finally:
                ending.cancel()
            if stream.is_ending.is_set():
                # A call that cannot resume this one fences it, and repeats what is unacked by then.
                if self.cursor.is_named and not stream.session:
                    await asyncio.wait((serving,), timeout=_CLOSE_S)
                pauses = 0
                continue
            serving.result()
            skips_keepalives = not stream.has_skipped_keepalives  # The idle timeout of a proxy may have ended it.
            if stream.has_delivered or clock() - began_s > PAUSE_S[1]:  # It worked, or failed slowly.
                pauses = 0
            await asyncio.sleep(backoff_s(pauses))
            pauses += 1

    def _on_stream_task_done(self, stream: ConsumeStream, serving: "asyncio.Task[None]") -> None:
        self._streams.pop(stream, None)
        self._apply_prefetch()
        if not serving.cancelled():
            serving.exception()  # `_run` does not wait for a stream that is ending; the next one meets the same error

    def _on_task_done(self, task: "asyncio.Task[None]") -> None:
        """Save the background task's error, so that `wait` can raise it."""
        if task.cancelled():
            self._closing.set()  # by `close`, or by the end of the event loop
        else:
            self._error = task.exception()
            self._abandon_resume(self._resumable)
        self._wakeup.set()

    async def _run_rpc(self, stream: ConsumeStream) -> None:
        """Open a consume RPC and receive its messages until it ends.

        Raises:
            BrokerError: A non-retryable error occurred.
        """
        try:
            session = await self._connection.session(self.timeout)
        except UnavailableError:
            if not self._has_served:
                raise
            return  # Once a consumer has connected, it outlasts any outage.
        except AuthenticationError as error:
            if not (login := self._connection.login).awaits_renewal(error):
                raise
            if not self._late_renewal:
                self._late_renewal = f"waiting for a renewal of {login.access.rotated_credential_file}: {error}"
                log.warning("queue %r: %s", self.queue, self._late_renewal)
                if not self.cursor.is_named:  # A reader has no leases that could expire.
                    asyncio.get_running_loop().call_later(REJECTED_LOGIN_S, self._abandon_resume, self._resumable)
            await login.wait_for_renewal()
            return
        self._late_renewal = ""
        open_stream: Any = session.channel.stream_stream(  # the types of grpcio lose those of the messages
            _PATH,
            request_serializer=pb.ConsumeRequest.SerializeToString,
        )
        name = (CLIENT_NAME_KEY, quote(self._options.client_name[:CLIENT_NAME_CHARACTERS_MAX], errors="replace"))
        stopping = (CANNOT_STOP_KEY, quote(self.cancels.cannot_stop))
        grace = [(RESUME_GRACE_KEY, "true")] if self.asks_for_grace else []
        call = open_stream(metadata=(*session.metadata, (RESUMABLE_KEY, "true"), name, stopping, *grace))
        stream.is_open = self._has_served = True
        stream.on_silence = partial(self._connection.members.leave_silent_member, session.channel)
        if (former := self._resumable) is not None:
            stream.granted, stream.is_paused = 0, True
            asyncio.get_running_loop().call_later(
                _RESUME_S, lambda: stream.is_paused and not stream.session and call.cancel()
            )
        first = pb.ConsumeRequest(
            queue=self.queue,
            credit=stream.granted,
            credit_bytes=self._prefetch_bytes,
            subscription=self._name,
            priority=self._options.priority,
            consumer_timeout_ms=self._options.timeout_ms,
            stream=self.cursor.options_for_next_rpc(),
            resume=None if former is None else former.begin_resume(self.cursor.next_offset),
        )
        try:
            with self._connection.members.using(session.channel, partial(self._move, stream, call)):
                reading = self._read(call, stream, session, former)
                await run_duplex(session, call, reading, stream.send_acks(call, first, self._apply_prefetch))
        except grpc.aio.AioRpcError as error:
            self._recover(stream, session, error)
        finally:
            stream.on_silence = None
            if former is not None and not stream.session:
                former.unpause()
            self._on_rpc_ended(stream)

    def _recover(self, stream: ConsumeStream, session: SessionChannel, error: grpc.aio.AioRpcError) -> None:
        reason = from_rpc(error).reason
        if reason == "QUEUE_NOT_FOUND":
            for each in filter(None, (stream, self._resumable)):
                each.is_queue_deleted = True
        if reason == "READER_IN_USE":
            self._abandon_resume(self._resumable)
            if not self._is_standby:
                log.warning("stream %r: another instance has this reader's name; waiting until it ends", self.queue)
            self._is_standby = True
            self._connection.status.note_success()
        # The next call tells whether a fenced reader was reset, replaced or deleted. A resume fences a drained stream.
        elif not (stream.is_ending.is_set() or (stream.missed is not None and reason == "READER_FENCED")):
            self._connection.recover(session, error)

    def _on_rpc_ended(self, stream: ConsumeStream) -> None:
        if stream is not self._resumable:
            stream.end()
            return
        stream.suspend()
        self.is_suspended = True
        if self._closing.is_set() and not stream.is_paused:
            self._abandon_resume(stream)

    def _abandon_resume(self, stream: ConsumeStream | None) -> None:
        """Stop trying to resume a consume RPC. Its unacked messages lose their leases once it has ended."""
        if stream is not None and stream is self._resumable:
            if stream.is_suspended:
                stream.end()
            self._resumable, self.is_suspended = None, False
            self._wakeup.set()

    def _move(self, stream: ConsumeStream, call: Any) -> None:
        """Continue consuming on another member, because the current one has stopped responding.

        An RPC with a session stays open, because closing it would make a member that is merely slow requeue its
        messages. Any other has no leases to transfer.
        """
        if stream.session:
            stream.is_ending.set()
        else:
            call.cancel()

    def _begin_session(self, stream: ConsumeStream, given: pb.ConsumerSession, former: ConsumeStream | None) -> None:
        """Handle an RPC's first response: save its session id, and adopt the unacked messages of the `former` RPC."""
        stream.session, self._is_standby = given.id, False
        if self.cursor.is_named:
            stream.failures = NackedOffsets()
        if former is not None:
            if not former.is_over and given.HasField("kept"):
                former.transfer_to(stream, decode_id_ranges(given.kept), decode_id_ranges(given.gone))
            elif given.kept.ids:  # The program was told that they are lost. Closing the stream requeues them.
                stream.is_ending.set()
            former.close()
            self._abandon_resume(former)
            stream.unpause()
            self._apply_prefetch()
        self._resumable = stream if given.id else None

    async def _read(
        self, call: Any, stream: ConsumeStream, session: SessionChannel, former: ConsumeStream | None
    ) -> None:
        is_first = True
        while (raw := await call.read()) is not grpc.aio.EOF:
            response, bodies, start, _ = _BODIES.decode(raw)
            if is_first:
                self._begin_session(stream, response.session, former)
                is_first = False
            if stream.is_ending.is_set():  # A resume or the close requeues what a silent member delivers late.
                stream.note_response(response)
                continue
            if stream.missed is not None or response.HasField("stream"):
                stream.missed = self.cursor.record_response(self.queue, response, stream.missed)
                stream.redelivers = self.cursor.is_named
                self._wakeup.set()
            if response.ids and not (self.is_stopped or self._closing.is_set()):
                self._buffer_messages(stream, response, bodies, start)
            stream.note_response(response)
            if response.ids or response.answered:
                self._connection.status.note_success()
            else:
                self._connection.status.note_response()
            if response.ending:
                self._connection.members.leave_member(session.channel)
                stream.is_ending.set()
                stream.has_pending.set()

    def _buffer_messages(self, stream: ConsumeStream, response: pb.ConsumeResponse, bodies: bytes, at: int) -> None:
        """Buffer the messages of a response, whose bodies start at offset `at`."""
        now_s, received_s = asyncio.get_running_loop().time(), read_lease_clock_s()
        for first, count, size, info in decode_message_runs(response, self.queue):
            for number in range(first, first + count):
                self.messages.append(Message(stream, number, bodies[at : at + size], info, received_s))
                at += size
            if (deliveries := info[2]) > 1:
                again = stream.held.intersection(range(first, first + count))
                stream.redelivered.update(dict.fromkeys(again, deliveries))
            stream.unacked += count
            stream.held.update(range(first, first + count))
            self._prefetch.on_delivery(count, now_s)
        stream.has_delivered = True
        if response.groups:
            stream.has_groups = True
        self._wakeup.set()


_abandoned: set["asyncio.Task[None]"] = set()  # The loop holds only weak references to tasks.
