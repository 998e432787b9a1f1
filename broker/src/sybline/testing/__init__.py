"""A broker inside the test process, for the tests of programs that use Sybline.

    async with sybline.testing.broker() as broker:
        await broker.create_queue("orders")

No port, no disk, no other process. The rules are those of members, because the same code carries them out.
"""

from typing import Final

from sybline.client.access import Access
from sybline.client.broker import Broker

try:
    from sybline.testing.member import USER, MemoryMember
except ModuleNotFoundError as error:
    raise ModuleNotFoundError(f"{error}: install sybline[broker]", name=error.name) from error

__all__ = ["broker"]

_TIMEOUT_S: Final = 10.0


def broker(*, timeout: float = _TIMEOUT_S) -> Broker:
    """Return a new broker without queues. Use it like one of `sybline.connect`, also with `blocking()`.

    Args:
        timeout: Seconds that a call may take.
    """
    access = Access(("memory:0",), USER, "", token=USER)
    return Broker(access, timeout=timeout, open_channel=lambda *_: MemoryMember())
