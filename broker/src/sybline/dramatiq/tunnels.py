"""Gives the tunnel to the API its connections, with the parameters of a `SyblineBroker` (ADR-0081)."""

from collections.abc import Sequence
from contextlib import suppress
from time import monotonic
from typing import Any

from pika import BlockingConnection

from sybline.amqp_codec.extensions import CALLS_EXCHANGE
from sybline.client.amqp_workers.failover import CONNECT_S, Send, SendTimeoutError
from sybline.client.amqp_workers.tunnel import require_calls
from sybline.dramatiq.connections import abandon, connect, watch_of
from sybline.dramatiq.resuming import translating_errors
from sybline.jobs.support import check_amqp_server


class PikaLink:
    """The `Link` of pika."""

    def __init__(self, members: Sequence[Any], timeout_s: float) -> None:
        self._returned: list[tuple[int, bytes]] = []
        try:
            with translating_errors(), Send(max(timeout_s, CONNECT_S)):  # A short wait must leave time for a login.
                connect(members, self._open)
        except SendTimeoutError:
            raise TimeoutError("no member has completed a login in time") from None

    def _open(self, parameters: Any) -> None:
        parameters.heartbeat = 0  # Nothing reads an idle link.
        self._connection = BlockingConnection(parameters)
        try:
            self.address = watch_of(self._connection).address
            check_amqp_server(properties := self._connection._impl.server_properties)
            require_calls(properties)
            self._channel = self._connection.channel()
        except BaseException:  # No interrupt may leave the socket open.
            self.abandon()
            raise
        self._channel.add_on_return_callback(
            lambda _channel, method, _properties, body: self._returned.append((method.reply_code, body))
        )

    @translating_errors()
    def request(self, method: str, body: bytes, timeout_s: float) -> tuple[int, bytes]:
        ends_s = monotonic() + timeout_s
        watch_of(self._connection).on_response()
        with Send():  # It leaves a silent member as early as the send of a job does.
            self._channel.basic_publish(CALLS_EXCHANGE, method, body)
            while not self._returned:
                if not self._channel.is_open:
                    raise ConnectionError(f"the broker has closed the channel: {self._channel._closing_reason!r}")
                if (left_s := ends_s - monotonic()) <= 0:
                    raise TimeoutError(f"the broker at {self.address} has not responded")
                self._connection.process_data_events(left_s)
        return self._returned.pop()

    def abandon(self) -> None:
        with suppress(Exception):  # After an interrupt, pika can be in any state.
            abandon(self._connection, is_quiet=True)
