"""Builds the PodDisruptionBudget and the ServiceAccount of the pods."""

from typing import Final

from sybline_operator.json_object import Json
from sybline_operator.manifests.common import Wanted, metadata

BUDGET: Final = ("policy/v1", "PodDisruptionBudget")


def disruption_budget(wanted: Wanted, *, pods_needed: int) -> Json:
    """Return a PodDisruptionBudget that keeps `pods_needed` pods ready."""
    return {
        "apiVersion": BUDGET[0],
        "kind": BUDGET[1],
        "metadata": metadata(wanted, wanted.names.disruption_budget),
        "spec": {"minAvailable": pods_needed, "selector": {"matchLabels": wanted.names.selector}},
    }


def service_account(wanted: Wanted) -> Json:
    """Return the pods' ServiceAccount, which has no permissions and no token."""
    return {
        "apiVersion": "v1",
        "kind": "ServiceAccount",
        "metadata": metadata(wanted, wanted.names.service_account),
        "automountServiceAccountToken": False,
    }
