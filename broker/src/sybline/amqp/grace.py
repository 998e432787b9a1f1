"""Keeps the leases and exclusive queues of a worker's closed connection until the worker has resumed (T-16)."""

import asyncio
from collections.abc import Callable
from typing import Final

from sybline.amqp.context import Client
from sybline.delivery.consumer import LEASE_MS

FORCED_CLOSE_GRACE_S: Final = LEASE_MS / 1000  # The member has closed the connection, so the worker is not to blame.
IDLE_GRACE_S: Final = 2.0  # That of a worker without jobs at a leaving member, whose removal waits for it.
_POLL_S: Final = 0.5


def release_after_grace(client: Client, grace_s: float, release: Callable[[], object]) -> None:
    """Call `release` once a successor has ended the connection's session, or after `grace_s`.

    The member renews the leases meanwhile. If it exits first, they expire like those of a crashed member.
    """
    if grace_s <= 0 or client.machine().authenticate(client.login) is not None:
        release()
    else:
        wait_s = min(grace_s, _POLL_S)
        asyncio.get_running_loop().call_later(wait_s, release_after_grace, client, grace_s - wait_s, release)
