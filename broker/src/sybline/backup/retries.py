"""Retries the requests to a store for a period, so that a short outage only delays a command.

botocore's own retries have no deadline and cannot be stopped. They cover neither a response's body nor a directory.
"""

import random
import threading
import time
from collections.abc import Callable
from typing import Final

from sybline.backup.store import ObjectInfo, ObjectStore, StoreUnavailable
from sybline.client.retries import backoff_s

_FIRST_DELAY_S: Final = 0.1
_DELAY_S_MAX: Final = 4.0


class RetryingStore(ObjectStore):
    """A store that retries transient errors for a period before raising StoreUnavailable. Requests are idempotent."""

    def __init__(self, connect: Callable[[], ObjectStore], period_s: float, notify: Callable[[str], None]) -> None:
        self._period_s = period_s
        self._notify = notify
        self._stopped = threading.Event()
        self._failing: set[str] = set()  # These kinds of request have used up a period, so the next ones fail at once.
        self._store = self._retry("connect", connect)  # It may fetch credentials.
        self.location = self._store.location

    def stop_retrying(self) -> None:
        """Let all waiting and later requests fail at their next error."""
        self._stopped.set()

    def put(self, key: str, data: bytes) -> None:
        self._retry("put", lambda: self._store.put(key, data))

    def get(self, key: str, bytes_max: int) -> bytes:
        return self._retry("get", lambda: self._store.get(key, bytes_max))

    def delete(self, key: str) -> None:
        self._retry("delete", lambda: self._store.delete(key))

    def list_objects(self, folder: str, prefix: str = "") -> dict[str, ObjectInfo]:
        return self._retry("list", lambda: self._store.list_objects(folder, prefix))

    def lists_only_folders(self) -> bool:
        return self._store.lists_only_folders()

    def _retry[T](self, kind: str, request: Callable[[], T]) -> T:
        ends_s, pauses = None, 0
        while True:
            try:
                result = request()
            except StoreUnavailable as error:
                if ends_s is None:
                    if kind in self._failing or self._stopped.is_set():
                        raise
                    ends_s = time.monotonic() + self._period_s
                    self._notify(f"{error}; retrying for up to {self._period_s:g} s")
                left_s = ends_s - time.monotonic()
                delay_s = backoff_s(pauses, (_FIRST_DELAY_S, _DELAY_S_MAX)) * random.uniform(0.5, 1)
                if left_s <= 0 or self._stopped.wait(min(left_s, delay_s)):
                    self._failing.add(kind)
                    raise
                pauses += 1
            else:
                self._failing.discard(kind)
                return result
