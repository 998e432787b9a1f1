"""Counts a port's connections per virtual host, for protocols in which each request names a virtual host."""

from collections import Counter
from collections.abc import Callable


class PortUsage:
    """How many of a port's connections each virtual host has."""

    def __init__(self, what: str, capacity: int) -> None:
        self.what = what  # Names the connections in errors.
        self.capacity = capacity
        self.counts = Counter[int]()


class PortSlot:
    """One connection. It counts toward the virtual host of its last request."""

    __slots__ = ("_close", "usage", "vhost")

    def __init__(self, usage: PortUsage, close: Callable[[], None]) -> None:
        """`close` must close the connection gracefully, once its in-flight requests have finished."""
        self.usage = usage
        self.vhost: int | None = None
        self._close: Callable[[], None] | None = close

    def assign(self, vhost: int | None) -> None:
        """Count the connection toward `vhost` instead of its previous one. This is a no-op after `release`."""
        if self._close is None:
            return
        counts = self.usage.counts
        if self.vhost is not None:
            counts[self.vhost] -= 1
            if not counts[self.vhost]:
                del counts[self.vhost]
        if vhost is not None:
            counts[vhost] += 1
        self.vhost = vhost

    def evict(self) -> None:
        """Close the connection once its in-flight requests have finished."""
        if self._close is not None:
            self._close()

    def release(self) -> None:
        """Stop counting a connection that has ended, and drop the reference to it."""
        self.assign(None)
        self._close = None
