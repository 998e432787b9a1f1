"""What searches and counts cost among a million Celery tasks, beside consuming those tasks."""

import asyncio
import json
import random
import statistics
import time
import uuid
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Any, Final

from celery import Celery

from tests.bench.machine import resident_mib
from tests.bench.own_cluster import OwnCluster
from tests.interop.amqp_suites.differential import frames
from tests.support.amqp import AmqpClient, Channel, body_frames, header_frame, method_frame
from tests.support.client import Client, logged_in
from tests.support.cluster import Cluster, Member
from tests.support.filter_model import call_as
from tests.support.processes import cpu_s
from tests.support.waiting import HANG_S

TASKS: Final = 1_000_000
TENANTS: Final = 1_000
NAMES: Final = ("crm.sync", "shop.send_invoice", "shop.reindex", "reports.render")
BURST: Final = 500  # A tenant sends this many tasks in a row.
PREFETCH: Final = 2_000
SEED: Final = 1
QUIET_S: Final = 3.0
TASK_ID: Final = str(uuid.UUID(int=0))
GROUP: Final = "tenant-0000"
_IN_EACH_BODY: Final = b'"callbacks"'


def encode_task(queue: str, name: str) -> bytes:
    """Return the frames that Celery sends for a task, with placeholders for its id and its group."""
    task = Celery(set_as_current=False).amqp.as_task_v2(
        TASK_ID, name, (4711,), {"customer": 4711}, root_id=TASK_ID, reply_to="r" * 36
    )
    headers = {**task.headers, "timelimit": [None, None], "x-sybline-group": GROUP}
    properties = {"content_type": "application/json", "content_encoding": "utf-8", "delivery_mode": 2, "priority": 0}
    body, encoded = (
        json.dumps(task.body).encode(),
        frames.encode_properties({**properties, **task.properties, "headers": headers}),
    )
    publish = method_frame(1, "basic.publish", exchange="", routing_key=queue, mandatory=False)
    return publish + header_frame(1, len(body), encoded) + body_frames(1, body)


def _bursts(queue: str, tasks: int) -> Iterator[bytes]:
    rng, templates = random.Random(SEED), [encode_task(queue, name) for name in NAMES]
    for first in range(0, tasks, BURST):
        group = b"tenant-%04d" % (int(rng.paretovariate(0.5)) % TENANTS)
        own = [each.replace(GROUP.encode(), group) for each in templates]
        numbers = range(first, min(first + BURST, tasks))
        yield b"".join(rng.choice(own).replace(TASK_ID.encode(), _id_of(number).encode()) for number in numbers)


def _id_of(number: int) -> str:
    return str(uuid.UUID(int=number + 1))


async def _open_channel(member: Member) -> Channel:
    client = AmqpClient(*await asyncio.open_connection("127.0.0.1", member.amqp_port))
    await client.log_in()
    return await client.channel()


async def _fill(member: Member, client: Client, queue: str, tasks: int) -> None:
    await call_as(client, "DeclareQueue", name=queue, options={"max_messages": tasks, "group_max_unacked": PREFETCH})
    channel = await _open_channel(member)
    for burst in _bursts(queue, tasks):
        channel.client.write(burst)
        await asyncio.wait_for(channel.client.writer.drain(), HANG_S)
    await channel.call("basic.qos")  # It waits for the publishes.
    await channel.client.close()


async def _consume(member: Member, queue: str, tasks: int) -> None:
    """Consume over AMQP, with a large prefetch and cumulative acks. A Celery worker costs the member more."""
    channel = await _open_channel(member)
    await channel.call("basic.qos", prefetch_count=PREFETCH)
    channel.send("basic.consume", queue=queue)
    received, acked, tail = 0, 0, b""
    while received < tasks:
        data = await asyncio.wait_for(channel.client.reader.read(1 << 20), HANG_S)
        assert data, "the member has closed the connection"
        received, tail = received + (tail + data).count(_IN_EACH_BODY), (tail + data)[1 - len(_IN_EACH_BODY) :]
        if received - acked >= PREFETCH // 2 or received == tasks:
            channel.send("basic.ack", delivery_tag=(acked := received), multiple=True)
    await channel.client.drop()


async def _scan(client: Client, method: str, expected: int, **fields: Any) -> None:
    cursor, matched = "", 0
    while True:
        response = await call_as(client, method, cursor=cursor, **fields)
        matched += response.matched if method == "CountMessages" else len(response.messages)
        if not (cursor := response.progress.cursor):
            break
    assert matched == expected, f"{method} matched {matched} messages, not {expected}"


async def _watch(pid: int, client: Client, work: Callable[[], Awaitable[object]]) -> tuple[float, float]:
    """Return the p99 of an unrelated publish in ms during some work, and the member's largest growth in MiB."""
    before = peak = resident_mib(pid)
    running, seconds = asyncio.ensure_future(work()), []
    while not running.done() or len(seconds) < 2:
        began_s = time.monotonic()
        await client.publish("unrelated", b"job")
        seconds.append(time.monotonic() - began_s)
        peak = max(peak, resident_mib(pid))
        await asyncio.sleep(0.01)
    await running
    return statistics.quantiles(seconds, n=100, method="inclusive")[98] * 1000, peak - before


async def finding(own: OwnCluster) -> None:
    """Print the CPU time of one member for a backlog and for a tenth of it, and what a scan does to other clients."""
    large = round(TASKS * own.scale)
    costs: dict[str, list[float]] = {}
    with Cluster(own.directory / "finding", members=1, amqp=True) as cluster:
        await cluster.start_and_wait()
        member = cluster[1]
        assert member.process is not None
        pid = member.process.pid
        async with await logged_in(member.address) as client:
            await client.create_queue("unrelated")
            for tasks in (large // 10, large):
                name = f"tasks-{tasks}"
                await _fill(member, client, name, tasks)
                quiet = await _watch(pid, client, partial(asyncio.sleep, QUIET_S))
                count, find = (
                    partial(_scan, client, "CountMessages", tasks, name=name),
                    partial(_scan, client, "FindMessages", 1, name=name),
                )
                busy = await _watch(pid, client, partial(count, by=["header:task"]))  # It also fills the scans' cache.
                for what, work in {
                    "the largest groups": partial(call_as, client, "ListGroups", name=name),
                    "count by group": partial(count, by=["group"]),
                    "count by a header": partial(count, by=["header:task"]),
                    "search by a header": partial(find, filter={"headers": {"id": _id_of(tasks - 1)}}),
                    "search for a text": partial(find, filter={"contains": _id_of(tasks - 1)}),
                    "consuming all": partial(_consume, member, name, tasks),
                }.items():
                    before_s = cpu_s(pid)
                    await work()
                    costs.setdefault(what, []).append(cpu_s(pid) - before_s)
                own.report.say(
                    f"With {tasks:,} tasks, an unrelated publish had a p99 of {quiet[0]:.1f} ms, and "
                    f"{busy[0]:.1f} ms during a count by a header. The member grew by {busy[1]:.1f} MiB at most.\n"
                )
    own.report.table("CPU time of the member, s", f"{large // 10:,} tasks", f"{large:,} tasks", "ratio", "to consuming")
    for what, (few, many) in costs.items():
        own.report.row(
            what, f"{few:.3f}", f"{many:.3f}", f"{many / few:.1f}", f"{many / costs['consuming all'][1]:.2f}"
        )
