"""Wraps the custom resources that declare broker objects, and defines their not-ready reasons and errors."""

import re
from dataclasses import dataclass
from enum import StrEnum
from typing import Final, NamedTuple

from sybline.conventions.claims import BindingKey, ClaimKind, build_claim
from sybline_operator.json_object import Json
from sybline_operator.metrics import Key
from sybline_operator.names import GROUP, VERSION
from sybline_operator.resource.claimed import BINDING_KIND, EXCHANGE_KIND, POLICY_KIND, VHOST_KIND
from sybline_operator.resource.topology import QUEUE_KIND, USER_KIND, OnDelete

API_VERSION: Final = f"{GROUP}/{VERSION}"
# In the order in which they are applied: each may name the earlier ones, as an access list names users.
KINDS: Final = (VHOST_KIND, USER_KIND, EXCHANGE_KIND, POLICY_KIND, QUEUE_KIND, BINDING_KIND)
_NOUNS: Final = {
    VHOST_KIND: ClaimKind.VHOST,
    EXCHANGE_KIND: ClaimKind.EXCHANGE,
    POLICY_KIND: ClaimKind.POLICY,
    BINDING_KIND: ClaimKind.BINDING,
}
CLAIMED_KINDS: Final = tuple(_NOUNS)  # Their owners are claims.
_OWNER: Final = re.compile(rf"(?:{'|'.join(KINDS)}) ([a-z0-9-]{{1,63}})/[a-z0-9.-]+")


class Reason(StrEnum):
    """The reasons of the condition Ready, which docs/reference/operator.md explains."""

    APPLIED = "Applied"
    HIBERNATED = "Hibernated"
    CLUSTER_NOT_FOUND = "ClusterNotFound"
    CLUSTER_UNREACHABLE = "ClusterUnreachable"
    CLUSTER_PAUSED = "ClusterPaused"
    MEMBERS_TOO_OLD = "MembersTooOld"
    VHOST_NOT_FOUND = "VhostNotFound"
    NOT_ALLOWED = "NotAllowed"
    CONFLICT = "Conflict"
    INVALID_SPEC = "InvalidSpec"
    REJECTED = "Rejected"
    SECRET_CONFLICT = "SecretConflict"  # noqa: S105 - a reason
    SECRET_NOT_WRITTEN = "SecretNotWritten"  # noqa: S105 - a reason
    PASSWORD_MISSING = "PasswordMissing"  # noqa: S105 - a reason
    WAITING = "Waiting"
    DISABLED = "Disabled"


class NotReady(Exception):
    """A resource cannot be applied. The text says why, and what to do."""

    def __init__(self, reason: Reason, text: str) -> None:
        super().__init__(text)
        self.reason = reason
        # Only another spec helps. The other reasons may pass, such as a conflict while a resource is being renamed.
        self.is_permanent = reason in (Reason.INVALID_SPEC, Reason.NOT_ALLOWED, Reason.SECRET_CONFLICT)


class ClusterUnavailable(NotReady):
    """The cluster is unavailable, so its state is unknown and none of its resources can be applied."""


class OwnedObject(NamedTuple):
    """Identifies a broker object together with the Kubernetes resource that owns or declares it."""

    owner: str  # As `Resource.owner`.
    vhost: str  # Where the broker records the owner. That is "" for the default virtual host, and for a user.
    key: str  # As `Resource.key`.

    @property
    def kind(self) -> str:
        return self.owner.partition(" ")[0]

    @property
    def namespace(self) -> str:
        return namespace_of(self.owner) or ""


@dataclass(frozen=True, slots=True)
class Resource:
    """A custom resource that declares an object in the broker."""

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
    def created(self) -> str:
        return str(self.metadata["creationTimestamp"])

    @property
    def cluster(self) -> Key:
        """Return the namespace and name of its SyblineCluster."""
        cluster = self.spec["cluster"]
        return cluster.get("namespace") or self.namespace, cluster["name"]

    @property
    def target(self) -> str:
        """Return the name of its object in the broker."""
        spec = self.spec
        if self.kind == USER_KIND:
            return str(spec.get("username") or f"{self.namespace}.{self.name}")
        if self.kind == BINDING_KIND:
            destination = spec["destinationType"], spec["destination"]  # The schema has a default.
            return str(BindingKey(spec["source"], spec.get("routingKey", ""), *destination, spec.get("arguments", {})))
        return str(spec.get("name") or self.name)

    @property
    def key(self) -> str:
        """Return the key under which the broker records the object's owner.

        This is the name of a queue or user, or "kind/name" for other objects, such as "exchange/orders".
        """
        if self.kind not in CLAIMED_KINDS:
            return self.target
        noun = ClaimKind.OPERATOR_POLICY if self.spec.get("operator") else _NOUNS[self.kind]
        return build_claim(noun, self.target)

    @property
    def vhost(self) -> str:
        """Return `spec.vhost`, or "" if omitted. The default virtual host may also be named explicitly."""
        return str(self.spec.get("vhost", ""))

    @property
    def owned(self) -> OwnedObject:
        """Return the broker object that this resource declares, with the virtual host as spelled in the spec."""
        return OwnedObject(self.owner, "" if self.kind == USER_KIND else self.vhost, self.key)

    @property
    def owner(self) -> str:
        """Return the owner name under which the broker records this resource."""
        return f"{self.kind} {self.namespace}/{self.name}"

    @property
    def on_delete(self) -> OnDelete:
        policy: OnDelete = self.spec["onDelete"]  # The schema has a default.
        return policy

    @property
    def was_applied(self) -> bool:
        """Return whether this spec was applied before, so that any difference in the broker is drift."""
        return bool(self.status.get("appliedGeneration") == self.metadata["generation"])

    def manages(self, owner: str) -> bool:
        """Return whether this resource manages its broker object, whose recorded owner is `owner`.

        If the resource was applied before but the object has no owner, someone has deleted and recreated the object
        manually. The resource still manages it.
        """
        return owner == self.owner or (not owner and "appliedGeneration" in self.status)


def namespace_of(owner: str) -> str | None:
    """Return the namespace of the resource that an owner names, or None if the owner is another controller."""
    found = _OWNER.fullmatch(owner)
    return None if found is None else found[1]
