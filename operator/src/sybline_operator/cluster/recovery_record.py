"""Reads and builds the ConfigMap that holds a quorum recovery's progress and the survivor's recovery file.

The broker reads the recovery file at startup (`replication/recovery/recovery_order.py`). The other keys are used only
by the operator.
"""

import json
from typing import Final

from sybline_operator.cluster.kubernetes_api import KubernetesApi
from sybline_operator.json_object import Json
from sybline_operator.kubernetes_values import condition_age_s
from sybline_operator.manifests.common import Wanted, metadata
from sybline_operator.manifests.configuration import ORDER_KEY
from sybline_operator.names import Names
from sybline_operator.planning.observation import FenceTarget, ObservedRecovery, RecoveryRecord
from sybline_operator.planning.recovery import COMPLETED

RECORD_KEY: Final = "record"
CANCELLED_KEY: Final = "takenBack"


def read_recovery(api: KubernetesApi, names: Names, status: Json, now: str) -> ObservedRecovery:
    """Return the progress of a recovery, and how long there has been no quorum.

    `status` is the resource's status as the last reconcile wrote it.

    Raises:
        ApiError: the API server does not respond.
    """
    found = api.get("v1", "ConfigMap", names.namespace, names.recovery_config_map)
    reported = status.get("recovery", {})
    data: Json = (found or {}).get("data") or {}
    record, cancelled_request = _parse_record(data.get(RECORD_KEY, "")), data.get(CANCELLED_KEY, "")
    return ObservedRecovery(
        record=record,
        is_ordered=ORDER_KEY in data,
        is_unreadable=found is not None and record is None and not cancelled_request,
        cancelled_request=cancelled_request,
        without_quorum_s=condition_age_s(status, "QuorumHealthy", "False", now),
        completed=reported.get("request", "") if reported.get("phase") == COMPLETED else "",
    )


def config_map(wanted: Wanted, record: RecoveryRecord) -> Json:
    """Return the ConfigMap that records a new recovery. It does not contain the recovery file yet."""
    fields = {name: getattr(record, name) for name in _FIELDS}
    fence = [{name: getattr(victim, name) for name in _VICTIM_FIELDS} for victim in record.fence]
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": metadata(wanted, wanted.names.recovery_config_map),
        "data": {RECORD_KEY: json.dumps({**fields, "fence": fence})},
    }


def recovery_file_patch(record: RecoveryRecord) -> Json:
    """Return the patch that adds the recovery file, which makes the survivor the sole voter."""
    order = {
        "member": record.member,
        "configuration_version": record.configuration_version,
        "cluster_uid": record.cluster_uid,
        "last_term": record.last_term,
        "last_index": record.last_index,
        "request": record.request,
    }
    return {"data": {ORDER_KEY: json.dumps(order)}}


def cancel_patch(request: str) -> Json:
    """Return the patch that clears the recovery record and file, and marks `request` as cancelled."""
    return {"data": {RECORD_KEY: None, ORDER_KEY: None, CANCELLED_KEY: request}}


_FIELDS: Final = (
    "request",
    "pod",
    "pod_uid",
    "member",
    "configuration_version",
    "cluster_uid",
    "last_term",
    "last_index",
)
_VICTIM_FIELDS: Final = ("pod", "pod_uid", "claim", "claim_uid")


def _parse_record(text: str) -> RecoveryRecord | None:
    """Return the record, or None if it is missing or not valid."""
    try:
        fields = json.loads(text)
        fence = tuple(FenceTarget(**victim) for victim in fields.pop("fence"))
        return RecoveryRecord(fence=fence, **fields)
    except ValueError, TypeError, AttributeError, KeyError:
        return None
