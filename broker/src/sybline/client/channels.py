"""Opens the channel to a member: by the gRPC library, or by `http2.py` where that library cannot work."""

import gc
import os
from functools import cache
from typing import Any, Final
from weakref import WeakSet

import grpc

from sybline import limits
from sybline.client import forks, green
from sybline.client.access import Access

_HEAP_BYTES: Final = 4 * limits.MIB  # more than a frame has
_THIS_MACHINE: Final = ("localhost:", "127.", "[::1]:")  # never reached through a proxy
# A lost node closes no connection. Without pings, calls to it would fail for a quarter of an hour.
KEEPALIVE: Final = (
    ("grpc.keepalive_time_ms", limits.CLIENT_PING_MS_MIN),
    ("grpc.keepalive_timeout_ms", 5_000),  # in which the system must acknowledge what was sent
    ("grpc.http2.ping_timeout_ms", 5_000),  # in which the member must answer a ping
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
def _leave_grpc_alone() -> None:
    """Leave the gRPC library alone from now on, if the parent process used it.

    Its calls hang in this process, and it may end the process when what the parent had open is cleaned up. So that
    stays for ever: nothing frees a list that refers to itself, once it is frozen.
    """
    global _parent_used_grpc
    _parent_used_grpc = _uses_grpc
    if _parent_used_grpc:
        kept: list[Any] = list(channel_owners)
        kept.append(kept)
        gc.freeze()


def open_channel(address: str, access: Access) -> Any:
    """Return a channel to one member."""
    global _uses_grpc
    forks.check()
    if _parent_used_grpc or green.library():  # as a greenlet, the thread of `grpc.aio` would block all others
        from sybline.client.http2 import Http2Channel

        return Http2Channel(address, access)
    # Its own provision for forks does not cover asyncio, and ends some children.
    os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
    _uses_grpc = True
    _keep_frames_in_heap()
    return _open_grpc_channel(address, access)


@cache  # once in a process: a second buffer would come from the heap, and stay there
def _keep_frames_in_heap() -> None:
    """Let glibc use the memory of one frame for the next, which brings a tenth more large messages a second.

    It returns free memory to the system beyond twice the largest buffer that the program has freed, and a frame is in
    memory twice. So without this buffer, whose pages are never touched, each frame would need new pages.
    """
    bytes(_HEAP_BYTES)


def _open_grpc_channel(address: str, access: Access) -> grpc.aio.Channel:
    tls = access.tls
    options: list[tuple[str, int | str]] = [
        *_OPTIONS,
        ("grpc.min_reconnect_backoff_ms", round(access.connect_s * 1000)),  # also the time-out of an attempt
        ("grpc.enable_http_proxy", int(access.uses_proxy and not address.startswith(_THIS_MACHINE))),
    ]
    if tls is None:
        return grpc.aio.insecure_channel(address, options=options)
    if tls.server_name:
        options.append(("grpc.ssl_target_name_override", tls.server_name))
    credentials = grpc.ssl_channel_credentials(tls.ca, tls.key or None, tls.cert or None)
    return grpc.aio.secure_channel(address, credentials, options=options)
