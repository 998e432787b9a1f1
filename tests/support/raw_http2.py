"""A client that sends any HTTP/2 frames to a member of the test, and records what comes back."""

import asyncio
import contextlib
import ssl
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any

import hpack
from hyperframe import frame as frames

from tests.support.waiting import HANG_S

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
FRAME_BYTES = 16_384
WINDOW_BYTES = 65_535
NO_ERROR, CANCEL, ENHANCE_YOUR_CALM = 0, 8, 11
LAST_STREAM = 2**31 - 1
Fields = Sequence[tuple[str, str]]


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    return len(payload).to_bytes(3) + bytes((kind, flags)) + stream.to_bytes(4) + payload


def settings(*, window: int = WINDOW_BYTES) -> bytes:
    return frame(4, 0, 0, (4).to_bytes(2) + window.to_bytes(4))


def ping(payload: bytes = bytes(8), *, is_ack: bool = False) -> bytes:
    return frame(6, is_ack, 0, payload)


def reset(stream: int) -> bytes:
    return frame(3, 0, stream, CANCEL.to_bytes(4))


def window_update(stream: int, size: int) -> bytes:
    return frame(8, 0, stream, size.to_bytes(4))


def message(request: bytes, *, flag: int = 0) -> bytes:
    return bytes((flag,)) + len(request).to_bytes(4) + request


def data(stream: int, body: bytes, *, ends: bool = True) -> bytes:
    starts = range(0, len(body) or 1, FRAME_BYTES)
    return b"".join(frame(0, ends and at == starts[-1], stream, body[at : at + FRAME_BYTES]) for at in starts)


def header_block(path: str, more: Fields = ()) -> bytes:
    """Return the headers of a call. They use no dynamic table, so blocks can be sent in any order."""
    usual = {":method": "POST", ":scheme": "http", ":path": path, ":authority": "member"}
    usual |= {"content-type": "application/grpc", "te": "trailers"}
    return hpack.Encoder().encode([(*each, True) for each in (usual | dict(more)).items()], huffman=False)


def header_frames(stream: int, block: bytes) -> bytes:
    starts = range(0, len(block), FRAME_BYTES)
    return b"".join(
        frame(9 if at else 1, 4 * (at == starts[-1]), stream, block[at : at + FRAME_BYTES]) for at in starts
    )


def headers(stream: int, path: str, more: Fields = ()) -> bytes:
    return header_frames(stream, header_block(path, more))


def call(stream: int, path: str, request: bytes = b"", more: Fields = ()) -> bytes:
    return headers(stream, path, more) + data(stream, message(request))


class RawClient:
    """It reads only while a test waits, and answers nothing but settings."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer
        self.is_closed = False
        self.fields: defaultdict[int, dict[str, str]] = defaultdict(dict)  # Headers and trailers, by stream.
        self.bodies: defaultdict[int, bytes] = defaultdict(bytes)
        self.windows: defaultdict[int, int] = defaultdict(int)  # The sum of the updates.
        self.resets: dict[int, int] = {}
        self.settings: dict[int, int] = {}
        self.goaways: list[Any] = []
        self.pings: list[bytes] = []
        self.ping_acks: list[bytes] = []
        self._decoder = hpack.Decoder()

    def send(self, *parts: bytes) -> None:
        self.writer.write(b"".join(parts))

    async def until(self, condition: Callable[[], object]) -> None:
        """Read frames until the condition holds."""
        async with asyncio.timeout(HANG_S):
            while not condition():
                assert not self.is_closed, f"the connection has ended, after {self.goaways}"
                await self._read_frame()

    async def until_closed(self) -> None:
        await self.until(lambda: self.is_closed)

    async def status(self, stream: int) -> str:
        """Return the gRPC status of a call, or "reset"."""
        await self.until(lambda: "grpc-status" in self.fields[stream] or stream in self.resets)
        return self.fields[stream].get("grpc-status", "reset")

    async def _read_frame(self) -> None:
        try:
            parsed, size = frames.Frame.parse_frame_header(memoryview(await self.reader.readexactly(9)))
            parsed.parse_body(memoryview(await self.reader.readexactly(size)))
        except asyncio.IncompleteReadError, ConnectionError, ssl.SSLError:
            self.is_closed = True
            return
        stream, is_ack = parsed.stream_id, "ACK" in parsed.flags
        match parsed:
            case frames.HeadersFrame():
                self.fields[stream].update(self._decoder.decode(parsed.data))
            case frames.DataFrame():
                self.bodies[stream] += parsed.data
            case frames.WindowUpdateFrame():
                self.windows[stream] += parsed.window_increment
            case frames.RstStreamFrame():
                self.resets[stream] = parsed.error_code
            case frames.GoAwayFrame():
                self.goaways.append(parsed)
            case frames.PingFrame():
                (self.ping_acks if is_ack else self.pings).append(parsed.opaque_data)
            case frames.SettingsFrame() if not is_ack:
                self.settings |= parsed.settings
                self.send(frame(4, 1, 0))


@contextlib.asynccontextmanager
async def raw_client(
    port: int, *, window: int = WINDOW_BYTES, tls: ssl.SSLContext | None = None, greets: bool = True
) -> AsyncIterator[RawClient]:
    """Connect to a port on loopback for the time of a block, and exchange settings."""
    client = RawClient(*await asyncio.open_connection("127.0.0.1", port, ssl=tls))
    try:
        if greets:
            client.send(PREFACE, settings(window=window))
            await client.until(lambda: client.settings)
        yield client
    finally:
        client.writer.transport.abort()
        with contextlib.suppress(OSError):
            await client.writer.wait_closed()
