"""Bytes into two whole connections, before and after the login, on the log in memory and in virtual time.

No input may raise an unexpected exception or break an invariant of the state. The member writes only whole frames, and
releases everything once the connections have ended.
"""

import asyncio
import random
from collections.abc import Callable
from typing import Any
from unittest import mock

from structlog.testing import capture_logs

from sybline import limits
from sybline.amqp.context import AmqpContext
from sybline.amqp.server import AmqpServer
from sybline.amqp_codec.frames import FRAME_END, FRAME_HEAD, METHOD_FRAME, PROTOCOL_HEADER
from sybline.amqp_codec.method_codec import decode_method
from sybline.errors import NoLeader
from sybline.replication.pressure import Resource, ResourceAlarm
from sybline.service.amqp_model.errors import ReplyCode
from tests.interop.amqp_suites.differential import frames
from tests.simulation.amqp_fuzz import conversations as steps
from tests.simulation.amqp_fuzz.virtual_loop import MemorySocket, VirtualLoop
from tests.support.api_server import Api

KINDS = {steps.METHOD: frames.METHOD, steps.HEADER: frames.HEADER, steps.BODY: frames.BODY}
HANDSHAKE = steps.shake_hands()
VOCABULARY = sorted({step for each in steps.list_conversations() for step in each} | {steps.TURN})
EVENTS = [step for step in VOCABULARY if step[:1] not in KINDS]
SETTLE_S = 0.02  # Longer than acks linger.
WAITS_S_MAX = 100  # In all, because each virtual second costs several timers.
RELEASE_S_MAX = 3 * limits.CALL_DEADLINE_S_MAX


def list_seeds() -> list[bytes]:
    return [steps.SEPARATOR.join(each) for each in steps.list_conversations()]


def mutate(mutate_bytes: Callable[[bytes, int], bytes], data: bytes, size_max: int, seed: int) -> bytes:
    """Mostly change the order of valid steps, because nearly every changed byte ends a connection at once."""
    dice, conversation = random.Random(seed), data.split(steps.SEPARATOR)
    if dice.random() < 0.3:
        return mutate_bytes(data, size_max)
    for _ in range(dice.randint(1, 3)):
        outside_messages = [at for at, step in enumerate(conversation) if step[:1] not in (steps.HEADER, steps.BODY)]
        at = dice.choice([*outside_messages[1:], len(conversation)])
        inserted = dice.choice([VOCABULARY, EVENTS, conversation or EVENTS, []])
        conversation[at : at + (not inserted)] = dice.sample(inserted, bool(inserted))
    return steps.SEPARATOR.join(conversation)[:size_max]


def check(data: bytes) -> list[bytes]:
    """Play the steps, and return what each connection has received."""
    unhandled: list[dict[str, Any]] = []
    with asyncio.Runner(loop_factory=VirtualLoop) as runner, capture_logs() as logs:
        runner.get_loop().set_exception_handler(lambda _, details: unhandled.append(details))
        try:
            return runner.run(_play(data.split(steps.SEPARATOR)))
        finally:  # These are the cause of whatever else has failed.
            for each in (*unhandled, *(each for each in logs if each["log_level"] == "error")):
                raise AssertionError(each) from each.get("exception") or each.get("exc_info")


async def _hash_inline(function: Callable[[], Any], _deadline_s: float) -> Any:
    """Replace the hashing threads, for which virtual time would not wait."""
    await asyncio.sleep(0)
    return function()


async def _start_nothing() -> None:
    pass


async def _play(conversation: list[bytes]) -> list[bytes]:
    api, loop = Api(port=1), asyncio.get_running_loop()
    assert isinstance(loop, VirtualLoop)
    loop.follow(api.clock)
    with (
        mock.patch.object(api.hasher, "_run_in_pool", _hash_inline),
        mock.patch.object(api.server, "start", _start_nothing),
    ):
        await api.start()
        scene = _Scene(api)
        try:
            for step in conversation:
                await scene.play(step[:1], step[1:])
            await scene.finish()
        finally:
            scene.server.stop_listening()
    return [bytes(each.received) for each in scene.sockets]


