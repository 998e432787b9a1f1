"""Resets the administrator's password when the annotation `sybline.io/reset-admin` has a new value (ADR-0051).

The request to the members is a key of the peer Secret. Each step is derived from the Secrets and the status, so the
reset survives an operator crash at any point.
"""

import base64
import json
import secrets
from collections.abc import Callable
from dataclasses import asdict, dataclass

from sybline_operator import limits
from sybline_operator.cluster.broker_session import Credentials
from sybline_operator.cluster.idempotent_apply import ForeignObjectError, is_rejection_or_webhook_failure
from sybline_operator.cluster.kubernetes_api import ApiError, KubernetesApi
from sybline_operator.cluster.observe import read_credentials
from sybline_operator.json_object import Json
from sybline_operator.manifests.common import Wanted, is_secret_for_cluster
from sybline_operator.manifests.configuration import RESET_KEY, USERNAME, admin_secret
from sybline_operator.names import RESET_ADMIN_ANNOTATION
from sybline_operator.planning.observation import ObservedCluster


@dataclass(frozen=True, slots=True)
class AdminReset:
    """The reset of one cluster, during one reconcile."""

    api: KubernetesApi
    wanted: Wanted
    record: Callable[[Json], None]  # Immediately writes fields of the cluster's status.
    notify: Callable[[str, str, str], None]  # Writes an event: type, reason and text.

    def advance(self, resource: Json, seen: ObservedCluster) -> str:
        """Take the next step of a requested reset. Return what it waits for, or "" if it does not wait for members.

        Raises:
            ForeignObjectError: the admin Secret may be an application's, whose login must not become the administrator.
            ApiError: the API server does not respond.
        """
        request = resource["metadata"].get("annotations", {}).get(RESET_ADMIN_ANNOTATION, "")
        try:
            if not request or request == resource.get("status", {}).get("adminReset"):
                self._set_request(None)
            elif seen.membership is not None:
                self._finish(request)
            elif (login := self._ensure_login()) is not None and seen.locked_out:
                if self._set_request(login):
                    self._refresh_mounts(request, seen)
                return (
                    f"the password is being reset to that in the Secret {self.wanted.names.admin_secret}: members read "
                    "the request within two minutes, and need a quorum"
                )
        except ApiError as error:
            if isinstance(error, ForeignObjectError) or not is_rejection_or_webhook_failure(error):
                raise
            return f"the reset of the password is retried: {error}" if seen.locked_out else ""
        return ""

    def _finish(self, request: str) -> None:
        self._set_request(None)
        self.record({"adminReset": request})
        text = f"Members accept the login in the Secret {self.wanted.names.admin_secret}, as reset {request} asked"
        self.notify("Normal", "AdminReset", text)

    def _ensure_login(self) -> Credentials | None:
        """Return the login in the admin Secret. A missing one is generated, unless the spec names the Secret."""
        names = self.wanted.names
        key = ("v1", "Secret", names.namespace, names.admin_secret)
        found = self.api.get(*key)
        if found is not None and not (names.given_admin_secret or is_secret_for_cluster(found, names)):
            raise ForeignObjectError("Secret", names.admin_secret, names)
        if (login := read_credentials(found)) is not None or names.given_admin_secret:
            return login
        login = Credentials(USERNAME, secrets.token_urlsafe(limits.PASSWORD_BYTES))
        body = admin_secret(self.wanted, login.password)
        if found is None:
            return login if self.api.create(body) else None
        self.api.patch(*key, {"stringData": body["stringData"]})
        return login

    def _set_request(self, login: Credentials | None) -> bool:
        """Write or remove the request to the members, and return whether that has changed it."""
        key = ("v1", "Secret", self.wanted.names.namespace, self.wanted.names.peer_secret)
        value = None if login is None else base64.b64encode(json.dumps(asdict(login)).encode()).decode()
        found = self.api.get(*key)
        if found is None or found.get("data", {}).get(RESET_KEY) == value:
            return False
        self.api.patch(*key, {"data": {RESET_KEY: value}})
        return True

    def _refresh_mounts(self, request: str, seen: ObservedCluster) -> None:
        """Annotate the pods, because a kubelet then updates their Secrets at once, and not within 90 s."""
        for pod in seen.pods:
            if pod.running and not pod.terminating:
                patch = {"metadata": {"annotations": {RESET_ADMIN_ANNOTATION: request}}}
                self.api.patch("v1", "Pod", self.wanted.names.namespace, pod.name, patch)
