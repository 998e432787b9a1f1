"""The pods of a fleet: each has its own connection and session, and handles one message at a time.

They speak the wire protocol directly, so that they can break a connection at any moment, and so that no client library
hides what a member does. Everything that they see goes into the history of the checker.
"""

import asyncio
import contextlib
import itertools
import random
import time
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace

import grpc

from sybline.v1 import streams_pb2 as pb
from tests.support.checker import (
    FAILED,
    OK,
    RETURN,
    SETTLE,
    UNKNOWN,
    Answer,
    Delivery,
    Fetch,
    Publish,
    build_body,
    read_body,
)
from tests.support.client import Client, outcome_of
from tests.support.load import Load
from tests.support.streams import Stream, stream

PASSWORD = "only for the pods"
TIMEOUT_S = 5.0  # then a pod tries the next member
LOGIN_S = 30.0  # logins wait for each other
PAUSE_S = (0.05, 1.0)  # the backoff after a failure: first and longest
WAIT_MS = 1_000  # of a long poll
DISCONNECT_SHARE = 0.02  # of messages: the pod disconnects without awaiting the confirm, or without an ack
CLOSE_SHARE = 0.01  # of messages: the consumer closes its stream without an ack
FORBIDDEN_SHARE = 0.02  # of messages: they go to another user's queue
HOLD_SHARE = 0.1  # of messages: the consumer works on them for up to `hold_s`
_BROKEN = (grpc.aio.AioRpcError, grpc.aio.InternalError, asyncio.InvalidStateError, TimeoutError)
_TRANSIENT = ("UNAVAILABLE", "RESOURCE_EXHAUSTED", "DEADLINE_EXCEEDED", "CANCELLED", "UNKNOWN")
_WRITE_FAILED = "Internal error from Core"  # how grpcio reports a write to a stream that has just ended


class Disconnected(Exception):
    """A stream ended before its response, or the pod broke it on purpose."""


@dataclass
class Pod(ABC):
    """A program of one user on one queue."""

    load: Load
    number: int
    user: str
    queue: str

    def __post_init__(self) -> None:
        self.name = f"pod{self.number}"
        self.served = 0  # confirms or deliveries
        self.rng = random.Random(f"{self.load.seed}/{self.name}")
        self._member = self.number
        self._client: Client | None = None
        self._session: tuple[tuple[str, str], ...] = ()
        self._pause_s = PAUSE_S[0]
        self._connection = contextlib.AsyncExitStack()  # also holds its streams

    async def run(self) -> None:
        """Work until the load stops."""
        try:
            await self._work()
        finally:
            await self._disconnect()

    @abstractmethod
    async def _work(self) -> None:
        """Publish or consume until the load stops."""

    async def _try[T](self, call: Callable[[Client], Awaitable[T]]) -> tuple[str, T | None]:
        """Return the outcome and the result of a call. After a failure, the next call goes to the next member.

        Raises:
            AioRpcError: the member returned an error that no fault explains.
        """
        try:
            if self._client is None:
                address = self.load.addresses[self._member % len(self.load.addresses)]
                self._client = await self._connection.enter_async_context(Client(address, timeout_s=LOGIN_S))
            self._client.metadata = self._session = self._session or await self._client.login(self.user, PASSWORD)
            self._client.timeout_s = TIMEOUT_S
            result = await call(self._client)
        except (*_BROKEN, Disconnected) as error:
            outcome = UNKNOWN
            if isinstance(error, grpc.aio.AioRpcError):
                if error.code().name not in _TRANSIENT and error.details() != _WRITE_FAILED:
                    raise
                outcome = self.load.note(error)
            await self._disconnect()
            await asyncio.sleep(self._pause_s * self.rng.uniform(0.5, 1.0))
            self._pause_s = min(2 * self._pause_s, PAUSE_S[1])
            return outcome, None
        self._pause_s = PAUSE_S[0]
        return OK, result

    async def _disconnect(self) -> None:
        self._client = None
        self._member += 1
        await self._connection.aclose()


