"""Moves a subset of one virtual host's queues round-robin, over one connection to each broker."""

import contextlib
import threading
import time
import zlib
from collections import Counter
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Final, NamedTuple

from sybline.definitions.model import InvalidDefinitions
from sybline.definitions.rabbitmq.management import ManagementApi, RunningQueue
from sybline.migration.connection import AmqpEndpoint, BrokerConnection, ChannelClosed, ConnectionLost
from sybline.migration.queue_move import QueueMove, QueueReport
from sybline.migration.retry_permissions import RetryPermissions

_LISTING_S: Final = 5.0
_WORKERS: Final = 32  # unless there are more virtual hosts
_WORKERS_PER_VHOST_MAX: Final = 4
_RETRY_S: Final = 1.0
_POLL_S: Final = 0.1
_POLL_S_PER_QUEUE: Final = 0.005  # This bounds the load that polling many idle queues puts on the brokers.
FAILURES: Final = (ConnectionLost, ChannelClosed, InvalidDefinitions)


class Broker(NamedTuple):
    """The source or the target broker of a move."""

    api: ManagementApi
    listener: AmqpEndpoint


@dataclass(frozen=True, slots=True)
class MoveOptions:
    """The options of a move: its queue selection and its time limits."""

    timeout_s: float  # without progress, unless it follows
    queues: Collection[str] = ()  # It is empty for all.
    target_vhost: str = ""  # It is empty for the name at the source.
    follows: bool = False
    moves_idle: bool = True


class QueuePartition(NamedTuple):
    """The hash partition of a virtual host's queues that one worker moves."""

    vhost: str
    worker: int
    workers: int

    def has(self, queue: str) -> bool:
        return zlib.crc32(queue.encode()) % self.workers == self.worker


def assign_queues_to_workers(queues: Iterable[RunningQueue], limited: Collection[str]) -> list[QueuePartition]:
    """Partition each virtual host's queues among workers. One with a connection limit (`limited`) gets one worker."""
    counts = Counter(each.vhost for each in queues)
    most = max(1, min(_WORKERS_PER_VHOST_MAX, _WORKERS // len(counts)))
    workers = {vhost: 1 if vhost in limited else min(count, most) for vhost, count in sorted(counts.items())}
    return [QueuePartition(vhost, worker, count) for vhost, count in workers.items() for worker in range(count)]


class VhostMove:
    """A worker that moves queues of one virtual host.

    One thread calls `run`; others may read `reports` and `problem`.
    """

    def __init__(self, share: QueuePartition, source: Broker, target: Broker, options: MoveOptions) -> None:
        self.vhost, self._target_vhost = share.vhost, options.target_vhost or share.vhost
        self.reports: dict[str, QueueReport] = {}
        self.problem = ""
        self._share, self._options = share, options
        self._source_api, self._target_api = source.api, target.api
        self._source = BrokerConnection(source.listener, self.vhost)
        self._target = BrokerConnection(target.listener, self._target_vhost)
        self._queues: dict[str, QueueMove] = {}
        self._retries = RetryPermissions(target.api, self._target_vhost)
        self._listed_s = 0.0

    def run(self, stop: threading.Event) -> None:
        """Move messages until no movable ones remain, the move times out, or `stop` is set."""
        with contextlib.closing(self._source), contextlib.closing(self._target):
            try:
                if self._start(stop):
                    self._run_rounds(stop)
            except FAILURES as error:
                self.problem = str(error)
            finally:
                self._requeue_unmoved()

    def _start(self, stop: threading.Event) -> bool:
        """Connect, and return whether to continue. Errors are retried only with --follow."""
        while not stop.is_set():
            try:
                self._list_queues()
                self.problem = (
                    "the source and the target are the same" if self._source.reaches_same_vhost_as(self._target) else ""
                )
            except FAILURES as error:
                if not self._options.follows:
                    raise
                self.problem = str(error)
                for report in self.reports.values():
                    report.reasons = ["it waits for a connection"]
                self._prevent_source_queue_expiry()
                stop.wait(_RETRY_S)
            else:
                return not self.problem
        return False

    def _run_rounds(self, stop: threading.Event) -> None:
        progressed_s = time.monotonic()
        while not stop.is_set():
            try:
                has_progressed = self._run_round(stop) or (
                    self._has_nothing_more_to_move() and self._run_round(stop, is_last=True)
                )
                self.problem = ""
            except FAILURES as error:
                has_progressed, self.problem = False, str(error)
                self._prevent_source_queue_expiry()
            if has_progressed:
                progressed_s = time.monotonic()
                continue
            is_late = not self._options.follows and time.monotonic() > progressed_s + self._options.timeout_s
            if is_late or (self._has_nothing_more_to_move() and not self.problem):
                return
            stop.wait(_RETRY_S if self.problem else _POLL_S)

    def _prevent_source_queue_expiry(self) -> None:
        """Keep the source's queues from expiring while the target is down. Errors are left to `_run_round`."""
        with contextlib.suppress(ConnectionLost):
            for source in (each.source for each in self._queues.values() if each.source.listed.is_movable):
                with contextlib.suppress(ChannelClosed):
                    source.prevent_expiry()

    def _has_nothing_more_to_move(self) -> bool:
        return not (self._options.follows or any(each.may_progress for each in self._queues.values()))

    def _run_round(self, stop: threading.Event, *, is_last: bool = False) -> bool:
        """Move a batch from each queue that is due, or from all if `is_last`. Return whether any made progress."""
        if is_last or time.monotonic() > self._listed_s + _LISTING_S:
            self._list_queues()
        has_progressed = False
        for name, queue in self._queues.items():
            if stop.is_set() or not (is_last or queue.may_progress or queue.due_s <= time.monotonic()):
                continue
            try:
                has_progressed |= queue.step()
            finally:
                self.reports[name] = queue.report()
            queue.due_s = time.monotonic() + max(_POLL_S, _POLL_S_PER_QUEUE * len(self._queues))
        return has_progressed

    def _list_queues(self) -> None:
        wanted = self._options.queues
        listed = [each for each in self._source_api.fetch_queues(self.vhost) if self._share.has(each.name)]
        at_source = {each.name: each for each in listed if not wanted or each.name in wanted}
        at_target = {each.name: each for each in self._target_api.fetch_queues(self._target_vhost)}
        for name in self._queues.keys() - at_source.keys():
            self._queues.pop(name).release()
            if moved := self.reports.pop(name).moved:
                self.reports[name] = QueueReport(self.vhost, name, moved)
        for name, each in at_source.items():
            if name not in self._queues:
                self._queues[name] = QueueMove(
                    each, self._source, self._target, moves_idle=self._options.moves_idle, retries=self._retries
                )
                self.reports[name] = self._queues[name].report()
            self._queues[name].source.listed, self._queues[name].at_target = each, at_target.get(name)
        self._listed_s = time.monotonic()

    def _requeue_unmoved(self) -> None:
        for name, queue in self._queues.items():
            try:
                problem = queue.release()
            except FAILURES as error:
                problem = str(error)
            if problem:
                self.reports[name].reasons.append(problem)
