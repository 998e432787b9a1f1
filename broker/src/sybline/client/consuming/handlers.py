"""Calls the handler of `Consumer.run` for one message, then acks it on success or nacks it on an exception."""

import asyncio
import inspect
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, Protocol

from sybline.client.connections.connection import Connection
from sybline.client.consuming.message import Confirmation, Message
from sybline.client.errors import BrokerError
from sybline.client.retries import backoff_s
from sybline.queue_options import QueueOptions
from sybline.v1 import queues_pb2

# The backoff after a message's second failure, and its maximum. Each failure doubles it.
RETRY_DELAY_S: Final = (5.0, 600.0)
_LOOK_UP_S: Final = 2.0  # The timeout for reading the options of the queue.
_REMEMBER_S: Final = 60.0  # How long they are remembered.


class _Ackable(Protocol):
    @property
    def failures(self) -> int: ...
    def ack(self) -> object: ...
    def nack(self, *, delay: float = ..., error: str = ...) -> object: ...
    def _describe_exception(self, error: BaseException) -> str: ...


def check_handlers(handle: object, on_error: object, *, is_async: bool) -> None:
    """Raise TypeError if a handler is not callable, is a generator function, or is async in the blocking client."""
    for name, function in (("handle", handle), *([] if on_error is None else [("on_error", on_error)])):
        if not callable(function):
            raise TypeError(f"{name} must be a function, not {type(function).__name__}")
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError(f"{name} is a generator function, so calling it would not run its code: remove `yield`")
        if not is_async and inspect.iscoroutinefunction(function):
            text = f"{name} is an `async def` function, which the blocking run() cannot await"
            raise TypeError(f"{text}: use a plain function, or `async with sybline.connect(…)`")


def retry_delay_s(failures: int) -> float:
    """Return the backoff for a message that has just failed, given its earlier failures.

    Without a delay, a message that always fails would be redelivered first every time, and block its queue.
    """
    return backoff_s(failures - 1, RETRY_DELAY_S) if failures else 0.0


class Backoff:
    """Chooses the nack delay for a message whose handler in `Consumer.run` has raised.

    A queue with its own backoff gets no nack delay, because a delay would override that backoff.
    """

    def __init__(self, connection: Connection, queue: str) -> None:
        self._connection = connection
        self._queue = queue
        self._queue_has_backoff = False
        self._known_until_s = 0.0
        self._looking_up = asyncio.Lock()

    async def delay_s(self, failures: int) -> float:
        """Return the delay for a message that has just failed, given its earlier failures."""
        if not failures:
            return 0.0
        async with self._looking_up:
            clock = asyncio.get_running_loop().time
            if clock() >= self._known_until_s:
                with suppress(BrokerError):  # The nack must not depend on it, and the client's backoff is safe.
                    request = queues_pb2.GetQueueRequest(name=self._queue)
                    response = await self._connection.call("Queues.GetQueue", request, timeout_s=_LOOK_UP_S)
                    self._queue_has_backoff = bool(QueueOptions.effective_of(response.queue).retry_delay_ms)
                self._known_until_s = clock() + _REMEMBER_S
        return 0.0 if self._queue_has_backoff else retry_delay_s(failures)


def handle_blocking[M: _Ackable](
    message: M,
    handle: Callable[[M], object],
    on_error: Callable[[M, Exception], object] | None,
    choose_delay_s: Callable[[int], float],
    before_last_nack: Callable[[], None],
) -> None:
    """Run the handler in this thread, then ack or nack. `before_last_nack` runs if an exception ends the consumer."""
    try:
        result = handle(message)
    except Exception as error:  # noqa: BLE001 - the handler may raise anything
        is_handled, delay_s = False, choose_delay_s(message.failures)
        try:
            if on_error is None:
                raise
            _reject_unexecuted_result("on_error", on_error(message, error), is_async=False)
            is_handled = True
        finally:
            if not is_handled:
                before_last_nack()
            message.nack(delay=delay_s, error=message._describe_exception(error))
    else:
        _reject_unexecuted_result("handle", result, is_async=False)
        message.ack()


async def handle_async(
    message: Message,
    handle: Callable[[Message], object],
    on_error: Callable[[Message, Exception], object] | None,
    backoff: Backoff,
) -> None:
    """Handle a message in this task. On cancellation it stays unacked, so `close` requeues it."""
    try:
        result = handle(message)
        if inspect.isawaitable(result):
            result = await result
    except Exception as error:  # noqa: BLE001 - the handler may raise anything
        delay_s = await backoff.delay_s(message.failures)
        try:
            if on_error is None:
                raise
            result = on_error(message, error)
            _reject_unexecuted_result(
                "on_error", await result if inspect.isawaitable(result) else result, is_async=True
            )
        finally:
            message.nack(delay=delay_s, error=message._describe_exception(error))
    else:
        if result is not None:
            _reject_unexecuted_result("handle", result, is_async=True)
        message.ack()


def _reject_unexecuted_result(name: str, result: Any, *, is_async: bool) -> None:
    """Raise TypeError if a function returned an object whose code has not run, such as a coroutine."""
    if result is None or (is_async and isinstance(result, Confirmation | asyncio.Future)):
        return  # The result of an ack, or a task that runs on its own.
    if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        if inspect.iscoroutine(result):
            result.close()  # this error replaces Python's warning
        advice = "an `await` may be missing" if is_async else "the blocking run() needs a plain function"
        raise TypeError(f"{name} returned a {type(result).__name__}, whose code has not run: {advice}")
