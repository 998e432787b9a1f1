"""`sybline bench` on a real cluster: JSON and text output, interruption and cleanup."""

import asyncio
import json
import signal
from asyncio.subprocess import PIPE, Process

import pytest

from tests.support.cluster import ADMIN, ADMIN_PASSWORD, SYBLINE, Cluster
from tests.support.waiting import HANG_S, wait_until

pytestmark = pytest.mark.integration


async def start(cluster: Cluster, *arguments: str) -> Process:
    where = ("--server", cluster.addresses[0], "--user", ADMIN)
    environment = {"SYB_PASSWORD": ADMIN_PASSWORD}
    return await asyncio.create_subprocess_exec(
        SYBLINE, "bench", *arguments, *where, env=environment, stdout=PIPE, stderr=PIPE
    )


async def end(process: Process) -> str:
    """Wait for the command, assert success and an empty stderr, and return its output."""
    out, err = await asyncio.wait_for(process.communicate(), HANG_S)
    assert (process.returncode, err) == (0, b"")
    return out.decode()


async def queues(cluster: Cluster) -> list[str]:
    """Return the existing benchmark queues."""
    metrics = await cluster.metrics(await cluster.wait_leader())
    assert metrics, "the leader answers"
    return [name for name in metrics if name.startswith('sybline_queue_messages{queue="sybline-bench-')]


async def test_each_benchmark_prints_results_and_deletes_its_queue(cluster: Cluster) -> None:
    for arguments, messages, size, is_timed in (
        (("publish", "--count", "300", "--producers", "3", "--in-flight", "10", "--size", "10,20"), 300, 15, True),
        (("publish", "--count", "300", "--no-wait"), 300, 1024, False),
        (("consume", "--count", "3000", "--consumers", "2"), 3_000, 1024, False),
        (("latency", "--count", "200", "--rate", "1000", "--consumers", "2"), 200, 1024, True),
        (("fleet", "--count", "400", "--producers", "40", "--consumers", "6", "--queues", "3"), 400, 1024, True),
    ):
        told = json.loads(await end(await start(cluster, *arguments, "--output", "json")))
        assert (told["action"], told["messages"], told["bytes"]) == (arguments[0], messages, messages * size)
        rate, seconds = told["messages_per_s"], told["seconds"]
        rounded_off = rate * 0.0005 + seconds * 0.05  # the two are printed with three digits, and with one
        assert rate * seconds == pytest.approx(messages, abs=1.1 * rounded_off)
        assert ("p50_ms" in told) == is_timed
        assert (told.get("client_cores", 0) > 0) == (arguments[0] == "fleet")
        if is_timed:
            assert 0 < told["p50_ms"] <= told["p99_ms"] <= told["max_ms"] < 1000 * HANG_S
    assert await queues(cluster) == []


async def test_ctrl_c_prints_partial_results(cluster: Cluster) -> None:
    process = await start(cluster, "latency", "--seconds", "3600", "--rate", "50")

    async def consumed() -> bool:
        metrics = await cluster.metrics(1)
        return any(
            count and name.startswith('sybline_messages_settled_total{queue="sybline-bench-')
            for name, count in metrics.items()
        )

    await wait_until(consumed, what="a message is consumed")
    process.send_signal(signal.SIGINT)
    first, rate, latency, *histogram = (await end(process)).splitlines()
    assert first.startswith("latency: ")
    assert (rate[:6], latency[:13]) == ("rate: ", "latency: p50 ")
    assert any(line.endswith("#") for line in histogram)
    assert await queues(cluster) == []
