"""Remembers the responses to recent changes, so that a browser which has lost one can ask again."""

import asyncio
import json
from collections.abc import Callable, Coroutine, Hashable
from typing import Any, Final

_KEPT_MAX: Final = 500
_BYTES_MAX: Final = 32_768  # Of a response that is kept. Only reads have longer ones.

type _Response = dict[str, Any]


class RecentResponses:
    """Runs a call once for each key. Members deduplicate only publishes and redrives, and keep no responses."""

    def __init__(self) -> None:
        self._calls: dict[Hashable, asyncio.Task[_Response]] = {}

    async def run_once(self, key: Hashable, call: Callable[[], Coroutine[Any, Any, _Response]]) -> _Response:
        """Return the response to the earlier call with this key, which may still run, or else make the call."""
        if key not in self._calls:
            self._calls[key] = asyncio.create_task(self._run(key, call))
        return await asyncio.shield(self._calls[key])

    async def _run(self, key: Hashable, call: Callable[[], Coroutine[Any, Any, _Response]]) -> _Response:
        response = None
        try:
            return (response := await call())
        finally:
            if response is None or len(json.dumps(response)) > _BYTES_MAX:
                del self._calls[key]
            finished = [each for each, task in self._calls.items() if task.done()]
            for each in finished[:-_KEPT_MAX]:
                del self._calls[each]
