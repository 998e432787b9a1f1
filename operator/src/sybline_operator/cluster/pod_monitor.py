"""Reconciles the PodMonitor. A missing CRD becomes a condition and blocks nothing else."""

from http import HTTPStatus
from typing import Final

from sybline_operator.cluster.idempotent_apply import apply_if_changed, delete_ours, is_object_error
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.manifests.common import Wanted
from sybline_operator.manifests.monitoring import API_VERSION, KIND, pod_monitor
from sybline_operator.planning.reasons import Refusal
from sybline_operator.status import Condition

CONDITION: Final = "Monitored"


def reconcile_pod_monitor(api: KubernetesApi, wanted: Wanted) -> Condition:
    """Create or delete the PodMonitor as the spec says, and return the condition.

    Raises:
        ApiError: the API server does not respond. A rejection becomes the condition.
    """
    try:
        if not wanted.spec.monitoring.pod_monitor:
            delete_ours(api, wanted, API_VERSION, KIND, wanted.names.pod_monitor)
            return Condition(CONDITION, False, "NotAsked", "spec.monitoring.podMonitor is false")
        apply_if_changed(api, wanted.names, pod_monitor(wanted))
    except ApiError as error:
        if error.status != HTTPStatus.NOT_FOUND and not is_object_error(error):
            raise
        missing = "there is no CRD podmonitors.monitoring.coreos.com"
        why = missing if error.status == HTTPStatus.NOT_FOUND else str(error)
        return Condition(CONDITION, False, Refusal.POD_MONITOR_REFUSED, why)
    return Condition(
        CONDITION, True, "PodMonitorApplied", "the PodMonitor exists; Prometheus must select it by its labels"
    )
