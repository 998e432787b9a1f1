"""`delays`: what a million delayed messages cost, and whether they are on time after a compaction and a restart."""

import asyncio
import contextlib
import math
import random
import tempfile
import time
from array import array
from collections.abc import Sequence
from datetime import UTC, datetime

import sybline
from tests.bench.calls import percentile
from tests.bench.checkpoints import run_child
from tests.bench.delay_costs import FRAME, Costs
from tests.bench.machine import require_free
from tests.bench.own_cluster import OwnCluster, running_own_cluster
from tests.bench.report import MIB, Report
from tests.support.cluster import ADMIN, ADMIN_PASSWORD, Cluster
from tests.support.processes import cpu_s
from tests.support.waiting import WaitTimedOut, wait_for, wait_until, wall_clock_s

MESSAGES = 1_000_000
BYTES_MAX, PAUSE_MS_MAX, LATE_MS_MAX = 40, 50, 100  # the aims
IDLE_SAMPLES = 50  # of each option
# The first message is due after the time that publishing, compaction and the restart take: a fixed part, and one that
# grows with the scale. The others are scattered over the window.
PREPARE_S, PREPARE_SCALED_S, WINDOW_S, GRACE_S = 45.0, 105.0, 360.0, 30.0
# Garbage between the delayed messages makes their segments sparse, and garbage behind them makes those segments cold.
GARBAGE_BETWEEN_MIB, GARBAGE_BETWEEN_MIB_MIN, GARBAGE_BEHIND_MIB = 256, 64, 200
CHECKPOINT_SETTING, CHECKPOINT_ENTRIES = "SNAPSHOT_THRESHOLD", 200  # until the restart, because compaction needs them
COMPACTION_S_MAX = 120.0


async def delays(own: OwnCluster) -> None:
    """Print the costs in the state machine, the lateness on an idle cluster, and that of many scattered delays."""
    messages = max(1, round(MESSAGES * own.scale / FRAME)) * FRAME
    own.report.say(f"## {messages:,} delayed messages\n")
    require_free(own.directory, 2 * own.members * (GARBAGE_BETWEEN_MIB + GARBAGE_BEHIND_MIB) * MIB)
    await _print_costs(own, messages)
    async with (
        running_own_cluster(own, {CHECKPOINT_SETTING: str(CHECKPOINT_ENTRIES)}) as cluster,
        sybline.connect(*cluster.addresses, username=ADMIN, password=ADMIN_PASSWORD) as broker,
    ):
        idle = {option: await _measure_idle(broker, option) for option in ("delay", "deliver_at")}
        scattered = await _measure_scattered(own, broker, messages)
    own.report.say(f"Lateness at the consumer; the aim on an idle cluster is at most {LATE_MS_MAX} ms.\n")
    own.report.table("case", "messages", "lost", "still queued", "early", "p50 ms", "p99 ms", "max ms")
    for option, late_s in idle.items():
        _print_row(own.report, f"idle cluster, `{option}`", late_s, queued=0)
    _print_row(own.report, "scattered, after compaction and restart", *scattered)


def _print_row(report: Report, case: str, late_s: Sequence[float], queued: int) -> None:
    came = [each for each in late_s if each < math.inf]
    lost, early = max(0, len(late_s) - len(came) - queued), sum(each < 0 for each in came)
    times = (f"{percentile(came, percent) * 1000:,.0f}" for percent in (50, 99, 100))
    report.row(case, *(f"{count:,}" for count in (len(late_s), lost, queued, early)), *times)


async def _print_costs(own: OwnCluster, messages: int) -> None:
    with tempfile.TemporaryDirectory(dir=own.directory) as directory:
        costs = Costs(**await run_child("tests.bench.delay_costs", str(messages), directory))
    own.report.table("state machine, distinct due times", "measured", "CPU time", "aim")
    own.report.row("resident bytes per message", f"{costs.bytes_per_message:.1f}", "-", BYTES_MAX)
    for operation, seconds in costs.longest_s.items():
        own.report.row(f"longest {operation}, ms", *(f"{each * 1000:.1f}" for each in seconds), PAUSE_MS_MAX)
    each_us = await run_child("tests.bench.due_costs", str(messages), "8")
    for step, spent_us in each_us.items():
        own.report.row(f"{step}, µs per due message", "-", spent_us, "-")
    own.report.say("")


async def _measure_idle(broker: sybline.Broker, option: str) -> list[float]:
    """Return the lateness of messages that are published one at a time, with delays of up to 150 ms."""
    await broker.create_queue("idle")
    late_s = []
    async with broker.consume("idle") as consumer:
        for _ in range(IDLE_SAMPLES):
            delay_s = random.randint(1, 150) / 1000
            due_s = wall_clock_s() + delay_s
            value = delay_s if option == "delay" else datetime.fromtimestamp(due_s, UTC)
            await broker.publish("idle", b"x", **{option: value})
            message = await consumer.receive(timeout=GRACE_S)
            late_s.append(math.inf if message is None else wall_clock_s() - due_s)
            if message is not None:
                await message.ack()
    return late_s


