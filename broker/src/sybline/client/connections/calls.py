"""Base classes for channels that do not use the gRPC library: the subset of `grpc.aio` that the client needs."""

import asyncio
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Awaitable, Callable, Generator
from contextlib import suppress
from typing import Any

import grpc


class Call(ABC):
    """A bidirectional stream. Once it has ended, `read` reports its status."""

    def __init__(self, serialize: Callable[[Any], bytes], parse: Callable[[bytes], Any]) -> None:
        self._serialize = serialize
        self._parse = parse
        self._messages: deque[bytes] = deque()
        self._changed = asyncio.Event()
        self.headers = grpc.aio.Metadata()  # Sent before the first response.
        self.trailers = grpc.aio.Metadata()  # Sent after the last response.
        self.code: grpc.StatusCode | None = None  # None while the call is active.
        self._text = ""

    async def read(self) -> Any:
        """Return the next message, or EOF after the last one.

        Raises:
            AioRpcError: the call failed.
        """
        while not self._messages:
            if self.code is grpc.StatusCode.OK:
                return grpc.aio.EOF
            if self.code is not None:
                raise grpc.aio.AioRpcError(self.code, self.headers, self.trailers, details=self._text)
            self._changed.clear()
            await self._changed.wait()
        return self._parse(self._messages.popleft())

    async def write(self, message: Any) -> None:
        """Send a message.

        Raises:
            InvalidStateError: the call has ended; `read` says why.
        """
        await self._send(self._serialize(message))

    async def done_writing(self) -> None:
        """Half-close the stream: no further request follows."""
        await self._send(None)

    @abstractmethod
    async def wait_for_connection(self) -> None:
        """Return once the call has reached a member.

        Raises:
            InvalidStateError: the call has ended; `read` says why.
        """

    @abstractmethod
    async def _send(self, message: bytes | None) -> None: ...

    @abstractmethod
    def cancel(self) -> None:
        """Cancel the call."""

    async def initial_metadata(self) -> grpc.aio.Metadata:
        """Return the response headers."""
        return self.headers

    def buffer_received_message(self, message: bytes) -> None:
        """Buffer a received message for `read`."""
        self._messages.append(message)
        self._changed.set()

    def end(self, code: grpc.StatusCode, text: str = "") -> None:
        """Set the call's final status, unless it already has one."""
        if self.code is None:
            self.code, self._text = code, text
            self._changed.set()


class UnaryCall:
    """A call with one request. Await it for the response."""

    def __init__(self, call: Call, request: Any, timeout_s: float | None) -> None:
        self._call = call
        self._response = asyncio.create_task(self._send_and_receive(request, timeout_s))

    async def _send_and_receive(self, request: Any, timeout_s: float | None) -> Any:
        try:
            async with asyncio.timeout(timeout_s):
                with suppress(asyncio.InvalidStateError):
                    await self._call.write(request)
                    await self._call.done_writing()
                response = await self._call.read()
                if response is not grpc.aio.EOF:
                    await self._call.read()
                return response
        except TimeoutError:
            self._call.end(grpc.StatusCode.DEADLINE_EXCEEDED, "no response in time")
            return await self._call.read()
        finally:
            self._call.cancel()

    def __await__(self) -> Generator[Any, None, Any]:
        return self._response.__await__()

    def initial_metadata(self) -> Awaitable[grpc.aio.Metadata]:
        """Return the response headers."""
        return self._call.initial_metadata()


class Channel(ABC):
    """A channel to one member. The generated stubs accept it in place of a `grpc.aio` channel."""

    @abstractmethod
    def open_call(
        self,
        path: str,
        serialize: Callable[[Any], bytes],
        parse: Callable[[bytes], Any],
        metadata: tuple[tuple[str, str], ...],
        timeout_s: float | None,
    ) -> Call:
        """Start an RPC to the method at `path`, and return it."""

    @abstractmethod
    async def close(self) -> None:
        """End all calls."""

    def unary_unary(
        self, path: str, request_serializer: Any = None, response_deserializer: Any = None, **_: object
    ) -> Callable[..., UnaryCall]:
        """Return a function that makes a unary call."""

        def call(
            request: Any, *, metadata: tuple[tuple[str, str], ...] = (), timeout: float | None = None
        ) -> UnaryCall:
            opened = self.open_call(path, request_serializer, response_deserializer, metadata or (), timeout)
            return UnaryCall(opened, request, timeout)

        return call

    def stream_stream(
        self, path: str, request_serializer: Any = None, response_deserializer: Any = None, **_: object
    ) -> Callable[..., Call]:
        """Return a function that opens a stream in both directions. Without a serializer, messages are bytes."""
        serialize, parse = request_serializer or bytes, response_deserializer or bytes

        def call(*, metadata: tuple[tuple[str, str], ...] = ()) -> Call:
            return self.open_call(path, serialize, parse, metadata, None)

        return call
