"""Reconciles the web console's objects. A failure becomes a condition and blocks nothing else."""

from http import HTTPStatus
from typing import Final

from sybline_operator.cluster.idempotent_apply import apply_if_changed, delete_ours, is_object_error
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.manifests import console
from sybline_operator.manifests.common import Wanted
from sybline_operator.planning.reasons import Refusal
from sybline_operator.status import Condition

CONDITION: Final = "Console"


def reconcile_console(api: KubernetesApi, wanted: Wanted) -> Condition:
    """Create or delete the objects as the spec says, and return the condition.

    Raises:
        ApiError: the API server does not respond. A rejection becomes the condition.
    """
    asked, name = wanted.spec.console, wanted.names.console
    not_asked = Condition(CONDITION, False, "NotAsked", "spec.console.enabled is false")
    try:
        if asked.enabled:
            apply_if_changed(api, wanted.names, console.service(wanted))
            _delete_if_selector_differs(api, wanted)
            apply_if_changed(api, wanted.names, console.deployment(wanted))
        else:
            delete_ours(api, wanted, *console.DEPLOYMENT, name)
            delete_ours(api, wanted, *console.SERVICE, name)
        if asked.enabled and asked.ingress.host:
            apply_if_changed(api, wanted.names, console.ingress(wanted))
        else:
            delete_ours(api, wanted, *console.INGRESS, name)
    except ApiError as error:
        if not asked.enabled and error.status == HTTPStatus.FORBIDDEN:
            return not_asked  # An operator that may not manage Deployments has created none.
        if not is_object_error(error):
            raise
        return Condition(CONDITION, False, Refusal.CONSOLE_REFUSED, str(error))
    return Condition(CONDITION, True, "ConsoleApplied") if asked.enabled else not_asked


def _delete_if_selector_differs(api: KubernetesApi, wanted: Wanted) -> None:
    """Delete a Deployment of release 0.2.0, whose pods have the members' label. A selector is immutable."""
    found = api.get(*console.DEPLOYMENT, wanted.names.namespace, wanted.names.console)
    if found is not None and found["spec"]["selector"] != {"matchLabels": wanted.names.console_selector}:
        delete_ours(api, wanted, *console.DEPLOYMENT, wanted.names.console)
