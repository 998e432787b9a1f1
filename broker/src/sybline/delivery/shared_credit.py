"""A limit on the messages that several consumers hold together, such as those of one AMQP channel."""

from collections import OrderedDict
from typing import Protocol


class CreditSharer(Protocol):
    """A consumer that shares credit."""

    @property
    def used_credit(self) -> int:
        """Return how many messages this consumer has leased or requested."""

    def schedule_if_ready(self) -> None:
        """Register with the scheduler, if this consumer can accept messages."""


class SharedCredit:
    """A shared prefetch limit. It is checked before leasing, so a leased message never waits for credit."""

    def __init__(self) -> None:
        self.limit = 0  # 0 means none.
        self._sharers: OrderedDict[CreditSharer, None] = OrderedDict()  # The one whose turn is next comes first.
        self._is_exhausted = False  # A consumer has found no room, and so has stopped waiting.

    def set_limit(self, messages: int) -> None:
        """Change the limit. Messages that are already leased are not affected."""
        self.limit = messages
        self.on_credit_freed()

    def add(self, sharer: CreditSharer) -> None:
        self._sharers[sharer] = None

    def remove(self, sharer: CreditSharer) -> None:
        del self._sharers[sharer]
        self.on_credit_freed()

    def take(self, sharer: CreditSharer, wanted: int) -> int:
        """Return how many messages a consumer may request. If any, it moves to the back of the round-robin order."""
        if not self.limit:
            return wanted
        if self._is_exhausted or (room := self._available_credit()) <= 0:
            self._is_exhausted = True
            return 0
        self._sharers.move_to_end(sharer)
        return min(wanted, room)

    def _available_credit(self) -> int:
        return self.limit - sum([each.used_credit for each in self._sharers])

    def on_credit_freed(self) -> None:
        """Reschedule the consumers round-robin if credit is available.

        Call this whenever credit may have been freed.
        """
        if self._is_exhausted and (not self.limit or self._available_credit() > 0):
            self._is_exhausted = False
            for each in self._sharers:
                each.schedule_if_ready()