@dataclass
class Publisher(Pod):
    """Publishes a message, and retries it on other members until it knows the outcome. Deduplication is on."""

    forbidden: str  # a queue of another user

    async def _work(self) -> None:
        for sequence in itertools.count(1):
            await asyncio.sleep(self.rng.uniform(0.0, 2 * self.load.settings.publish_every_s))
            if not self.load.is_publishing():
                return
            queue = self.forbidden if self.rng.random() < FORBIDDEN_SHARE else self.queue
            tag, start = f"{self.name}-{self.load.seed}-{sequence}", time.monotonic()
            code = None
            try:
                while code is None:
                    _, code = await self._try(lambda client, q=queue, t=tag, s=sequence: self._send(client, q, t, s))
            finally:
                outcome = UNKNOWN if code is None else OK if code == "OK" else FAILED
                self.load.history.publishes.append(Publish(tag, queue, self.name, start, time.monotonic(), outcome))
            allowed = (*_TRANSIENT, "OK" if queue == self.queue else "PERMISSION_DENIED")
            assert code in allowed, f"{tag} of {self.user} to {queue}: {code}"
            self.load.confirmed += outcome == OK
            self.served += outcome == OK

    @abstractmethod
    async def _send(self, client: Client, queue: str, tag: str, sequence: int) -> str:
        """Return the name of the status code of one message."""

    def _body(self, tag: str) -> bytes:
        return build_body(tag, self.load.settings.body_bytes)


class UnaryPublisher(Publisher):
    """Calls `SubmitMessage` with an idempotency key."""

    async def _send(self, client: Client, queue: str, tag: str, sequence: int) -> str:
        try:
            await client.publish(queue, self._body(tag), idempotency_key=tag)
        except grpc.aio.AioRpcError as error:
            if error.code() is not grpc.StatusCode.PERMISSION_DENIED:
                raise
            return error.code().name
        if self.rng.random() < DISCONNECT_SHARE:
            raise Disconnected  # as if the response had been lost
        return "OK"


class StreamPublisher(Publisher):
    """Sends frames of one message, under one producer id on all its streams."""

    _stream: tuple[Client, Stream] | None = None

    async def _send(self, client: Client, queue: str, tag: str, sequence: int) -> str:
        if self._stream is None or self._stream[0] is not client:
            self._stream = client, await self._connection.enter_async_context(stream(client, "Publish"))
        publish, body = self._stream[1], self._body(tag)
        frame = pb.PublishRequest(
            producer=self.name.encode(), sequence=sequence, routing_keys=[queue], sizes=[len(body)], bodies=body
        )
        async with asyncio.timeout(TIMEOUT_S):
            await publish.write(frame)
            if self.rng.random() < DISCONNECT_SHARE:
                await asyncio.sleep(self.rng.uniform(0.0, 0.02))  # before, while or after the frame is committed
                raise Disconnected
            response = await publish.read()
        if response is grpc.aio.EOF:
            raise Disconnected
        assert response.confirmed == sequence, f"{tag} got {response}"
        return str(response.refusals[0].code) if response.refusals else "OK"


class Consumer(Pod):
    """Acks most messages, and nacks some."""

    async def _handle(self) -> str:
        """Work on a message, and return how to answer it."""
        settings = self.load.settings
        self.served += 1
        if self.rng.random() < HOLD_SHARE:
            await asyncio.sleep(self.rng.uniform(0.0, settings.hold_s))
        return RETURN if self.rng.random() < settings.return_share else SETTLE

    def _record(self, delivery: Delivery, kind: str, start: float, outcome: str) -> None:
        answer = Answer(kind, self.queue, delivery.message_id, delivery.consumer, start, time.monotonic(), outcome)
        self.load.history.answers.append(answer)


class UnaryConsumer(Consumer):
    """Long-polls with `GetMessages` for one message, and calls `Ack` or `Nack`."""

    async def _work(self) -> None:
        history = self.load.history
        while self.load.is_consuming():
            start = time.monotonic()
            outcome, fetched = await self._try(lambda client: client.fetch(self.queue, 1, wait_ms=WAIT_MS))
            history.fetches.append(Fetch(self.queue, self.name, start, time.monotonic(), outcome))
            for message_id, body in fetched or ():
                delivery = Delivery(self.queue, message_id, self.name, start, time.monotonic(), 0, *read_body(body))
                history.deliveries.append(delivery)
                kind, start = await self._handle(), time.monotonic()
                outcome = UNKNOWN
                try:
                    outcome, _ = await self._try(
                        lambda client, k=kind, m=message_id: (client.ack if k == SETTLE else client.nack)(self.queue, m)
                    )
                except grpc.aio.AioRpcError as error:  # its lease has expired
                    if error.code() not in (grpc.StatusCode.FAILED_PRECONDITION, grpc.StatusCode.NOT_FOUND):
                        raise
                    outcome = outcome_of(error)
                finally:
                    self._record(delivery, kind, start, outcome)


