"""The operator process, which wires up its components and starts and stops them in order.

It serves probes and the scaler from the start. It then waits for the Lease, if there is one, and for the CRD, and
watches until SIGTERM. If it loses the Lease, it exits at once, because a running reconcile cannot be cancelled.
"""

import asyncio
import contextlib
import os
import signal
import sys
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, Final

import structlog

from sybline_operator import limits
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi, new_client
from sybline_operator.json_object import Json
from sybline_operator.metrics import Key, Metrics
from sybline_operator.names import GROUP, KIND, VERSION
from sybline_operator.process.crd_release import are_crds_newer
from sybline_operator.process.handlers import watch
from sybline_operator.process.lease import Candidate, Lease, acquire, renew_until_lost
from sybline_operator.process.probes import serve
from sybline_operator.process.reconcile_queue import ReconcileQueue
from sybline_operator.process.scaler import serve_scaler
from sybline_operator.process.silence import ReachabilityMonitor
from sybline_operator.process.topology import TopologyController
from sybline_operator.reconcile import Context, reconcile
from sybline_operator.topology.brokers import Brokers

log = structlog.get_logger(__name__)
LEASE_LOST: Final = 3  # exit status


@dataclass(frozen=True, slots=True)
class Settings:
    """The operator's settings, from its command line and environment."""

    namespaces: tuple[str, ...]  # Empty means all namespaces.
    default_image: str  # The default broker image.
    identity: str
    own_namespace: str = ""  # Empty if the operator runs outside Kubernetes.
    listen: str = ""  # "host:port" for probes and metrics; empty disables them.
    scaler: str = ""  # "host:port" for KEDA's external scaler; empty disables it.
    lease: Candidate | None = None  # None disables leader election.


async def operate(settings: Settings) -> None:
    """Run until SIGTERM.

    Raises:
        ApiError, OSError: the operator cannot start. If it cannot continue later, this raises kopf's errors.
    """
    process = _Process(settings)
    async with contextlib.AsyncExitStack() as stack:
        if settings.scaler:  # before the probes, so that a ready replica serves it
            brokers = Brokers(process.api, settings.namespaces)
            log.info("scaler_listening", port=await stack.enter_async_context(serve_scaler(settings.scaler, brokers)))
        if settings.listen:
            port = await stack.enter_async_context(serve(settings.listen, process.metrics, process.readiness))
            log.info("listening", port=port)
        await process.run()


class _Process:
    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self.metrics = Metrics()
        client = new_client()
        self._lease = (
            None
            if settings.lease is None
            else Lease(
                KubernetesApi(client, on_response=self.metrics.count_request, timeout_s=limits.LEASE_TIMEOUT_S),
                settings.lease,
            )
        )
        may_act = (lambda: None) if self._lease is None else self._lease.raise_unless_held
        self.api = KubernetesApi(client, before_write=may_act, on_response=self.metrics.count_request)
        self._silence = ReachabilityMonitor()
        self._context = Context(
            api=self.api,
            default_image=settings.default_image,
            operator_namespace=settings.own_namespace,
            now=_now,
            may_act=may_act,
            metrics=self.metrics,
            follow=self._silence.set_members,
        )
        self._queue: ReconcileQueue | None = None  # Set while this replica is active.
        self._knows_crds = False

    async def run(self) -> None:
        stop = asyncio.Event()
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):  # kopf replaces these handlers when it starts.
            loop.add_signal_handler(number, stop.set)
        while await asyncio.to_thread(are_crds_newer, self.api) is not False:  # It must not even take the Lease.
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(stop.wait(), limits.DEFINITION_RETRY_S)
                return
        self._knows_crds = True
        guard = asyncio.create_task(self._shut_down_when_crds_are_newer(), name="release of the CRDs")
        try:
            await self._run_with_lease(stop)
        finally:
            guard.cancel()

    async def _shut_down_when_crds_are_newer(self) -> None:
        """Shut down gracefully, releasing the Lease, when CRDs of a newer operator release are installed.

        After its restart, this process stays inactive while the CRDs are newer.
        """
        while True:
            await asyncio.sleep(limits.CRD_CHECK_S)
            if await asyncio.to_thread(are_crds_newer, self.api):
                signal.raise_signal(signal.SIGTERM)
                return

    async def _run_with_lease(self, stop: asyncio.Event) -> None:
        if self._lease is None:
            await self._run_controllers(stop)
        elif await acquire(self._lease, stop):
            keeper = asyncio.create_task(renew_until_lost(self._lease), name="lease")
            keeper.add_done_callback(_exit_on_lost_lease)
            try:
                await self._run_controllers(stop)
            finally:
                keeper.remove_done_callback(_exit_on_lost_lease)
                keeper.cancel()
            await asyncio.to_thread(self._lease.release)

    async def _run_controllers(self, stop: asyncio.Event) -> None:
        self.metrics.acts.set(1)
        if not await self._wait_for_crd(stop):
            return
        self._queue = ReconcileQueue(
            lambda *key: reconcile(self._context, *key), self.metrics, on_gone=self._silence.forget
        )
        self._queue.start_discovery(self._list_clusters)
        self._queue.supervise(self._silence.run(self._queue.wake), "checks members for silence")
        namespaces = self._settings.namespaces
        topology = TopologyController(self.api, namespaces, self.metrics, now=_now, may_act=self._context.may_act)
        await watch(self._queue, namespaces, topology=topology, identity=self._settings.identity)

    def _list_clusters(self) -> list[Key]:
        """Return all clusters. Skip namespaces that cannot be read, because they may have been deleted."""
        found: list[Json] = []
        for namespace in self._settings.namespaces or ("",):
            try:
                found += self.api.list(f"{GROUP}/{VERSION}", KIND, namespace, {})
            except ApiError as error:  # in an outage each reconcile logs it
                if not error.status:
                    break  # the API server does not respond; more timeouts would only delay the end of the process
        return [(each["metadata"]["namespace"], each["metadata"]["name"]) for each in found]

    async def _wait_for_crd(self, stop: asyncio.Event) -> bool:
        """Wait for the CRD, which may be installed later. Return False if `stop` is set first."""
        while not stop.is_set():
            for namespace in self._settings.namespaces or ("",):  # one of them may be gone
                try:
                    await asyncio.to_thread(self.api.list, f"{GROUP}/{VERSION}", KIND, namespace, {})
                    return not stop.is_set()
                except ApiError as error:
                    log.warning("crd_not_found", reason=str(error))
            try:
                await asyncio.wait_for(stop.wait(), limits.DEFINITION_RETRY_S)
            except TimeoutError:
                continue
        return False

    def readiness(self) -> dict[str, Any]:
        """Return whether the process is ready, and whether it is the active replica."""
        if not self._knows_crds:
            return {"ready": False, "acts": False, "waits_for": "CRDs that are not newer than this operator"}
        if self._lease is not None and not self._lease.is_held:
            if self._lease.is_forbidden:
                return {"ready": False, "acts": False, "waits_for": "the permission for its Lease"}
            return {"ready": True, "acts": False, "holder": self._lease.holder}
        if self._queue is None:
            return {"ready": False, "acts": True, "waits_for": "the resource definition"}
        age_s = self._queue.age_s()
        return {"ready": age_s < limits.RECONCILE_STALE_S, "acts": True, "last_look_age_s": round(age_s, 1)}


def _exit_on_lost_lease(_: "asyncio.Task[None]") -> None:
    log.error("lease_lost")
    sys.stderr.flush()
    os._exit(LEASE_LOST)


def _now() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")  # noqa: TID251 - the edge to the wall clock
