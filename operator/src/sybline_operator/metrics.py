"""The operator's metrics, which docs/reference/metrics.md lists for users.

Each `Metrics` has its own registry, so that two operators in one process, as in tests, do not mix.
"""

from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from importlib.metadata import version
from typing import Any, Final

from prometheus_client import (
    CollectorRegistry,
    Counter,
    Gauge,
    Histogram,
    ProcessCollector,
    disable_created_metrics,
    generate_latest,
)
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector

Key = tuple[str, str]  # namespace, name
_RECONCILE_BUCKETS_S: Final = (0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0)
_EXPIRY_FIELDS: Final = (("certificate", "notAfter"), ("ca", "caNotAfter"))  # in status.tls
_BACKUP_GAUGES: Final = {
    "last_success_timestamp_seconds": "Time of a cluster's last successful backup, as Unix time",
    "age_seconds": "Seconds since the last successful backup or, without one, since spec.backup was set",
    "max_age_seconds": "The value of spec.backup.maxAge, for a cluster with a schedule",
    "bytes": "Size of the last successful backup",
    "failing": "1 if the last backup failed, the next one cannot start or two were missed, otherwise 0",
    "verified_timestamp_seconds": "When the last verification ended, as Unix time, if it succeeded",
    "verification_failing": "1 if the last verification failed or the next one cannot start, otherwise 0",
}

# Created metrics add a second series for each counter, for a protocol that is not used here.
disable_created_metrics()  # type: ignore[no-untyped-call]  # not annotated


class Metrics:
    """The operator's Prometheus metrics. Their names begin with `sybline_operator_`."""

    def __init__(self) -> None:
        self.registry = CollectorRegistry()
        ProcessCollector(registry=self.registry)
        # Dashboards and alerts depend on the names of these metrics.
        self.reconciles = self._counter(
            "looks",
            "Finished reconciles, by outcome: ended, unanswered (by the API server or members) or crashed",
            "outcome",
        )
        # Initialise the series, or increase() would miss the first crash.
        for outcome in ("ended", "unanswered", "crashed"):
            self.reconciles.labels(outcome)
        self.reconcile_seconds = Histogram(
            "sybline_operator_look_seconds",
            "Duration of a reconcile",
            buckets=_RECONCILE_BUCKETS_S,
            registry=self.registry,
        )
        self.steps = self._counter("steps", "Executed steps", "step")
        self.refusals = self._counter("refusals", "Reported warnings, counted when they begin", "reason")
        self.requests = self._counter(
            "api_requests",
            "Requests to the API server, except watches; the code none means no response",
            "verb",
            "code",
        )
        self.acts = self._gauge("acts", "1 if this replica is active, 0 if it stands by")
        self._gauge("build_info", "Always 1; the label has the version", "version").labels(version("sybline")).set(1)
        self.clusters = _ClusterStatusCollector()
        self.registry.register(self.clusters)

    def count_request(self, verb: str, status: int) -> None:
        """Count a request to the API server. Status 0 means that there was no response."""
        self.requests.labels(verb, str(status) if status else "none").inc()

    def render(self) -> bytes:
        """Return the metrics in the Prometheus exposition format."""
        return generate_latest(self.registry)

    def _counter(self, name: str, text: str, *labels: str) -> Counter:
        return Counter(f"sybline_operator_{name}", text, labels, registry=self.registry)

    def _gauge(self, name: str, text: str, *labels: str) -> Gauge:
        return Gauge(f"sybline_operator_{name}", text, labels, registry=self.registry)


class _ClusterStatusCollector(Collector):
    """Exports each cluster's last status, and the time since its last successful reconcile, as metrics."""

    def __init__(self) -> None:
        self._status: dict[Key, Mapping[str, Any]] = {}
        self.ages_s: Callable[[], Mapping[Key, float]] = dict  # Seconds since each last successful reconcile.

    def update(self, key: Key, status: Mapping[str, Any]) -> None:
        """Remember the status of a cluster, as written or found unchanged."""
        self._status[key] = status

    def forget(self, key: Key) -> None:
        """Drop the series of a deleted cluster."""
        self._status.pop(key, None)

    def collect(self) -> Iterator[Metric]:
        age = GaugeMetricFamily(
            "sybline_operator_look_age_seconds",
            "Seconds since a cluster's last successful reconcile; up to about 60 when idle",
            labels=("namespace", "cluster"),
        )
        for key, age_s in self.ages_s().items():
            age.add_metric(key, age_s)
        condition = GaugeMetricFamily(
            "sybline_operator_cluster_condition",
            "1 if a cluster's condition is true, otherwise 0",
            labels=("namespace", "cluster", "condition"),
        )
        ends = GaugeMetricFamily(
            "sybline_operator_certificate_not_after_seconds",
            "Expiry of the certificate or CA that the members of a cluster use, as Unix time",
            labels=("namespace", "cluster", "kind"),
        )
        for key, status in list(self._status.items()):  # reconciles write from their threads
            for found in status.get("conditions", ()):
                if found.get("reason") != "Hibernated" or found["type"] in (
                    "Hibernated",
                    "Ready",
                ):  # No alert may fire.
                    condition.add_metric((*key, found["type"]), found["status"] == "True")
            tls = status.get("tls") or {}
            for kind, field in _EXPIRY_FIELDS:
                if tls.get(field):
                    ends.add_metric((*key, kind), datetime.fromisoformat(tls[field]).timestamp())
        yield from (age, condition, ends)
        yield from self._collect_backups()

    def _collect_backups(self) -> Iterator[Metric]:
        families = {
            name: GaugeMetricFamily(f"sybline_operator_backup_{name}", text, labels=("namespace", "cluster"))
            for name, text in _BACKUP_GAUGES.items()
        }
        for key, status in list(self._status.items()):
            if status.get("backup"):
                for name, value in _backup_values(status).items():
                    if value is not None:
                        families[name].add_metric(key, value)
        yield from families.values()


def _backup_values(status: Mapping[str, Any]) -> dict[str, float | None]:
    backup = status["backup"]
    success = backup.get("lastSuccess") or {}
    verified = backup.get("lastVerification") or {}
    reasons = {each["type"]: each["reason"] for each in status.get("conditions", ())}
    counted_from = datetime.fromisoformat(success.get("time") or backup["since"])
    is_asleep = "Hibernated" in reasons.values()
    return {
        "last_success_timestamp_seconds": counted_from.timestamp() if success else None,
        "age_seconds": (datetime.now(UTC) - counted_from).total_seconds(),  # noqa: TID251 - the time of the scrape
        "max_age_seconds": None if is_asleep else backup.get("maxAgeSeconds"),
        "bytes": success.get("bytes"),
        "failing": reasons.get("BackedUp") in ("BackupFailed", "BackupsMissed", "ForeignObject")
        or "BackupFailed" in reasons.values(),
        "verified_timestamp_seconds": datetime.fromisoformat(verified["finishedAt"]).timestamp()
        if verified.get("id")
        else None,
        "verification_failing": reasons.get("BackupVerified") in ("VerificationFailed", "ForeignObject")
        and not is_asleep,
    }
