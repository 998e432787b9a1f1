"""Blocking calls end on Ctrl-C, or when another thread closes the broker."""

import asyncio
import gc
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from types import FrameType
from typing import Any

import pytest

import sybline.testing
from tests.support.python_client import WAIT_S

LINES_MAX = 1_000  # of a call; one has less than 200
TRACED = ("blocking.py", "blocking_consumer.py", "loop_thread.py")
# If Ctrl-C stops a publisher's `close` before the confirm, the client logs this, and the broker's `close` raises it.
UNCONFIRMED = "the publisher was closed, whether the message is stored is unknown"


def fail(_: object) -> None:
    raise ZeroDivisionError


def take(broker: sybline.BlockingBroker) -> object:
    consumer = broker.consume("q")
    next(consumer).ack()
    return consumer  # so that it closes later: Python ignores Ctrl-C while an object ends


def work(broker: sybline.BlockingBroker) -> None:
    with pytest.raises(ZeroDivisionError):
        broker.consume("q").run(fail, workers=3)


def send(broker: sybline.BlockingBroker) -> None:
    with broker.publisher() as publisher:
        publisher.send("q", b"x")


def is_interrupted(call: Callable[[], object], at: int) -> bool:
    """Make a call, and inject Ctrl-C at one of the lines that it executes in the client or in asyncio."""
    lines = 0

    def trace(frame: FrameType, event: str, argument: object) -> Any:
        nonlocal lines
        if not ("asyncio" in frame.f_code.co_filename or frame.f_code.co_filename.endswith(TRACED)):
            return trace
        lines += event == "line"
        if event == "line" and lines == at:
            raise KeyboardInterrupt
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        # An injection at the start of a handler can leave its exception in `sys.exception()` for the rest of the
        # thread's life. A generator has that state to itself.
        _ = next(call() for _ in range(1))
    except KeyboardInterrupt:
        return True
    finally:
        sys.settrace(before)
    return False


@pytest.mark.slow
@pytest.mark.parametrize("call", [take, work, send])
def test_ctrl_c_at_any_line_leaks_no_coroutine_or_thread(
    call: Callable[[sybline.BlockingBroker], object], caplog: pytest.LogCaptureFixture
) -> None:
    for at in range(1, LINES_MAX):
        interrupted = False
        try:
            with sybline.testing.broker().blocking() as broker:
                broker.create_queue("q")
                broker.publish("q", b"x")
                interrupted = is_interrupted(lambda: call(broker), at)
        except sybline.ClosedError as error:
            if not (interrupted and str(error).endswith(UNCONFIRMED)):
                raise
        gc.collect()  # pytest turns a warning of a coroutine into an error
        # Ctrl-C while `run` waits for its threads closes the consumer under them, and the client logs their lost acks.
        # The text depends on whether the ack comes before or after the end of the stream.
        lost_acks = ("is delivered again", "unconfirmed acks; expect redeliveries")
        expected = (*lost_acks, UNCONFIRMED) if interrupted else lost_acks
        assert not [message for message in caplog.messages if not message.endswith(expected)]
        caplog.clear()
        if not interrupted:
            return
    pytest.fail("the call did not end")


def test_closing_the_client_raises_closed_in_a_thread_blocked_on_a_call() -> None:
    with ThreadPoolExecutor(1) as threads, sybline.testing.broker().blocking() as broker:
        waiting = threads.submit(broker._loop.run, asyncio.sleep, 3600)
        broker.close()
        with pytest.raises(sybline.ClosedError, match="the broker is closed"):
            waiting.result(WAIT_S)
