"""Detects unresponsive members, for example after a power loss, faster than Kubernetes, which takes 20 to 50 s.

Every few seconds it opens and closes a TCP connection to each ready member. When a member's reachability changes, the
cluster is reconciled. The reconcile queries the members itself; nothing is decided here.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterable
from typing import Final

from sybline_operator import limits
from sybline_operator.metrics import Key

Address = tuple[str, int]  # host, port
_NONE: Final[frozenset[Address]] = frozenset()


class ReachabilityMonitor:
    """Probes members over TCP. It belongs to an event loop; only `set_members` may be called from other threads."""

    def __init__(self) -> None:
        self._members: dict[Key, frozenset[Address]] = {}
        self._silent: dict[Key, frozenset[Address]] = {}
        self._connections = asyncio.Semaphore(limits.SILENCE_CONNECTIONS_MAX)

    def set_members(self, key: Key, members: Iterable[Address]) -> None:
        """Set the members of a cluster that are probed from now on."""
        self._members[key] = frozenset(members)

    def forget(self, key: Key) -> None:
        """Stop checking a cluster that is gone: its addresses may belong to other pods later."""
        self._members.pop(key, None)

    async def run(self, wake: Callable[[str, str], None]) -> None:
        """Probe all members periodically, and call `wake` for each cluster whose unreachable members have changed."""
        while True:
            await asyncio.sleep(limits.SILENCE_CHECK_S)
            await self.check(wake)

    async def check(self, wake: Callable[[str, str], None]) -> None:
        """Check all members once."""
        followed = dict(self._members)
        addresses = list(frozenset().union(*followed.values()))
        answers = await asyncio.gather(*map(self._is_reachable, addresses))
        silent = frozenset(address for address, answers in zip(addresses, answers, strict=True) if not answers)
        for key, members in followed.items():
            before, now = self._silent.get(key, _NONE) & members, silent & members
            if before != now:
                wake(*key)
        self._silent = {key: silent & members for key, members in followed.items()}

    async def _is_reachable(self, address: Address) -> bool:
        async with self._connections:
            try:
                async with asyncio.timeout(limits.SILENCE_TIMEOUT_S):
                    _, writer = await asyncio.open_connection(*address)
            except OSError:  # This includes TimeoutError.
                return False
            writer.close()
            with contextlib.suppress(OSError):
                await writer.wait_closed()
            return True
