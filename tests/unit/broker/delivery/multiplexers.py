"""Members without a protocol: multiplexers that share one log in memory, and programs that consume from them."""

import asyncio

from sybline.delivery.batcher import Outcome
from sybline.delivery.consumer import Consumer
from sybline.delivery.consumers import Consumers
from sybline.delivery.multiplexer import Multiplexer
from sybline.service.job_reader import FrameworkJobReader
from sybline.state_machine import versions
from sybline.state_machine.commands import AnyCommand, BootstrapAdmin, Caller, DeclareQueue, OpenSession, RaiseVersion
from tests.support.manual_clock import ManualClock
from tests.support.memory_log import MemoryLog
from tests.support.replicas import FOR_EVER_MS, PASSWORD, batch, consumer_named, ranges_of, token_named


class RecordingLog(MemoryLog):
    """Keeps the entries as they were proposed."""

    def __init__(self, clock: ManualClock) -> None:
        super().__init__(clock)
        self.entries: list[AnyCommand] = []

    def propose_nowait(self, command, *, deadline_s):
        self.entries.append(command)
        return super().propose_nowait(command, deadline_s=deadline_s)


class Scene:
    """A cluster with the queues "q" and "r", and a user who is logged in."""

    def __init__(self, members: int = 1) -> None:
        self.clock = ManualClock()
        self.log = log = RecordingLog(self.clock)
        self.root = Caller("root", consumer_named("root"))
        log.apply(RaiseVersion(versions.KNOWN))
        log.apply(BootstrapAdmin("root", PASSWORD))
        epoch = log.machine.credential("root").epoch
        log.apply(OpenSession("root", epoch, token_named("root"), self.root.consumer, FOR_EVER_MS))
        for queue in "qr":
            log.apply(DeclareQueue(self.root, queue, queue, 100_000, 0, False))
        self.multiplexers = [
            Multiplexer(log, lambda: log.machine, self.clock, FrameworkJobReader()) for _ in range(members)
        ]
        self.consumers = [Consumers(each, log, lambda: log.machine, self.clock) for each in self.multiplexers]

    def publish(self, queue: str = "q", body: bytes = b"x", deadline_s: float = 30.0) -> "asyncio.Future[Outcome]":
        """Publish one message through the first member."""
        outcome = asyncio.get_running_loop().create_future()
        self.multiplexers[0].publish(batch(self.root, (queue, body)), outcome.set_result, deadline_s)
        return outcome

    async def consume(
        self, credit: int, queue: str = "q", *, member: int = 0, acks: bool = False, name: str = "", priority: int = 0
    ) -> "Worker":
        """Open a consumer. With `acks`, it acks each message at once and renews its credit."""
        worker = Worker(acks)
        worker.consumer = await self.consumers[member].open(self.root, queue, worker.on_change, name)
        worker.consumer.priority = priority
        worker.consumer.add_credit(credit)
        return worker

    def kinds(self) -> list[str]:
        """Return the kinds of the entries since the last call."""
        entries, self.log.entries = self.log.entries, []
        return [type(each).__name__ for each in entries]


class Worker:
    """The simplest adapter."""

    consumer: Consumer

    def __init__(self, acks: bool) -> None:
        self._acks = acks
        self._tag = 0
        self.received: list[int] = []

    def on_change(self) -> None:
        while deliveries := self.consumer.take_pending_deliveries():
            positions = [each.position + number for each in deliveries for number in range(each.count)]
            self.received += positions
            self.consumer.update_credit_after_send(0, 0)
            if self._acks:
                self.ack(positions)
                self.consumer.add_credit(len(positions))

    def ack(self, positions: list[int]) -> None:
        self._tag += 1
        self.consumer.settle(self._tag, ranges_of(positions))
