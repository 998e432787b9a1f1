"""The web console beside the cluster of `sybline dev`."""

import asyncio
import contextlib
import errno
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

from sybline.client.access import Access, load_certificates
from sybline.console.serving import serve

_HOST = "localhost"
_TAKEN = (errno.EADDRINUSE, errno.EACCES)


@contextlib.asynccontextmanager
async def console_beside(addresses: Sequence[str], ca: Path | None, port: int) -> AsyncIterator[str]:
    """Serve the console for the time of a block, and yield its address. If the port is in use, take any free one."""
    access = Access(tuple(addresses), "", "", tls=None if ca is None else load_certificates(ca, None))
    try:
        serving, url = await _begin(access, port)
    except OSError as error:
        if error.errno not in _TAKEN:
            raise
        serving, url = await _begin(access, 0)
    try:
        yield url
    finally:
        serving.cancel()
        await asyncio.wait({serving})


async def _begin(access: Access, port: int) -> tuple[asyncio.Task[None], str]:
    url = asyncio.get_running_loop().create_future()
    serving = asyncio.create_task(serve(access, f"{_HOST}:{port}", is_secure=False, say=url.set_result))
    await asyncio.wait({serving, url}, return_when=asyncio.FIRST_COMPLETED)
    if serving.done():
        serving.result()
    return serving, url.result()
