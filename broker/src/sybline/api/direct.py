"""Reads and writes the messages of a call without waking a task, if the gRPC engine supports that.

The call context of the nghttp2 engine has `try_read`, `try_write` and `read_each`. With any other context, the ordinary
`read` and `write` must be awaited.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeAlias

import grpc

from sybline.service.call import Context

Take: TypeAlias = Callable[[bytes], bool]  # Handles a request, and returns whether it can take the next one at once.


def try_read(context: Context) -> bytes | None:
    """Return the next request without waiting, or None if none is available or the engine lacks `try_read`."""
    read: Callable[[], bytes | None] | None = getattr(context, "try_read", None)
    return None if read is None else read()


def get_nonblocking_writer(context: Context) -> Callable[[bytes], bool] | None:
    """Return the engine's non-blocking write function, or None if it has none.

    That function returns False if the caller must await `write` instead. Do not call it while a write is pending.
    """
    return getattr(context, "try_write", None)


def read_each(context: Context, take: Take) -> Awaitable[bool]:
    """Pass each request to `take`, and return True once `take` returns False, or False when the requests end."""
    return getattr(context, "read_each", partial(_await_each_request, context))(take)


async def _await_each_request(context: Context, take: Take) -> bool:
    while (request := await context.read()) is not grpc.aio.EOF:  # type: ignore[comparison-overlap]  # EOF has no type
        if not take(request):
            return True
        del request  # It holds up to 4 MiB, and the next one may come much later.
    return False
