"""Consuming by a stream: messages come by themselves, answers go in groups.

A message belongs to the stream that brought it. When a member ends a stream, the consumer opens another one for
further messages and answers the old ones where they came from. When a stream breaks, the members deliver every message
again whose answer they had not stored yet; `Message.is_lost` tells.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from itertools import pairwise
from math import ceil
from types import TracebackType
from typing import Any, Final
from weakref import finalize

import grpc

from sybline import limits
from sybline.client.connection import PAUSE_S, Connection, SessionChannel, converse
from sybline.client.delivery import Delivered, Facts, read_rows
from sybline.client.supply import Supply
from sybline.large_field import LargeField
from sybline.v1 import streams_pb2 as pb

PREFETCH_MAX: Final = 10_000  # as members allow
RETURN_DELAY_S_MAX: Final = limits.RETURN_DELAY_MS_MAX // 1000
_PATH: Final = "/sybline.v1.Streams/Consume"
_BODIES: Final = LargeField(pb.ConsumeResponse, "bodies")
_CLOSE_S: Final = 10.0
INTERRUPTED_S: Final = 1.0  # after a block was cancelled: a program that ends has closed its consumer by then


class Message(Delivered):
    """A message of a queue. `async with message:` settles it at the end, or gives it back if the block raises.

    If the block is cancelled because the program ends, that is no failed attempt.
    """

    __slots__ = ("_consumer", "_request", "_stream", "body", "id")

    def __init__(self, stream: "_Stream", id_: int, body: bytes, facts: Facts) -> None:
        self.id = id_  # names the message in its queue, also when it is delivered again
        self.body = body
        self.facts = facts
        self._stream = stream
        self._request = 0  # of the stream, which has the answer; 0: there is none yet
        self._consumer: Consumer | None = None  # it lives until its message is answered, also if the program dropped it

    @property
    def is_lost(self) -> bool:
        """Return whether the message may be delivered again: its stream was over, or its lease, before its answer."""
        return self._request in self._stream.late or (self._stream.is_over and not self._is_stored())

    def _is_stored(self) -> bool:
        """Return whether a member has stored the answer, as far as this client knows."""
        return 0 < self._request <= self._stream.stored_requests and self._request not in self._stream.late

    def ack(self) -> None:
        """Remove the message from the queue: it is done."""
        self._answer(self._stream.done)

    def give_back(self, *, after_s: float = 0.0) -> None:
        """Let the message be delivered again, as a failed attempt.

        `after_s`: not before, up to RETURN_DELAY_S_MAX; the message keeps its place in the queue.
        """
        check_delay(after_s)
        if after_s and not self._request:
            self._stream.delays_ms[self.id] = ceil(after_s * 1000)
        self._answer(self._stream.returned)

    def reject(self) -> None:
        """Never deliver the message again: it becomes a dead letter, if its queue keeps them."""
        self._answer(self._stream.rejected)

    def _answer(self, ids: list[int]) -> None:
        if not self._request:
            stream = self._stream
            self._consumer = None
            self._request = stream.requests + 1
            stream.answered_bytes += len(self.body)
            if not ids:  # otherwise an earlier answer has said so
                stream.has_news.set()
            ids.append(self.id)

    async def __aenter__(self) -> "Message":
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if kind is None:
            self._answer(self._stream.done)  # as `leave_block` does, with two calls less for each message
        else:
            self.leave_block(kind)

    def leave_block(self, kind: type[BaseException] | None) -> None:
        """Answer at the end of a block. `kind`: of what it raised."""
        if kind is None:
            self.ack()
        elif issubclass(kind, Exception):
            self.give_back()
        else:
            # Cancelled, or interrupted by Ctrl-C or `sys.exit`. If the consumer ends now, members return the message,
            # and not as failed. Otherwise the program only gave up this one, for instance because of a time limit.
            self._consumer = None
            asyncio.get_running_loop().call_later(INTERRUPTED_S, self.give_back)


def check_delay(after_s: float) -> None:
    """Raise ValueError unless members take this delay."""
    if not 0 <= after_s <= RETURN_DELAY_S_MAX:
        raise ValueError(f"after_s must be from 0 to {RETURN_DELAY_S_MAX}, not {after_s}")


class _Stream:
    """One stream: its messages, and the answers to them."""

    def __init__(self, closing: asyncio.Event, prefetch: int, *, counts_bytes: bool) -> None:
        self._closing = closing
        self.prefetch = prefetch
        self.granted = prefetch  # credit since the beginning
        self._counts_bytes = counts_bytes
        self.answered_bytes = 0  # since the last request
        self._answered_messages = 0
        self.is_open = False
        self.has_brought = False  # a message
        self.done: list[int] = []
        self.returned: list[int] = []
        self.delays_ms: dict[int, int] = {}  # of returned messages
        self.rejected: list[int] = []
        self.has_news = asyncio.Event()
        self.is_ending = asyncio.Event()  # no further message comes
        self.is_over = False
        self.unanswered = 0
        self.requests = 1  # the first one has no answers
        self.stored_requests = 0  # whose answers are stored
        self.late: set[int] = set()  # requests of which some answer came too late
        self._late_messages = 0

    @property
    def in_work(self) -> int:
        """Return how many messages the program has not answered."""
        return self.unanswered - len(self.done) - len(self.returned) - len(self.rejected)

    async def answer(self, call: Any, first: pb.ConsumeRequest) -> None:
        """Send answers, with credit for as many further messages, and end the stream when it is of no more use."""
        await call.write(first)
        while True:
            await self.has_news.wait()
            self.has_news.clear()
            lists, delays_ms = (self.done, self.returned, self.rejected), self.delays_ms
            self.done, self.returned, self.rejected, self.delays_ms = [], [], [], {}
            messages = sum(map(len, lists))
            self.unanswered -= messages
            self._answered_messages += messages
            is_last = self._closing.is_set() or (self.is_ending.is_set() and not self.unanswered)
            takes_more = not (is_last or self.is_ending.is_set())
            credit = max(0, self.prefetch - (self.granted - self._answered_messages)) if takes_more else 0
            if messages or credit:
                self.requests += 1
                self.granted += credit
                done, returned, rejected = (_ranges(ids, delays_ms) for ids in lists)
                request = pb.ConsumeRequest(credit=credit, done=done, returned=returned, rejected=rejected)
                if self._counts_bytes:
                    request.credit_bytes, self.answered_bytes = self.answered_bytes, 0
                if delays_ms:
                    request.return_delays_ms.extend(delays_ms.get(id_, 0) for id_ in returned.ids)
                await call.write(request)
            if is_last:
                await call.done_writing()
                return

    def note_stored(self, response: pb.ConsumeResponse) -> None:
        """Note which answers a member has stored. It does not tell which of them were too late."""
        if response.answered_too_late > self._late_messages:
            self._late_messages = response.answered_too_late
            self.late.update(range(self.stored_requests + 1, response.answered + 1))
        self.stored_requests = response.answered


def _ranges(ids: list[int], delays_ms: Mapping[int, int]) -> pb.MessageRanges:
    """Return numbers as ranges. Messages with different delays are in different ones."""
    ids.sort()
    starts = [
        at
        for at, (before, number) in enumerate(pairwise(ids), 1)
        if number - before != 1 or (delays_ms and delays_ms.get(before) != delays_ms.get(number))
    ]
    bounds = (0, *starts, len(ids)) if ids else ()
    return pb.MessageRanges(
        ids=[ids[start] for start in bounds[:-1]], counts=[end - start for start, end in pairwise(bounds)]
    )


def check_prefetch(prefetch: int, *, least: int) -> None:
    """Raise ValueError unless members take this number of messages without an answer."""
    if not least <= prefetch <= PREFETCH_MAX:
        raise ValueError(f"prefetch must be from {least} to {PREFETCH_MAX}, not {prefetch}")


def check_workers(workers: int) -> None:
    """Raise ValueError unless so many messages can be handled at a time."""
    if not 1 <= workers <= PREFETCH_MAX:
        raise ValueError(f"workers must be from 1 to {PREFETCH_MAX}, not {workers}")


class Consumer:
    """The messages of one queue, as an asynchronous iterator. Several consumers share the queue.

    One that the program drops, for instance by leaving its loop, closes by itself.
    """

    def __init__(
        self, connection: Connection, queue: str, *, prefetch: int | None = None, prefetch_bytes: int = 0
    ) -> None:
        """`prefetch` and `prefetch_bytes`: see `Broker.consume`."""
        if prefetch is not None:
            check_prefetch(prefetch, least=1)
        if prefetch_bytes < 0:
            raise ValueError(f"prefetch_bytes must not be below 0, as {prefetch_bytes} is")
        self.subscription = Subscription(connection, queue, prefetch, prefetch_bytes)
        finalize(self, self.subscription.abandon).atexit = False

    def __aiter__(self) -> "Consumer":
        return self

    def __anext__(self) -> Awaitable[Message]:
        return self.receive(self.subscription.lack)

    async def receive(self, lack: Callable[[], None]) -> Message:
        """Return the next message. `lack` is called whenever there is none."""
        subscription = self.subscription
        while True:
            while subscription.messages:
                message = subscription.messages.popleft()
                if not message._stream.is_over:  # otherwise it is lost
                    message._consumer = self
                    return message
            subscription.begin()
            lack()
            await subscription.wait()

    async def run(self, handle: Callable[[Message], Awaitable[object]], *, workers: int = 1) -> None:
        """Call `handle` with each message, for up to `workers` messages at a time, until this is cancelled or closed.

        A message is removed when `handle` returns. An exception gives it back and ends the run, as it ends a loop. The
        messages that others have in work then, or when this is cancelled, return to the queue, and not as failed.

        Raises:
            BrokerError: the consumer cannot go on, for instance because its queue was deleted.
        """
        check_workers(workers)
        self.subscription.expect(workers)
        working = [asyncio.create_task(self._work(handle)) for _ in range(workers)]
        try:
            await asyncio.gather(*working)
        finally:
            for task in working:
                task.cancel()
            await asyncio.gather(*working, return_exceptions=True)
            await self.close()

    async def _work(self, handle: Callable[[Message], Awaitable[object]]) -> None:
        async for message in self:
            has_failed = True
            try:
                await handle(message)
                has_failed = False
            except asyncio.CancelledError:
                has_failed = False  # no answer: `close` returns the message
                raise
            finally:
                if has_failed:
                    message.give_back()
            message.ack()

    def set_prefetch(self, prefetch: int) -> None:
        """Change how many messages may be here and not answered yet. Members may have sent more already.

        0: no further ones are asked for.
        """
        check_prefetch(prefetch, least=0)
        self.subscription.set_prefetch(prefetch)

    async def close(self) -> None:
        """Send all answers and end. Members return unanswered messages to their queue, and not as failed."""
        await self.subscription.close()

    async def __aenter__(self) -> "Consumer":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class Subscription:
    """Keeps a stream open that brings messages to a consumer. It does not know that, so that nothing keeps it."""

    def __init__(self, connection: Connection, queue: str, prefetch: int | None, prefetch_bytes: int) -> None:
        self.messages: deque[Message] = deque()
        self._prefetch_bytes = prefetch_bytes
        self._connection = connection
        self._queue = queue
        self._supply = Supply(prefetch)
        self._has_some = asyncio.Event()
        self._closing = asyncio.Event()
        self._streams: dict[_Stream, asyncio.Task[None]] = {}
        self._error: BaseException | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._task: asyncio.Task[None] | None = None

    def begin(self) -> None:
        """Open a stream, unless there is one."""
        loop = self._connection.loop()
        if self._task is None and not self._closing.is_set():
            self._loop = loop
            self._task = asyncio.create_task(self._run())
            self._task.add_done_callback(self._ended)

    async def wait(self) -> None:
        """Return when there may be a message.

        Raises:
            BrokerError: another stream would fail as well.
            StopAsyncIteration: this is closed.
        """
        if self._error is not None:
            raise self._error
        if self._closing.is_set():
            raise StopAsyncIteration
        self._has_some.clear()
        await self._has_some.wait()

    def expect(self, in_work: int) -> None:
        """Let as many messages come as the program works on at a time."""
        self._supply.expect(in_work)
        self._ask_for_supply()

    def lack(self) -> None:
        """Let more messages come, or fewer. The program wants one, and there is none."""
        self._supply.lack(sum(stream.in_work for stream in self._streams), asyncio.get_running_loop().time())
        self._ask_for_supply()

    def set_prefetch(self, prefetch: int) -> None:
        """Change how many messages may be here and not answered yet."""
        self._supply.fix(prefetch)
        self._ask_for_supply()

    def _ask_for_supply(self) -> None:
        for stream in self._streams:
            if stream.prefetch != self._supply.messages:
                stream.prefetch = self._supply.messages
                stream.has_news.set()

    def abandon(self) -> None:
        """Close soon. Any thread may call this."""
        self._closing.set()  # at once, so that no request asks for a further message
        if self._loop is not None:
            with suppress(RuntimeError):  # the loop has ended, and with it the streams
                self._loop.call_soon_threadsafe(self.close_soon)

    def close_soon(self) -> None:
        """Close, without a caller that waits for it."""
        closing = asyncio.create_task(self.close())
        _abandoned.add(closing)
        closing.add_done_callback(_abandoned.discard)

    async def close(self) -> None:
        """Send all answers and end."""
        self._closing.set()
        self.messages.clear()  # their streams end now and take no answers
        self._has_some.set()
        tasks = [*self._streams.values(), *filter(None, (self._task,))]
        if self._task is not None:
            self._task.cancel()
        for stream, serving in self._streams.items():
            stream.has_news.set()
            if not stream.is_open:
                serving.cancel()
        if tasks:
            _, late = await asyncio.wait(tasks, timeout=_CLOSE_S)
            for task in late:
                task.cancel()
            await asyncio.gather(*late, return_exceptions=True)

    # --- streams ---
    async def _run(self) -> None:
        """Keep a stream open that brings messages.

        Raises:
            BrokerError: another stream would fail as well.
        """
        clock, pause_s = asyncio.get_running_loop().time, PAUSE_S[0]
        while True:
            began_s = clock()
            stream = _Stream(self._closing, self._supply.messages, counts_bytes=self._prefetch_bytes > 0)
            serving = self._streams[stream] = asyncio.create_task(self._serve(stream))
            serving.add_done_callback(partial(self._forget, stream))
            ending = asyncio.create_task(stream.is_ending.wait())
            try:
                await asyncio.wait((serving, ending), return_when=asyncio.FIRST_COMPLETED)
            finally:
                ending.cancel()
            if stream.is_ending.is_set():
                pause_s = PAUSE_S[0]
                continue
            serving.result()
            if stream.has_brought or clock() - began_s > PAUSE_S[1]:  # it served, or failed slowly
                pause_s = PAUSE_S[0]
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, PAUSE_S[1])

    def _forget(self, stream: _Stream, serving: "asyncio.Task[None]") -> None:
        self._streams.pop(stream, None)
        if not serving.cancelled():
            serving.exception()  # `_run` does not wait for a stream that is ending; the next one meets the same error

    def _ended(self, task: "asyncio.Task[None]") -> None:
        """Keep the error that ended the streams for the program, which waits for a message."""
        if task.cancelled():
            self._closing.set()  # by `close`, or by the end of the event loop
        else:
            self._error = task.exception()
        self._has_some.set()

    async def _serve(self, stream: _Stream) -> None:
        """Open a stream and bring its messages until it is over.

        Raises:
            BrokerError: another stream would fail as well.
        """
        session = await self._connection.session()
        open_stream: Any = session.channel.stream_stream(  # the types of grpcio lose those of the messages
            _PATH,
            request_serializer=pb.ConsumeRequest.SerializeToString,
        )
        call = open_stream(metadata=session.metadata)
        stream.is_open = True
        first = pb.ConsumeRequest(queue=self._queue, credit=stream.granted, credit_bytes=self._prefetch_bytes)
        try:
            await converse(call, self._read(call, stream, session), stream.answer(call, first))
        except grpc.aio.AioRpcError as error:
            self._connection.recover(session, error)
        finally:
            stream.is_over = True

    async def _read(self, call: Any, stream: _Stream, session: SessionChannel) -> None:
        while (raw := await call.read()) is not grpc.aio.EOF:
            response, bodies, start, _ = _BODIES.decode(raw)
            if response.ids and not self._closing.is_set():
                self._take(stream, response, bodies, start)
            if response.answered:
                stream.note_stored(response)
            if response.ending:
                self._connection.move_on(session.channel)
                stream.is_ending.set()
                stream.has_news.set()

    def _take(self, stream: _Stream, response: pb.ConsumeResponse, bodies: bytes, at: int) -> None:
        """Take the messages of a response, whose bodies begin at `at`."""
        now_s = asyncio.get_running_loop().time()
        for first, count, size, facts in read_rows(response):
            for number in range(first, first + count):
                self.messages.append(Message(stream, number, bodies[at : at + size], facts))
                at += size
            stream.unanswered += count
            self._supply.came(count, now_s)
        stream.has_brought = True
        self._has_some.set()


_abandoned: set["asyncio.Task[None]"] = set()  # the loop alone would not keep them
