"""Calls any available member with a user's token."""

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import grpc

from sybline.client.access import Access
from sybline.client.connection import IDEMPOTENCY_KEY, Connection
from sybline.client.errors import classify
from sybline.v1 import mq_pb2

CALL_S: Final = 10.0
POLL_TIMEOUT_S: Final = 3.0  # Timeout of a page's poll. A page that stayed stale for longer would look broken.


class Gateway:
    """The console's connection to the cluster, with failover between members."""

    def __init__(self, access: Access) -> None:
        """Use the addresses and certificates of `access`. Its credentials are ignored."""
        self.addresses = access.addresses
        # Users of the console can log in although members cannot reach Redis, and see why others cannot.
        self._connection = Connection(access.for_administration(), call_s=CALL_S)
        self._first = 0  # Index of the address to try first.

    async def call(self, token: str, method: str, request: Any, *, at: str = "", within_s: float = CALL_S) -> Any:
        """Call a method on the member at the address `at`, or on any available member.

        Raises:
            AioRpcError: The call failed, or no member responded.
        """
        # The key deduplicates a retry, in case a member stored the message and died before it responded.
        more = [(IDEMPOTENCY_KEY, secrets.token_hex())]
        if token:  # A call without one is rejected at once, also without a leader.
            more.append(("authorization", f"Bearer {token}"))
        ends_s = asyncio.get_running_loop().time() + within_s
        ask = partial(self._connection.ask, method, request, more=tuple(more), ends_s=ends_s)
        return await (ask(at=at) if at else self._ask_any(ask))

    async def log_in(self, username: str, password: str) -> str:
        """Return the token of a new session.

        Raises:
            AioRpcError: the password is wrong, or no member can open a session now.
        """
        credentials = mq_pb2.Credentials(username=username, password=password)
        ends_s = asyncio.get_running_loop().time() + CALL_S
        headers = await self._ask_any(partial(self._connection.open_session, credentials, ends_s=ends_s))
        return str(dict(headers)["syb-token"])

    async def _ask_any(self, ask: Callable[..., Awaitable[Any]]) -> Any:
        """Try the member that responded last, then the others in turn, and return the first response.

        After a timeout, the next call starts with another member, because this one may hang.
        """
        first, members = self._first, len(self.addresses)
        for place in (*range(first, members), *range(first)):
            try:
                response = await ask(at=self.addresses[place])
            except grpc.aio.AioRpcError as error:
                failed = error
                if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
                    self._first = (place + 1) % members
                failure = classify(error)
                if not (failure.is_unreachable or (failure.is_busy and failure.code == "UNAVAILABLE")):
                    raise
            else:
                self._first = place
                return response
        raise failed

    async def close(self) -> None:
        """Close the connections."""
        await self._connection.close()


@dataclass(frozen=True, slots=True)
class UserSession:
    """The gateway, bound to one user's token."""

    gateway: Gateway
    token: str

    async def call(self, method: str, request: Any, *, at: str = "", within_s: float = POLL_TIMEOUT_S) -> Any:
        """Call a method as this user. See `Gateway.call`."""
        return await self.gateway.call(self.token, method, request, at=at, within_s=within_s)
