"""Counts the parts of a group in the cluster, each of them once, and then sends its callbacks (ADR-0081)."""

from collections.abc import Iterator
from contextvars import ContextVar
from typing import Any, Final

from dramatiq import Message
from dramatiq.middleware import GroupCallbacks
from dramatiq.rate_limits import RateLimiterBackend

from sybline.client.amqp_workers.results import ResultStore
from sybline.dramatiq.headers import GROUP_OPTION, PART_OPTION
from sybline.v1.results_pb2 import NewResult

_OPEN_MS: Final = 35 * 86_400_000  # A group waits so long for its next part, which may have a delay of a month.
_sending: ContextVar[tuple[str, int, Iterator[int]] | None] = ContextVar("group", default=None)


class _Sizes(RateLimiterBackend):  # type: ignore[misc]  # dramatiq is not checked
    """`group.run` creates its barrier here, right before it sends the parts."""

    def add(self, key: str, value: int, ttl: int) -> bool:
        _sending.set((key, value, iter(range(value))))
        return True


class SyblineGroupCallbacks(GroupCallbacks):  # type: ignore[misc]  # dramatiq is not checked
    """dramatiq's barrier would count a part that runs twice as two. So each part has its number and the size."""

    def __init__(self, store: ResultStore) -> None:
        super().__init__(_Sizes())
        self._results = store

    def before_enqueue(self, broker: Any, message: Any, delay: int | None) -> None:
        if (sending := _sending.get()) is None:
            return
        (group, size, numbers), options = sending, message.options
        while options.get(GROUP_OPTION) != group and options.get("pipe_target"):  # A pipeline ends with its part.
            options = options["pipe_target"]["options"]
        if options.get(GROUP_OPTION) == group and PART_OPTION not in options:
            options[PART_OPTION] = [next(numbers), size]

    def after_process_message(self, broker: Any, message: Any, *, result: Any = None, exception: Any = None) -> None:
        callbacks = message.options.get("group_completion_callbacks")
        if exception is not None or message.failed or not (callbacks and message.options.get(GROUP_OPTION)):
            return
        if PART_OPTION not in message.options:
            raise ValueError("the sender of its group has a GroupCallbacks of its own, which this worker needs too")
        (number, size), name = message.options[PART_OPTION], f"group:{message.options[GROUP_OPTION]}"
        # The worker of each part may send to this queue, because it may be the last.
        part = NewResult(queue=callbacks[0]["queue_name"], key=f"{name}:{number}", counter=name, add=1, ttl_ms=_OPEN_MS)
        if self._results.store(part).counts[0] >= size:
            for each in callbacks:  # If this worker dies now, the next run sends them again, which the broker drops.
                broker.enqueue(Message(**each))
            self._results.forget([name, *(f"{name}:{each}" for each in range(size))])
