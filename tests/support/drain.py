"""Runs the AMQP drain of a member in this process, with short rounds."""

import asyncio
from unittest import mock

import pytest

from sybline.amqp import draining, receiving
from tests.support.amqp import Amqp, AmqpClient
from tests.support.waiting import HANG_S, wait_for

ROUND_S = 0.002


class Drain:
    """The drain of the member under test."""

    def __init__(self, amqp: Amqp, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr(draining, "_ROUND_S", ROUND_S)
        monkeypatch.setattr(receiving, "_PAUSE_POLL_S", ROUND_S)
        self.amqp = amqp
        self.task: asyncio.Task[None] | None = None

    def close(self) -> None:
        if self.task is not None:
            self.task.cancel()

    async def start(self, turns: int = 1) -> None:
        self.task = asyncio.create_task(self.amqp.server.wait_for_acks(HANG_S, turns))
        await self.pass_time(0)

    async def pass_time(self, seconds: float) -> None:
        """Let some rounds run before and after the member's clock advances."""
        for step_s in (0, seconds):
            self.amqp.api.clock.now_s += step_s
            with mock.patch.object(workers := self.amqp.server._workers, "_run_round", wraps=workers._run_round) as run:
                await wait_for(lambda: run.await_count > 2 or self.task.done(), what="two rounds", poll_s=ROUND_S)

    async def expect_end(self, *clients: AmqpClient) -> None:
        assert [(await each.wait_for_end())["reply_code"] for each in clients] == [320] * len(clients)
        await self.task
