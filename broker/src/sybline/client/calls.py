"""Calls under way for channels that are not of the gRPC library: what the client uses of the calls of `grpc.aio`."""

import asyncio
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Awaitable, Callable, Generator
from contextlib import suppress
from typing import Any

import grpc


class Call(ABC):
    """A stream in both directions. After its end, `read` tells how it ended."""

    def __init__(self, serialize: Callable[[Any], bytes], parse: Callable[[bytes], Any]) -> None:
        self._serialize = serialize
        self._parse = parse
        self._messages: deque[bytes] = deque()
        self._news = asyncio.Event()
        self.headers = grpc.aio.Metadata()  # before the first answer
        self.trailers = grpc.aio.Metadata()  # after the last one
        self.code: grpc.StatusCode | None = None  # None: it goes on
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
            self._news.clear()
            await self._news.wait()
        return self._parse(self._messages.popleft())

    async def write(self, message: Any) -> None:
        """Send a message.

        Raises:
            InvalidStateError: the call is over; `read` says why.
        """
        await self._send(self._serialize(message))

    async def done_writing(self) -> None:
        """Tell the member that no further message comes."""
        await self._send(None)

    @abstractmethod
    async def wait_for_connection(self) -> None:
        """Return once the call has reached a member.

        Raises:
            InvalidStateError: the call is over; `read` says why.
        """

    @abstractmethod
    async def _send(self, message: bytes | None) -> None: ...

    @abstractmethod
    def cancel(self) -> None:
        """Give the call up."""

    async def initial_metadata(self) -> grpc.aio.Metadata:
        """Return what the member sent before its first message."""
        return self.headers

    def take(self, message: bytes) -> None:
        """Keep a message for `read`."""
        self._messages.append(message)
        self._news.set()

    def end(self, code: grpc.StatusCode, text: str = "") -> None:
        """End the call, unless it has ended."""
        if self.code is None:
            self.code, self._text = code, text
            self._news.set()


class UnaryCall:
    """A call with one request. Await it for the answer."""

    def __init__(self, call: Call, request: Any, timeout_s: float | None) -> None:
        self._call = call
        self._answer = asyncio.create_task(self._ask(request, timeout_s))

    async def _ask(self, request: Any, timeout_s: float | None) -> Any:
        try:
            async with asyncio.timeout(timeout_s):
                with suppress(asyncio.InvalidStateError):
                    await self._call.write(request)
                    await self._call.done_writing()
                answer = await self._call.read()
                if answer is not grpc.aio.EOF:
                    await self._call.read()
                return answer
        except TimeoutError:
            self._call.end(grpc.StatusCode.DEADLINE_EXCEEDED, "no answer in time")
            return await self._call.read()
        finally:
            self._call.cancel()

    def __await__(self) -> Generator[Any, None, Any]:
        return self._answer.__await__()

    def initial_metadata(self) -> Awaitable[grpc.aio.Metadata]:
        """Return what the member sent before its answer."""
        return self._call.initial_metadata()


class Channel(ABC):
    """The way to one member. The generated stubs take it as one of `grpc.aio`."""

    @abstractmethod
    def open_call(
        self,
        path: str,
        serialize: Callable[[Any], bytes],
        parse: Callable[[bytes], Any],
        metadata: tuple[tuple[str, str], ...],
        timeout_s: float | None,
    ) -> Call:
        """Begin a call."""

    @abstractmethod
    async def close(self) -> None:
        """End all calls."""

    def unary_unary(
        self, path: str, request_serializer: Any = None, response_deserializer: Any = None, **_: object
    ) -> Callable[..., UnaryCall]:
        """Return a function that makes a call with one request and one answer."""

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
