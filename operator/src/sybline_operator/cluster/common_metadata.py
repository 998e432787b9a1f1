"""Keeps `spec.commonMetadata` up to date on the objects that the operator does not apply at every reconcile.

Pods are patched in place, so that a new label restarts no member.
"""

from collections.abc import Callable, Iterator
from functools import partial
from http import HTTPStatus

from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.json_object import Json
from sybline_operator.manifests.common import Wanted, belongs_to_cluster
from sybline_operator.manifests.user_metadata import user_metadata_patch


def common_metadata_writes(api: KubernetesApi, wanted: Wanted) -> Iterator[Callable[[], None]]:
    """Yield a callable for each object with outdated labels or annotations, which patches that object.

    Raises:
        ApiError: the objects cannot be read.
    """
    for api_version, kind, found in _list_owned_objects(api, wanted):
        about = found["metadata"]
        specific = wanted.spec.pod_template if kind == "Pod" else None
        patch = user_metadata_patch(about, wanted.spec.common_metadata, overridden_by=specific)
        if patch is not None and "deletionTimestamp" not in about:
            yield partial(_patch_if_exists, api, (api_version, kind, wanted.names.namespace, about["name"]), patch)


def _list_owned_objects(api: KubernetesApi, wanted: Wanted) -> Iterator[tuple[str, str, Json]]:
    names = wanted.names
    # cert-manager maintains the metadata of its Secret from the Certificate's secretTemplate.
    secrets = names.secrets - ({names.issued_secret} if wanted.spec.tls.mode == "CertManager" else set())
    named = [
        ("apps/v1", "StatefulSet", names.stateful_set),
        *(("v1", "ConfigMap", name) for name in (names.seed_config_map, names.recovery_config_map)),
        *(("v1", "Secret", name) for name in sorted(secrets)),
    ]
    for api_version, kind, name in named:
        found = api.get(api_version, kind, names.namespace, name)
        if found is not None and belongs_to_cluster(found, names):
            yield api_version, kind, found
    for kind in ("Pod", "PersistentVolumeClaim"):
        yield from (("v1", kind, found) for found in api.list("v1", kind, names.namespace, names.selector))


def _patch_if_exists(api: KubernetesApi, key: tuple[str, str, str, str], patch: Json) -> None:
    try:
        api.patch(*key, patch)
    except ApiError as error:
        if error.status != HTTPStatus.NOT_FOUND:  # A pod may be deleted at any time.
            raise
