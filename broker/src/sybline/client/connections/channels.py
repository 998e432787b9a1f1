"""Opens a channel to a member with grpcio, or with `http2.py` after a fork and under gevent or eventlet."""

import gc
import os
import socket
import sys
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any, Final
from weakref import WeakSet

import grpc

from sybline import limits
from sybline.client import forks, green
from sybline.client.connections.access import Access

_HEAP_BYTES: Final = 4 * limits.MIB  # Larger than any frame.
_THIS_MACHINE: Final = ("localhost:", "127.", "[::1]:")  # never reached through a proxy
# For the peer's TCP stack to acknowledge sent data. gRPC sets it as TCP_USER_TIMEOUT, and does not reveal its sockets,
# so the odd value also tells them from all others in the process.
_SEND_TIMEOUT_MS: Final = 5_021
# A lost node closes no connection. Without pings, calls to it would fail for a quarter of an hour.
KEEPALIVE: Final = (
    ("grpc.keepalive_time_ms", limits.CLIENT_PING_MS_MIN),
    ("grpc.keepalive_timeout_ms", _SEND_TIMEOUT_MS),
    ("grpc.http2.ping_timeout_ms", 5_000),  # For the member to respond to a ping.
    ("grpc.http2.max_pings_without_data", 0),  # no limit: a consumer may wait for its next message for long
)
_OPTIONS: Final = (
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1_000),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.max_receive_message_length", -1),  # the cluster's own limit may be raised
    *KEEPALIVE,
)

channel_owners: "WeakSet[object]" = WeakSet()  # objects through which all channels and their calls are reachable
_uses_grpc = _parent_used_grpc = False


@forks.on_fork
def _disable_grpc_after_fork() -> None:
    """Stop using the gRPC library in a forked child if the parent process used it.

    gRPC calls hang in the child, and finalizing the parent's channels may abort the process. The channels are therefore
    leaked on purpose, in a reference cycle that `gc.freeze` hides from the garbage collector.
    """
    global _parent_used_grpc
    _parent_used_grpc = _uses_grpc
    if _parent_used_grpc:
        kept: list[Any] = list(channel_owners)
        kept.append(kept)
        gc.freeze()
        _release_grpc_sockets()


def _release_grpc_sockets() -> None:
    """Release the inherited sockets of channels, so that a member notices the parent's exit while this child lives."""
    if sys.platform != "linux":
        return
    for descriptor in [int(each.name) for each in Path("/proc/self/fd").glob("*")]:
        with suppress(OSError):  # It is closed, or is not a TCP socket.
            # With SOCK_NONBLOCK, Python leaves the blocking mode alone, which the parent shares.
            probe = socket.SocketType(socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK, 0, descriptor)
            try:
                if probe.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == _SEND_TIMEOUT_MS:
                    forks.release_descriptor(descriptor)
            finally:
                probe.detach()


def open_channel(address: str, access: Access) -> Any:
    """Return a channel to one member."""
    global _uses_grpc
    forks.detect_fork()
    if _parent_used_grpc or green.patching_library():  # as a greenlet, the thread of `grpc.aio` would block all others
        from sybline.client.connections.http2 import Http2Channel

        return Http2Channel(address, access)
    # gRPC's own fork support does not cover asyncio, and aborts some children.
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
    _uses_grpc = True
    _raise_malloc_trim_threshold()
    return _open_grpc_channel(address, access)


@cache  # once in a process: a second buffer would come from the heap, and stay there
def _raise_malloc_trim_threshold() -> None:
    """Allocate and free one large buffer, so that glibc keeps freed memory. Large messages get 10 % faster.

    glibc's dynamic trim threshold is twice the largest buffer freed so far. A message batch is held in two copies, so
    freeing it would cross the threshold, and each batch would fault in new pages. This buffer raises the threshold, and
    uses no physical memory because it is never written.
    """
    bytes(_HEAP_BYTES)


def _open_grpc_channel(address: str, access: Access) -> grpc.aio.Channel:
    tls = access.tls
    options: list[tuple[str, int | str]] = [
        *_OPTIONS,
        ("grpc.min_reconnect_backoff_ms", round(access.connect_s * 1000)),  # This is also the connect timeout.
        ("grpc.enable_http_proxy", int(access.uses_proxy and not address.startswith(_THIS_MACHINE))),
    ]
    if tls is None:
        return grpc.aio.insecure_channel(address, options=options)
    if tls.server_name:
        options.append(("grpc.ssl_target_name_override", tls.server_name))
    credentials = grpc.ssl_channel_credentials(tls.ca, tls.key or None, tls.cert or None)
    return grpc.aio.secure_channel(address, credentials, options=options)
