"""All metrics of one member (wire contract §11). Some are counted here; others are read at each scrape.

Both happen on the event loop, without locks. `calls`, `member_metrics`, `queue_metrics` and others write the parts of
the response. The process and Python metrics come from prometheus_client.
"""

import platform
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from importlib.metadata import version
from typing import Final

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.gc_collector import GCCollector
from prometheus_client.platform_collector import PlatformCollector
from prometheus_client.process_collector import ProcessCollector

from sybline.clock import Clock, SystemClock
from sybline.state_machine.vhosts.names import QueueKey
from sybline.telemetry.amqp_metrics import AmqpCounts, render_amqp_metrics
from sybline.telemetry.calls import GrpcCalls, HttpRequests
from sybline.telemetry.exposition import DurationHistogram, Family, label_text, render_family, render_histograms
from sybline.telemetry.job_metrics import CountedJob, render_history_metrics, render_job_metrics
from sybline.telemetry.member_metrics import MetricsSource, render_cluster_totals, render_member_metrics
from sybline.telemetry.queue_metrics import QueueMetrics
from sybline.telemetry.schedule_metrics import render_schedule_metrics
from sybline.telemetry.settings_metrics import SettingsSource, render_settings_metrics
from sybline.telemetry.stream_metrics import ReadCounts, render_stream_metrics
from sybline.telemetry.tls_metrics import TlsSource, render_tls_metrics
from sybline.telemetry.vhost_metrics import render_vhost_metrics
from sybline.v1 import (
    accounts_pb2,
    admin_pb2,
    backups_pb2,
    exchanges_pb2,
    messaging_pb2,
    mq_pb2,
    queues_pb2,
    streams_pb2,
    vhosts_pb2,
)

_FSYNC_BOUNDS_S: Final = (
    *(0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005),
    *(0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5),
)
_PROPOSAL_BOUNDS_S: Final = (
    *(0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05),
    *(0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0),
)
_CHECKPOINT_BOUNDS_S: Final = (0.01, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0)

_FSYNC: Final = Family("sybline_log_fsync_seconds", "histogram", "Duration of one write and fsync of the log.")
_PROPOSAL: Final = Family("sybline_raft_proposal_seconds", "histogram", "Latency of a command, from proposal to reply.")
_CHECKPOINT: Final = Family("sybline_checkpoint_seconds", "histogram", "Time to write a checkpoint.")
_LOGIN_FAILURES: Final = Family(
    "sybline_login_failures_total", "counter", "Rejected passwords, tokens and certificates."
)
_RESUMES: Final = Family(
    "sybline_consumer_resumes_total", "counter", "Consumers that continued an earlier RPC or AMQP connection here."
)
_ISSUER_UP: Final = Family(
    "sybline_token_issuer_up", "gauge", "1 if the last refresh of an issuer's keys succeeded. Only with an issuer."
)
_GRPC_ENGINE: Final = Family("sybline_grpc_engine_info", "gauge", "Always 1. The labels name the gRPC engine.")
_SESSION_STORE: Final = Family(
    "sybline_session_store_up", "gauge", "1 if Redis passes the health check, 0 if logins fail. Only with Redis."
)
_BUILD: Final = Family("sybline_build_info", "gauge", "Always 1. The labels hold the versions of Sybline and Python.")


