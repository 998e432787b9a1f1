"""An in-process broker for testing programs that use Sybline.

    async with sybline.testing.broker() as broker:
        await broker.create_queue("orders")

It needs no port, disk or other process. It behaves like a cluster, because it runs the same code as a member.
"""

from typing import Final

from sybline.client.broker import Broker
from sybline.client.connections.access import Access

__all__ = ["broker"]

_TIMEOUT_S: Final = 10.0


def broker(*, vhost: str = "", timeout: float = _TIMEOUT_S) -> Broker:
    """Return a new broker without queues. Use it like the result of `sybline.connect`, also with `blocking()`.

    Args:
        vhost: A virtual host to create and use. Default: the default one.
        timeout: Seconds that a call may take.
    """
    try:  # The fixtures of this package need only the client.
        from sybline.testing.member import USER, MemoryMember
    except ModuleNotFoundError as error:
        raise ModuleNotFoundError(f"{error}: install sybline[broker]", name=error.name) from error

    access = Access(("memory:0",), USER, "", token=USER, vhost=vhost)
    return Broker(access, timeout=timeout, open_channel=lambda *_: MemoryMember(vhost))
