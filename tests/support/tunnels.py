"""Results over plain connections of py-amqp."""

import amqp

from sybline.amqp_codec.extensions import CALLS_EXCHANGE
from sybline.client.amqp_workers.results import ResultStore
from sybline.client.amqp_workers.tunnel import Tunnel, require_calls


class PlainLink:
    def __init__(self, address: str, user: str, password: str, timeout_s: float) -> None:
        self.address = address
        self._connection = amqp.Connection(address, user, password, connect_timeout=timeout_s)
        try:
            self._connection.connect()
            require_calls(self._connection.server_properties)
            self._channel = self._connection.channel()
        except BaseException:  # No interrupt may leave the socket open.
            self.abandon()
            raise
        self._returned: list[tuple[int, bytes]] = []
        self._channel.events["basic_return"].add(self._on_return)

    def _on_return(self, error, _exchange, _key, message) -> None:
        self._returned.append((error.reply_code, bytes(message.body or b"")))

    def request(self, method: str, body: bytes, timeout_s: float) -> tuple[int, bytes]:
        self._channel.basic_publish(amqp.Message(body), CALLS_EXCHANGE, method, timeout=timeout_s)
        while not self._returned:
            self._connection.drain_events(timeout_s)
        return self._returned.pop()

    def abandon(self) -> None:
        self._connection.collect()


def open_results(addresses: list[str], user: str, password: str) -> tuple[ResultStore, Tunnel]:
    """Return a store that tries the addresses in turn, and its tunnel, which the caller closes."""

    def connect(timeout_s: float) -> PlainLink:
        addresses.append(addresses.pop(0))
        return PlainLink(addresses[-1], user, password, timeout_s)

    tunnel = Tunnel(connect, amqp.Connection.connection_errors)
    return ResultStore(tunnel, 3_600_000), tunnel