async def _measure_scattered(own: OwnCluster, broker: sybline.Broker, messages: int) -> tuple[Sequence[float], int]:
    """Return the lateness of each message, which is infinite if it did not come, and how many are still queued."""
    cluster, began_s = own.cluster, wall_clock_s()
    first_s, window_s = began_s + PREPARE_S + PREPARE_SCALED_S * own.scale, own.window_s or WINDOW_S * own.scale
    dues_s = array("d", (round(first_s + random.random() * window_s, 3) for _ in range(messages)))
    late_s, came = array("d", [math.inf]) * messages, 0

    async def receive() -> None:  # from the start, so that it sees a message that is early
        nonlocal came
        async with broker.consume("later", prefetch=10_000) as consumer:
            async for message in consumer:
                number = int.from_bytes(message.body)
                if late_s[number] == math.inf:
                    late_s[number], came = wall_clock_s() - dues_s[number], came + 1
                message.ack()

    for queue in ("later", "garbage"):
        await broker.create_queue(queue, max_messages=2 * MESSAGES + messages, max_bytes=0)
    async with asyncio.TaskGroup() as tasks:
        receiving = tasks.create_task(receive())
        await _publish(broker, dues_s, max(GARBAGE_BETWEEN_MIB_MIN, round(GARBAGE_BETWEEN_MIB * own.scale)))
        published_s = wall_clock_s()
        rewrites = await _compact(cluster, broker)
        compacted_s = wall_clock_s()
        await _restart_in_turn(cluster)
        spare_s = first_s - wall_clock_s()
        own.report.say(
            f"Published in {published_s - began_s:.0f} s. Each member had rewritten at least {rewrites} cold files "
            f"{compacted_s - published_s:.0f} s later. The rolling restart took {wall_clock_s() - compacted_s:.0f} s, "
            f"and ended {abs(spare_s):.0f} s {'before' if spare_s > 0 else 'AFTER'} the first message was due. "
            f"{messages / window_s:,.0f} messages are due per second.\n"
        )
        await asyncio.sleep(spare_s)
        before_s, came_before = _cpu_s(cluster), came
        with contextlib.suppress(WaitTimedOut):  # The table shows what is missing.
            left_s = max(0.0, first_s + window_s - wall_clock_s()) + GRACE_S
            await wait_for(lambda: came == messages, what="all messages", deadline_s=left_s, poll_s=0.5)
        receiving.cancel()
    each_us = (_cpu_s(cluster) - before_s) / max(1, came - came_before) * 1e6
    own.report.say(f"The members and the consumer together used {each_us:,.0f} µs of CPU time per message.\n")
    info = await broker.queue_info("later")
    return late_s, info.ready + info.leased + info.scheduled


def _cpu_s(cluster: Cluster) -> float:
    return time.process_time() + sum(cpu_s(member.process.pid) for member in cluster.members.values())


async def _publish(broker: sybline.Broker, dues_s: Sequence[float], garbage_mib: int) -> None:
    garbage, sent_mib = bytes(MIB), 0
    async with broker.publisher() as publisher:
        for number, due_s in enumerate(dues_s):
            await publisher.send("later", number.to_bytes(8), deliver_at=datetime.fromtimestamp(due_s, UTC))
            while (number + 1) % FRAME == 0 and sent_mib < garbage_mib * number / len(dues_s):
                await publisher.send("garbage", garbage)
                sent_mib += 1
        for _ in range(GARBAGE_BEHIND_MIB):
            await publisher.send("garbage", garbage)
    await broker.purge("garbage")


async def _compact(cluster: Cluster, broker: sybline.Broker) -> int:
    """Cause checkpoints until the cold files of every member are rewritten, and return the fewest rewrites."""

    async def rewrites() -> int:
        for _ in range(CHECKPOINT_ENTRIES):
            await broker.publish("garbage", b"x")
        pages = [await cluster.metrics(member) for member in cluster.members]
        return int(min(page["sybline_log_rewrites_total"] for page in pages))

    return await wait_until(rewrites, what="rewritten cold files", deadline_s=COMPACTION_S_MAX, poll_s=2.0)


async def _restart_in_turn(cluster: Cluster) -> None:
    for number, member in cluster.members.items():
        exit_code = await asyncio.to_thread(member.stop)
        assert exit_code == 0, f"member {number} was told to stop and ended with {exit_code}"
        del member.environment[CHECKPOINT_SETTING]
        await cluster.restart(number)
