"""A background load for synchronous tests, whose history the checker verifies at the end."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from tests.e2e.life import Life
from tests.e2e.loop_thread import LoopThread
from tests.support.checker import Report, check
from tests.support.load import LIGHT, Load

STEP_S: Final = 180.0  # a client tries again for so long while a cluster has no leader


class Clients:
    """Publishers and consumers of one cluster."""

    def __init__(self, load: Load, thread: LoopThread) -> None:
        self._load, self._thread = load, thread

    def judge(self) -> Report:
        """End the load, empty the queues, and return what was lost, came back, came twice or in another order."""
        self._thread.run(self._load.stop_publishing())
        self._thread.run(self._load.stop())
        drained = self._thread.run(self._load.drain())
        return check(self._load.history, drained=drained, lease_s=LIGHT.lease_s, digests={})


@contextmanager
def clients_of(life: Life, seed: int) -> Iterator[Clients]:
    """Let clients publish and consume until `judge`, or until the end of the block."""
    load = Load(life.addresses(), LIGHT, seed=seed, trust=life.trust())
    thread = LoopThread("clients", step_s=STEP_S)
    thread.start()
    try:
        thread.run(load.start())
        yield Clients(load, thread)
    finally:
        thread.run(load.close())
        thread.stop()
