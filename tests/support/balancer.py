"""One address for several members, as a Service or a TCP balancer gives: each connection goes to the next member."""

import asyncio
import contextlib
import time
from collections.abc import Callable, Iterator, Sequence
from types import TracebackType

_READ_BYTES = 1 << 16


class Balancer:
    """Use it as a context. A member that refuses a connection is passed over."""

    def __init__(
        self,
        addresses: Sequence[str],
        *,
        source: str = "127.0.0.1",
        first: int = 0,
        is_ready: Callable[[int], bool] = lambda _index: True,
    ) -> None:
        """`addresses`: "host:port" of the members. `source`: the client address that they see.

        `first` and `is_ready` take an index of `addresses`. A member that is not ready keeps its connections.
        """
        self._targets = list(addresses)
        self._next = first
        self._source = source
        self._is_ready = is_ready
        self.accepted_s = 0.0  # When the last connection arrived.
        self._server: asyncio.Server | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._sockets: dict[asyncio.Transport, str] = {}  # Both of each connection, with its member's address.
        self._silenced: set[str] = set()
        self.address = ""

    async def __aenter__(self) -> "Balancer":
        self._server = await asyncio.start_server(self._accept, "127.0.0.1", 0)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        assert self._server is not None
        self._server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    @contextlib.contextmanager
    def silenced(self, address: str, *, spares_new: bool = False) -> Iterator[None]:
        """Pass nothing to or from a member for the time of a block, not even a close. It all arrives afterwards.

        That is a proxy that hangs, or with `spares_new` a NAT that has forgotten its connections.
        """
        if not spares_new:
            self._silenced.add(address)
        for each in self._list_sockets(address):
            each.pause_reading()
        try:
            yield
        finally:
            self._silenced.discard(address)
            for each in self._list_sockets(address):
                each.resume_reading()

    def _list_sockets(self, address: str) -> list[asyncio.Transport]:
        return [each for each, target in self._sockets.items() if target == address]

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.accepted_s = time.monotonic()
        task = asyncio.create_task(self._serve(reader, writer))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            for _ in self._targets:
                index, self._next = self._next % len(self._targets), self._next + 1
                if not self._is_ready(index):
                    continue
                with contextlib.suppress(OSError):
                    host, _, port = self._targets[index].rpartition(":")
                    there, back = await asyncio.open_connection(host, int(port), local_addr=(self._source, 0))
                    with contextlib.closing(back):
                        await self._join(self._targets[index], (reader, back), (there, writer))
                    return

    async def _join(self, address: str, *ways: tuple[asyncio.StreamReader, asyncio.StreamWriter]) -> None:
        """Pass on bytes in both ways until one side ends."""
        for _, writer in ways:
            self._sockets[writer.transport] = address
            if address in self._silenced:
                writer.transport.pause_reading()
        tasks = [asyncio.create_task(self._pass_on(*way)) for way in ways]
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            for _, writer in ways:
                del self._sockets[writer.transport]
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _pass_on(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError):
            while data := await reader.read(_READ_BYTES):
                writer.write(data)
                await writer.drain()
