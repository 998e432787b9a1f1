"""Runs KEDA's external scaler in the operator process."""

import asyncio
import contextlib
from collections.abc import AsyncIterator

from sybline_operator.cluster.broker_session import shared_loop
from sybline_operator.scaler.backlogs import BacklogReader
from sybline_operator.scaler.service import serve
from sybline_operator.topology.brokers import Brokers


@contextlib.asynccontextmanager
async def serve_scaler(listen: str, brokers: Brokers) -> AsyncIterator[int]:
    """Serve on "host:port" during a `with` block, and yield the port.

    Serve the scaler on the admin clients' event loop, because gRPC does not support two loops in one process.

    Raises:
        OSError: the address cannot be used.
    """
    backlogs, stack = BacklogReader(brokers), contextlib.AsyncExitStack()
    try:
        yield await asyncio.to_thread(shared_loop().run, stack.enter_async_context, serve(listen, backlogs.read))
    finally:
        await asyncio.to_thread(shared_loop().run, stack.aclose)
        await asyncio.to_thread(backlogs.close)
