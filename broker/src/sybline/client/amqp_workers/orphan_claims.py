"""Has a worker end the orphans that it has claimed, without a wait for the result backend in its loop (ADR-0070)."""

from collections.abc import Callable, Mapping
from functools import cache, partial
from time import monotonic
from typing import Any, Final

from sybline.client.amqp_workers.leases import WorkerLeases

_RELEASE_AFTER_S: Final = 15.0  # A claim lasts 30 s, and an orphan is forgotten once five have expired.
type Call = Callable[[], object]
# It gets a function to call once the backend has responded, which returns False if the claim has been released.
type StoreFailure = Callable[[Callable[[], bool]], bool]


class HeldOrphans:
    """The claims of one channel. `in_background` calls in another thread, and `in_loop` where frames are sent."""

    def __init__(
        self, leases: WorkerLeases, in_background: Callable[[Call], object], in_loop: Callable[[Call], object]
    ) -> None:
        self._leases, self._in_background, self._in_loop = leases, in_background, in_loop
        self._open: set[Callable[..., object]] = set()  # A claim is known by the function that ends it.
        self._unread: dict[Callable[..., object], float] = {}  # The backend has not responded for these yet.

    def take(self, headers: Mapping[str, Any] | None, store: StoreFailure, end_claim: Callable[..., object]) -> None:
        """Store the failure of a claimed orphan, and then end its claim with the keyword `is_stored`."""
        keep_claim = cache(lambda: self._unread.pop(end_claim, None) is not None)

        def end() -> None:
            is_stored = False
            try:
                is_stored = self._leases.end_orphan(headers, partial(store, keep_claim))
            finally:
                self._open.discard(end_claim)
                if keep_claim():
                    self._in_loop(partial(end_claim, is_stored=is_stored))

        self._open.add(end_claim)
        self._unread[end_claim] = monotonic()
        self._in_background(end)

    def tick(self, poll: Call) -> None:
        """Leave overdue orphans to other workers. While the backend hangs, claim no further one."""
        for end_claim, claimed_s in tuple(self._unread.items()):
            if monotonic() - claimed_s > _RELEASE_AFTER_S and self._unread.pop(end_claim, None) is not None:
                self._in_loop(partial(end_claim, is_stored=False))
        if not self._open:
            self._in_loop(poll)
