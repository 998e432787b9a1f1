"""A limit on the messages that several consumers hold together, such as those of one AMQP channel (T-14, ADR-0068)."""

import asyncio
from collections import OrderedDict
from collections.abc import Sequence
from itertools import takewhile
from typing import Final, Protocol

_SLOTS_MAX: Final = 2**32 - 1  # The list of connections can show no more, but an AMQP argument can be larger.
_RECHECK_S: Final = 0.01  # Nothing reports that another worker has taken the messages for which slots were kept.


class CreditSharer(Protocol):
    """A consumer that shares credit."""

    queue: str

    @property
    def used_credit(self) -> int:
        """Return how many messages this consumer has leased or requested."""

    def count_expected_messages(self) -> int:
        """Return how many messages this consumer is about to lease, if it gets shared credit."""

    def schedule_if_ready(self) -> None:
        """Register with the scheduler, if this consumer can accept messages."""


class SharedCredit:
    """A shared prefetch limit. It is checked before leasing, or before sending a job that was leased ahead."""

    def __init__(self) -> None:
        self.limit: int | None = None
        self.revision = 0  # Of the slots. Over gRPC, changes arrive on several streams, and so in any order.
        self._ranks: dict[str, int] = {}  # By queue. The other queues come last.
        self._recheck: asyncio.TimerHandle | None = None  # Set while a consumer has yielded to an earlier queue.
        self._sharers: OrderedDict[CreditSharer, None] = OrderedDict()  # The one whose turn is next comes first.
        self._holders: set[CreditSharer] = set()  # Those that may use credit. Idle ones cost nothing.
        self._is_exhausted = False  # A consumer has found no room, and so has stopped waiting.

    def set_limit(self, messages: int) -> None:
        """Change the limit, with 0 for none, unless a worker has set its slots. Leased messages are not affected."""
        if not self.revision:
            self.limit = messages or None
            self.on_credit_freed()

    def set_slots(self, slots: int, order: Sequence[str], revision: int) -> None:
        """Limit the consumers to a worker's slots, which may be 0. A free one goes to the first queue of `order`."""
        if revision > self.revision:
            self.limit, self.revision = min(slots, _SLOTS_MAX), revision
            self._ranks = {queue: rank for rank, queue in enumerate(dict.fromkeys(order))}
            self.on_credit_freed()

    @property
    def has_order(self) -> bool:
        return bool(self._ranks)

    @property
    def is_idle(self) -> bool:
        """Return whether a worker has set its slots, and neither holds nor awaits a message."""
        return bool(self.revision) and self._available_credit() == self.limit

    def add(self, sharer: CreditSharer) -> None:
        self._sharers[sharer] = None
        self._holders.add(sharer)

    def remove(self, sharer: CreditSharer) -> None:
        del self._sharers[sharer]
        self._holders.discard(sharer)
        self.on_credit_freed()

    def take(self, sharer: CreditSharer, wanted: int, *, is_leased: bool = False) -> int:
        """Return how many messages a consumer may request. If any, it moves to the back of the round-robin order.

        One whose messages are already leased asks before the others can, so it leaves them their turns.
        """
        if self.limit is not None:
            if self._is_exhausted or (room := self._available_credit()) <= 0:
                self._is_exhausted = True
                return 0
            if (self._ranks or is_leased) and (room := room - self._count_kept_from(sharer)) <= 0:
                self._recheck = self._recheck or asyncio.get_running_loop().call_later(_RECHECK_S, self.on_credit_freed)
                return 0
            self._sharers.move_to_end(sharer)
            wanted = min(wanted, room)
        self._holders.add(sharer)
        return wanted

    def _count_kept_from(self, sharer: CreditSharer) -> int:
        """Return the credit that is kept for the queues before that of a consumer."""
        if self._ranks:
            rank = self._ranks.get(sharer.queue, len(self._ranks))
            earlier = [each for each in self._sharers if self._ranks.get(each.queue, rank) < rank]
        else:
            earlier = list(takewhile(lambda each: each is not sharer, self._sharers))
        return sum([each.count_expected_messages() for each in earlier])

    def _available_credit(self) -> int:
        assert self.limit is not None
        self._holders = {each for each in self._holders if each.used_credit}
        return self.limit - sum([each.used_credit for each in self._holders])

    def on_credit_freed(self) -> None:
        """Reschedule the consumers round-robin if credit is available.

        Call this whenever credit may have been freed.
        """
        if self._recheck is not None:
            self._recheck.cancel()
            self._recheck, self._is_exhausted = None, True
        if self._is_exhausted and (self.limit is None or self._available_credit() > 0):
            self._is_exhausted = False
            for each in tuple(self._sharers):
                each.schedule_if_ready()
