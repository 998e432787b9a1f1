"""The lifetime of a connection: its handshake timeout, its maximum age, and its GOAWAY (ADR-0076)."""

import asyncio
import random
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Final

from sybline import limits
from sybline.api.engines.interface import GoawayBlocker
from sybline.api.engines.nghttp2.shared import PortState
from sybline.api.engines.nghttp2.wire import GrpcWire, WireEvents
from sybline.util.port_slots import PortSlot

GOAWAY_S: Final = 20.0  # A client gets this long to show that it has seen a GOAWAY, as in gRPC's own servers.
GOAWAY_PING: Final = b"goodbye!"  # The ack of this ping shows that.
_AGE_JITTER: Final = 0.1  # gRPC's own, so that connections that opened together do not close together.


class ConnectionLifetime(WireEvents, ABC):
    """The socket and the timers of a connection. `Connection` adds its HTTP/2 session."""

    def __init__(self, shared: PortState) -> None:
        """Prepare a connection for its socket.

        Raises:
            OSError: new TLS material cannot be loaded.
        """
        credentials = shared.listener.credentials
        self.wire = GrpcWire(self, None if credentials is None else credentials.context(), shared.lane)
        self.port_slot = PortSlot(shared.usage, partial(self.go_away, GOAWAY_S))
        self.shared = shared
        self._loop = shared.loop
        self._timers: dict[str, asyncio.TimerHandle] = {}
        self._is_serving = False
        self._is_leaving = False  # The client has been asked to reconnect.
        self._is_aged = False
        self._blockers: set[GoawayBlocker] = set()
        self._set_timer("alive", limits.GRPC_HANDSHAKE_S, partial(self._on_handshake_timeout, 0.0))

    def on_open(self) -> None:
        self._is_serving = True
        age_s = self.shared.listener.connection_age_s * random.uniform(1 - _AGE_JITTER, 1 + _AGE_JITTER)
        self._set_timer("age", age_s, self._on_max_age)

    def on_lost(self) -> None:
        self._close()
        self.shared.connections.discard(self)

    def _close(self) -> None:
        """Close the socket. This is idempotent."""
        self._is_serving = False
        for timer in self._timers.values():
            timer.cancel()
        self._timers.clear()
        self.port_slot.release()
        self.wire.close()

    def _set_timer(self, purpose: str, delay_s: float, callback: Callable[[], None]) -> None:
        if (earlier := self._timers.get(purpose)) is not None:
            earlier.cancel()
        self._timers[purpose] = self._loop.call_later(delay_s, callback)

    def _on_handshake_timeout(self, granted_s: float) -> None:
        """Abort a timed-out handshake, unless this member's own backlog may have delayed it.

        In that case, extend the timeout by the member's queueing delay. `granted_s` is the extension so far.
        """
        delay_s = self.shared.lane.delay_s
        if delay_s > granted_s:
            self._set_timer("alive", delay_s - granted_s, partial(self._on_handshake_timeout, delay_s))
        else:
            self.wire.abort()

    # --- the maximum age ---
    @contextmanager
    def postponing_goaway(self, blocker: GoawayBlocker) -> Iterator[None]:
        """Keep the connection beyond its maximum age while the call is busy."""
        if self._is_leaving:
            blocker.wind_down()
        self._blockers.add(blocker)
        try:
            yield
        finally:
            self._blockers.remove(blocker)
            if self._is_aged and self._is_serving and not self._is_leaving:
                self._leave_unless_busy()

    def _on_max_age(self) -> None:
        self._is_aged = True
        self._wind_down_calls()
        self._leave_unless_busy()

    def _wind_down_calls(self) -> None:
        for blocker in self._blockers:
            blocker.wind_down()

    def _leave_unless_busy(self) -> None:
        if any(each.is_busy for each in self._blockers):
            return
        self._wind_down_calls()  # Some may have begun since the maximum age.
        self.go_away(GOAWAY_S)
        self.wire.extra_linger_s = limits.GRPC_SEND_TIMEOUT_S
        self._set_timer("age", self.shared.listener.connection_grace_s, self.wire.abort)

    # --- GOAWAY ---
    def go_away(self, within_s: float) -> None:
        """Ask the client to reconnect, and close the connection after its last call.

        New calls are expected until a ping ack proves that the client has seen the GOAWAY, but for at most `within_s`
        (RFC 9113 §6.8).
        """
        self.wire.extra_linger_s = 0.0  # A shutdown does not wait for it.
        if not self._is_serving:
            self.wire.close()
            return
        self._set_timer("leave", within_s, self._on_goaway_seen)
        if not self._is_leaving:
            self._is_leaving = True
            self._send_goaway_and_ping()

    def _on_goaway_seen(self) -> None:
        if (timer := self._timers.pop("leave", None)) is not None:
            timer.cancel()
            self._close_after_last_call()

    @abstractmethod
    def _send_goaway_and_ping(self) -> None:
        """Send a GOAWAY that rejects no call, and then GOAWAY_PING."""

    @abstractmethod
    def _close_after_last_call(self) -> None:
        """Close the connection once its open calls have ended, and tell the client which call was the last."""
