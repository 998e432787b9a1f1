"""Starts three members, the databases and the processes of the application, and reads their notes."""

import asyncio
import json
import os
import random
import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, AsyncExitStack, ExitStack, contextmanager
from pathlib import Path
from urllib.parse import quote

import sybline
from sybline.addresses import format_amqp_url
from sybline.v1 import queues_pb2, queues_pb2_grpc
from tests.faults.chaos.alarms import add_settings_file
from tests.faults.job_faults.checker import BLOCKED, DEADLINE_S, HURRIED, History, Note
from tests.faults.job_faults.plan import ENDING_LEASES, Plan
from tests.faults.job_faults.proxy import Breaker, BreakingProxy, RestartingProxy
from tests.frameworks.comparison import environments
from tests.support import releases
from tests.support.client import logged_in
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT, Cluster
from tests.support.postgres_server import PostgresServer
from tests.support.processes import Processes
from tests.support.redis_server import RedisServer
from tests.support.waiting import HANG_S

QUEUES = ("default", "reports")
_SLOTS = "5"  # For a worker's two long jobs, for copies of the other worker's, and for short jobs.
_POLL_S = 0.5
_REPEAT_WARNING = re.compile(
    r".*(reconnected too late|may run again|cannot resume|expect redeliveries|already using this process mailbox).*"
)


