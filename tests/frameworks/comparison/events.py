"""What happens to a compared application. Each event of ALL is a scenario for Celery and for dramatiq."""

import asyncio
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field

from sybline.v1 import queues_pb2 as pb
from tests.frameworks.comparison.harness import CURRENT, PLAIN, Process, Side
from tests.support import releases
from tests.support.admin_cli import ask

HEARTBEAT_S = 3  # In the events of WITH_SHORT_HEARTBEATS, so that seconds stand for minutes.
SILENCE_S = 15  # A worker leaves a member that it has not heard for this long.
COMMON = ("calls", "canvas", "retries")  # Workloads that end alike, whichever process is converted.
FEATURES = ("failing", "tenants")
REPEATED = ("duplicate", "debounced")  # They are sent twice, before a worker runs.


@dataclass
class Fleet:
    """The senders and the workers of one side."""

    side: Side
    calls: str  # The module of the senders.
    command: Sequence[str]  # Of a worker; `{name}` is its name.
    slots: int  # Of a worker.
    queue: str
    dead_letter_queue: str
    workloads: Sequence[str] = ()  # Those of the application's packages.
    faults: Sequence[str] = ()  # Workloads that only a converted worker of this pool handles as the manual says.
    left_behind: Sequence[str] = COMMON  # Workloads that are queued when the package is taken out.
    long_task: str = "long"
    acks_at_start: bool = False  # Whether a plain worker sends the ack of the long task while that runs.
    workers: list[Process] = field(default_factory=list)

    async def send(self, *workloads: str, package: str = CURRENT) -> Process:
        """Start a sender, and return it once it has sent the workloads. The first also sends those of the packages."""
        number = len(self.side.processes)
        sender = self.side.shell(f"sender-{number}", self.calls, package)
        if number == 0:
            await sender.run(f"prepare(); send(*{self.workloads})")
        await sender.run(f"send(*{workloads})")
        return sender

    async def start_workers(self, *packages: str) -> None:
        for package in packages or (CURRENT,):
            name = f"worker-{len(self.workers)}"
            self.workers.append(self.side.start(name, *(x.format(name=name) for x in self.command), package=package))
        await self.side.wait_for_notes("worker_ready", len(self.workers))

    def release_long_task(self) -> None:
        (self.side.directory / "released").touch()

    async def wait_for_acks(self) -> None:
        """Wait until the queue is empty. A plain gevent worker of an older Celery drops pending acks when it stops."""

        async def is_empty() -> bool:
            return not await self._count_messages()

        await self.side.wait(is_empty, f"{self.queue} is empty")

    async def finish(self) -> None:
        """Stop the workers once the queue is empty, and note what the broker has kept."""
        await self.wait_for_acks()
        for code in await asyncio.gather(*(worker.stop() for worker in self.workers)):
            self.side.note("exit codes", code)
        self.side.note("messages left", await self._count_messages())
        dead = await self._count_dead_letters()
        for name in {*dead, *(key.removeprefix("hooks of ") for key in self.side.notes() if "hooks of " in key)}:
            self.side.note(f"dead letters of {name}", dead[name])

    async def _count_messages(self) -> int:
        info = await self.side.broker.queue_info(self.queue)
        return info.ready + info.leased + info.scheduled + info.delayed

    async def _count_dead_letters(self) -> Counter[str]:
        address = self.side.cluster.addresses[0]
        listed = await ask(address, "Queues.ListQueues", pb.ListQueuesRequest())
        if all(queue.name != self.dead_letter_queue for queue in listed.queues):
            return Counter()
        request = pb.PeekMessagesRequest(name=self.dead_letter_queue, page_size=1000)
        return Counter(message.job for message in (await ask(address, "Queues.PeekMessages", request)).messages)


async def backlog(fleet: Fleet) -> None:
    """A worker starts on tasks of all shapes, with their retries and failures."""
    sender = await fleet.send(*COMMON, *FEATURES, *REPEATED, *REPEATED)
    await fleet.start_workers()
    await sender.run(f"collect(); fill_slots({fleet.slots}); run_backlog({fleet.slots})")