class Metrics:
    """Collects and renders one member's metrics. It implements replication's `Observer`."""

    def __init__(self, *, clock: Clock | None = None) -> None:
        self._clock = clock or SystemClock()
        self._calls = GrpcCalls(_list_methods())
        self._http = HttpRequests()
        self._fsyncs = DurationHistogram(_FSYNC_BOUNDS_S)
        self._proposals = DurationHistogram(_PROPOSAL_BOUNDS_S)
        self._checkpoints = DurationHistogram(_CHECKPOINT_BOUNDS_S)
        self._login_failures = 0
        self.scrapes = 0
        self._count_resumes: Callable[[], int] = int
        self._issuers: Callable[[], dict[str, bool]] = dict
        self._scraped_s = 0.0
        self._build = label_text(version=version("sybline"), python=platform.python_version())
        self._grpc_engine = ""
        self._member: MetricsSource | None = None
        self._tls: Sequence[TlsSource] = ()
        self._settings: SettingsSource | None = None
        self._session_store_is_up: Callable[[], bool] | None = None
        self._count_amqp: Callable[[], AmqpCounts] | None = None
        self._read_counts = ReadCounts({}, {}, {})
        self._retention_grace_ms: Callable[[], int] = int
        self._queues = QueueMetrics()
        self._list_jobs: Callable[[], Iterable[CountedJob]] = list
        self._process = _build_process_registry()

    # --- calls ---
    def grpc_started(self, path: str) -> None:
        """Count a call that begins; `path` is "/service/method"."""
        self._calls.started(path)

    def grpc_handled(self, path: str, code_name: str, seconds: float) -> None:
        """Count a completed gRPC call. `code_name` is its status code, such as INVALID_ARGUMENT."""
        self._calls.handled(path, code_name, seconds)

    def grpc_panicked(self) -> None:
        """Count a call that raised an unexpected exception. `grpc_handled` also counts it."""
        self._calls.count_internal_error()

    def login_failed(self) -> None:
        """Count a login with a wrong user or password."""
        self._login_failures += 1

    def http_started(self, method: str) -> float:
        """Count an HTTP request that begins, and return `started_s` for `http_ended`."""
        self._http.started(method)
        return self._clock.monotonic_s()

    def http_ended(self, method: str, path: str, status: int, *, started_s: float) -> None:
        """Count a completed HTTP request. `path` is the pattern of its route."""
        self._http.ended(method, path, status, self._clock.monotonic_s() - started_s)

    # --- Observer ---
    def fsync_seconds(self, seconds: float) -> None:
        """Record the duration of one write and fsync of the log."""
        self._fsyncs.observe(seconds)

    def proposal_seconds(self, seconds: float) -> None:
        """Record the time from `propose` to the reply for one command."""
        self._proposals.observe(seconds)

    def checkpoint_seconds(self, seconds: float) -> None:
        """Record the time to write one checkpoint."""
        self._checkpoints.observe(seconds)

    # --- scrapes ---
    def count_scrape(self) -> None:
        """Count a scrape by Prometheus."""
        self.scrapes += 1
        self._scraped_s = self._clock.monotonic_s()

    @property
    def last_scrape_age_s(self) -> float:
        """Return the time since the last scrape, or 0 if there was none."""
        return self._clock.monotonic_s() - self._scraped_s if self.scrapes else 0.0

    def watch_member(self, member: MetricsSource) -> None:
        """Include this member's state in every scrape."""
        self._member = member

    def watch_consumers(self, count: Callable[[QueueKey], int]) -> None:
        """Include the consumers that this member serves in every scrape."""
        self._queues.count_consumers = count

    def watch_jobs(self, list_jobs: Callable[[], Iterable[CountedJob]]) -> None:
        """Include the figures of each job name in every scrape."""
        self._list_jobs = list_jobs

    def watch_tls(self, sources: Sequence[TlsSource]) -> None:
        """Include these certificates in every scrape."""
        self._tls = sources

    def watch_settings(self, source: SettingsSource) -> None:
        """Include configuration reloads in every scrape."""
        self._settings = source

    def watch_resumed_consumers(self, count: Callable[[], int]) -> None:
        """Include the number of resumed consumers in every scrape."""
        self._count_resumes = count

    def watch_consumer_timeouts(self, count: Callable[[], Counter[QueueKey]]) -> None:
        """Include the consumers that are near their timeout in every scrape."""
        self._queues.count_near_timeout = count

    def watch_token_issuers(self, are_up: Callable[[], dict[str, bool]]) -> None:
        """Include the health of the token issuers in every scrape."""
        self._issuers = are_up

    def watch_session_store(self, is_up: Callable[[], bool]) -> None:
        """Include the health of the session store in every scrape."""
        self._session_store_is_up = is_up

    def set_grpc_engine(self, name: str, library_version: str) -> None:
        """Include the gRPC engine in every scrape."""
        self._grpc_engine = label_text(engine=name, version=library_version)

    def watch_amqp(self, count: Callable[[], AmqpCounts]) -> None:
        """Include the AMQP listener in every scrape."""
        self._count_amqp = count

    def watch_streams(self, counts: ReadCounts, retention_grace_ms: Callable[[], int]) -> None:
        """Include the readers and the pending deletions of streams in every scrape."""
        self._read_counts, self._retention_grace_ms = counts, retention_grace_ms

    def render(self) -> bytes:
        """Return all metrics in the Prometheus text format."""
        issuers = [(label_text(issuer=name), int(is_up)) for name, is_up in self._issuers().items()]
        parts = [
            render_family(_BUILD, [(self._build, 1)]),
            self._calls.render(),
            self._http.render(),
            render_family(_LOGIN_FAILURES, [("", self._login_failures)]),
            render_family(_RESUMES, [("", self._count_resumes())]),
            render_family(_ISSUER_UP, issuers) if issuers else "",
            render_histograms(_FSYNC, [("", self._fsyncs)]),
            render_histograms(_PROPOSAL, [("", self._proposals)]),
            render_histograms(_CHECKPOINT, [("", self._checkpoints)]),
        ]
        if self._member is not None:
            parts += self._render_member_and_queues(self._member)
        if self._grpc_engine:
            parts.append(render_family(_GRPC_ENGINE, [(self._grpc_engine, 1)]))
        if self._tls:
            parts.append(render_tls_metrics(self._tls))
        if self._settings is not None:
            parts.append(render_settings_metrics(self._settings))
        if self._session_store_is_up is not None:
            parts.append(render_family(_SESSION_STORE, [("", int(self._session_store_is_up()))]))
        if self._count_amqp is not None:
            parts.append(render_amqp_metrics(self._count_amqp()))
        return "".join(parts).encode() + generate_latest(self._process)

    def _render_member_and_queues(self, member: MetricsSource) -> list[str]:
        if not member.status().has_caught_up:
            # The state is older than the last scrape of the previous process. Its counters would fall and rise again.
            return [render_member_metrics(member)]
        machine = member.machine
        queues, vhosts, now_ms = list(machine.queue_stats()), machine.vhost_names(), member.now_ms()
        age_ms, deleted = machine.log_time_converter.ages_at(now_ms), machine.take_deleted_queues()
        return [
            render_member_metrics(member),
            render_cluster_totals(machine, queues),
            self._queues.render(queues, now_ms=now_ms, age_ms=age_ms, deleted=deleted, vhosts=vhosts),
            render_stream_metrics(machine, queues, self._read_counts, now_ms, self._retention_grace_ms()),
            render_vhost_metrics(map(machine.vhost, vhosts)),
            render_schedule_metrics(map(machine.vhost, vhosts), now_ms),
            render_job_metrics(self._list_jobs(), vhosts),
            render_history_metrics(machine, queues, vhosts),
        ]


def _list_methods() -> Iterator[tuple[str, str, bool]]:
    """Yield service and name of each gRPC method, and whether it streams in both directions."""
    for file in (
        mq_pb2,
        streams_pb2,
        messaging_pb2,
        admin_pb2,
        queues_pb2,
        exchanges_pb2,
        vhosts_pb2,
        accounts_pb2,
        backups_pb2,
    ):
        for service in file.DESCRIPTOR.services_by_name.values():
            for name, method in service.methods_by_name.items():
                yield service.full_name, name, bool(method.client_streaming and method.server_streaming)


def _build_process_registry() -> CollectorRegistry:
    registry = CollectorRegistry()
    ProcessCollector(registry=registry)
    PlatformCollector(registry=registry)
    GCCollector(registry=registry)
    return registry
