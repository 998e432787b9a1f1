"""The AMQP listener on a real port, in front of a log in memory, and a client that works at frame level.

Methods have pamqp's names in lower case, such as "queue.declareok", and pamqp's fields.
"""

import asyncio
import contextlib
import ssl
import struct
from collections import defaultdict, deque
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from pamqp import commands
from structlog.testing import capture_logs

from sybline import limits
from sybline.amqp.connection import AmqpConnection
from sybline.amqp.context import AmqpContext
from sybline.amqp.server import AmqpServer
from sybline.state_machine import versions
from sybline.util.memory_budget import MemoryBudget
from tests.interop.amqp_suites.differential import frames
from tests.support.api_server import CLUSTER_ID, Api, serving_api
from tests.support.cluster import ADMIN, ADMIN_PASSWORD
from tests.support.ports import free_port
from tests.support.waiting import HANG_S

PROTOCOL_HEADER = b"AMQP\0\0\x09\x01"
HEARTBEAT = frames.frame(frames.HEARTBEAT, 0, b"")
END = "end of stream"  # The name of what a client receives once the socket is closed.
CLOSE_FIELDS = {"reply_code": 200, "reply_text": "", "class_id": 0, "method_id": 0}
CAPABILITIES = dict.fromkeys(
    ("consumer_cancel_notify", "authentication_failure_close", "basic.nack", "connection.blocked"), True
)
_CONTENT = ("basic.deliver", "basic.return", "basic.getok")
_EVENTS = ("basic.deliver", "basic.return", "basic.ack", "basic.nack", "basic.cancel")


def method_frame(channel: int, name: str, /, **fields: Any) -> bytes:
    return frames.frame(frames.METHOD, channel, frames.encode_method(name, fields))


def header_frame(channel: int, size: int, properties: bytes = b"\0\0") -> bytes:
    return frames.frame(frames.HEADER, channel, struct.pack(">HHQ", 60, 0, size) + properties)


def body_frames(channel: int, body: bytes, frame_max: int = limits.AMQP_FRAME_BYTES_MAX) -> bytes:
    step = frame_max - frames.FRAME_OVERHEAD
    return b"".join(frames.frame(frames.BODY, channel, body[at : at + step]) for at in range(0, len(body), step))


@dataclass
class Method:
    """A received method, with its content if it has any. `method["queue"]` is a field."""

    name: str
    fields: dict[str, Any] = field(default_factory=dict)
    encoded_properties: bytes = b"\0\0"
    body: bytes = b""

    def __getitem__(self, name: str) -> Any:
        assert name in self.fields, f"{self} has no {name}"
        return self.fields[name]

    @property
    def properties(self) -> dict[str, Any]:
        """Return the properties that are present, as pamqp decodes them."""
        flags, decoded = int.from_bytes(self.encoded_properties[:2]), commands.Basic.Properties()
        decoded.unmarshal(flags, self.encoded_properties[2:])
        return {name: value for name, value in decoded if flags & decoded.flags[name]}


