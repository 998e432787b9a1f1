"""Answers of consumers enter the log with the commands of others, or soon alone."""

import asyncio

import pytest

from sybline.api.piggyback import PiggybackedAcks
from sybline.state_machine.commands import Ack, AnyCommand, Caller, Tick
from sybline.state_machine.replies import AnyReply, Done

ANSWER = Ack(Caller("ann", b"c" * 16), "orders", (), batch=True)


class FakeLog:
    """Records which commands were proposed alone, and which were added to others."""

    def __init__(self) -> None:
        self.alone: list[AnyCommand] = []
        self.added: list[AnyCommand] = []

    async def propose(self, command: AnyCommand, *, deadline_s: float) -> AnyReply:
        self.alone.append(command)
        return Done()

    def add(self, command: AnyCommand, *, deadline_s: float) -> "asyncio.Future[AnyReply]":
        self.added.append(command)
        reply: asyncio.Future[AnyReply] = asyncio.get_running_loop().create_future()
        reply.set_result(Done())
        return reply


async def test_answers_follow_the_next_command_of_another_caller() -> None:
    log = FakeLog()
    answers = PiggybackedAcks(log)
    waiting = [asyncio.create_task(answers.propose(ANSWER, deadline_s=5)) for _ in range(2)]
    await asyncio.sleep(0)
    answers.leaving(log.add)
    assert log.added == [], "no other command enters the log"
    answers.proposed(Tick())
    answers.leaving(log.add)
    assert log.added == [ANSWER, ANSWER]
    assert await asyncio.gather(*waiting) == [Done(), Done()]
    assert log.alone == []


async def test_an_answer_without_company_enters_the_log_alone_and_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sybline.api.piggyback.WAIT_S", 0)
    log = FakeLog()
    answers = PiggybackedAcks(log)
    assert await answers.propose(ANSWER, deadline_s=5) == Done()
    assert answers._waiting == [], "a log without companions would never take it away"
    answers.proposed(ANSWER)
    answers.leaving(log.add)
    assert (log.alone, log.added) == ([ANSWER], [])
