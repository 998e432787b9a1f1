"""Stores messages on real members, damages them, and waits for the repair."""

import asyncio
import os
import re
import subprocess

import sybline
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, SYBLINE
from tests.support.waiting import HANG_S, wait_until

COMMAND = re.compile(r"^  sybline (recover .*--i-accept-data-loss \w+)$", re.MULTILINE)


def recover(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [str(SYBLINE), "recover", *arguments], capture_output=True, text=True, timeout=HANG_S, check=False
    )


def bodies(queue, numbers=range(5)):
    return [f"<{queue} {number}>".encode() for number in numbers]


def connect(member):
    return sybline.connect(member.address, username=ADMIN, password=ADMIN_PASSWORD)


async def fill(cluster):
    """Store five messages in each queue, and restart, so that only the disks have them."""
    await cluster.start_and_wait()
    async with connect(cluster[1]) as broker:
        await broker.create_queue("s", queue_type="stream")
        for queue in ("q", "other", "replayed"):
            await broker.create_queue(queue)
        for queue in ("s", "q", "other"):
            for body in bodies(queue):
                await broker.publish(queue, body)
    await cluster.stop_all()
    await cluster.start_and_wait()
    for member in cluster.members.values():
        async with connect(member) as broker:
            assert (await broker.queue_info("other")).ready == 5


def flip(member, body):
    [log] = member.data_dir.rglob("log-*")
    with log.open("r+b") as file:
        os.pwrite(file.fileno(), b"=", log.read_bytes().index(body))


async def run(member, *arguments):
    return await asyncio.to_thread(
        subprocess.run,
        [SYBLINE, *arguments, "--server", member.address],
        env={**os.environ, "SYB_PASSWORD": ADMIN_PASSWORD},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=60,
    )


async def reaches(cluster, member, metric, value):
    async def has_value():
        return (await cluster.metrics(member)).get(metric) == value

    await wait_until(has_value, what=f"{metric} is {value}")
