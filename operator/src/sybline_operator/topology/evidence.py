"""Tells a resource that a person has deleted from one that went with its CRD or its namespace (ADR-0017).

Both look alike in a watch and in a list. But the deletion of a CRD or a namespace stays visible: from its start on,
that object is terminating, missing, or younger than the resource. So this must be read after the resource was missed.
"""

import math
from functools import cache
from http import HTTPStatus
from typing import Final, NamedTuple

from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.json_object import Json
from sybline_operator.names import GROUP, plural
from sybline_operator.topology.index import Deletion
from sybline_operator.topology.resources import API_VERSION

_CRD: Final = ("apiextensions.k8s.io/v1", "CustomResourceDefinition")


class Doubt(NamedTuple):
    """Why a missing resource is no request to delete its object."""

    reason: str
    is_final: bool = True  # Otherwise, the API server may still show that the resource exists, or was deleted.


class Evidence:
    """The state of CRDs and namespaces during one reconcile. Each is read once, and only if a resource is missing."""

    def __init__(self, api: KubernetesApi) -> None:
        self._api = api
        self._read = cache(self._read_metadata)
        self._read_verbs = cache(lambda: api.read_verbs(API_VERSION))
        self._can_watch_from = cache(api.can_watch_from)
        self._unbroken_since_s: dict[tuple[str, str], float] = {}  # By kind and namespace; see `_check_history`.

    def find_doubt(
        self, kind: str, namespace: str, created: str, seen: Deletion | None, *, is_listed: bool
    ) -> Doubt | None:
        """Return None if a person has deleted a missing resource, whose creationTimestamp was `created` or later.

        `seen` is the watch event of its deletion, and `is_listed` says that a credible list lacks it.

        Raises:
            ApiError: the API server does not respond.
        """
        if "create" not in self._read_verbs().get(plural(kind), ()):  # A terminating CRD loses this verb.
            return Doubt("its CRD was deleted")
        if not is_listed:
            return Doubt("the list of its kind has failed, or is empty after an error", is_final=False)
        if (about := self._read("v1", "Namespace", namespace)) is None:
            return Doubt("the operator lacks the permission to get its namespace", is_final=False)
        if _was_deleted(about, since=created):
            return Doubt("its namespace was deleted, or may be new")
        if (about := self._read(*_CRD, f"{plural(kind)}.{GROUP}")) is None:
            return self._check_history(kind, namespace, seen)
        return Doubt("its CRD was deleted, or may be new") if _was_deleted(about, since=created) else None

    def _read_metadata(self, api_version: str, kind: str, name: str) -> Json | None:
        """Return an object's metadata, {} if it does not exist, or None if the operator may not read it."""
        try:
            return dict((self._api.get(api_version, kind, "", name) or {}).get("metadata", {}))
        except ApiError as error:
            if error.status != HTTPStatus.FORBIDDEN:
                raise
            return None

    def _check_history(self, kind: str, namespace: str, seen: Deletion | None) -> Doubt | None:
        """Check that a CRD is not new without reading it, which no Role can allow.

        The API server keeps no events from before a CRD was installed, so it can resume a watch only for an old one.
        That takes a second, and also holds for all later deletions.
        """
        since_s = self._unbroken_since_s.get((kind, namespace), math.inf)
        if seen and (since_s < seen.at_s or self._can_watch_from(API_VERSION, kind, namespace, seen.version)):
            self._unbroken_since_s[kind, namespace] = min(since_s, seen.at_s)
            return None
        return Doubt("its CRD may be new, and the operator lacks the permission to get it")


def _was_deleted(metadata: Json, *, since: str) -> bool:
    return not metadata or "deletionTimestamp" in metadata or metadata["creationTimestamp"] > since