class AmqpClient:
    """One connection. It reads only while a test waits for something, so only one task may use it at a time."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer
        self.control = Channel(self, 0)
        self.frame_max = limits.AMQP_FRAME_BYTES_MAX
        self.heartbeats = 0  # How many it has read.
        self.inboxes: dict[int, deque[Method]] = defaultdict(deque)
        self.ended: Method | None = None  # The member's connection.close, or END.
        self._last_number = 0

    def write(self, data: bytes) -> None:
        self.writer.write(data)

    async def log_in(
        self,
        user: str = ADMIN,
        password: str | None = None,
        *,
        virtual_host: str = "/",
        heartbeat: int = 0,
        frame_max: int = limits.AMQP_FRAME_BYTES_MAX,
        channel_max: int = 0,
        properties: Mapping[str, Any] | None = None,
    ) -> Method:
        """Do the handshake, and return the member's last reply. The default password is that of `Api.add_user`."""
        if password is None:
            password = ADMIN_PASSWORD if user == ADMIN else user
        self.write(PROTOCOL_HEADER)
        if (reply := await self.control.receive()).name != "connection.start":
            return reply
        own = {"capabilities": CAPABILITIES, **(properties or {})}
        reply = await self.control.ask("connection.startok", response=f"\0{user}\0{password}", client_properties=own)
        if reply.name != "connection.tune":
            return reply
        self.frame_max = frame_max or self.frame_max
        self.control.send("connection.tuneok", channel_max=channel_max, frame_max=frame_max, heartbeat=heartbeat)
        return await self.control.ask("connection.open", virtual_host=virtual_host)

    async def channel(self, number: int = 0) -> "Channel":
        """Open a channel, by default the next one."""
        self._last_number = max(number, self._last_number + (not number))
        channel = Channel(self, number or self._last_number)
        await channel.call("channel.open")
        return channel

    async def close(self) -> None:
        """Close the connection in order."""
        await self.control.call("connection.close", **CLOSE_FIELDS)
        await self.drop()

    async def drop(self) -> None:
        """Close the socket without a word."""
        self.writer.transport.abort()
        with contextlib.suppress(OSError):  # The member may have reset the connection first.
            await self.writer.wait_closed()

    async def wait_for_end(self) -> Method:
        """Read until the member closes the connection, and return its connection.close or END."""
        await self.read_until(lambda: False)
        assert self.ended is not None
        return self.ended

    async def read_until(self, condition: Callable[[], object]) -> None:
        """Read until the condition is true or the connection ends. The member's closes are acknowledged."""
        async with asyncio.timeout(HANG_S):
            while self.ended is None and not condition():
                try:
                    await self._read_method()
                except asyncio.IncompleteReadError, ConnectionError, ssl.SSLError:
                    self.ended = Method(END)

    async def _read_method(self) -> None:
        kind, number, payload = await self._read_frame()
        if kind == frames.HEARTBEAT:
            self.heartbeats += 1
            return
        assert kind == frames.METHOD
        method = Method(*frames.decode_method(payload))
        if method.name in _CONTENT:
            header = await self._read_content(frames.HEADER, number)
            method.encoded_properties = header[12:]
            while len(method.body) < int.from_bytes(header[4:12]):
                method.body += await self._read_content(frames.BODY, number)
        if method.name in ("connection.close", "channel.close"):
            self.write(method_frame(number, f"{method.name}ok"))
        if method.name == "connection.close":
            self.ended = method
        else:
            self.inboxes[number].append(method)

    async def _read_content(self, *expected: int) -> bytes:
        kind, number, payload = await self._read_frame()
        assert (kind, number) == expected
        return payload

    async def _read_frame(self) -> tuple[int, int, bytes]:
        kind, number, size = struct.unpack(">BHI", await self.reader.readexactly(7))
        payload = await self.reader.readexactly(size + 1)
        assert payload[-1] == 0xCE
        assert size + frames.FRAME_OVERHEAD <= self.frame_max
        return kind, number, payload[:-1]


class Channel:
    """A channel of an `AmqpClient`. Deliveries, returns, confirms and cancels wait in its inbox for `receive`."""

    def __init__(self, client: AmqpClient, number: int) -> None:
        self.client = client
        self.number = number

    @property
    def inbox(self) -> deque[Method]:
        return self.client.inboxes[self.number]

    def send(self, name: str, /, **fields: Any) -> None:
        self.client.write(method_frame(self.number, name, **fields))

    def publish(
        self, key: str, body: bytes = b"", *, exchange: str = "", mandatory: bool = False, **properties: Any
    ) -> None:
        """Send a message. The properties have pamqp's names."""
        self.client.write(
            method_frame(self.number, "basic.publish", exchange=exchange, routing_key=key, mandatory=mandatory)
            + header_frame(self.number, len(body), frames.encode_properties(properties))
            + body_frames(self.number, body, self.client.frame_max)
        )

    async def receive(self) -> Method:
        """Return the next method of this channel, or the end of the connection."""
        return await self._take(skipping=())

    async def ask(self, name: str, /, **fields: Any) -> Method:
        """Send a method, and return its reply or the close that it has caused."""
        self.send(name, **fields)
        return await self._take(skipping=_EVENTS)

    async def call(self, name: str, /, **fields: Any) -> Method:
        """Send a method that must succeed, and return its reply."""
        reply = await self.ask(name, **fields)
        assert reply.name in (f"{name}ok", f"{name}empty"), reply
        return reply

    async def close(self) -> None:
        await self.call("channel.close", **CLOSE_FIELDS)

    async def _take(self, *, skipping: Sequence[str]) -> Method:
        def find() -> Method | None:
            return next((each for each in self.inbox if each.name not in skipping), None)

        await self.client.read_until(find)
        if (method := find()) is None:
            return await self.client.wait_for_end()
        self.inbox.remove(method)
        return method


