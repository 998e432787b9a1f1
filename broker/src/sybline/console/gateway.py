"""Calls any available member with a user's token."""

import asyncio
import secrets
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Final

import grpc

from sybline.client.connections.access import Access
from sybline.client.connections.connection import IDEMPOTENCY_KEY, Connection
from sybline.client.errors import classify
from sybline.client.job_views.scans import UNREPEATABLE
from sybline.v1 import mq_pb2

CALL_S: Final = 10.0
POLL_TIMEOUT_S: Final = 3.0  # Timeout of a page's poll. A page that stayed stale for longer would look broken.
_RETRY_S: Final = 0.5  # Concurrent calls move on from member to member together, so one round may miss a member.


class Gateway:
    """The console's connection to the cluster, with failover between members."""

    def __init__(self, access: Access) -> None:
        """Use the addresses and certificates of `access`. Its credentials are ignored."""
        self.addresses = access.addresses
        # Users of the console can log in although members cannot reach Redis, and see why others cannot.
        self._connection = Connection(access.for_administration(), timeout_s=_RETRY_S, call_s=CALL_S, is_in_order=True)

    async def call(
        self,
        token: str,
        method: str,
        request: Any,
        *,
        vhost: str = "",
        at: str = "",
        within_s: float = CALL_S,
        key: str = "",
    ) -> Any:
        """Call a method in a virtual host, on the member at the address `at`, or on any available member.

        Raises:
            AioRpcError: The call failed, or no member responded.
        """
        # The key deduplicates a retry, in case a member stored the message and died before it responded.
        more = [(IDEMPOTENCY_KEY, key or secrets.token_hex())]
        if token:  # A call without one is rejected at once, also without a leader.
            more.append(("authorization", f"Bearer {token}"))
        ends_s = asyncio.get_running_loop().time() + within_s
        ask = partial(self._connection.ask, method, request, more=tuple(more), ends_s=ends_s, vhost=vhost)
        is_retried = partial(_should_fail_over, may_repeat=method not in UNREPEATABLE)
        return await (ask(at=at) if at else self._connection.retry_with_failover(ask, is_retried, ends_s=ends_s))

    async def log_in(self, username: str, password: str) -> str:
        """Return the token of a new session.

        Raises:
            AioRpcError: the password is wrong, or no member can open a session now.
        """
        credentials = mq_pb2.Credentials(username=username, password=password)
        ends_s = asyncio.get_running_loop().time() + CALL_S
        ask = partial(self._connection.open_session, credentials, ends_s=ends_s)
        headers = await self._connection.retry_with_failover(ask, _should_fail_over, ends_s=ends_s)
        return str(dict(headers)["syb-token"])

    async def close(self) -> None:
        """Close the connections."""
        await self._connection.close()


def _should_fail_over(error: grpc.aio.AioRpcError, *, may_repeat: bool = True) -> bool:
    """Return whether to retry on another member. Errors such as a full queue go straight to the user."""
    failure = classify(error)
    is_lost = failure.is_unreachable and (may_repeat or not failure.is_outcome_unknown)
    return is_lost or (failure.is_busy and failure.code == "UNAVAILABLE")


@dataclass(frozen=True, slots=True)
class UserSession:
    """The gateway, bound to one user's token and a virtual host."""

    gateway: Gateway
    token: str
    vhost: str = ""  # Empty for the default one.

    def for_cluster(self) -> "UserSession":
        """Return this session without a virtual host, so that cluster-wide calls work even if that vhost is deleted."""
        return replace(self, vhost="")

    async def call(
        self, method: str, request: Any, *, at: str = "", within_s: float = POLL_TIMEOUT_S, key: str = ""
    ) -> Any:
        """Call a method as this user. See `Gateway.call`."""
        return await self.gateway.call(self.token, method, request, vhost=self.vhost, at=at, within_s=within_s, key=key)
