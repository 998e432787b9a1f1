"""Gives the tunnel to the API its connections, with an application's URLs, login and TLS settings (ADR-0081)."""

from functools import partial
from typing import Any, Final

from amqp import Connection, Message

from sybline.amqp_codec.extensions import CALLS_EXCHANGE
from sybline.celery.channels import uses_amqp
from sybline.client.amqp_workers.failover import CONNECT_S, Send, SendTimeoutError, within_send_s
from sybline.client.amqp_workers.tunnel import Tunnel, require_calls
from sybline.jobs.support import UnsupportedBrokerError

_LOGIN: Final = ("port", "userid", "password", "virtual_host", "ssl", "login_method")


def create_tunnel(app: Any, like: Any = None) -> Tunnel:
    """Return a tunnel, which connects at its first call. That raises UnsupportedBrokerError if the broker has none.

    `like` is a kombu connection to use the broker of, in place of the application's.
    """
    broker = {} if like is None else {"url": like.alt or like.hostname} | {name: getattr(like, name) for name in _LOGIN}
    return Tunnel(partial(_KombuLink, app, broker), Connection.recoverable_connection_errors)


class _KombuLink:
    def __init__(self, app: Any, broker: dict[str, Any], timeout_s: float) -> None:
        self._kombu = app.connection_for_write(heartbeat=0, transport_options={"confirm_publish": False}, **broker)
        self._returned: list[tuple[int, bytes]] = []
        if not uses_amqp(self._kombu):
            raise UnsupportedBrokerError(f"this needs an amqp:// broker, not {self._kombu.as_uri()}")
        try:
            self._open(timeout_s)
        except BaseException as error:  # No interruption may leave the socket open.
            self.abandon()
            if isinstance(error, SendTimeoutError):
                raise TimeoutError("no member has completed a login in time") from None
            raise

    def _open(self, timeout_s: float) -> None:
        # A short wait for a result must still leave time for a login.
        with Send(within_send_s(max(timeout_s, CONNECT_S))):
            self._connection = self._kombu.ensure_connection(max_retries=0, reraise_as_library_errors=False).connection
            self._channel = self._connection.channel()
        self.address: str = self._connection.address
        self._channel.events["basic_return"].add(self._on_return)
        try:
            require_calls(self._connection.server_properties)
        except ConnectionError as error:  # A caller learns it at once. A job's end sees the cause, and so waits.
            raise UnsupportedBrokerError(str(error)) from error

    def _on_return(self, error: Any, _exchange: str, _key: str, message: Any) -> None:
        self._returned.append((error.reply_code, bytes(message.body or b"")))

    def request(self, method: str, body: bytes, timeout_s: float) -> tuple[int, bytes]:
        with Send():  # It leaves a silent member as early as the send of a task does.
            self._channel.basic_publish(Message(body), CALLS_EXCHANGE, method, timeout=timeout_s)
            while not self._returned:
                self._connection.drain_events(timeout_s)
        return self._returned.pop()

    def abandon(self) -> None:
        self._kombu.collect()
