"""`make bench ONLY=plateau`: the memory of three members while all their caches and the table of producers are full.

Each round replaces their contents, and writes enough log for a compaction. The leader serves all clients, so it is the
worst case. The run fails if a cache is not full, the memory still grows, or a member raises an alarm.
"""

import argparse
import asyncio
import contextlib
import json
import re
import secrets
import sys
import tempfile
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from typing import Any, Final

import sybline
from sybline import limits
from sybline.amqp_codec.sequences import PRODUCER_BYTES, SEQUENCE_HEADER, write_sequence
from sybline.util.memory_budget import MAPPED_FILES_BYTES
from tests.bench.plateau import caches
from tests.support.amqp import AmqpClient, Channel
from tests.support.client import Client
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, ROOT, Cluster, Member
from tests.support.memory_limit import memory_group, program_in
from tests.support.refusals import refused
from tests.support.waiting import wait_until

FULL_LIMIT_MIB: Final = 1_024  # From here on, every cache has its full size.
SINGLES_PER_MIB: Final = 3  # Of the limit. Two rounds of entries with one message fill the caches of streams and scans.
SENDERS: Final = 20  # A connection gets one new producer into each commit.
JOB_QUEUES: Final = ("jobs-0", "jobs-1")  # Together they reach JOB_NAMES_MAX.
BULK_BYTES, BULK_BODY_BYTES = 96 * limits.MIB, 256 * limits.KIB
WARM_UP_ROUNDS: Final = 6  # The leader still gains about 1 MiB in each of these.
GROWTH_MIB_MAX: Final = 3
COMPACTIONS_MIN: Final = 3
FULL_SHARE: Final = 0.95
STEP_S: Final = 900.0
SETTINGS: Final = {"ELECTION_TIMEOUT": "10", "SNAPSHOT_THRESHOLD": "500", "PYTHONPATH": str(ROOT)}


def limit_memory(member: Member, limit_bytes: int, groups: contextlib.ExitStack) -> str:
    """Give a member a cgroup, or else the watermark of that limit, and return which."""
    member.program = script = member.directory / f"filled-{member.id}"
    script.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m {caches.__name__} "{member.directory}" "$@"\n')
    script.chmod(0o755)
    if group := groups.enter_context(memory_group(str(member.id), limit_bytes)):
        member.program = program_in(group, script, member.directory / f"limited-{member.id}")
        return "a cgroup"
    mark = int(limit_bytes * limits.MEMORY_HIGH_MARK_RATIO_DEFAULT) + MAPPED_FILES_BYTES
    member.environment["SYBLINE_LIMITS__MEMORY_HIGH_MARK_BYTES"] = str(mark)
    return "only the watermark"


def measure_mib(member: Member) -> float:
    """Return the memory without mapped files, as the alarm counts it."""
    assert member.process is not None
    (used_kib,) = re.findall(r"RssAnon:\s+(\d+) kB", Path(f"/proc/{member.process.pid}/status").read_text())
    return int(used_kib) / limits.KIB


async def watch_peaks(cluster: Cluster, peaks_mib: dict[int, float]) -> None:
    while True:
        for number, member in cluster.members.items():
            peaks_mib[number] = max(peaks_mib.get(number, 0), measure_mib(member))
        await asyncio.sleep(0.05)


