"""Leader election among operator replicas: the holder of the Lease is active, and the others stand by.

Clocks of two machines are never compared. A standby measures on its own clock how long the Lease has not changed. The
holder counts from the moment it sent its last renewal, and stops writing well before another replica takes over. The
client library's own election compares wall clocks, and cannot stop in-flight writes.
"""

import asyncio
import threading
import time
from dataclasses import dataclass
from datetime import UTC, datetime
from http import HTTPStatus
from typing import Final

import structlog

from sybline_operator import limits
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.json_object import Json

log = structlog.get_logger(__name__)
API_VERSION: Final = "coordination.k8s.io/v1"
KIND: Final = "Lease"


class NotLeaseHolderError(ApiError):
    """This process does not hold the Lease, so it may change nothing."""

    def __init__(self) -> None:
        super().__init__("write", 0, "another replica holds the Lease")


@dataclass(frozen=True, slots=True)
class Candidate:
    """A replica that competes for a Lease."""

    namespace: str
    name: str
    identity: str  # The pod's name, so that a restarted container resumes the Lease at once.


class Lease:
    """A client for the leader election Lease. `try_acquire` and `release` block, so run them in threads.

    They share a lock, because a renewal thread outlives its cancelled task and must not retake a released Lease.
    """

    def __init__(self, api: KubernetesApi, candidate: Candidate) -> None:
        self._api = api
        self._candidate = candidate
        self._held_until_s = 0.0
        self._turn = threading.Lock()
        self._is_released = False
        self._seen = ""  # the version that was last seen
        self._seen_s = 0.0  # when it was first seen
        self.holder = ""
        self.is_forbidden = False  # The last request was denied, so this replica cannot take over.

    @property
    def is_held(self) -> bool:
        return _now_s() < self._held_until_s

    def raise_unless_held(self) -> None:
        """Raise NotLeaseHolderError unless the Lease is held right now."""
        if not self.is_held:
            raise NotLeaseHolderError

    def try_acquire(self) -> bool:
        """Acquire or renew the Lease and return whether it is held. A failed request changes nothing."""
        with self._turn:
            return not self._is_released and self._acquire_or_renew()

    def _acquire_or_renew(self) -> bool:
        sent_s = _now_s()
        try:
            taken, self.is_forbidden = self._write_lease_if_available(sent_s), False
        except ApiError as error:
            log.warning("lease_not_answered", reason=str(error))
            taken, self.is_forbidden = False, error.status == HTTPStatus.FORBIDDEN
        if taken:
            self._held_until_s = sent_s + limits.LEASE_RENEW_WITHIN_S
            self.holder = self._candidate.identity
        elif self.holder not in ("", self._candidate.identity):
            self._held_until_s = 0.0  # another replica took it
        return self.is_held

    def release(self) -> None:
        """Release the Lease permanently, so that a standby can take over at once. No reconcile may be running."""
        with self._turn:
            self._is_released = True
            self._clear_holder()

    def _clear_holder(self) -> None:
        was_held, self._held_until_s = self.is_held, 0.0
        try:
            found = self._read_lease() if was_held else None
            if found is not None and _holder(found) == self._candidate.identity:
                found["spec"]["holderIdentity"] = ""
                self._api.replace(found)
        except ApiError as error:
            log.warning("lease_not_released", reason=str(error))

    def _write_lease_if_available(self, now_s: float) -> bool:
        found = self._read_lease()
        if found is None:
            return self._api.create(self._build_lease({}, transitions=0))
        self.holder = _holder(found)
        version = found["metadata"]["resourceVersion"]
        if version != self._seen:
            self._seen, self._seen_s = version, now_s
        if self.holder not in ("", self._candidate.identity) and not self._has_expired(found, now_s):
            return False
        changes_hands = self.holder != self._candidate.identity
        transitions = found["spec"].get("leaseTransitions", 0) + changes_hands
        try:
            taken = self._api.replace(self._build_lease(found, transitions=transitions))
        except ApiError as error:
            if error.status == HTTPStatus.CONFLICT:  # another replica was faster
                return False
            raise
        self._seen, self._seen_s = taken["metadata"]["resourceVersion"], now_s
        return True

    def _has_expired(self, found: Json, now_s: float) -> bool:
        duration_s = found["spec"].get("leaseDurationSeconds") or limits.LEASE_S
        return now_s - self._seen_s > duration_s

    def _read_lease(self) -> Json | None:
        return self._api.get(API_VERSION, KIND, self._candidate.namespace, self._candidate.name)

    def _build_lease(self, found: Json, *, transitions: int) -> Json:
        """Return the Lease object with this process as holder, and `found`'s resourceVersion as a precondition."""
        now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")  # noqa: TID251 - for people; no decision depends on it
        before = found.get("spec", {})
        goes_on = before.get("holderIdentity") == self._candidate.identity
        return {
            "apiVersion": API_VERSION,
            "kind": KIND,
            "metadata": found.get("metadata") or {"name": self._candidate.name, "namespace": self._candidate.namespace},
            "spec": {
                "holderIdentity": self._candidate.identity,
                "leaseDurationSeconds": limits.LEASE_S,
                "acquireTime": before.get("acquireTime", now) if goes_on else now,
                "renewTime": now,
                "leaseTransitions": transitions,
            },
        }


async def acquire(lease: Lease, stop: asyncio.Event) -> bool:
    """Wait until the Lease is held. Return False if `stop` is set first."""
    holder = ""
    while not stop.is_set():
        if await asyncio.to_thread(lease.try_acquire):
            log.info("lease_taken")
            return True
        if lease.holder != holder:
            holder = lease.holder
            log.info("stands_by", holder=holder)
        try:
            await asyncio.wait_for(stop.wait(), limits.LEASE_RETRY_S)
        except TimeoutError:
            continue
    return False


async def renew_until_lost(lease: Lease) -> None:
    """Renew the Lease and return when it is lost."""
    while lease.is_held:
        await asyncio.sleep(limits.LEASE_RETRY_S)
        await asyncio.to_thread(lease.try_acquire)


def _holder(found: Json) -> str:
    return str(found["spec"].get("holderIdentity") or "")


def _now_s() -> float:
    """Return monotonic seconds including system suspend, so that a suspended holder notices its Lease expired."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))  # macOS has only CLOCK_MONOTONIC.
