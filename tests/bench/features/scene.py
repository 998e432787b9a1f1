"""A broker with the queues and jobs that a seed draws, and the interfaces through which the rows call it."""

import asyncio
import json
import os
import random
import uuid
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from itertools import batched
from pathlib import Path
from typing import Any, NamedTuple

import aiohttp
from playwright.async_api import BrowserContext

import sybline
from sybline.delivery.consumer_reports import REPORT_INTERVAL_S
from sybline.limits import JOB_GROUP_UNACKED
from tests.bench.finding import GROUP, NAMES, TASK_ID, encode_task
from tests.support.amqp import AmqpClient
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, SYBLINE, Cluster
from tests.support.waiting import wait_until

STEP_S = 600.0
DAY_S = 86_400
FATES = {"waiting": 92, "scheduled": 3, "retrying": 1, "done": 2, "failed": 2}  # In percent.
ERRORS = ("KeyError: 'id'\n  at shop/tasks.py:31 in send", "TimeoutError: no response\n  at crm/sync.py:7 in pull")
SCRATCH = "scratch"  # The virtual host in which rows make their changes. It is empty before each run.
WORK = "work"  # Its queue.
JOB_QUEUE: dict[str, Any] = {"job_figures": "always", "job_history_ms": 7 * DAY_S * 1000, "dead_letters": True}
JOB_QUEUE |= {"group_max_unacked": JOB_GROUP_UNACKED, "max_attempts": 5}  # Much as with Celery's `setup`.
_AT_ONCE = 32


class DrawnJob(NamedTuple):
    queue: str
    name: str
    id: str
    tenant: str
    fate: str


