"""Writes an object only if it differs from the stored one, so that an idle operator writes nothing."""

from collections.abc import Callable
from http import HTTPStatus
from typing import Any, Final

from sybline.util.shell import format_command
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.json_object import Json
from sybline_operator.manifests.common import Wanted, belongs_to_cluster, digest
from sybline_operator.names import FOR_CLUSTER_ANNOTATION, INSTANCE_LABEL, Names
from sybline_operator.planning.reasons import Refusal
from sybline_operator.status import Condition

# Hash of the applied object. It detects fields that were removed from the desired state.
HASH_ANNOTATION: Final = "sybline.io/intent"
_CONFLICTING_FIELDS: Final = {"maxUnavailable"}  # Fields that are mutually exclusive with ours.
# These are compared exactly, because one additional label may select nothing.
_EXACT: Final = {"selector", "matchLabels", "podSelector", "namespaceSelector"}
# These codes do not reject the object itself: NOT_FOUND means that it is gone, and CONFLICT is a race.
_NO_REFUSAL: Final = (
    HTTPStatus.UNAUTHORIZED,
    HTTPStatus.NOT_FOUND,
    HTTPStatus.CONFLICT,
    HTTPStatus.TOO_MANY_REQUESTS,
)


class ForeignObjectError(ApiError):
    """An object that the cluster needs has another owner. It counts as a rejection of that object."""

    def __init__(self, kind: str, name: str, names: Names) -> None:
        super().__init__(kind, HTTPStatus.UNPROCESSABLE_ENTITY, name)
        self.args = (describe_foreign(kind, name, names),)


def describe_foreign(kind: str, name: str, names: Names) -> str:
    """Return the message about an object of another owner. For a Secret that users may provide, it says how."""
    text = f"the {kind} {name} exists already and belongs to another owner"
    if kind != "Secret" or name not in names.retained_secrets:
        return text
    mark = f"{FOR_CLUSTER_ANNOTATION}={names.cluster}"
    command = format_command("kubectl", "-n", names.namespace, "annotate", "secret", name, mark)
    return f"{text} (if it is meant for this cluster, run `{command}`)"


def is_rejection(error: ApiError) -> bool:
    """Return whether the API server rejects the object: it is not valid, or a quota or a policy forbids it."""
    return 400 <= error.status < 500 and error.status not in _NO_REFUSAL


def is_rejection_or_webhook_failure(error: ApiError) -> bool:
    """Return whether the error concerns only this object: it is rejected, or a webhook for it is down.

    A 5xx response to a write is blamed on an admission webhook: in an API server outage, the preceding reads would
    already have failed. The write may have been applied despite the error.
    """
    return is_rejection(error) or (error.status >= 500 and not error.is_read)


def rejection_condition(kind: str, reason: Refusal, error: ApiError) -> Condition:
    """Return the condition about an object that was not written. An invalid one needs a user, but a quota may pass."""
    reason = Refusal.FOREIGN_OBJECT if isinstance(error, ForeignObjectError) else reason
    return Condition(kind, False, reason, str(error), needs_user=error.status == HTTPStatus.UNPROCESSABLE_ENTITY)


def try_write(write: Callable[[], object]) -> ApiError | None:
    """Call `write` and return its object-specific error (see `is_rejection_or_webhook_failure`), or None on success.

    Raises:
        ApiError: the API server does not respond, or the error concerns more than this object.
    """
    try:
        write()
    except ApiError as error:
        if not is_rejection_or_webhook_failure(error):
            raise
        return error
    return None


def apply_if_changed(api: KubernetesApi, names: Names, body: Json) -> None:
    """Apply an object unless the stored one already has all desired values.

    An object with the same name but another owner, such as an application's Service, is never overwritten.

    Raises:
        ApiError: the API server rejects the request, or the object belongs to another owner.
    """
    intent, about = digest(body), body["metadata"]
    annotations = {**about.get("annotations", {}), HASH_ANNOTATION: intent}
    whole = {**body, "metadata": {**about, "annotations": annotations}}
    found = api.get(body["apiVersion"], body["kind"], about["namespace"], about["name"])
    if found is not None:
        if not belongs_to_cluster(found, names):
            raise ForeignObjectError(body["kind"], about["name"], names)
        has_intent = found["metadata"].get("annotations", {}).get(HASH_ANNOTATION) == intent
        if has_intent and (_contains_fields(found, body) or _differs_only_by_webhooks(api, whole, found)):
            return
    try:
        api.apply(whole)
    except ApiError as error:
        if found is None or error.status != HTTPStatus.UNPROCESSABLE_ENTITY or "spec" not in body:
            raise
        # An apply keeps other managers' fields, so the object may be invalid only in combination with them.
        rivals = dict.fromkeys(_CONFLICTING_FIELDS & found["spec"].keys())
        key = (body["apiVersion"], body["kind"], about["namespace"], about["name"])
        api.patch(*key, {"spec": {**rivals, **body["spec"]}})
        api.apply(whole)


def delete_if_owned(api: KubernetesApi, wanted: Wanted, api_version: str, kind: str, name: str) -> None:
    """Delete an object that is no longer needed, unless it belongs to another owner.

    Raises:
        ApiError: the API server rejects the request.
    """
    key = (api_version, kind, wanted.names.namespace, name)
    found = api.get(*key)
    if found is not None and belongs_to_cluster(found, wanted.names):
        api.delete(*key, uid=found["metadata"]["uid"])


def protect_from_pruning(api: KubernetesApi, names: Names, secret: str) -> None:
    """Remove the instance label from a Secret generated by an older operator, so that Argo CD does not prune it.

    User-created Secrets lack the operator's other labels, and are left unchanged. See `Names.labels`.

    Raises:
        ApiError: the API server rejects the request.
    """
    found = api.get("v1", "Secret", names.namespace, secret)
    if found is not None and names.pod_labels.items() <= found["metadata"].get("labels", {}).items():
        about = {"uid": found["metadata"]["uid"], "labels": {INSTANCE_LABEL: None}}
        api.patch("v1", "Secret", names.namespace, secret, {"metadata": about})


def _differs_only_by_webhooks(api: KubernetesApi, body: Json, found: Json) -> bool:
    """Return whether the stored object differs only through mutating webhooks, as shown by a dry-run apply."""
    if "template" not in body.get("spec", {}):
        return False  # Webhooks rewrite pod templates, and other objects differ because someone edited them.
    try:
        preview = api.preview_apply(body)
    except ApiError as error:
        if not is_rejection_or_webhook_failure(error):
            raise
        return False  # The apply reports the error, or repairs its cause.
    return bool(preview["spec"] == found["spec"] and _contains_fields(found["metadata"], body["metadata"]))


def _contains_fields(found: Any, wanted: Any) -> bool:
    """Return whether `found` recursively contains `wanted`. Extra fields, such as server defaults, are allowed."""
    if isinstance(wanted, dict):
        return isinstance(found, dict) and all(_has_field(found, key, value) for key, value in wanted.items())
    if isinstance(wanted, list):
        return (
            isinstance(found, list)
            and len(found) == len(wanted)
            and all(_contains_fields(f, w) for f, w in zip(found, wanted, strict=True))
        )
    return bool(found == wanted)


def _has_field(found: Json, key: str, value: Any) -> bool:
    if key not in found:  # the API server drops empty values; an empty selector selects everything
        return value == [] or (key == "matchLabels" and value == {})
    return _contains_fields(found[key], value) and (key not in _EXACT or _contains_fields(value, found[key]))
