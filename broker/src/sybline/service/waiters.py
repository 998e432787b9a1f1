"""Limits the number of long-lived calls (streaming RPCs and long polls), and ends them at shutdown.

Their clients then move to another member without an error.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from sybline import limits
from sybline.delivery.vhost_counts import VhostResourceCounts
from sybline.service.error_mapping import rejection_error
from sybline.service.errors import call_error
from sybline.state_machine.commands import Caller
from sybline.state_machine.machine import StateMachine
from sybline.util.memory_room import MemoryRoom

_RETRY_AFTER_S: Final = 1.0


class LongLivedCalls:
    """The open streaming RPCs and long polls of this member."""

    def __init__(self, machine: Callable[[], StateMachine], room: MemoryRoom) -> None:
        self._room = room
        self._counts = VhostResourceCounts("streaming RPCs and long polls", machine)
        self._endings: set[Callable[[], None]] = set()  # One for each open call.
        self._open = Counter[str]()  # The number of open calls per user.
        self.has_ended = False  # Whether this member is shutting down.

    @contextmanager
    def track_call(self, caller: Caller, end: Callable[[], None]) -> Iterator[None]:
        """Track a call for the duration of the block. `end` is called when the call must end.

        Raises:
            CallError: this member, this user or its virtual host has too many open calls.
            Overloaded: this member has no memory for another.
        """
        user, vhost = caller.account, caller.vhost
        if (rejected := self._counts.check_share(vhost, limits.LONG_CALLS_MAX)) is not None:
            raise rejection_error(rejected)
        if self._open[user] >= limits.LONG_CALLS_PER_USER_MAX or not self._counts.has_room(
            vhost, limits.LONG_CALLS_MAX
        ):
            text = "limit reached: {} open streaming RPCs and waiting calls on this member, {} of them of user {}"
            values = (len(self._endings), self._open[user], user)
            raise call_error("RESOURCE_EXHAUSTED", text, *values, reason="LIMIT", retry_after_s=_RETRY_AFTER_S)
        self._room.admit("streaming RPCs and long polls")
        self._endings.add(end)
        self._open[user] += 1
        self._counts.add(vhost, 1)
        try:
            yield
        finally:
            self._endings.discard(end)
            self._counts.add(vhost, -1)
            self._open[user] -= 1
            if not self._open[user]:
                del self._open[user]

    def end(self) -> None:
        """End all open calls. Calls that start later must check `has_ended`."""
        self.has_ended = True
        for end in self._endings:
            end()
