"""Counts each virtual host's open resources on this member, and enforces its percentage quota, `max_share` (V-8)."""

from collections import Counter
from collections.abc import Callable

from sybline.state_machine.machine import StateMachine
from sybline.state_machine.replies import Rejected
from sybline.state_machine.vhosts import shares


class VhostResourceCounts:
    """The count of one kind of resource, such as consumers, for each virtual host."""

    def __init__(self, what: str, machine: Callable[[], StateMachine]) -> None:
        self._what = what
        self._machine = machine
        self._counts = Counter[int]()
        self._total = 0

    def add(self, vhost: int, change: int) -> None:
        """Count opened resources, or closed ones if the number is negative."""
        self._total += change
        self._counts[vhost] += change
        if not self._counts[vhost]:
            del self._counts[vhost]

    def check_share(self, vhost: int, most: int) -> Rejected | None:
        """Return a rejection if one more resource would exceed the virtual host's share of the limit `most`."""
        return shares.check_share(self._what, most, self._machine().vhost(vhost).max_share, self._counts[vhost] + 1)

    def has_room(self, vhost: int, most: int) -> bool:
        """Return whether the virtual host may open one more resource.

        Above the member-wide limit `most`, reserve capacity remains for virtual hosts that use few.
        """
        return shares.fits_limit_or_reserve(most, own=self._counts[vhost] + 1, total=self._total + 1)
