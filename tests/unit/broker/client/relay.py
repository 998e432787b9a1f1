"""A TCP relay in front of a member, which a test can freeze or cut."""

import asyncio
from contextlib import suppress
from typing import Any

import sybline
from sybline.addresses import host_and_port
from sybline.client.connections.access import Access
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.ports import free_port
from tests.support.python_client import WAIT_S


class Relay:
    """While `flows` is cleared, connections stay open and carry nothing, as those to a frozen process do."""

    def __init__(self, member: str, open_channel: Any) -> None:
        self.address = f"127.0.0.1:{free_port()}"
        self.flows = asyncio.Event()
        self.flows.set()
        self.drops_responses = False  # The member then gets requests, and the client nothing.
        self.connections = 0  # How many it has accepted.
        self._member = member
        self._open_channel = open_channel
        self._tasks: set[asyncio.Task[Any]] = set()

    def connect(self, *further: str, timeout: float = WAIT_S) -> sybline.Broker:
        """Return a broker that begins with this relay."""
        access = Access((self.address, *further), ADMIN, ADMIN_PASSWORD)
        broker = sybline.Broker(access, timeout=timeout, open_channel=self._open_channel)
        broker._connection.members.current = 0
        return broker

    async def start(self) -> None:
        self._server = await asyncio.start_server(self._accept, *host_and_port(self.address), start_serving=False)
        await self._server.start_serving()

    async def stop(self) -> None:
        self._server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if not self._server.is_serving():  # It was accepted just before `stop`.
            writer.transport.abort()
            return
        self.connections += 1
        task = asyncio.create_task(self._serve(reader, writer))
        self._tasks.add(task)
        task.add_done_callback(lambda _: writer.transport.abort())

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        member_reader, member_writer = await asyncio.open_connection(*host_and_port(self._member))
        try:
            await asyncio.gather(self._copy(reader, member_writer), self._copy(member_reader, writer, is_response=True))
        finally:
            member_writer.transport.abort()  # `stop` may cancel the copies before they begin.

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, is_response=False) -> None:
        try:
            with suppress(OSError):
                while data := await reader.read(65_536):
                    await self.flows.wait()
                    if not (is_response and self.drops_responses):
                        writer.write(data)
        finally:
            writer.transport.abort()