class _Scene:
    def __init__(self, api: Api) -> None:
        self.api, self.log = api, api.log
        self.context = AmqpContext(api.server.services, version="0", needs_certificate=False)
        self.server = AmqpServer(self.context, "127.0.0.1", 0, capacity=100, tls=None)
        self.server.bind()
        self.server.start()
        self.sockets: list[MemorySocket] = []
        self._current: MemorySocket | None = None
        self._other: MemorySocket | None = None
        self._written = b""
        self._waits_left_s = WAITS_S_MAX

    async def play(self, letter: bytes, data: bytes) -> None:
        log = self.log
        if letter in KINDS:
            self._written += frames.frame(KINDS[letter], int.from_bytes(data[:1]), data[1:])
            return
        if letter == steps.RAW:
            self._written += data
            return
        if self._current is not None:
            self._current.send(self._written)
        self._written = b""
        match letter:  # These race with the frames that were just read.
            case steps.FLUSH:
                await self._pass(SETTLE_S)
            case steps.WAIT:
                seconds = min(int.from_bytes(data[:1]), self._waits_left_s)
                self._waits_left_s -= seconds
                await self._pass(seconds)
            case steps.DIAL | steps.LOGIN:
                await self._dial(HANDSHAKE if letter == steps.LOGIN else [])
            case steps.SWITCH:
                self._current, self._other = self._other, self._current
            case steps.UNREAD if self._current is not None:
                self._current.set_unread(not self._current.is_unread)
            case steps.STALL:
                (log.released.clear if log.released.is_set() else log.released.set)()
            case steps.ALARM:
                log.short = None if log.short else ResourceAlarm(1, Resource.DISK)
            case steps.LEADER:
                log.error = NoLeader() if log.has_leader else None
                log.has_leader = not log.has_leader
            case _:
                await asyncio.sleep(0)

    async def _pass(self, seconds: float) -> None:
        await asyncio.sleep(seconds)
        if self.log.released.is_set():
            self.log.advance(0)

    async def _dial(self, handshake: list[bytes]) -> None:
        if self._current is not None:
            self._current.abort()
        self._current = MemorySocket()
        self.sockets.append(self._current)
        self.server._accept(self._current)
        await asyncio.sleep(0)
        for step in handshake:
            await self.play(step[:1], step[1:])

    async def finish(self) -> None:
        await self.play(steps.FLUSH, b"")
        self.log.machine.check_invariants()
        for each in self.sockets:
            each.abort()
            _check_frames(bytes(each.received))
        self.log.released.set()
        self.log.short, self.log.error, self.log.has_leader = None, None, True
        end_s, pause_s = self.api.clock.now_s + RELEASE_S_MAX, SETTLE_S
        while held := {name: value for name, value in self._list_held().items() if value}:
            assert self.api.clock.now_s < end_s, held
            await self._pass(pause_s)
            pause_s *= 2
        self.log.machine.check_invariants()
        assert self.log.machine.internal_errors == self.context.errors[ReplyCode.INTERNAL_ERROR] == 0

    def _list_held(self) -> dict[str, object]:
        machine, gate, stages = self.log.machine, self.context.gate, self.api.api_context.in_flight
        sessions = [each for each in machine.sessions() if each.consumer != self.api.admin.consumer]
        return {
            "connections": [*self.server._connections, *self.server._logging_in],
            "tasks": asyncio.all_tasks() - {asyncio.current_task(), self.server._following},
            "watchers": self.context.queue_watchers,
            "consumers": [*gate.consumers._open, *gate.consumers._connected] or gate.multiplexer.scheduler.consumers,
            "memory": [*stages.receiving._held, *stages.replicating._held, *stages.sending._held],
            "sessions": list(sessions),
            "queues": [each for each in machine.queue_stats() if each.leased or each.options.exclusive],
        }


def _check_frames(data: bytes) -> None:
    at = len(data) if data == PROTOCOL_HEADER else 0
    while at < len(data):
        kind, _, size = FRAME_HEAD.unpack_from(data, at)
        at += FRAME_HEAD.size + size + 1
        assert data[at - 1] == FRAME_END
        if kind == METHOD_FRAME:
            decode_method(data[at - 1 - size : at - 1])