async def _read(consume: Stream) -> pb.ConsumeResponse:
    async with asyncio.timeout(TIMEOUT_S):
        return await consume.read()


@dataclass
class _Answered:
    """An ack or nack that the member has not confirmed yet."""

    request: int  # its number on the stream
    delivery: Delivery
    kind: str
    start: float


@dataclass
class StreamConsumer(Consumer):
    """Answers each message in a request of its own, which also grants the credit for the next one."""

    prefetch: int
    id_prefix: bytes  # the ids of the original API have it before those of streams

    async def _work(self) -> None:
        for life in itertools.count():
            if not self.load.is_consuming():
                return
            held: deque[Delivery] = deque()
            answered: deque[_Answered] = deque()
            try:
                await self._try(lambda client, n=life, h=held, a=answered: self._consume(client, n, h, a))
            finally:  # the broker may have noticed the end of the stream long before the pod did
                for delivery, kind in (*((d, RETURN) for d in held), *((a.delivery, a.kind) for a in answered)):
                    self.load.history.deliveries.append(delivery)
                    self._record(delivery, kind, delivery.end, UNKNOWN)

    async def _consume(self, client: Client, life: int, held: deque[Delivery], answered: deque[_Answered]) -> None:
        granted = deque([time.monotonic()] * self.prefetch)  # no message is leased before its credit was granted
        requests, too_late, is_open = 1, 0, True
        async with stream(client, "Consume") as consume:
            await consume.write(pb.ConsumeRequest(queue=self.queue, credit=self.prefetch))
            while (response := await _read(consume)) is not grpc.aio.EOF:
                self._pause_s = PAUSE_S[0]
                self._confirm(answered, response.answered, is_in_time=response.answered_too_late <= too_late)
                too_late = max(too_late, response.answered_too_late)
                held += self._deliveries(response, f"{self.name}/{life}", granted)
                while held and is_open:
                    kind, chance = await self._handle(), self.rng.random()
                    if chance < DISCONNECT_SHARE:
                        raise Disconnected
                    if chance < DISCONNECT_SHARE + CLOSE_SHARE:
                        break
                    requests += 1
                    answered.append(_Answered(requests, held.popleft(), kind, time.monotonic()))
                    granted.append(time.monotonic())
                    ids = pb.MessageRanges(ids=[int.from_bytes(answered[-1].delivery.message_id[-8:], "big")])
                    await consume.write(pb.ConsumeRequest(credit=1, **{"done" if kind == SETTLE else "returned": ids}))
                if is_open and (held or response.ending or not self.load.is_consuming()):
                    is_open = False
                    await consume.call.done_writing()

    def _deliveries(self, response: pb.ConsumeResponse, consumer: str, granted: deque[float]) -> list[Delivery]:
        found, at, now = [], 0, time.monotonic()
        counts = response.counts or [1] * len(response.ids)
        for first, count, size in zip(response.ids, counts, response.sizes, strict=True):
            for number in range(first, first + count):
                assert granted, f"{consumer} got a message beyond its credit"
                message_id, body = self.id_prefix + number.to_bytes(8, "big"), response.bodies[at : at + size]
                found.append(Delivery(self.queue, message_id, consumer, granted.popleft(), now, 0, *read_body(body)))
                at += size
        return found

    def _confirm(self, answered: deque[_Answered], requests: int, *, is_in_time: bool) -> None:
        """Record the answers of so many requests. If one came too late, the member does not say which."""
        while answered and answered[0].request <= requests:
            each = answered.popleft()
            self.load.history.deliveries.append(replace(each.delivery, is_renewed=is_in_time))
            self._record(each.delivery, each.kind, each.start, OK if is_in_time else UNKNOWN)
