"""Tracks whether the cluster is reachable, and logs disconnects and reconnects."""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from typing import Final

import grpc

from sybline.client.errors import read_reason
from sybline.util.tasks import Pause

IDLE_PROBE_S: Final = 10.0  # between two probes while no other response arrives
RETRY_PROBE_S: Final = 1.0  # between two probes while the cluster is unreachable
REMIND_S: Final = 60.0  # between two warnings about the same outage
log: Final = logging.getLogger("sybline.client")


class Status:
    """Whether the cluster is reachable, judging by a connection's latest calls and probes."""

    def __init__(self, *, is_logged: bool) -> None:
        self.is_connected = False
        self._is_logged = is_logged  # commands print their errors themselves
        self.last_failure = "no response"
        self._has_response = False  # since the last probe
        self._failing_since_s: float | None = None
        self._warned_s = 0.0
        self._pause = Pause()
        self._probing: asyncio.Task[None] | None = None

    @property
    def is_failing(self) -> bool:
        """Return whether the latest attempt to reach the cluster failed."""
        return self._failing_since_s is not None

    def note_success(self) -> None:
        """Note that the cluster has completed a call."""
        self.is_connected = self._has_response = True
        if self._failing_since_s is not None:
            if self._is_logged:
                log.info("reconnected to the cluster after %.1f s", time.monotonic() - self._failing_since_s)
            self._failing_since_s, self.last_failure = None, "no response"

    def note_response(self) -> None:
        """Record a streaming RPC response. It postpones the next probe, but does not prove that there is a leader."""
        self._has_response = True

    def note_failure(self, address: str, error: grpc.aio.AioRpcError) -> None:
        """Note a transient error. Only a missing response or a missing leader counts as a lost connection."""
        if read_reason(error) in ("", "NO_LEADER"):
            self.note_connection_lost(address, error.details() or "the connection broke")
        else:
            self.last_failure = f"{address}: {error.details()}"

    def note_connection_lost(self, address: str, why: str) -> None:
        """Record that the connection to a member is lost, and log the outage."""
        now_s = time.monotonic()
        self.last_failure = f"{address}: {why}"
        if self._failing_since_s is None:
            self._failing_since_s = self._warned_s = now_s
            self._pause.end()
            if self._is_logged:
                what = "disconnected from" if self.is_connected else "cannot connect to"
                log.warning("%s %s, retrying: %s", what, address, why)
        elif self._is_logged and now_s - self._warned_s >= REMIND_S:
            self._warned_s = now_s
            log.warning("still disconnected after %.0f s: %s", now_s - self._failing_since_s, self.last_failure)
        self.is_connected = False

    def probe_soon(self) -> None:
        """Ask for a probe now, after an event that may or may not mean an outage."""
        self._has_response = False
        self._pause.end()

    def start(self, probe: Callable[[], Awaitable[None]]) -> None:
        """Start probing in the background, so that the status stays current while the program makes no calls."""
        self._probing = asyncio.create_task(self._keep_probing(probe))

    async def stop(self) -> None:
        """Stop probing and logging."""
        self.is_connected = self._is_logged = False
        if self._probing is not None:
            self._probing.cancel()
            await asyncio.gather(self._probing, return_exceptions=True)

    async def _keep_probing(self, probe: Callable[[], Awaitable[None]]) -> None:
        while True:
            if not self.is_failing:
                self._has_response = False
                await self._pause.wait(IDLE_PROBE_S)
            if self.is_failing:
                await asyncio.sleep(RETRY_PROBE_S)
            if self.is_failing or not self._has_response:
                await probe()
