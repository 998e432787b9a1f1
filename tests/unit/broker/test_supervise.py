"""The process exits when a supervised background task ends unexpectedly."""

import asyncio

import pytest

from sybline.errors import FailStop
from sybline.util.fail_stop import supervise
from tests.support.waiting import wait_for


class ExitRecorder(list[str]):
    """Records process exits instead of exiting."""

    def die(self, reason: str) -> None:
        self.append(reason)


async def until_first(deaths: ExitRecorder) -> str:
    await wait_for(lambda: deaths, what="the process ends")
    return deaths[0]


async def forever() -> None:
    await asyncio.Event().wait()


async def test_task_error_exits_the_process_and_logs_task_and_reason() -> None:
    async def fail() -> None:
        raise ValueError("no such\nthing")

    deaths = ExitRecorder()
    supervise(fail(), name="timer", die=deaths.die)
    assert await until_first(deaths) == "timer failed: ValueError: no such thing"


async def test_supervised_task_that_returns_exits_the_process() -> None:
    deaths = ExitRecorder()
    supervise(asyncio.sleep(0), name="timer", die=deaths.die)
    assert await until_first(deaths) == "timer ended"


async def test_fail_stop_error_in_a_supervised_task_exits_the_process_with_the_error_text() -> None:
    async def fail() -> None:
        raise FailStop("fsync failed")

    deaths = ExitRecorder()
    supervise(fail(), name="timer", die=deaths.die)
    assert await until_first(deaths) == "timer: fsync failed"


async def test_cancelling_a_supervised_task_does_not_exit_the_process() -> None:
    deaths = ExitRecorder()
    task = supervise(forever(), name="timer", die=deaths.die)
    await asyncio.sleep(0)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert deaths == []


async def test_cancelling_a_task_before_it_starts_does_not_exit_the_process() -> None:
    deaths = ExitRecorder()
    task = supervise(forever(), name="timer", die=deaths.die)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert deaths == []


async def test_task_that_returns_after_being_cancelled_does_not_exit_the_process() -> None:
    async def tidy() -> None:
        try:
            await forever()
        except asyncio.CancelledError:
            return

    deaths = ExitRecorder()
    task = supervise(tidy(), name="timer", die=deaths.die)
    await asyncio.sleep(0)
    task.cancel()
    await task
    assert deaths == []
