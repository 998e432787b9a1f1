"""Frames into two whole connections of the nghttp2 engine, on the log in memory and in virtual time.

No input may crash the process or raise an unexpected exception. The member writes only valid frames, and releases
everything once the connections have ended. An input is a list of steps; the first byte of each says what it does.
"""

import asyncio
import gzip
import random
from collections.abc import Callable
from typing import Any
from unittest import mock

from hyperframe.frame import Frame
from structlog.testing import capture_logs

from sybline.api.engines.nghttp2 import server
from sybline.auth.tokens import hash_token
from sybline.state_machine.commands import OpenSession
from sybline.v1 import mq_pb2, streams_pb2
from tests.simulation.amqp_fuzz.virtual_loop import MemorySocket, VirtualLoop
from tests.support import raw_http2 as h2
from tests.support import streams
from tests.support.api_server import Api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.replicas import consumer_named

SEPARATOR = b"\xfe\xfd"
FRAME = b"F"  # Its type, flags, stream and payload follow.
CALL = b"C"  # The headers of the next stream. Its method and its further fields follow, by number.
MESSAGE = b"M"  # A message on the latest stream but n. Then n, its flags and the request follow.
LARGE = b"L"  # A publish of n KiB on the latest stream.
RAW, TURN, FLUSH, WAIT, DIAL, SWITCH, UNREAD, STALL, DRAIN = (bytes((each,)) for each in b"RTfWDSUsd")
TOKEN = ("authorization", "Bearer fuzz")
METHODS = (
    *(f"/MQ.MQEndpoints/{name}" for name in ("CreateQueue", "SubmitMessage", "GetMessages", "Login", "Nothing")),
    *(f"/sybline.v1.Streams/{name}" for name in ("Publish", "Consume")),
    *(f"/grpc.health.v1.Health/{name}" for name in ("Check", "Watch")),
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
)
FIELDS = (
    [TOKEN],
    [],
    [TOKEN, ("grpc-timeout", "10m")],
    [TOKEN, ("grpc-encoding", "gzip")],
    [TOKEN, ("syb-wait-ms", "5000"), ("grpc-timeout", "2S")],
    [("a", "x" * 40_000), ("b", "x" * 40_000)],
)
WAITS_S_MAX = 200  # In all, because each virtual second costs several timers.
RELEASE_S_MAX = 200
SETTLE_S = 0.02


def _call(method: int, *requests: Any, fields: int = 0, flags: int = 1) -> list[bytes]:
    """Return the steps of a call. Of `flags`, 1 ends the stream, and 2 marks the messages as compressed."""
    encoded = [each if isinstance(each, bytes) else each.SerializeToString() for each in requests]
    return [CALL + bytes((method, fields)), *(MESSAGE + bytes((0, flags)) + each for each in encoded), FLUSH]


def _list_conversations() -> list[list[bytes]]:
    start = [DIAL, *_call(0, mq_pb2.QueueInfo(routingKey="q", name="q", size=100))]
    body = mq_pb2.MessageInfo(routingKey="q", data=b"body")
    fetch = mq_pb2.RequestMessageData(queueName="q", amount=5)
    consume = _call(6, streams_pb2.ConsumeRequest(queue="q", credit=5), flags=0)
    publish = _call(5, streams.frame(1, b"body"), streams.frame(2, b"body"), flags=0)
    large = [CALL + b"\1\0", LARGE + b"\x50", FLUSH]
    ping, small_window = FRAME + b"\6\0\0" + bytes(8), FRAME + b"\4\0\0" + h2.settings(window=3)[9:]
    resets = [FRAME + bytes((3, 0, stream)) + bytes(4) for stream in (3, 5)]
    windows = [FRAME + bytes((8, 0, stream)) + (100_000).to_bytes(4) for stream in (0, 3, 5)]
    compressed = _call(1, gzip.compress(body.SerializeToString() * 3_000, mtime=0), fields=3, flags=3)
    return [
        [*start, *_call(1, body), ping, *_call(2, fetch), ping, WAIT + b"\1"],
        [*start, *consume, *publish, *resets, TURN, WAIT + b"\x82"],
        [*start, *consume, UNREAD, *large, *large, *windows, UNREAD, FLUSH],
        [*start, *compressed, small_window, *_call(2, fetch, fields=4), WAIT + b"\3", *windows, FLUSH],
        [*start, STALL, *_call(1, body, fields=2), SWITCH, DIAL, *consume, STALL, DRAIN, WAIT + b"\1"],
        [DIAL, *_call(3, mq_pb2.Credentials(username=ADMIN, password=ADMIN_PASSWORD), fields=1), *_call(4, fields=5)],
        [DIAL, *_call(7, b""), *_call(8, b"", fields=2), *_call(9, b":\0", b"\x22\x0eMQ.MQEndpoints", flags=0)],
        [DIAL, FRAME + b"\1\4\1" + h2.header_block(METHODS[7], FIELDS[2]), FRAME + b"\0\1\1" + h2.message(b""), FLUSH],
        [*start, *consume, WAIT + b"\x30", FRAME + b"\6\1\0goodbye!", FRAME + b"\7\0\0" + bytes(8), RAW + b"\0"],
    ]


