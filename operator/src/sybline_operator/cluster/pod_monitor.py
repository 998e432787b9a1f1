"""Reconciles the PodMonitor, and reports whether Prometheus scrapes the members. A failure only sets a condition."""

from http import HTTPStatus
from typing import Final

from sybline_operator.cluster.idempotent_apply import (
    apply_if_changed,
    delete_if_owned,
    is_rejection_or_webhook_failure,
    rejection_condition,
)
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.manifests.common import Wanted
from sybline_operator.manifests.monitoring import API_VERSION, KIND, pod_monitor
from sybline_operator.planning.observation import ObservedCluster
from sybline_operator.planning.reasons import Refusal
from sybline_operator.resource.part import parse_duration
from sybline_operator.status import Condition

CONDITION: Final = "Monitored"
_MISSED_SCRAPES_MAX: Final = 3
_DISCOVERY_S: Final = 60.0  # The time that Prometheus may take to find a new pod.


def reconcile_pod_monitor(api: KubernetesApi, wanted: Wanted, seen: ObservedCluster) -> Condition:
    """Create or delete the PodMonitor to match the spec, and return the Monitored condition.

    Raises:
        ApiError: the API server does not respond. A rejection becomes the condition.
    """
    try:
        if not wanted.spec.monitoring.pod_monitor:
            delete_if_owned(api, wanted, API_VERSION, KIND, wanted.names.pod_monitor)
            return Condition(CONDITION, False, "NotAsked", "spec.monitoring.podMonitor is false")
        apply_if_changed(api, wanted.names, pod_monitor(wanted))
    except ApiError as error:
        if error.status == HTTPStatus.NOT_FOUND:
            missing = "there is no CRD podmonitors.monitoring.coreos.com"
            return Condition(CONDITION, False, Refusal.POD_MONITOR_REFUSED, missing)
        if not is_rejection_or_webhook_failure(error):
            raise
        return rejection_condition(CONDITION, Refusal.POD_MONITOR_REFUSED, error)
    return _monitored_condition(seen, parse_duration(wanted.spec.monitoring.interval).total_seconds())


def _monitored_condition(seen: ObservedCluster, interval_s: float) -> Condition:
    """Return the Monitored condition: whether Prometheus scraped each member recently. New pods get a grace period."""
    age_s_max = _MISSED_SCRAPES_MAX * interval_s + _DISCOVERY_S
    scraped = {pod for pod, status in seen.statuses.items() if status.scrapes and status.last_scrape_age_s <= age_s_max}
    starting = {pod.name for pod in seen.pods if pod.running_s <= age_s_max}
    missed = sorted(seen.statuses.keys() - scraped - starting)
    if scraped and not missed:
        return Condition(CONDITION, True, "Scraped", "Prometheus scrapes the members")
    who = ", ".join(missed) if scraped else "any member"
    advice = "it must select the PodMonitor by spec.monitoring.labels, and spec.networkPolicy.metrics must admit it"
    text = f"Prometheus has not scraped {who} recently; {advice}"
    return Condition(CONDITION, False, Refusal.SCRAPES_MISSED if missed else "NotScraped", text)
