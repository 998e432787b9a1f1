"""An AMQP client at frame level that writes what it sends and receives into a transcript.

A string that begins with `$` is a name of the probe's own: it gets a unique prefix on the wire. Replies are written
when they arrive. Deliveries, returns, confirms and cancels are written by `Channel.receive`, so that the transcript
does not depend on timing. After an error, the next method opens a new channel or connection.
"""

import re
import secrets
import select
import socket
import struct
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import unquote, urlsplit

from tests.interop.amqp_suites.brokers import GUEST
from tests.interop.amqp_suites.differential import frames

REPLY_S = 60.0  # only ends a hang; on a busy machine, RabbitMQ has taken more than 10 s to delete a queue
EVENT_S = 5.0
QUIET_S = 0.3  # how long to watch for a frame that must not come
FRAME_MAX = 131_072
MISSING = "MISSING"  # begins a line about something that the probe waited for in vain
CONTENT = ("basic.deliver", "basic.return", "basic.getok")
EVENTS = ("basic.deliver", "basic.return", "basic.ack", "basic.nack", "basic.cancel")
DIRECT_REPLY_TO = "amq.rabbitmq.reply-to"
CAPABILITIES = dict.fromkeys(("consumer_cancel_notify", "authentication_failure_close", "basic.nack"), True)


@dataclass
class Received:
    """A method, with its content if it has any."""

    name: str
    fields: dict[str, Any] = field(default_factory=dict)
    properties: bytes = b""
    body: bytes = b""


class Probe:
    """One run of a probe against one broker."""

    def __init__(self, url: str) -> None:
        self.port = urlsplit(url).port
        self.virtual_host = unquote(urlsplit(url).path[1:]) or "/"
        self.lines: list[str] = []
        self.shows_bytes = False  # properties in hexadecimal
        self.shows_delivery_count = False  # RabbitMQ sends x-delivery-count only from quorum queues
        self.connections: list[Connection] = []
        self.channels: list[Channel] = []
        self._prefix = f"p{secrets.token_hex(6)}-"
        self._aliases = {self._prefix: "$"}

    def channel(self, beside: "Channel | None" = None, **login: Any) -> "Channel":
        """Return a channel of a new connection, or of the connection of `beside`. It opens with its first method."""
        if beside is None:
            self.connections.append(Connection(self, **login))
        self.channels.append(Channel(self, beside.connection if beside else self.connections[-1]))
        return self.channels[-1]

    def note(self, line: str) -> None:
        for name, alias in self._aliases.items():
            line = line.replace(name, alias)
        self.lines.append(re.sub(rf"({re.escape(DIRECT_REPLY_TO)}\.)\S+", r"\1*", line))

    def hide(self, generated: str) -> None:
        """Write a name that the broker has generated as a number from now on."""
        if generated and self._prefix not in generated:
            self._aliases.setdefault(generated, f"<generated {len(self._aliases)}>")

    def expand(self, value: Any) -> Any:
        if isinstance(value, dict):
            return {name: self.expand(each) for name, each in value.items()}
        if isinstance(value, list):
            return list(map(self.expand, value))
        return self._prefix + value[1:] if isinstance(value, str) and value.startswith("$") else value

    def pause(self, seconds: float) -> None:
        """Let time pass, for a probe of expiry."""
        self.note(f"pause of {seconds} s")
        time.sleep(seconds)

    def describe(self, received: Received) -> str:
        fields = dict(received.fields)
        if "reply_text" in fields:
            fields["reply_text"] = fields["reply_text"].partition(" - ")[0]
        if received.name in CONTENT:
            properties = frames.decode_properties(received.properties) if not self.shows_bytes else {}
            if not self.shows_delivery_count:
                properties.get("headers", {}).pop("x-delivery-count", None)
            fields |= {"body": received.body} | {name: value for name, value in properties.items() if value != {}}
            if self.shows_bytes:
                fields["properties"] = received.properties.hex()
        return f"{received.name} {frames.describe(fields)}".strip()

    def finish(self) -> None:
        """Write the frames that no step has asked for."""
        time.sleep(QUIET_S)
        for channel in self.channels:
            channel.connection.wait(lambda: False, 0)
            channel.write_events("unasked ")


