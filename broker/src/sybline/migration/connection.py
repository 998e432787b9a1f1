"""A py-amqp connection to one virtual host. Message properties are not decoded, so they keep their AMQP types."""

import contextlib
import ssl
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NamedTuple

import amqp
from amqp.method_framing import frame_handler

from sybline.addresses import join_address
from sybline.amqp_codec import methods
from sybline.amqp_codec.frames import BODY_FRAME, CONTENT_HEAD, HEADER_FRAME, METHOD_FRAME
from sybline.amqp_codec.method_codec import IDS, decode_method

_WITH_CONTENT: Final = (IDS[methods.BasicDeliver], IDS[methods.BasicReturn])
_Frame = tuple[int, int, bytes]  # The type, the channel and the payload.


class ConnectionLost(Exception):
    """A broker is unreachable, or has closed the connection. The next use connects again."""


class ChannelClosed(Exception):
    """The broker has rejected a request by closing the AMQP channel. `code` is the reply code."""

    def __init__(self, code: int, text: str) -> None:
        super().__init__(text)
        self.code = code


@dataclass(frozen=True, slots=True)
class AmqpEndpoint:
    """The connection parameters of a broker's AMQP listener."""

    side: str  # "source" or "target"
    host: str
    port: int
    user: str
    password: str = field(repr=False)
    timeout_s: float
    has_tls: bool = False
    ca: Path | None = None
    certificate: Path | None = None  # with its key


@dataclass(slots=True, eq=False)
class Message:
    """A delivered or returned message."""

    method: Any  # BasicDeliver or BasicReturn
    properties: bytes = b""
    body: bytearray = field(default_factory=bytearray)
    size: int = 0


class Depth(NamedTuple):
    """A queue's counts from a passive declaration. Unlike those of RabbitMQ's management API, they are current."""

    ready: int
    consumers: int


class _Channel(amqp.Channel):  # type: ignore[misc]  # amqp ships no types
    def _do_revive(self) -> None:
        """Keep the channel closed after an error. On a reopened one, old delivery tags would ack other messages."""
        self.collect()


class BrokerConnection:
    """An AMQP connection that opens on first use and reopens after a failure. It is not thread-safe."""

    def __init__(self, listener: AmqpEndpoint, vhost: str) -> None:
        self.listener = listener
        self._vhost = vhost
        self._client: Any = None
        self._probes: Any = None  # the channel for passive declarations
        self._incomplete: dict[int, Message] = {}
        self.receivers: dict[int, Callable[[Message], None]] = {}  # by channel

    @contextlib.contextmanager
    def use_client(self) -> Iterator[Any]:
        """Yield py-amqp's connection, and translate its errors to ChannelClosed and ConnectionLost."""
        side = self.listener.side
        try:
            if self._client is None:
                self._connect()
            yield self._client
        except (amqp.AMQPError, OSError) as error:
            text = getattr(error, "reply_text", None) or getattr(error, "strerror", None) or str(error)
            # py-amqp chooses the class by the code alone, so a denied login is a ChannelError too.
            if isinstance(error, amqp.ChannelError) and self._client.connected:
                raise ChannelClosed(error.reply_code, f"the {side} returned an error: {text}") from error
            if isinstance(error, TimeoutError):
                text = f"no response within {self.listener.timeout_s:g} s; it may have a resource alarm"
            self._client.collect()
            self._client = None
            address = join_address(self.listener.host, self.listener.port)
            raise ConnectionLost(f"the {side}'s AMQP listener at {address}: {text}") from error

    def _connect(self) -> None:
        listener = self.listener
        files = {"ca_certs": listener.ca, "certfile": listener.certificate}
        self._client = amqp.Connection(
            join_address(listener.host, listener.port),
            authentication=amqp.sasl.PLAIN(listener.user, listener.password),
            virtual_host=self._vhost,
            client_properties={"connection_name": "sybline move"},
            ssl=listener.has_tls and {"server_hostname": listener.host, "cert_reqs": ssl.CERT_REQUIRED, **files},
            connect_timeout=listener.timeout_s,
            frame_handler=self._build_frame_handler,
        )
        self._client.negotiate_capabilities = {"authentication_failure_close": True}
        self._client.Channel = _Channel
        self._client.connect()
        self._client.sock.settimeout(listener.timeout_s)

    def _build_frame_handler(self, client: Any, on_method: Any) -> Callable[[_Frame], bool]:
        """Return a frame handler that intercepts messages: py-amqp would decode them, or nack them after a cancel."""
        handle_method = frame_handler(client, on_method)

        def handle(frame: _Frame) -> bool:
            kind, channel, payload = frame
            if kind in (HEADER_FRAME, BODY_FRAME):
                self._add_content(kind, channel, bytes(payload))
            elif kind == METHOD_FRAME and payload.startswith(_WITH_CONTENT):
                self._incomplete[channel] = Message(decode_method(bytes(payload)))
            else:
                handle_method(frame)
            return True

        return handle

    def _add_content(self, kind: int, channel: int, payload: bytes) -> None:
        message = self._incomplete[channel]
        if kind == HEADER_FRAME:
            message.size, message.properties = CONTENT_HEAD.unpack_from(payload)[2], payload[CONTENT_HEAD.size :]
        else:
            message.body += payload
        if len(message.body) >= message.size:
            self.receivers[channel](self._incomplete.pop(channel))

    @property
    def server_properties(self) -> dict[str, Any]:
        """The properties that the broker has announced."""
        with self.use_client() as client:
            return dict(client.server_properties)

    @property
    def is_rabbitmq(self) -> bool:
        return self.server_properties.get("product") != "Sybline"

    def queue_depth(self, queue: str) -> Depth:
        """Return a queue's ready and consumer counts. This resets `x-expires`, except on RabbitMQ's quorum queues."""
        with self.use_client() as client:
            if self._probes is None or not self._probes.is_open:
                self._probes = client.channel()
            return Depth(*self._probes.queue_declare(queue, passive=True)[1:])

    def reaches_same_vhost_as(self, other: "BrokerConnection") -> bool:
        """Return whether both connections reach the same virtual host of the same cluster.

        Comparing cluster names is not enough, because two clusters may share one.
        """
        if self.server_properties.get("cluster_name") != other.server_properties.get("cluster_name"):
            return False
        with self.use_client() as client, client.channel() as channel:
            queue = channel.queue_declare(exclusive=True).queue
            try:
                other.queue_depth(queue)
            except ChannelClosed as error:
                return bool(error.code == amqp.ResourceLocked.code)
            finally:
                channel.queue_delete(queue)
        return True

    def close(self) -> None:
        """Close the connection, which requeues what is not acked."""
        if self._client is not None:
            with contextlib.suppress(ConnectionLost), self.use_client() as client:  # A broken connection does the same.
                client.close()
        self._client = None
