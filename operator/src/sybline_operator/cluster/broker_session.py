"""The operator's blocking session with a cluster. One event loop thread serves all clusters."""

import asyncio
import functools
import threading
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import grpc
from google.protobuf.message import Message

from sybline.client.blocking import LoopThread
from sybline.client.connections.access import Access, Certificates
from sybline.client.connections.connection import Connection
from sybline.client.errors import AuthenticationError, BrokerError, from_rpc
from sybline.client.listing import list_all
from sybline_operator import limits

_start_loop: Final = functools.cache(LoopThread)
_starting: Final = threading.Lock()


def shared_loop() -> LoopThread:
    """Return the shared event loop. The lock keeps concurrent first calls from starting several."""
    with _starting:
        return _start_loop()


@dataclass(frozen=True, slots=True)
class Credentials:
    """The credentials of the cluster's first administrator."""

    username: str
    password: str = field(repr=False)

    def access(self, targets: Sequence[str], tls: Certificates | None) -> Access:
        """Return the connection parameters for the members at "host:port", in plaintext unless `tls` is given."""
        return Access(
            tuple(targets),
            self.username,
            self.password,
            tls=tls,
            connect_s=limits.CONNECT_TIMEOUT_S,
            is_for_administration=True,
        )


def is_login_rejected(error: BrokerError) -> bool:
    """Return whether an error means wrong credentials, or login throttling after repeated failures."""
    return isinstance(error, AuthenticationError) or error.reason == "TOO_MANY_FAILED_LOGINS"


class BrokerSession:
    """A blocking, thread-safe wrapper of the client's connection. Calls have deadlines, and raise BrokerError."""

    def __init__(self, access: Access, *, retry_s: float, is_in_order: bool = False) -> None:
        """Calls are retried for `retry_s`. With `is_in_order`, the first address is tried first, not a random one."""
        self._loop = shared_loop()
        self._connection = Connection(access, timeout_s=retry_s, call_s=limits.LOGIN_TIMEOUT_S, is_in_order=is_in_order)

    def call(self, method: str, request: Any, *, vhost: str = "", timeout_s: float | None = None) -> Any:
        """Make an idempotent call, such as "Queues.GetQueue", with retries. The virtual host "" is the default one."""
        return self._loop.run(lambda: self._connection.call(method, request, vhost=vhost, timeout_s=timeout_s))

    def list_all[M: Message](self, method: str, request: Any, found: M, *, vhost: str = "") -> M:
        """Call a paginated list RPC, and return all pages merged into one response."""
        listed: M = self._loop.run(
            list_all, functools.partial(self._connection.call, vhost=vhost), method, request, found
        )
        return listed

    def call_once(self, method: str, request: Any, *, at: str, timeout_s: float) -> Any:
        """Call an RPC without retries on the connected member, or on the address `at`.

        A call to `at` uses basic authentication if there is no session yet, because opening a session needs a leader.
        """
        return self._loop.run(self._call_without_retry, method, request, at, timeout_s)

    def close(self) -> None:
        """Log out, because sessions per account are limited, and close the connections."""
        self._loop.run(self._connection.close)

    async def _call_without_retry(self, method: str, request: Any, at: str, timeout_s: float) -> Any:
        connection = self._connection
        if not at:
            await connection.session()
        elif not connection.login.has_own_session:
            connection.login.use_basic_auth()
        try:
            return await connection.ask(method, request, at=at, ends_s=asyncio.get_running_loop().time() + timeout_s)
        except grpc.aio.AioRpcError as error:
            raise from_rpc(error) from error