class Inputs:
    """Queues whose sizes follow Zipf's law, as do those of the tenants. The first queue is the largest."""

    def __init__(self, seed: int, jobs: int, queues: int) -> None:
        rng = self.rng = random.Random(seed)
        self.queues = [f"q{number:04}-{rng.getrandbits(24):06x}" for number in range(queues)]
        places = self.queues + rng.choices(self.queues, [1 / rank for rank in range(1, queues + 1)], k=jobs - queues)
        fates = ["done"] * queues + rng.choices([*FATES], [*FATES.values()], k=jobs - queues)
        self.jobs = [
            DrawnJob(queue, rng.choice(NAMES), self._draw_id(), f"tenant-{int(rng.paretovariate(1)) % 999:04}", fate)
            for queue, fate in zip(places, fates, strict=True)
        ]
        self.counts = Counter((each.queue, each.fate) for each in self.jobs)
        self.fates = Counter(each.fate for each in self.jobs)
        self.largest = self.queues[0]
        self.in_largest = [each for each in self.jobs if each.queue == self.largest and each.fate == "waiting"]
        self.sought = rng.choice(self.in_largest[-len(self.in_largest) // 10 :])
        self.batch = [each._replace(queue=WORK) for each in self.jobs[: jobs // 10]]  # For a change in bulk.
        self.calls = max(2, jobs // 250)  # The calls of a row that makes one after another.

    def _draw_id(self) -> str:
        return str(uuid.UUID(int=self.rng.getrandbits(128), version=4))

    def definitions(self, vhost: str) -> dict[str, Any]:
        """Return the queues in RabbitMQ's format, each with a binding."""
        common = {"vhost": vhost, "durable": True, "auto_delete": False, "arguments": {}}
        binding = {"vhost": vhost, "source": "events", "destination_type": "queue", "arguments": {}}
        return {
            "queues": [common | {"name": each, "arguments": {"x-queue-type": "quorum"}} for each in self.queues],
            "exchanges": [common | {"name": "events", "type": "topic", "internal": False}],
            "bindings": [binding | {"destination": each, "routing_key": f"{each}.#"} for each in self.queues],
        }


@dataclass
class Site:
    """What Sybline and RabbitMQ both have: AMQP and the management API."""

    inputs: Inputs
    http: aiohttp.ClientSession
    amqp_port: int
    management_port: int
    login: tuple[str, str]
    member_pids: list[int]
    client_pids: list[int]

    async def request(self, method: str, url: str, body: object = None, **headers: str) -> Any:
        headers["authorization"] = aiohttp.encode_basic_auth(*self.login)
        async with self.http.request(method, url, json=body, headers=headers) as response:
            text = await response.text()
            assert response.ok, (method, url, response.status, text)
            return json.loads(text) if text and response.content_type == "application/json" else text

    async def manage(self, method: str, path: str, body: object = None) -> Any:
        return await self.request(method, f"http://127.0.0.1:{self.management_port}/api/{path}", body)

    async def empty_scratch(self) -> None:
        for method in ("PUT", "DELETE", "PUT"):
            await self.manage(method, f"vhosts/{SCRATCH}", {})

    async def send(self, jobs: Iterable[DrawnJob], vhost: str = "/") -> None:
        """Publish jobs as Celery does, and wait for their confirms."""
        client = AmqpClient(*await asyncio.open_connection("127.0.0.1", self.amqp_port))
        await client.log_in(*self.login, virtual_host=vhost, channel_max=1)
        channel, templates = await client.channel(), dict[tuple[str, str], bytes]()
        await channel.call("confirm.select")

        def encode(job: DrawnJob) -> bytes:
            if (key := (job.queue, job.name)) not in templates:
                templates[key] = encode_task(*key)
            return (
                templates[key].replace(TASK_ID.encode(), job.id.encode()).replace(GROUP.encode(), job.tenant.encode())
            )

        sent, confirmed = 0, 0
        for some in batched(jobs, 2_000, strict=False):
            client.write(b"".join(map(encode, some)))
            sent += len(some)
            while confirmed < sent:
                ack = await channel.receive()
                assert ack.name == "basic.ack", ack
                confirmed = max(confirmed, ack["delivery_tag"])
        await client.close()

    async def fill(self) -> None:
        """Add the waiting jobs, and wait until the statistics show them."""
        await self.manage("POST", "definitions", self.inputs.definitions("/"))
        await self.send(each for each in self.inputs.jobs if each.fate == "waiting")

        async def is_counted() -> bool:
            ready = (await self.manage("GET", "overview"))["queue_totals"].get("messages_ready", 0)
            return bool(ready >= self.inputs.fates["waiting"])

        await wait_until(is_counted, what="the statistics", deadline_s=STEP_S, poll_s=0.5)


@dataclass
class Scene(Site):
    """Sybline, with its other interfaces."""

    cluster: Cluster
    directory: Path
    environment: dict[str, str]  # Of each program.
    broker: sybline.Broker = field(init=False)
    scratch: sybline.Broker = field(init=False)
    browser: BrowserContext = field(init=False)
    kept: Any = None  # What a row's preparation leaves for its work.

    def url(self, vhost: str = "") -> str:
        return f"sybline://{ADMIN}:{ADMIN_PASSWORD.replace(' ', '%20')}@{self.cluster[1].address}/{vhost}"

    async def empty_scratch(self) -> None:
        """A publisher does not outlive its virtual host, so the client is replaced."""
        await self.scratch.close()
        await super().empty_scratch()
        self.scratch = sybline.connect(self.url(SCRATCH))
        await self.scratch.open()

    async def command(self, line: str, *, stdin: str = "", **environment: str) -> str:
        """Run a command in a process of its own, and return its output."""
        given = {"PATH": os.environ["PATH"], "SYBLINE_URL": self.url(), "SYB_PASSWORD": ADMIN_PASSWORD}
        pipes: dict[str, Any] = dict.fromkeys(("stdin", "stdout", "stderr"), asyncio.subprocess.PIPE)
        given |= self.environment | environment
        process = await asyncio.create_subprocess_exec(SYBLINE, *line.split(), cwd=self.directory, env=given, **pipes)
        try:
            out, err = await process.communicate(stdin.encode())
        finally:
            if process.returncode is None:
                process.kill()
        assert process.returncode == 0, (line, out[-500:], err[-500:])
        return out.decode()

    async def json(self, line: str) -> Any:
        return json.loads(await self.command(f"{line} --output json"))

    async def rest(self, method: str, vhost: str = "", **body: object) -> Any:
        url = f"http://127.0.0.1:{self.cluster[1].http_port}/api/v1/{method}"
        return await self.request("POST", url, body, **({"syb-vhost": vhost} if vhost else {}))

    async def add_jobs(self, broker: sybline.Broker, jobs: Iterable[DrawnJob]) -> None:
        """Give jobs their fates, other than waiting. Their queues must have no waiting jobs yet."""

        async def publish(job: DrawnJob) -> None:
            headers = {"task": job.name, "id": job.id, "retries": str(int(job.fate == "retrying")), "fate": job.fate}
            delay = DAY_S if job.fate in ("scheduled", "retrying") else None
            await broker.publish(job.queue, b"[[4711], {}, {}]", headers, group=job.tenant, delay=delay)

        async def run(queue: str) -> None:
            async with broker.consume(queue, prefetch=1_000) as consumer:
                await asyncio.gather(*[end(await anext(consumer)) for _ in range(ending[queue])])

        def end(message: sybline.Message) -> sybline.Confirmation:
            is_done = message.headers["fate"] == "done"
            return message.ack() if is_done else message.reject(error=self.inputs.rng.choice(ERRORS))

        await in_parallel(publish, jobs := [*jobs], 1_000)
        ending = Counter(each.queue for each in jobs if each.fate in ("done", "failed"))
        await in_parallel(run, ending)

    async def fill(self) -> None:
        inputs = self.inputs
        options = JOB_QUEUE | {"max_messages": len(inputs.jobs), "queue_type": "quorum"}
        await in_parallel(lambda name: self.broker.create_queue(name, **options), inputs.queues)
        await self.add_jobs(self.broker, (each for each in inputs.jobs if each.fate != "waiting"))
        await super().fill()
        await asyncio.sleep(REPORT_INTERVAL_S + 1)  # Until then, the member may not have reported its figures.


async def in_parallel[T](work: Callable[[T], Any], items: Iterable[T], at_once: int = _AT_ONCE) -> list[Any]:
    return [each for some in batched(items, at_once, strict=False) for each in await asyncio.gather(*map(work, some))]