VOCABULARY = sorted({step for each in _list_conversations() for step in each})


def list_seeds() -> list[bytes]:
    return [SEPARATOR.join(each) for each in _list_conversations()]


def mutate(mutate_bytes: Callable[[bytes, int], bytes], data: bytes, size_max: int, seed: int) -> bytes:
    """Change the order of valid steps as often as their bytes."""
    dice, conversation = random.Random(seed), data.split(SEPARATOR)
    if dice.random() < 0.5:
        return mutate_bytes(data, size_max)
    for _ in range(dice.randint(1, 4)):
        at = dice.randint(1, max(1, len(conversation)))
        inserted = dice.choice([VOCABULARY, VOCABULARY, conversation, []])
        conversation[at : at + (not inserted)] = dice.sample(inserted, bool(inserted))
    return SEPARATOR.join(conversation)[:size_max]


def check(data: bytes) -> list[bytes]:
    """Play the steps, and return what each connection has received."""
    unhandled: list[dict[str, Any]] = []
    with asyncio.Runner(loop_factory=VirtualLoop) as runner, capture_logs() as logs:
        runner.get_loop().set_exception_handler(lambda _, details: unhandled.append(details))
        try:
            return runner.run(_play(data.split(SEPARATOR)))
        finally:  # These are the cause of whatever else has failed.
            for each in (*unhandled, *(each for each in logs if each["log_level"] == "error")):
                raise AssertionError(each) from each.get("exception")


async def _hash_inline(function: Callable[[], Any], _deadline_s: float) -> Any:
    """Replace the hashing threads, for which virtual time would not wait."""
    await asyncio.sleep(0)
    return function()


async def _play(conversation: list[bytes]) -> list[bytes]:
    api, loop = Api(port=1, engine="nghttp2", connection_age_s=40), asyncio.get_running_loop()
    assert isinstance(loop, VirtualLoop)
    loop.follow(api.clock)
    random.seed(0)  # For the jitter of ages.
    with (
        mock.patch.object(api.hasher, "_run_in_pool", _hash_inline),
        mock.patch.object(server, "_listen_on_all_addresses", return_value=[None]),
        mock.patch.object(server, "Acceptor", return_value=mock.Mock(port=1)),
    ):
        await api.start()
        epoch = api.log.machine.credential(ADMIN).epoch
        api.log.apply(OpenSession(ADMIN, epoch, hash_token("fuzz"), consumer_named("fuzz"), 10**9))
        scene = _Scene(api)
        for step in conversation:
            await scene.play(step[:1], step[1:].ljust(3 * (step[:1] != RAW and len(step) < 3), b"\0"))
        await scene.finish()
    return [bytes(each.received) for each in scene.sockets]


class _Socket(MemorySocket):
    stream = -1  # The latest one.

    def get_write_buffer_size(self) -> int:
        return int(self._is_full)

    def write_eof(self) -> None:
        pass


