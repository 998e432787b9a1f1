"""A SyblineQueue or SyblineUser as read from the API server, and why it may not be ready."""

import re
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from sybline_operator.json_object import Json
from sybline_operator.metrics import Key
from sybline_operator.names import GROUP, VERSION
from sybline_operator.resource.topology import QUEUE_KIND, USER_KIND, OnDelete

API_VERSION: Final = f"{GROUP}/{VERSION}"
KINDS: Final = (USER_KIND, QUEUE_KIND)  # Users come first, because access lists name them.
_OWNER: Final = re.compile(rf"(?:{'|'.join(KINDS)}) ([a-z0-9-]{{1,63}})/[a-z0-9.-]+")


class Reason(StrEnum):
    """The reasons of the condition Ready, which docs/kubernetes-resources.md explains."""

    APPLIED = "Applied"
    CLUSTER_NOT_FOUND = "ClusterNotFound"
    CLUSTER_UNREACHABLE = "ClusterUnreachable"
    CLUSTER_PAUSED = "ClusterPaused"
    MEMBERS_TOO_OLD = "MembersTooOld"
    NOT_ALLOWED = "NotAllowed"
    CONFLICT = "Conflict"
    INVALID_SPEC = "InvalidSpec"
    REJECTED = "Rejected"
    SECRET_CONFLICT = "SecretConflict"  # noqa: S105 - a reason
    SECRET_NOT_WRITTEN = "SecretNotWritten"  # noqa: S105 - a reason
    PASSWORD_MISSING = "PasswordMissing"  # noqa: S105 - a reason
    DISABLED = "Disabled"


class NotReady(Exception):
    """A resource cannot be applied. The text says why, and what to do."""

    def __init__(self, reason: Reason, text: str) -> None:
        super().__init__(text)
        self.reason = reason


class ClusterUnavailable(NotReady):
    """No resource of a cluster can be applied, and nothing is known about its queues and users."""


@dataclass(frozen=True, slots=True)
class Resource:
    """One resource."""

    body: Json

    @property
    def kind(self) -> str:
        return str(self.body["kind"])

    @property
    def metadata(self) -> Json:
        found: Json = self.body["metadata"]
        return found

    @property
    def spec(self) -> Json:
        found: Json = self.body["spec"]
        return found

    @property
    def status(self) -> Json:
        found: Json = self.body.get("status", {})
        return found

    @property
    def namespace(self) -> str:
        return str(self.metadata["namespace"])

    @property
    def name(self) -> str:
        return str(self.metadata["name"])

    @property
    def version(self) -> tuple[str, int]:
        """Return a value that changes with the spec, and when the resource is recreated."""
        return self.metadata["uid"], self.metadata["generation"]

    @property
    def cluster(self) -> Key:
        """Return the namespace and name of its SyblineCluster."""
        cluster = self.spec["cluster"]
        return cluster.get("namespace") or self.namespace, cluster["name"]

    @property
    def target(self) -> str:
        """Return the name of its queue or user in the broker."""
        if self.kind == QUEUE_KIND:
            return str(self.spec.get("name") or self.name)
        return str(self.spec.get("username") or f"{self.namespace}.{self.name}")

    @property
    def owner(self) -> str:
        """Return the name by which the broker knows it as an owner."""
        return f"{self.kind} {self.namespace}/{self.name}"

    @property
    def on_delete(self) -> OnDelete:
        policy: OnDelete = self.spec["onDelete"]  # The schema has a default.
        return policy

    @property
    def was_applied(self) -> bool:
        """Return whether this spec was applied before, so that any difference in the broker is drift."""
        return bool(self.status.get("appliedGeneration") == self.metadata["generation"])


def namespace_of(owner: str) -> str | None:
    """Return the namespace of the resource that an owner names, or None if the owner is another controller."""
    found = _OWNER.fullmatch(owner)
    return None if found is None else found[1]