@dataclass
class Amqp:
    """One member's listener; use `serving_amqp`. Its deadlines follow `api.clock`, and its heartbeats real time."""

    api: Api
    context: AmqpContext
    server: AmqpServer
    logs: Sequence[Mapping[str, Any]]
    clients: list[AmqpClient] = field(default_factory=list)

    def connection_of(self, client: AmqpClient) -> AmqpConnection:
        """Return the member's side of a client that has logged in."""
        address = "{}:{}".format(*client.writer.get_extra_info("sockname"))
        return next(each for each in self.server._connections if each.wire.address == address)

    async def dial(self, tls: ssl.SSLContext | None = None, *, host: str = "") -> AmqpClient:
        """Return a client that has sent nothing yet. `host` is its own loopback address."""
        source = (host, 0) if host else None
        streams = await asyncio.open_connection("127.0.0.1", self.server.port, ssl=tls, local_addr=source)
        self.clients.append(AmqpClient(*streams))
        return self.clients[-1]

    async def connect(
        self, user: str = ADMIN, password: str | None = None, *, host: str = "", **options: Any
    ) -> AmqpClient:
        """Return a client that has logged in. The options are those of `AmqpClient.log_in`."""
        client = await self.dial(host=host)
        reply = await client.log_in(user, password, **options)
        assert reply.name == "connection.openok", reply
        return client

    async def channel(self, user: str = ADMIN, **options: Any) -> Channel:
        """Return a channel of a new connection."""
        return await (await self.connect(user, **options)).channel()


@contextlib.asynccontextmanager
async def serving_amqp(
    *,
    capacity: int = limits.AMQP_CONNECTIONS_DEFAULT,
    tls: ssl.SSLContext | None = None,
    needs_certificate: bool = False,
    body_bytes_max: int = limits.BODY_BYTES_DEFAULT,
    budget: MemoryBudget | None = None,
    cluster_id: str = CLUSTER_ID,
    logins: Mapping[str, object] | None = None,
    version: int = versions.KNOWN,
) -> AsyncIterator[Amqp]:
    """Serve AMQP and gRPC for the time of a block. It fails if the listener or the event loop has met a bug."""
    loop = asyncio.get_running_loop()
    unhandled: list[dict[str, Any]] = []
    async with (
        serving_api(
            body_bytes_max=body_bytes_max, budget=budget, cluster_id=cluster_id, logins=logins, version=version
        ) as api,
        contextlib.AsyncExitStack() as stack,
    ):
        stack.callback(loop.set_exception_handler, loop.get_exception_handler())
        loop.set_exception_handler(lambda _, details: unhandled.append(details))
        context = AmqpContext(api.server.services, version="0.1.0", needs_certificate=needs_certificate)
        server = AmqpServer(
            context, "127.0.0.1", free_port(), capacity=capacity, tls=None if tls is None else lambda: tls
        )
        amqp = Amqp(api, context, server, stack.enter_context(capture_logs()))
        server.bind()
        server.start()
        try:
            yield amqp
        finally:
            api.log.released.set()
            api.log.disk_answers.set()
            for client in amqp.clients:
                await client.drop()
            await server.drain(HANG_S)
    assert [each for each in amqp.logs if each["event"] == "amqp_connection_failed"] == []
    assert unhandled == []
