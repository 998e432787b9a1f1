"""Free loopback ports, below the range the kernel gives to outgoing connections.

A member that is down for a moment must find its port free again, so ports of the ephemeral range will not do. For the
same reason each of several test processes has a part of the range to itself, also if they belong to several runs.
"""

import fcntl
import functools
import os
import random
import socket
import tempfile
from pathlib import Path

FIRST, LAST = 15_100, 31_000
PARTS = 10
_next = random.randrange(LAST - FIRST)  # place of the next port in the range of this process


def free_port(block: int = 1) -> int:
    """Return the first of `block` loopback ports that are free now. A port comes again only after all others.

    It may be in TIME_WAIT, so bind it with SO_REUSEADDR, as `socket.create_server` does.
    """
    global _next
    first, last = _own_range()
    for _ in range(last - first):
        port = first + _next % (last - first)
        if port + block > last:
            port = first
        _next = port + block - first
        if all(_can_bind(each) for each in range(port, port + block)):
            return port
    raise AssertionError("no free port found")


def has_ipv6() -> bool:
    """Return whether this machine has the loopback address of IPv6."""
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


@functools.cache
def _own_range() -> tuple[int, int]:
    """Take the first part of the range that no other process has; the whole range if there is none."""
    directory = Path(tempfile.gettempdir()) / f"sybline-test-ports-{os.getuid()}"
    directory.mkdir(exist_ok=True)
    size = (LAST - FIRST) // PARTS
    for part in range(PARTS):
        lock = os.open(directory / str(part), os.O_RDWR | os.O_CREAT, 0o600)  # held until this process ends
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(lock)
            continue
        return FIRST + part * size, FIRST + (part + 1) * size
    return FIRST, LAST


def _can_bind(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