async def faults(fleet: Fleet) -> None:
    """Tasks expire, fail, are unknown, lose their process, or exceed their time limit."""
    sender = await fleet.send("expired")
    await fleet.start_workers()
    await sender.run("collect()")
    for workload in fleet.faults:
        await sender.run(f"send({workload!r}); collect()")


async def restart(fleet: Fleet) -> None:
    """The member restarts under a sender and an idle worker."""
    sender = await fleet.send()
    await fleet.start_workers()
    await sender.run("collect(); send('failing'); collect()")
    await asyncio.to_thread(fleet.side.cluster[1].stop)
    await fleet.side.cluster.restart()
    await sender.run(f"fill_slots({fleet.slots}); send(*{COMMON}); collect()")


async def outage(fleet: Fleet) -> None:
    """The member is killed while long tasks fill a Celery worker's slots, and others wait."""
    sender = await fleet.send(*["interrupted"] * fleet.slots, "waiting")
    await fleet.start_workers()
    await fleet.side.wait_for_notes("runs of interrupted", fleet.slots)
    await sender.run("inspect_worker(); send('lapsed')")
    fleet.side.cluster[1].kill()
    await fleet.side.cluster.restart()
    fleet.release_long_task()
    await sender.run("collect()")


async def shutdown(fleet: Fleet) -> None:
    """A worker gets SIGTERM during a task that outlasts its timeouts for the broker, and its successor starts."""
    sender = await fleet.send()
    await fleet.start_workers()
    await sender.run("collect()")
    await fleet.wait_for_acks()  # A plain solo worker sends none during the long task, so those tasks would run again.
    await sender.run(f"send({fleet.long_task!r})")
    await fleet.side.wait_for_notes(f"runs of {fleet.long_task}")
    if fleet.acks_at_start and fleet.side.is_plain:  # Celery 5.6 runs the task twice if it stops before that ack.
        await fleet.wait_for_acks()
    fleet.workers[0].terminate()
    await asyncio.gather(fleet.start_workers(), asyncio.sleep(SILENCE_S + HEARTBEAT_S))
    fleet.release_long_task()
    await fleet.workers[0].stop()
    await sender.run("send('retries'); collect()")


async def half_converted(fleet: Fleet) -> None:
    """One of two senders and one of two workers are converted."""
    converted, plain = await fleet.send("canvas", "retries"), await fleet.send("calls", package=PLAIN)
    await fleet.start_workers(CURRENT, PLAIN)
    await plain.run("collect()")
    await converted.run("collect()")


async def removal(fleet: Fleet) -> None:
    """The team takes the package out, while tasks that were sent with it are queued."""
    sender = await fleet.send()
    await fleet.start_workers()
    await sender.run("collect()")
    await fleet.wait_for_acks()
    await fleet.workers[0].stop()
    await sender.run(f"send(*{fleet.left_behind})")
    await fleet.start_workers(PLAIN)
    await sender.run("collect()")


async def mixed_releases(fleet: Fleet) -> None:
    """Half of the processes have the last release's package. Each worker runs the tasks of the other half first."""
    old = await fleet.send(*COMMON, *REPEATED, package=releases.LATEST)
    new = await fleet.send(*REPEATED)
    await fleet.start_workers()
    await old.run("collect()")
    await fleet.wait_for_acks()
    await fleet.workers[0].stop()
    await new.run(f"send(*{COMMON + FEATURES})")
    await fleet.start_workers(releases.LATEST)
    await new.run("collect()")
    await fleet.start_workers()
    await asyncio.gather(old.run("send('retries'); collect()"), new.run("send('canvas'); collect()"))


ALL = (backlog, faults, restart, shutdown, half_converted, removal, mixed_releases)
WITH_SHORT_HEARTBEATS = (shutdown,)
