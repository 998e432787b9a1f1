"""Calls the API over a job framework's own AMQP connections, with failover (ADR-0081)."""

import os
from collections.abc import Callable, Mapping
from time import monotonic, sleep
from typing import Any, Final, Protocol

from google.protobuf.message import Message

from sybline.amqp_codec.extensions import CALL_SUCCEEDED_CODE, CALLS_CAPABILITY
from sybline.client.amqp_workers.failover import RESPONSE_S, avoid, raise_if_stopping, within_send_s
from sybline.v1.results_pb2 import CallFailure

CALL_S: Final = 60.0
_IDLE_LINKS_MAX: Final = 100  # With fewer than it has greenlets, a busy worker would log in for most calls.
_ATTEMPT_S_MIN: Final = 1.0
_FIRST_PAUSE_S: Final = 0.05
_PAUSE_S_MAX: Final = 1.0
_ENDS_LINK: Final = ("UNAVAILABLE", "UNKNOWN", "DEADLINE_EXCEEDED", "UNAUTHENTICATED")


class CallRejectedError(ValueError):
    """The cluster has rejected a call, and a retry would not help. `reason` is such as FORBIDDEN."""

    def __init__(self, text: str, reason: str = "") -> None:
        super().__init__(text)
        self.reason = reason


class Link(Protocol):
    """A connection that only the tunnel uses, with one channel without confirms. It has one call at a time."""

    address: str  # As `failover.connect_to_any` names its member.

    def request(self, method: str, body: bytes, timeout_s: float) -> tuple[int, bytes]:
        """Publish to CALLS_EXCHANGE with the routing key `method`, and return the basic.return's code and body.

        Raises:
            TimeoutError: nothing was returned in time.
        """

    def abandon(self) -> None:
        """Free the connection, without a wait and without an error."""


def require_calls(server_properties: Mapping[str, Any]) -> None:
    """Raise ConnectionError unless a new link's member serves calls. During an upgrade, another one may."""
    if not server_properties.get("capabilities", {}).get(CALLS_CAPABILITY):
        raise ConnectionError("this needs Sybline 0.12.0 or later on all members; see `sybline members list`")


class Tunnel:
    """A pool of links for threads, greenlets and forked processes. It retries, so each call must be idempotent.

    `connect` opens a link within the given seconds. `errors` are those of its library after which a new link may work.
    """

    def __init__(self, connect: Callable[[float], Link], errors: tuple[type[Exception], ...] = ()) -> None:
        self._connect = connect
        self._errors: tuple[type[Exception], ...] = (OSError, *errors)
        self._idle: dict[int, list[Link]] = {}  # By process. Closing those of a parent would end its connections.

    def call[T: Message](
        self,
        method: str,
        request: Message,
        response: type[T],
        *,
        timeout_s: float = CALL_S,
        wait_s: float = 0.0,
        awaits_upgrade: bool = True,
    ) -> T:
        """Make a call, for which the member may wait `wait_s` seconds before it responds.

        With `awaits_upgrade`, a call that needs a newer state version is retried instead of rejected.

        Raises:
            CallRejectedError: it has had no effect.
            ConnectionError: no member has completed it in time, or within the current send. It may have had its effect.
        """
        body, ends_s, pause_s = request.SerializeToString(), monotonic() + within_send_s(timeout_s), _FIRST_PAUSE_S
        while True:
            try:
                within_s = max(_ATTEMPT_S_MIN, min(RESPONSE_S, ends_s - monotonic()))
                return response.FromString(self._attempt(method, body, within_s, wait_s, awaits_upgrade=awaits_upgrade))
            except self._errors as error:
                if monotonic() + pause_s >= ends_s:
                    raise ConnectionError(f"the broker has not completed {method} in time: {error!r}") from error
            raise_if_stopping.get()()
            sleep(pause_s)
            pause_s = min(2 * pause_s, _PAUSE_S_MAX)

    def _attempt(self, method: str, body: bytes, within_s: float, wait_s: float, *, awaits_upgrade: bool) -> bytes:
        link = self._take_idle() or self._connect(within_s)
        try:
            code, answer = link.request(method, body, within_s + wait_s)
            failure = None if code == CALL_SUCCEEDED_CODE else CallFailure.FromString(answer)
            if failure is not None and failure.code in _ENDS_LINK:
                avoid(link.address, failure.text)
                raise ConnectionError(failure.text)
        except BaseException as error:  # After any interrupt, the late response would reach the next call.
            if isinstance(error, TimeoutError) and within_s >= RESPONSE_S:
                avoid(link.address, f"it has not responded for {within_s:.0f} seconds")
            link.abandon()
            if isinstance(error, self._errors):
                self.close()  # The idle links probably have the same member.
            raise
        if len(idle := self._idle.setdefault(os.getpid(), [])) < _IDLE_LINKS_MAX:
            idle.append(link)
        else:
            link.abandon()
        if failure is not None:
            is_retried = failure.retryable and (awaits_upgrade or failure.reason != "MEMBERS_TOO_OLD")
            raise ConnectionError(failure.text) if is_retried else CallRejectedError(failure.text, failure.reason)
        return answer

    def _take_idle(self) -> Link | None:
        try:
            return self._idle.get(os.getpid(), []).pop()
        except IndexError:  # Another thread may take the last one between a test and the pop.
            return None

    def close(self) -> None:
        """Free this process's idle links. A later call connects again."""
        for link in self._idle.pop(os.getpid(), ()):
            link.abandon()
