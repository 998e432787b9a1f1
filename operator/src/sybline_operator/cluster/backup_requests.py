"""Reads the SyblineBackups of a cluster, and writes their status."""

from http import HTTPStatus
from typing import Final

from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.json_object import Json
from sybline_operator.names import BACKUP_KIND, GROUP, VERSION, Names
from sybline_operator.status import has_changed, resource_conditions

_REQUEST: Final = (f"{GROUP}/{VERSION}", BACKUP_KIND)
_IN_VAIN: Final = ("Failed", "Expired")
_FINISHED: Final = ("Completed", *_IN_VAIN)


class BackupRequests:
    """A snapshot of one cluster's SyblineBackup resources, oldest first. Every method may raise ApiError."""

    def __init__(self, api: KubernetesApi, names: Names, now: str) -> None:
        self._api = api
        self._now = now
        try:
            found = api.list(*_REQUEST, names.namespace, {})
        except ApiError as error:
            # CRDs and RBAC may be upgraded separately.
            if error.status not in (HTTPStatus.NOT_FOUND, HTTPStatus.FORBIDDEN):
                raise
            found = []
        own = (each for each in found if each["spec"]["cluster"]["name"] == names.cluster)
        living = (each for each in own if "deletionTimestamp" not in each["metadata"])
        self._all = sorted(living, key=lambda each: each["metadata"]["creationTimestamp"])
        self.unfinished = [each for each in self._all if each.get("status", {}).get("phase") not in _FINISHED]

    def mark_all_pending(self, reason: str, text: str) -> None:
        """Write into each unfinished SyblineBackup's status why it is not being run."""
        for request in self.unfinished:
            self.write_status(request, "Pending", reason, text)

    def write_status(self, request: Json, phase: str, reason: str, message: str, **more: object) -> None:
        """Write a status if it has changed."""
        about, before = request["metadata"], request.get("status", {})
        conditions = resource_conditions(
            request, reason, message, is_ready=phase == "Completed", is_stalled=phase in _IN_VAIN, now=self._now
        )
        status = {"phase": phase, "message": message, **more}
        status |= {"observedGeneration": about["generation"], "conditions": conditions}
        if not has_changed(status, before):
            return
        try:
            self._api.patch_status(
                *_REQUEST, about["namespace"], about["name"], status, version=about["resourceVersion"]
            )
        except ApiError as error:
            if error.status not in (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):  # Its change starts another reconcile.
                raise

    def expire_pruned_backups(self, result: Json, *, since: str) -> None:
        """Mark completed SyblineBackups as Expired if a later backup Job's `result` no longer lists them.

        Only backups with the same S3 location and cluster UID as `result` can expire. Release 0.3.0 recorded neither
        field, so its backups are assumed to match if they were taken at or after `since`.
        """
        if not (remaining := result.get("remaining")):
            return
        for request in self._all:
            status = request.get("status", {})
            if status.get("phase") != "Completed" or not status.get("id"):
                continue
            if any(each["lastTransitionTime"] > result["time"] for each in status.get("conditions", ())):
                continue  # It completed after that Job began, so the Job may not have seen it.
            place = status.get("location"), status.get("clusterUid")
            is_own = place == (result["location"], result["cluster_uid"]) if any(place) else status["time"] >= since
            index = int(status["id"].partition("-")[2])
            if is_own and index <= remaining["until"] and index not in remaining["indexes"]:
                text = f"the backup {status['id']} is no longer in the store; spec.pinned keeps a backup"
                self.write_status(request, "Expired", "Expired", text)