class _Scene:
    def __init__(self, api: Api) -> None:
        self.api, self.log, self.engine = api, api.log, api.server.engine
        self.sockets: list[_Socket] = []
        self._current = self._other = _Socket()
        self._current.protocol = asyncio.Protocol()
        self._written = b""
        self._waits_left_s = WAITS_S_MAX
        self._draining: asyncio.Task[None] | None = None

    def _encode(self, letter: bytes, data: bytes) -> bytes:
        stream = max(1, self._current.stream)
        if letter == FRAME and len(data) > 2:
            return h2.frame(data[0], data[1], data[2], data[3:])
        if letter == CALL:
            self._current.stream += 2
            return h2.header_frames(self._current.stream, _BLOCKS[data[0] % len(METHODS)][data[1] % len(FIELDS)])
        if letter == MESSAGE:
            message = h2.message(data[2:], flag=data[1] >> 1)
            return h2.data(max(1, stream - 2 * data[0]), message, ends=bool(data[1] & 1))
        if letter == LARGE:
            request = mq_pb2.MessageInfo(routingKey="q", data=bytes(data[0] << 10))
            return h2.data(stream, h2.message(request.SerializeToString()))
        return data

    async def play(self, letter: bytes, data: bytes) -> None:
        if letter in (FRAME, CALL, MESSAGE, RAW):
            self._written += self._encode(letter, data)
            return
        if letter == LARGE:  # It needs the credit that the member grants meanwhile.
            frames = self._encode(letter, data)
            for at in range(0, len(frames), h2.FRAME_BYTES):
                await self.play(RAW, frames[at : at + h2.FRAME_BYTES])
                await self.play(FLUSH, b"")
            return
        self._current.send(self._written)
        self._written = b""
        if letter == FLUSH:  # The other steps race with the frames that were just read.
            await self._pass(SETTLE_S)
        elif letter == WAIT:
            seconds = min(data[0], self._waits_left_s)
            self._waits_left_s -= seconds
            await self._pass(seconds)
        elif letter == DIAL and self._draining is None:
            await self._dial()
        elif letter == SWITCH:
            self._current, self._other = self._other, self._current
        elif letter == UNREAD:
            self._current.set_unread(not self._current.is_unread)
        elif letter == STALL:
            (self.log.released.clear if self.log.released.is_set() else self.log.released.set)()
        elif letter == DRAIN and self._draining is None:
            self._draining = asyncio.create_task(self.api.server.drain(2.0))
        else:
            await asyncio.sleep(0)

    async def _pass(self, seconds: float) -> None:
        await asyncio.sleep(seconds)
        if self.log.released.is_set():
            self.log.advance(0)

    async def _dial(self) -> None:
        self._current.abort()
        self._current = _Socket()
        self.sockets.append(self._current)
        self.engine._accept(self._current)
        await asyncio.sleep(0)
        self._written = h2.PREFACE + h2.settings()

    async def finish(self) -> None:
        await self.play(FLUSH, b"")
        for each in self.sockets:
            each.abort()
            _check_frames(memoryview(bytes(each.received)))
        self.log.released.set()
        end_s, pause_s = self.api.clock.now_s + RELEASE_S_MAX, SETTLE_S
        while held := {name: value for name, value in self._list_held().items() if value}:
            assert self.api.clock.now_s < end_s, held
            await self._pass(pause_s)
            pause_s *= 2
        await (self._draining or self.api.server.drain(0.0))
        self.log.machine.check_invariants()
        assert not self.api.metrics.panics
        assert not self.api.ended_because

    def _list_held(self) -> dict[str, object]:
        dispatcher, shared, stages = self.api.server._dispatcher, self.engine._shared, self.api.api_context.in_flight
        return {
            "connections": self.engine._shared.connections,
            "calls": shared.calls or self.api.server.services.long_calls._endings,
            "timers": shared.timers._slots,
            "tasks": asyncio.all_tasks() - {asyncio.current_task(), self._draining, *self.api.server._tasks},
            "unauthenticated": [each for each in dispatcher._unauthenticated.values() if each._calls],
            "memory": [*stages.receiving._held, *stages.replicating._held, *stages.sending._held],
        }


_BLOCKS = [[h2.header_block(method, fields) for fields in FIELDS] for method in METHODS]


def _check_frames(data: memoryview) -> None:
    while data:
        frame, size = Frame.parse_frame_header(data[:9], strict=True)
        frame.parse_body(data[9 : 9 + size])
        assert frame.body_len == size
        data = data[9 + size :]