class Scene:
    """The application of a plan, on the members of a release or of this tree."""

    def __init__(self, plan: Plan, directory: Path, release: str) -> None:
        self.plan, self.directory = plan, directory
        self.cluster = Cluster(directory / "members", amqp=True)
        self.breaker = Breaker(random.Random(plan.seed))
        self.unready_since_s: dict[int, float] = {}  # The proxy sends these members no new connections.
        self.webs = ["web1", "web2", "web3", HURRIED]
        self.pools = {f"worker{number}": pool for number, pool in enumerate(plan.pools, 1)}
        self.pools |= {BLOCKED: "solo"} if "solo" in plan.pools else {}
        self._is_amqp = plan.framework != "taskiq"
        self._queues = QUEUES if self._is_amqp else QUEUES[:1]  # A worker of taskiq consumes one queue.
        self._release = releases.installed(release) if release else None
        self._processes = Processes()
        self._proxies: list[BreakingProxy] = []
        self._environment: dict[str, str] = {}  # Of a program that runs beside the application.
        self._notes: list[Note] = []
        self._url = f"sybline://{ADMIN}:{quote(ADMIN_PASSWORD)}@{','.join(self.cluster.addresses)}"

    async def start(self, stack: AsyncExitStack) -> None:
        """Start everything, and leave it to `stack` to stop it."""
        (self.directory / "notes").touch()
        (self.directory / "long").mkdir()
        postgres = stack.enter_context(PostgresServer())
        self.redis = redis = RedisServer(self.directory / "redis", ["appendonly yes"])
        stack.callback(redis.stop)
        redis.start()
        stack.enter_context(self.cluster)
        await self._start_members()
        urls = await self._listen(stack)
        if self._is_amqp:
            urls = [format_amqp_url(each, ADMIN, ADMIN_PASSWORD, has_tls=False) for each in urls]
        path = [Path(__file__).with_name("programs"), ROOT / "broker/src"]
        path += [environments.layer(self.plan.layer)] if self.plan.layer else []
        scene = {
            "seed": self.plan.seed,
            "backend": self.plan.backend,
            "workers": len(self.pools),
            "login": f"{ADMIN}:{quote(ADMIN_PASSWORD)}",
            "postgres": postgres.port,
            "has_database": self._is_amqp,
            "redis": redis.port,
        }
        shared = {"PYTHONPATH": os.pathsep.join(map(str, path)), "SCENE": json.dumps(scene)}
        self._environment = shared | {"PROCESS": "admin", "BROKER_URLS": urls[0]}
        server = "redis" if self.plan.backend == "redis" else "postgres"
        self._backend = f"127.0.0.1:{scene[server]}"
        self._backend_proxy = await stack.enter_async_context(RestartingProxy([self._backend]))
        of_workers = scene | {server: int(self._backend_proxy.address.rpartition(":")[2])}
        if self.plan.backend not in ("redis", "sybline"):
            await self.call("migrate")
        stack.callback(self._processes.stop)
        python = environments.python() if self._is_amqp else sys.executable  # Only the latter has taskiq.
        for number, (name, arguments) in enumerate(self._list_programs().items()):
            first = number % len(urls)
            own = {"PROCESS": name, "BROKER_URLS": ";".join(urls[first:] + urls[:first])}
            own |= {"DEADLINE_S": str(DEADLINE_S)} if name == HURRIED else {}
            own |= {"SCENE": json.dumps(of_workers), "POOL": self.pools[name]} if name in self.pools else {}
            self._processes.start([python, *arguments], self.directory / f"{name}.log", shared | own)

    async def call(self, function: str) -> str:
        """Call a function of the Celery application in a process of its own, and return what it prints."""
        command = [environments.python(), "-c", f"import celery_site; celery_site.{function}()"]
        return await asyncio.to_thread(
            subprocess.check_output, command, env=self._environment, text=True, timeout=HANG_S
        )

    async def _start_members(self) -> None:
        for member in self.cluster.members.values():
            add_settings_file(member)
            member.program = self._release.program if self._release else member.program
        await self.cluster.start_and_wait()
        if {"partition", "slow-start"} & set(self.plan.faults):
            self.cluster.kill_all()
            self.cluster.route_through_proxies()
            await self.cluster.start_and_wait()

    async def _listen(self, stack: AsyncExitStack) -> list[str]:
        """Return the addresses for clients."""
        members = [self._address_of(each) for each in self.cluster.members]
        if self.plan.has_one_address:
            self._proxies = [BreakingProxy(self.breaker, members, is_amqp=self._is_amqp, is_ready=self._is_ready)]
        elif {"broken-connections", "silent-path", "proxy-restart"} & set(self.plan.faults):
            self._proxies = [BreakingProxy(self.breaker, [each], is_amqp=self._is_amqp) for each in members]
        else:
            return members
        return [(await stack.enter_async_context(each)).address for each in self._proxies]

    def _address_of(self, member: int) -> str:
        return f"127.0.0.1:{self.cluster[member].amqp_port}" if self._is_amqp else self.cluster[member].address

    @contextmanager
    def silenced(self, member: int) -> Iterator[None]:
        """Pass nothing between the application and a member, which stays healthy."""
        with ExitStack() as stack:
            for proxy in self._proxies:
                stack.enter_context(proxy.silenced(self._address_of(member)))
            yield

    @contextmanager
    def restarting_proxies(self) -> Iterator[None]:
        with ExitStack() as stack:
            for proxy in self._proxies:
                stack.enter_context(proxy.restarting())
            yield

    def hanging_backend(self) -> AbstractContextManager[None]:
        """Pass nothing between the workers and the result backend. The web processes still reach it."""
        return self._backend_proxy.silenced(self._backend)

    def _is_ready(self, index: int) -> bool:
        return time.monotonic() < self.unready_since_s.get(index + 1, float("inf"))

    def _list_programs(self) -> dict[str, list[str]]:
        module = f"{self.plan.framework}_site"
        webs = {name: ["-c", f"import {module}; {module}.web()"] for name in self.webs}
        if self.plan.framework == "django":
            return {name: ["-c", f"import {module}; {module}.worker({_SLOTS})"] for name in self.pools} | webs
        if self.plan.framework == "taskiq":
            worker = ["-m", "taskiq", "worker", f"{module}:broker", "--workers", "1", "--max-async-tasks", _SLOTS]
            return dict.fromkeys(self.pools, worker) | webs
        if self.plan.framework == "dramatiq":
            commands = {"threads": "dramatiq", "gevent": "dramatiq-gevent"}
            return {
                name: [str(environments.python().with_name(commands[pool])), module, "-p", "1", "-t", _SLOTS]
                for name, pool in self.pools.items()
            } | webs
        celery = ["-m", "celery", "-A", module]
        # Remote control, gossip and mingle stay on, so a worker has several connections and exclusive queues.
        options = ["-Q", ",".join(QUEUES), "-l", "info"]
        workers = {
            name: [
                *celery,
                "worker",
                "-n",
                f"{name}@site",
                "-P",
                pool,
                "-c",
                "1" if pool == "solo" else _SLOTS,
                *options,
            ]
            for name, pool in self.pools.items()
        }
        return workers | {name: [*celery, "beat", "-l", "info"] for name in ("beat1", "beat2")} | webs

    def history(self) -> History:
        lines = (self.directory / "notes").read_text().split("\n")[len(self._notes) : -1]
        self._notes += [Note(**json.loads(line)) for line in lines]
        return History(self._notes, time.monotonic())

    async def wait(self, condition: Callable[[History], bool], timeout_s: float) -> bool:
        """Return whether a condition came true in time. Raise RuntimeError if a process of the application ends."""
        ends_s = time.monotonic() + timeout_s
        while not condition(self.history()):
            self._processes.check()
            if time.monotonic() > ends_s:
                return False
            await asyncio.sleep(_POLL_S)
        return True

    async def check_workers(self) -> list[str]:
        """Return a violation for each worker that remote control does not reach. Raise as `wait` does."""
        replies = (await self.call("ping")).split() if self.plan.framework == "celery" else None
        self._processes.check()
        return [
            f"{each} ignores a ping" for each in self.pools if replies is not None and f"{each}@site" not in replies
        ]

    def list_false_warnings(self) -> list[str]:
        """Return a violation for each worker that warns of repeated jobs, although no fault has ended a lease."""
        logs = {each: (self.directory / f"{each}.log").read_text() for each in self.pools}
        found = {name: _REPEAT_WARNING.search(text) for name, text in logs.items()}
        is_excused = set(ENDING_LEASES) & set(self.plan.faults)
        return [f"{name} warns: {line[0]}" for name, line in found.items() if line and not is_excused]

    async def list_delivering_members(self) -> list[int]:
        """Return the members that have delivered an unacked task."""
        async with await logged_in(self.cluster[1].address) as client:
            read = queues_pb2_grpc.QueuesStub(client.channel).GetQueue
            requests = [queues_pb2.GetQueueRequest(name=each, with_consumers=True) for each in self._queues]
            queues = [(await read(each, metadata=client.metadata, timeout=HANG_S)).queue for each in requests]
        names = {each.member for queue in queues for each in queue.consumers if each.unacked}
        return sorted(int(each.removeprefix("member-")) for each in names)

    async def count_unfinished(self) -> int:
        async with sybline.connect(self._url) as broker:
            queues = [await broker.queue_info(each) for each in self._queues]
        return sum(each.ready + each.leased + each.scheduled + each.delayed for each in queues)

    async def read_dead_letters(self) -> set[str]:
        """Return the names of the tasks that are dead letters."""
        names = set()
        async with sybline.connect(self._url) as broker:
            for queue in [each + (".XQ" if self.plan.framework == "dramatiq" else "-dlq") for each in self._queues]:
                count = (await broker.queue_info(queue)).ready
                async with broker.consume(queue, prefetch=count + 1) as consumer, asyncio.timeout(HANG_S):
                    for _ in range(count):
                        call = json.loads((await consumer.receive()).body)
                        arguments = call[:2] if isinstance(call, list) else (call["args"], call["kwargs"])
                        names.update(re.findall(r'"([a-z_]+-\w+-\d+(?:/\w+)?)"', json.dumps(arguments))[-1:])
        return names
