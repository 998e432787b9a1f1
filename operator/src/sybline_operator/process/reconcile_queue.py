"""The work queue that schedules the reconciles of each cluster.

A cluster is reconciled soon after it changes, and again after the delay that the last reconcile returned. Failures are
logged, counted and retried with exponential backoff. No cluster is reconciled twice concurrently. Reconciles block on
the network, so they run in a bounded thread pool.
"""

import asyncio
import contextlib
import signal
import time
from collections.abc import Callable, Coroutine, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

import structlog

from sybline_operator import limits
from sybline_operator.cluster.broker_admin import AdminError
from sybline_operator.cluster.kubernetes_api import ApiError
from sybline_operator.metrics import Key, Metrics

log = structlog.get_logger(__name__)
# Takes namespace and name; returns the seconds until the next reconcile, or None if the cluster does not exist.
Reconcile = Callable[[str, str], float | None]


@dataclass(slots=True)
class _Entry:
    """The scheduling state of one cluster in the work queue."""

    succeeded_s: float  # when the last reconcile succeeded, or the cluster was added
    changed: asyncio.Event = field(default_factory=asyncio.Event)
    exists: bool = True
    failures: int = 0  # Consecutive failures.


class ReconcileQueue:
    """Runs one task for each cluster. Use it only from its event loop."""

    def __init__(
        self,
        reconcile: Reconcile,
        metrics: Metrics,
        *,
        on_gone: Callable[[Key], None] = lambda _key: None,
        at_once: int = limits.WORKERS_MAX,
        backoff_s: float = limits.ERROR_BACKOFF_S,
        owns_cluster_metrics: bool = True,
    ) -> None:
        """`on_gone` is called after the last reconcile of a cluster that does not exist any more.

        `owns_cluster_metrics` makes this queue maintain the per-cluster metrics. Set it on only one queue.
        """
        self._reconcile = reconcile
        self._metrics = metrics
        self._on_gone = on_gone
        self._backoff_s = backoff_s
        self._entries: dict[Key, _Entry] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._threads = ThreadPoolExecutor(at_once, thread_name_prefix="reconcile")
        self._owns_cluster_metrics = owns_cluster_metrics
        if owns_cluster_metrics:
            metrics.clusters.ages_s = self.ages_s

    def add(self, namespace: str, name: str) -> None:
        """Reconcile a cluster soon, and from then on whenever it is due."""
        key = (namespace, name)
        entry = self._entries.get(key)
        if entry is None:
            entry = self._entries[key] = _Entry(time.monotonic())
            self.supervise(self._reconcile_until_deleted(key, entry), f"reconciles {namespace}/{name}")
        entry.exists = True
        entry.changed.set()

    def wake(self, namespace: str, name: str) -> None:
        """Schedule a reconcile of a known cluster. Unknown names, such as from a stale label, are ignored."""
        entry = self._entries.get((namespace, name))
        if entry is not None:
            entry.changed.set()

    def start_discovery(self, find: Callable[[], Iterable[Key]]) -> None:
        """List all clusters each minute and add those that no watch reported."""
        self.supervise(self._discover_clusters(find), "finds clusters")

    async def _discover_clusters(self, find: Callable[[], Iterable[Key]]) -> None:
        while True:
            for key in await asyncio.to_thread(find):
                if key not in self._entries:
                    self.add(*key)
            await asyncio.sleep(limits.RECONCILE_IDLE_S)

    def supervise(self, work: Coroutine[None, None, None], name: str) -> None:
        """Run a background task until `stop`. If it fails, terminate the process."""
        task = asyncio.create_task(work, name=name)
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)

    def remove(self, namespace: str, name: str) -> None:
        """Stop reconciling a deleted cluster, after any running reconcile has finished."""
        entry = self._entries.get((namespace, name))
        if entry is not None:
            entry.exists = False
            entry.changed.set()

    async def stop(self) -> None:
        """Start no further reconcile, and wait for the running ones, which have their own timeouts."""
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await asyncio.to_thread(self._threads.shutdown, wait=True, cancel_futures=True)

    def ages_s(self) -> Mapping[Key, float]:
        """Return the seconds since each cluster was last reconciled successfully, or was added."""
        now_s = time.monotonic()
        return {key: now_s - entry.succeeded_s for key, entry in list(self._entries.items())}

    def age_s(self) -> float:
        """Return the seconds since any reconcile succeeded, or 0 if the queue is empty."""
        return min(self.ages_s().values(), default=0.0)

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            # This cluster would never be reconciled again, so restart the process.
            log.critical("reconcile_task_ended", reason=repr(error), exc_info=error)
            signal.raise_signal(signal.SIGTERM)

    async def _reconcile_until_deleted(self, key: Key, entry: _Entry) -> None:
        while entry.exists:
            entry.changed.clear()
            again_s = await self._reconcile_once(key, entry)
            if again_s is None and not entry.changed.is_set():
                break
            if entry.failures:
                # Changes do not shorten the backoff, because they may be the operator's own writes.
                await asyncio.sleep(again_s or 0.0)
            else:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(again_s):
                        await entry.changed.wait()
        del self._entries[key]
        if self._owns_cluster_metrics:
            self._metrics.clusters.forget(key)
        self._on_gone(key)

    async def _reconcile_once(self, key: Key, entry: _Entry) -> float | None:
        began_s = time.monotonic()
        loop = asyncio.get_running_loop()
        under_way = loop.run_in_executor(self._threads, self._reconcile, *key)
        result: float | BaseException | None
        [result] = await asyncio.gather(under_way, return_exceptions=True)
        self._metrics.reconcile_seconds.observe(time.monotonic() - began_s)
        if not isinstance(result, BaseException):
            entry.failures = 0
            entry.succeeded_s = time.monotonic()
            self._metrics.reconciles.labels("ended").inc()
            return result
        entry.failures += 1
        doubled: int = 2 ** min(entry.failures - 1, 10)
        again_s = min(self._backoff_s * doubled, limits.ERROR_BACKOFF_MAX_S)
        self._log_failure(key, result, again_s)
        return again_s

    def _log_failure(self, key: Key, error: BaseException, again_s: float) -> None:
        where = {"namespace": key[0], "cluster": key[1], "again_s": again_s}
        if isinstance(error, (ApiError, AdminError)):
            self._metrics.reconciles.labels("unanswered").inc()
            log.warning("reconcile_failed", **where, reason=str(error))
        else:  # a bug of the operator; the other clusters are reconciled as usual
            self._metrics.reconciles.labels("crashed").inc()
            log.error("reconcile_crashed", **where, reason=repr(error), exc_info=error)
