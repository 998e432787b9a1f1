"""Limits the total memory of the route caches of all virtual hosts. Caching never changes a routing result."""

from typing import Any, Final

# All caches are cleared when they hold this many queue references. A route itself counts as _ROUTE_COST of them.
_COST_MAX: Final = 500_000
_ROUTE_COST: Final = 50
_BYTES_PER_REFERENCE: Final = 8


class RouteCaches:
    """Tracks the route caches that have been filled since they were last cleared."""

    __slots__ = ("_caches", "_cost")

    def __init__(self) -> None:
        self._caches: dict[int, dict[Any, Any]] = {}
        self._cost = 0

    def make_room(self, cache: dict[Any, Any], queues: int, header_bytes: int) -> None:
        """Account for a route that is about to be cached, first clearing all caches if the shared limit is reached."""
        if self._cost >= _COST_MAX:
            while self._caches:
                self._caches.popitem()[1].clear()
            self._cost = 0
        self._caches[id(cache)] = cache
        self._cost += _ROUTE_COST + queues + header_bytes // _BYTES_PER_REFERENCE
