"""Three members, and real workers that reach them as pods reach a Service: balanced, each from its own address."""

import asyncio
import os
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from itertools import product
from pathlib import Path

import grpc

from sybline.v1 import queues_pb2, queues_pb2_grpc
from tests.frameworks.workers.kinds import Kind
from tests.support.balancer import Balancer
from tests.support.client import logged_in
from tests.support.cluster import ADMIN, ROOT, Cluster
from tests.support.waiting import HANG_S, WaitTimedOut, wait_for, wait_until

LOGIN = f"{ADMIN}:correct%20horse%20battery"
POLL_S = 0.25
QUIET_S = 5.0  # Celery notices a lost event connection with its next heartbeats, which are 2 s apart.
SETTINGS = {
    "SYBLINE_AMQP__DRAIN_S": "90",
    "SYBLINE_GRPC__DRAIN_S": "1",
    "SYBLINE_GRPC__SHARED_ADDRESS": "true",
}


class Worker:
    """One worker process with its children, and the balancer in front of it."""

    def __init__(self, kind: Kind, directory: Path, balancer: Balancer) -> None:
        directory.mkdir()
        self.kind = kind
        self.directory = directory
        self.balancer = balancer
        self._processes: list[subprocess.Popen[bytes]] = []

    def start(self) -> None:
        url = f"{self.kind.scheme}://{LOGIN}@{self.balancer.address}"
        own = {"WORKER_URL": url, "WORKER_QUEUE": self.kind.queue, "WORKER_DIRECTORY": str(self.directory)}
        with (self.directory / "log").open("ab") as log:
            process = subprocess.Popen(
                [sys.executable, *self.kind.arguments],
                cwd=ROOT,
                env={**os.environ, **own, **self.kind.environment},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        self._processes.append(process)

    def check_running(self) -> None:
        status = self._processes[-1].poll()
        assert status is None, f"{self.kind.name} exited with {status}:\n{(self.directory / 'log').read_text()[-3000:]}"

    def kill_main_process(self) -> None:
        """Kill only the parent, as the kernel does when memory is short. Its children may live on."""
        if self.kind.has_supervisor:
            self.signal_all(signal.SIGKILL)
        self._processes[-1].kill()
        self._processes[-1].wait(HANG_S)

    def signal_all(self, number: int) -> None:
        """Send a signal to its processes, also to the children of a killed one."""
        for process in self._processes:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, number)

    def close(self) -> None:
        self.signal_all(signal.SIGKILL)
        for process in self._processes:
            process.wait(HANG_S)

    def release(self, job: str) -> None:
        (self.directory / f"release-{job}").touch()

    def list_jobs(self, what: str) -> list[str]:
        """Return the job of each "start" or "end", or the text of each "error"."""
        return [job for _, job in self.list_events(what)]

    def list_events(self, what: str) -> list[tuple[float, str]]:
        """Return the same, each after its monotonic time."""
        self.check_running()
        path = self.directory / "events"
        events = [line.split(" ", 2) for line in (path.read_text().splitlines() if path.exists() else ())]
        return [(float(at_s), job) for at_s, kind, job in events if kind == what]


