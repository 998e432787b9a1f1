"""The Python client, connected to the member that `api` serves."""

from typing import Final

import sybline
from tests.support.api_server import Api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.waiting import HANG_S

WAIT_S: Final = HANG_S


def connect(api: Api, *further: str, timeout: float = WAIT_S) -> sybline.Broker:
    """Return a broker of the administrator, with further addresses of members."""
    return sybline.connect(api.address, *further, username=ADMIN, password=ADMIN_PASSWORD, timeout=timeout)


def total(api: Api, queue: str = "q") -> int:
    """Return how many messages a queue has, leased ones included."""
    stats = api.log.machine.queue(queue)
    assert stats is not None
    return stats.ready + stats.leased