class Connection:
    def __init__(
        self,
        probe: Probe,
        *,
        password: str = GUEST,
        virtual_host: str | None = None,
        frame_max: int = FRAME_MAX,
        capabilities: dict[str, bool] = CAPABILITIES,
        product: str = "probe",
    ) -> None:
        self._probe = probe
        properties = {"capabilities": capabilities, "product": product}
        self._login = {"response": f"\0{GUEST}\0{password}", "client_properties": properties}
        self._virtual_host = probe.virtual_host if virtual_host is None else virtual_host
        self.frame_max = frame_max
        self.socket: socket.socket | None = None
        self.control = Channel(probe, self, number=0)
        self.channels: dict[int, Channel] = {}  # the open ones
        self.last_number = 0

    def open(self) -> Received:
        """Log in, and return the broker's last answer."""
        self.socket = socket.create_connection(("127.0.0.1", self._probe.port), timeout=REPLY_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.channels = {0: self.control}
        self.control.inbox.clear()
        self.write(b"AMQP\0\0\x09\x01")
        self.control.reply()
        self.control.write("connection.startok", self._login)
        if (answer := self.control.reply()).name != "connection.tune":
            return answer
        self.control.write("connection.tuneok", {"channel_max": 2_047, "frame_max": self.frame_max, "heartbeat": 0})
        self.control.write("connection.open", {"virtual_host": self._virtual_host})
        return self.control.reply()

    def close(self) -> None:
        self.control.call("connection.close", reply_code=200, reply_text="", class_id=0, method_id=0)
        self.drop()

    def drop(self) -> None:
        """Close the socket without a word."""
        if self.socket is not None:
            self.socket.close()
        self.socket, self.channels = None, {}

    def write(self, data: bytes) -> None:
        assert self.socket is not None
        self.socket.sendall(data)

    def wait(self, condition: Callable[[], object], seconds: float) -> bool:
        """Read frames until the condition is true, and return whether it is."""
        end = time.monotonic() + seconds
        while not condition():
            if self.socket is None or not select.select([self.socket], [], [], max(0, end - time.monotonic()))[0]:
                return False
            try:
                self._read_method()
            except EOFError, ConnectionResetError:
                self._end(Received("end of stream"))
        return True

    def _read_method(self) -> None:
        number, payload = self._read_frame(frames.METHOD)
        received = Received(*frames.decode_method(payload))
        if received.name in CONTENT:
            _, header = self._read_frame(frames.HEADER)
            received.properties = header[12:]
            while len(received.body) < int.from_bytes(header[4:12]):
                received.body += self._read_frame(frames.BODY)[1]
        if received.name == "connection.close":
            self.control.write("connection.closeok", {})
            self._end(received)
        elif number not in self.channels:
            self._probe.note(f"on a closed channel: {self._probe.describe(received)}")
        else:
            self.channels[number].on_received(received)

    def _end(self, received: Received) -> None:
        for channel in self.channels.values():
            channel.inbox.append(received)
        self.drop()

    def _read_frame(self, expected: int) -> tuple[int, bytes]:
        kind, number, size = struct.unpack(">BHI", self._read(7))
        payload = self._read(size + 1)
        if kind != expected or payload[-1] != 0xCE or size + frames.FRAME_OVERHEAD > self.frame_max:
            raise ValueError(f"frame of type {kind}, {size} bytes and end {payload[-1]}; expected type {expected}")
        return number, payload[:-1]

    def _read(self, size: int) -> bytes:
        assert self.socket is not None
        data = b""
        while len(data) < size:
            if not (chunk := self.socket.recv(size - len(data))):
                raise EOFError
            data += chunk
        return data


class Channel:
    def __init__(self, probe: Probe, connection: Connection, number: int = -1) -> None:
        self._probe = probe
        self._label = chr(ord("A") + len(probe.channels)) if number else "-"
        self.connection = connection
        self.number = number
        self.inbox: deque[Received] = deque()
        self._confirmed: set[int] = set()

    def on_received(self, received: Received) -> None:
        if received.name in ("basic.ack", "basic.nack"):  # a broker may confirm several messages with one frame
            last = received.fields["delivery_tag"]
            tags = set(range(1, last)) - self._confirmed if received.fields["multiple"] else set()
            self.inbox.extend(Received(received.name, {"delivery_tag": tag}) for tag in [*sorted(tags), last])
            self._confirmed |= {*tags, last}
            return
        self.inbox.append(received)
        if received.name == "channel.close":
            self.write("channel.closeok", {})
        if received.name in ("channel.close", "channel.closeok"):
            del self.connection.channels[self.number]

    def write(self, name: str, fields: dict[str, Any]) -> None:
        payload = frames.encode_method(name, self._probe.expand(fields))
        self.connection.write(frames.frame(frames.METHOD, self.number, payload))

    def reply(self) -> Received:
        """Return the next frame that is not an event."""
        if not self.connection.wait(lambda: any(each.name not in EVENTS for each in self.inbox), REPLY_S):
            raise TimeoutError(f"no reply within {REPLY_S:g} s")
        received = next(each for each in self.inbox if each.name not in EVENTS)
        self.inbox.remove(received)
        return received

    def ensure_open(self) -> None:
        connection = self.connection
        if connection.socket is None and (answer := connection.open()).name != "connection.openok":
            raise ConnectionError(f"login failed: {answer}")
        if connection.channels.get(self.number) is not self:
            self.write_events("unasked ")
            self.number = connection.last_number = connection.last_number + 1
            connection.channels[self.number], self._confirmed = self, set()
            self.write("channel.open", {})
            if (answer := self.reply()).name != "channel.openok":
                raise ConnectionError(f"the channel did not open: {answer}")

    def send(self, name: str, **fields: Any) -> None:
        """Send a method without waiting for anything."""
        self.ensure_open()
        self._probe.note(f"{self._label} > {name} {frames.describe(fields)}".strip())
        self.write(name, fields)

    def call(self, name: str, **fields: Any) -> Received:
        """Send a method, and return its reply or the error."""
        self.send(name, **fields)
        received = self.reply()
        for generated in ("queue", "consumer_tag"):
            if fields.get(generated) == "":
                self._probe.hide(received.fields.get(generated, ""))
        self._write(received)
        return received

    def publish(self, key: str, *bodies: bytes, exchange: str = "", mandatory: bool = False, **properties: Any) -> None:
        """Publish a message for each body."""
        for body in bodies:
            self.send("basic.publish", exchange=exchange, routing_key=key, **({"mandatory": True} if mandatory else {}))
            self._probe.lines[-1] += f" {frames.describe({'body': body} | properties)}"
            self.content(body, frames.encode_properties(self._probe.expand(properties)))

    def content(self, body: bytes, properties: bytes = b"\0\0", chunk: int = 0) -> None:
        """Send the frames that follow a `basic.publish`."""
        self.connection.write(self.encode_content(body, properties, chunk))

    def encode_content(self, body: bytes, properties: bytes, chunk: int = 0) -> bytes:
        chunk = chunk or self.connection.frame_max - frames.FRAME_OVERHEAD
        data = [frames.frame(frames.HEADER, self.number, struct.pack(">HHQ", 60, 0, len(body)) + properties)]
        data += [frames.frame(frames.BODY, self.number, body[at : at + chunk]) for at in range(0, len(body), chunk)]
        return b"".join(data)

    def receive(self, count: int) -> list[Received]:
        """Wait for `count` events or errors, and a moment for more; write and return all that came."""
        self.connection.wait(lambda: len(self.inbox) >= count, EVENT_S)
        self.connection.wait(lambda: False, QUIET_S)
        events = self.write_events()
        if len(events) < count:
            self._probe.note(f"{MISSING}: {count - len(events)} of {count} frames on {self._label}")
        elif not events:
            self._probe.note(f"{self._label}   < nothing")
        return events

    def write_events(self, remark: str = "") -> list[Received]:
        events = list(self.inbox)
        self.inbox.clear()
        for event in events:
            self._write(event, remark)
        return events

    def _write(self, received: Received, remark: str = "") -> None:
        self._probe.note(f"{self._label}   < {remark}{self._probe.describe(received)}")

    def eventually(self, name: str, condition: Callable[[Received], bool], **fields: Any) -> None:
        """Repeat a method until its reply meets the condition, and write only the last attempt."""
        end, start = time.monotonic() + EVENT_S, len(self._probe.lines)
        while not condition(self.call(name, **fields)):
            if time.monotonic() > end:
                self._probe.note(f"{MISSING}: another reply within {EVENT_S:g} s")
                return
            del self._probe.lines[start:]
            time.sleep(0.1)

    # Short forms of the methods that most probes need.

    def queue(self, queue: str, arguments: dict[str, Any] | None = None, **flags: bool) -> Received:
        fields = {"durable": not flags.get("exclusive"), **flags, **({"arguments": arguments} if arguments else {})}
        return self.call("queue.declare", queue=queue, **fields)

    def exchange(self, exchange: str, kind: str = "direct", **fields: Any) -> None:
        self.call("exchange.declare", exchange=exchange, exchange_type=kind, **{"durable": True, **fields})

    def bind(self, queue: str, exchange: str, key: str = "") -> None:
        self.call("queue.bind", queue=queue, exchange=exchange, routing_key=key)

    def count(self, queue: str) -> None:
        """Ask for the counts once. Right after a publish, use `await_count`: RabbitMQ answers this first."""
        self.call("queue.declare", queue=queue, passive=True)

    def await_count(self, queue: str, ready: int) -> None:
        self.eventually(
            "queue.declare", lambda reply: reply.fields.get("message_count") == ready, queue=queue, passive=True
        )

    def await_deleted(self, **name: str) -> None:
        """Wait until there is no such `queue=` or `exchange=`."""
        (kind,) = name
        self.eventually(f"{kind}.declare", lambda reply: reply.fields.get("reply_code") == 404, passive=True, **name)

    def qos(self, count: int, **fields: Any) -> None:
        self.call("basic.qos", prefetch_count=count, **fields)

    def consume(self, queue: str, tag: str = "c", **fields: Any) -> None:
        self.call("basic.consume", queue=queue, consumer_tag=tag, **fields)

    def cancel(self, tag: str = "c") -> None:
        self.call("basic.cancel", consumer_tag=tag)

    def get(self, queue: str, *, no_ack: bool = False) -> Received:
        return self.call("basic.get", queue=queue, no_ack=no_ack)

    def drain(self, queue: str) -> None:
        """Get messages until the queue is empty."""
        for _ in range(50):
            if self.get(queue, no_ack=True).name != "basic.getok":
                return

    def ack(self, tag: int, **fields: bool) -> None:
        self.send("basic.ack", delivery_tag=tag, **fields)

    def nack(self, tag: int, *, requeue: bool, **fields: bool) -> None:
        self.send("basic.nack", delivery_tag=tag, requeue=requeue, **fields)

    def reject(self, tag: int, *, requeue: bool) -> None:
        self.send("basic.reject", delivery_tag=tag, requeue=requeue)

    def close(self) -> None:
        self.call("channel.close", reply_code=200, reply_text="", class_id=0, method_id=0)

    def filled(self, queue: str, count: int, arguments: dict[str, Any] | None = None) -> None:
        """Declare a queue, and wait until it has the messages 1 to `count`."""
        self.queue(queue, arguments)
        self.publish(queue, *(b"%d" % number for number in range(1, count + 1)))
        self.await_count(queue, count)