class Load:
    """The clients of the leader."""

    def __init__(self, member: Member, broker: sybline.Broker) -> None:
        self._member, self._broker = member, broker

    async def declare(self) -> None:
        for name in (*JOB_QUEUES, "bulk", "kept", "scanned", "sent"):
            await self._broker.create_queue(name, job_figures="always" if name in JOB_QUEUES else "never")
        await self._broker.create_queue("events", queue_type="stream", retention_bytes=limits.MIB)
        async with self._open_channel() as channel:
            for name, key in {
                JOB_QUEUES[0]: "single",
                "events": "single",
                "scanned": "single",
                "sent": "sender",
            }.items():
                await channel.call("queue.bind", queue=name, exchange="amq.topic", routing_key=key)

    async def consume(self, queue: str) -> None:
        async with self._broker.consume(queue, prefetch=50) as consumer:
            async for message in consumer:
                message.ack()

    @contextlib.asynccontextmanager
    async def _open_channel(self) -> AsyncIterator[Channel]:
        client = AmqpClient(*await asyncio.open_connection("127.0.0.1", self._member.amqp_port))
        with contextlib.closing(client.writer):
            await client.log_in()
            await (channel := await client.channel()).call("confirm.select")
            yield channel
            await client.close()

    async def _send_as_new_producers(self, count: int) -> None:
        async with self._open_channel() as channel:
            for _ in range(count):
                number = write_sequence(secrets.token_hex(PRODUCER_BYTES), 1)
                await send(channel, "sender", b"x", headers={SEQUENCE_HEADER: number})

    async def run_round(self, producers: int, singles: int) -> None:
        broker = self._broker
        await asyncio.gather(
            *(self._send_as_new_producers(producers // caches.COPIES // SENDERS) for _ in range(SENDERS))
        )
        await broker.purge("sent")
        await broker.purge("kept")  # Its messages have kept cold files alive since the last round.
        for _ in range(BULK_BYTES // (8 * BULK_BODY_BYTES)):
            await broker.publish_many("bulk", [bytes(BULK_BODY_BYTES)] * 7)
            await broker.publish("kept", bytes(BULK_BODY_BYTES))
        for queue in JOB_QUEUES:
            names = range(limits.JOB_NAMES_PER_QUEUE_MAX)
            await broker.publish_many(queue, [build_job(f"shop.tasks.task_{each}") for each in names])
        async with self._open_channel() as channel:
            for _ in range(singles):
                await send(channel, "single", build_job("single"))
        assert await broker.count_jobs("scanned", job="single") == singles
        await broker.purge("scanned")

    async def fill_other_caches(self) -> dict[str, float]:
        """Return the used share of each cache, after a password check beside them all."""
        self._member.signal(caches.FILL)
        report = self._member.directory / caches.REPORT
        await wait_until(partial(asyncio.to_thread, report.exists), what="caches", poll_s=0.2, deadline_s=STEP_S)
        shares: dict[str, float] = json.loads(report.read_text())
        report.unlink()
        async with Client(self._member.address) as client:
            with refused("UNAUTHENTICATED"):
                await client.login(secrets.token_hex(8), "wrong")
        return shares


async def send(channel: Channel, key: str, body: bytes, **properties: Any) -> None:
    channel.publish(key, body, exchange="amq.topic", **properties)
    assert (reply := await channel.receive()).name == "basic.ack", reply


def build_job(name: str) -> bytes:
    return json.dumps({"actor_name": name, "message_id": secrets.token_hex(16), "args": ["x" * 200]}).encode()


def judge(cluster: Cluster, rounds: list[list[float]], shares: dict[str, float], compactions: int) -> list[str]:
    findings = [f"the cache '{name}' is only {share:.0%} full" for name, share in shares.items() if share < FULL_SHARE]
    if compactions < COMPACTIONS_MIN:
        findings.append(f"only {compactions} compactions")
    for member, used in zip(cluster.members.values(), zip(*rounds[WARM_UP_ROUNDS:], strict=True), strict=True):
        if (growth := max(used[len(used) // 2 :]) - max(used[: len(used) // 2])) > GROWTH_MIB_MAX:
            findings.append(f"member {member.id} grew by {growth:.1f} MiB")
        if "resource_short" in member.log_text():
            findings.append(f"member {member.id} raised an alarm")
    return findings


async def measure(cluster: Cluster, limit_mib: int, round_count: int) -> list[str]:
    """Print a row for each round, and return the findings."""
    leader = await cluster.start_and_wait()
    members = cluster.members.values()
    print(f"Member {leader} leads.\n")
    print(
        "| round | checkpoints | rewritten files | "
        + " | ".join(f"member {each.id}, MiB (peak)" for each in members)
        + " |"
    )
    print("| --- " * (3 + len(members)) + "|", flush=True)
    connecting = sybline.connect(cluster[leader].address, username=ADMIN, password=ADMIN_PASSWORD)
    async with connecting as broker, asyncio.TaskGroup() as tasks:
        await (load := Load(cluster[leader], broker)).declare()
        consumers = [tasks.create_task(load.consume(each)) for each in (*JOB_QUEUES, "bulk", "events")]
        rounds, peaks_mib = [], dict[int, float]()
        watching = tasks.create_task(watch_peaks(cluster, peaks_mib))
        for number in range(round_count):
            async with asyncio.timeout(STEP_S):
                producers = limits.PRODUCERS_MAX // (4 if number else 1)
                await load.run_round(producers, SINGLES_PER_MIB * min(limit_mib, FULL_LIMIT_MIB))
                shares, metrics = await load.fill_other_caches(), await cluster.metrics(leader)
            rounds.append([measure_mib(each) for each in members])
            checkpoints, rewrites = metrics["sybline_checkpoint_seconds_count"], metrics["sybline_log_rewrites_total"]
            cells = " | ".join(
                f"{now:.1f} ({peak:.0f})" for now, peak in zip(rounds[-1], peaks_mib.values(), strict=True)
            )
            print(f"| {number + 1} | {checkpoints:.0f} | {rewrites:.0f} | {cells} |", flush=True)
        for each in (*consumers, watching):
            each.cancel()
    return judge(cluster, rounds, shares, int(min(checkpoints, rewrites)))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--limit", type=int, default=256, help="of each member's memory, in MiB")
    parser.add_argument("--rounds", type=int, default=14, choices=range(WARM_UP_ROUNDS + 2, 1_000), metavar="N")
    arguments = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as folder,
        contextlib.ExitStack() as groups,
        Cluster(Path(folder), settings=SETTINGS, amqp=True) as cluster,
    ):
        ways = {limit_memory(each, arguments.limit * limits.MIB, groups) for each in cluster.members.values()}
        print(f"A limit of {arguments.limit} MiB through {' or '.join(ways)}, with Python {sys.version.split()[0]}")
        try:
            findings = asyncio.run(measure(cluster, arguments.limit, arguments.rounds))
        except BaseException:  # The logs are deleted with the folder.
            print(cluster.log_tails())
            raise
    print("\n" + ("\n".join(findings) or "All caches were full, the memory was flat, and no alarm was raised."))
    return bool(findings)


if __name__ == "__main__":
    sys.exit(main())