class Fleet:
    """Use `running_fleet`."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.workers: list[Worker] = []
        self.unready: set[int] = set()  # The members that get no new connections.
        self._jobs = 0

    def new_job(self, name: str) -> str:
        self._jobs += 1
        return f"{self._jobs}-{name}"

    async def send(self, worker: Worker, job: str) -> None:
        """Publish a job directly to a ready member."""
        member = self.cluster[min(self.cluster.members.keys() - self.unready)]
        url = f"{worker.kind.scheme}://{LOGIN}@{worker.kind.address_at(member)}"
        await asyncio.to_thread(worker.kind.send, url, worker.kind.queue, job)

    async def start_job(self, name: str) -> str:
        """Send every worker a job, and wait until all run it."""
        job = self.new_job(name)
        for worker in self.workers:
            await self.send(worker, job)
        for worker in self.workers:
            await self.wait_for_event(worker, "start", job)
        return job

    def release(self, job: str) -> None:
        for worker in self.workers:
            worker.release(job)

    async def wait_for_event(self, worker: Worker, what: str, job: str) -> None:
        await wait_for(
            lambda: job in worker.list_jobs(what), what=f"{what} of {job} in {worker.kind.name}", poll_s=POLL_S
        )

    @asynccontextmanager
    async def queues(self) -> AsyncIterator[tuple[queues_pb2_grpc.QueuesStub, dict]]:
        """Yield the queue API of a ready member, and the options of its calls."""
        address = self.cluster[min(self.cluster.members.keys() - self.unready)].address
        async with await logged_in(address) as client:
            yield queues_pb2_grpc.QueuesStub(client.channel), {"metadata": client.metadata, "timeout": HANG_S}

    async def wait_for_queues(self, read, *, what: str, deadline_s: float = HANG_S) -> dict[str, object]:
        """Wait until `read` returns a true value for each worker's queue, and return those by the workers' names."""
        found = {}
        async with self.queues() as (stub, options):
            for worker in self.workers:

                async def read_queue(worker: Worker = worker) -> object:
                    worker.check_running()
                    request = queues_pb2.GetQueueRequest(name=worker.kind.queue, with_consumers=True)
                    try:
                        return read((await stub.GetQueue(request, **options)).queue)
                    except grpc.aio.AioRpcError as error:
                        if error.code() not in (grpc.StatusCode.NOT_FOUND, grpc.StatusCode.UNAVAILABLE):
                            raise
                        return None

                name = worker.kind.name
                found[name] = await wait_until(read_queue, what=f"{name}: {what}", deadline_s=deadline_s, poll_s=POLL_S)
        return found

    async def find_members(self) -> dict[str, int]:
        """Return the member that has delivered each worker's running job, or that serves its only consumer."""

        def read(queue: queues_pb2.Queue) -> int | None:
            members = {each.member for each in queue.consumers if each.unacked or not queue.counts.leased}
            return int(members.pop().removeprefix("member-")) if len(members) == 1 else None

        return await self.wait_for_queues(read, what="a consumer on one member")

    async def settle(self) -> None:
        """Wait until all jobs are acked, and every worker has replaced the connections that it has lost."""
        await self.wait_for_queues(lambda queue: not (queue.counts.ready or queue.counts.leased), what="no messages")
        await self.wait_for_queues(lambda queue: queue.consumers, what="a consumer")
        began_s = time.monotonic()

        def list_reconnecting() -> list[str]:
            since_s = time.monotonic() - QUIET_S
            return [each.kind.name for each in self.workers if max(began_s, each.balancer.accepted_s) > since_s]

        try:
            await wait_for(lambda: not list_reconnecting(), what="no worker reconnects any more", poll_s=POLL_S)
        except WaitTimedOut as error:
            error.add_note(f"still reconnecting: {list_reconnecting()}")
            raise

    async def bring_back(self, *members: int) -> None:
        await self.cluster.restart(*members)
        self.unready -= set(members)


@asynccontextmanager
async def running_fleet(
    directory: Path,
    kinds: Sequence[Kind],
    *,
    partitions: bool = False,
    settings: dict[str, str] | None = None,
    has_defaults: bool = False,
) -> AsyncIterator[Fleet]:
    """Run one worker of each kind. With `partitions`, the members reach each other through `cluster.network`.

    With `has_defaults`, they stop as those of a user do who has set nothing.
    """
    async with AsyncExitStack() as stack:
        cluster = stack.enter_context(Cluster(directory, settings=SETTINGS | (settings or {}), amqp=True))
        for member, name in product(cluster.members.values(), SETTINGS if has_defaults else ()):
            del member.environment[name]
        await cluster.restart()
        if partitions:
            cluster.kill_all()
            cluster.route_through_proxies()
            await cluster.restart()
        fleet = Fleet(cluster)
        for number, kind in enumerate(kinds):
            balancer = Balancer(
                [kind.address_at(each) for each in cluster.members.values()],
                source=f"127.0.1.{number + 1}",
                first=number,
                is_ready=lambda index: index + 1 not in fleet.unready,
            )
            fleet.workers.append(Worker(kind, directory / kind.name, await stack.enter_async_context(balancer)))
            stack.callback(fleet.workers[-1].close)
            fleet.workers[-1].start()
        await fleet.wait_for_queues(lambda _: True, what="its queue")
        fleet.release(await fleet.start_job("first"))
        await fleet.settle()
        yield fleet
