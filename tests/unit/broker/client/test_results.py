"""The Python client stores and awaits results, also with `sybline.testing`."""

import asyncio
from datetime import timedelta

import pytest

import sybline
import sybline.testing
from sybline.jobs.results import read_ttl_ms


async def test_wait_ends_with_the_result_and_not_with_progress() -> None:
    async with sybline.testing.broker() as broker:
        await broker.create_queue("q")
        waiting = asyncio.create_task(broker.wait_for_result("job"))
        await broker.store_result("q", "job", "50 %", status="running", state="PROGRESS")
        assert (await broker.get_result("job")).state == "PROGRESS"
        await broker.store_result("q", "job", b"done")
        assert (await waiting).value == b"done"
        assert not await broker.store_result("q", "job", b"late", status="running")
        assert (await broker.job_info("q", "job")).state == "done"


def test_forgotten_result_is_awaited_in_vain() -> None:
    with sybline.testing.broker().blocking() as broker:
        broker.store_result("q", "job", b"")
        broker.forget_result("job")
        assert broker.get_result("job") is None
        with pytest.raises(sybline.RequestTimeoutError, match="has not ended"):
            broker.wait_for_result("job", timeout=0.01)


def test_lifetime_is_a_duration() -> None:
    assert read_ttl_ms("1d") == read_ttl_ms(timedelta(days=1)) == read_ttl_ms(86_400) == 86_400_000
    for value in (True, 0, "soon", "800d", float("nan")):
        with pytest.raises(ValueError, match="results must be a duration"):
            read_ttl_ms(value)
