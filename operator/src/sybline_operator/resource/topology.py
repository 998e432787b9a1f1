"""The specs of SyblineQueue (`queue_crd.yaml`) and SyblineUser (`user_crd.yaml`), and the rules for tenants."""

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final, Literal

from pydantic.alias_generators import to_camel

from sybline.queue_options import FIELDS, Number, QueueField, QueueOptions
from sybline.queue_options import Duration as DurationField
from sybline_operator.json_object import Json
from sybline_operator.kubernetes_values import bytes_of
from sybline_operator.resource.metadata import Metadata
from sybline_operator.resource.part import Duration, Part, SecretKeyRef

QUEUE_KIND: Final = "SyblineQueue"
USER_KIND: Final = "SyblineUser"
OnDelete = Literal["Retain", "DeleteIfEmpty", "Delete"]
# The options of a SyblineQueue, by field. An exclusive or auto-delete queue belongs to its consumers instead.
QUEUE_OPTIONS: Final = {
    to_camel(each.text_name): each for each in FIELDS if each.name not in ("exclusive", "auto_delete")
}


class QueueSpec(Part):
    """The spec of a SyblineQueue, except its cluster, its name and the options that `read_options` reads."""

    routing_keys: list[str] = []  # Empty means the queue's name.
    dead_letters: bool = False
    dead_letter_queue: Json = {}
    producers: list[str] | None = None  # None leaves the access list as it is.
    consumers: list[str] | None = None
    on_delete: OnDelete = "Retain"


def read_options(section: Json, where: str) -> QueueOptions:
    """Return the queue options in a section of a spec.

    Raises:
        ValueError: one is out of range.
    """
    given = ((field, option) for field, option in QUEUE_OPTIONS.items() if section.get(field) is not None)
    return QueueOptions(**{each.name: _read_option(each, section[field], f"{where}.{field}") for field, each in given})


def _read_option(option: QueueField, value: Any, where: str) -> Any:
    if isinstance(option, DurationField):
        if (milliseconds := option.parse(str(value))) is None:
            raise ValueError(f"{where} must be {option.allowed_text}")
        return milliseconds
    if isinstance(option, Number) and isinstance(value, str):
        value = bytes_of(value)
    value = option.read(value)
    if not option.allows(value):
        raise ValueError(f"{where} must be {option.allowed}")
    return value


def in_spec_terms(error: Exception) -> str:
    """Return the broker's text about queue options with the names of a SyblineQueue."""
    text = str(error)
    for field, option in QUEUE_OPTIONS.items():
        if "_" in option.name:
            text = re.sub(rf"(?<![\w.-]){option.name}(?![\w.:-])", f"spec.{field}", text)
    return text


class PasswordRef(SecretKeyRef):
    """A password that the user provides."""

    key: str = "password"


class UserSpec(Part):
    """The spec of a SyblineUser, except its cluster and its user name."""

    publish: list[str] = []
    consume: list[str] = []
    manage: list[str] = []
    configure: list[str] = []
    roles: list[str] = []
    secret_name: str = ""  # Empty means the resource's name.
    password_from: PasswordRef | None = None
    rotate_password: str = ""
    password_grace_period: Duration = timedelta(hours=24)
    common_metadata: Metadata = Metadata()
    on_delete: OnDelete = "Delete"


@dataclass(frozen=True, slots=True)
class Scope:
    """The names that a namespace may use in a cluster."""

    prefixes: tuple[str, ...]  # Empty if the namespace is not a tenant.
    is_own: bool = False  # It is the cluster's namespace.

    @classmethod
    def of(cls, cluster: Json, namespace: str) -> "Scope":
        """Return the scope of a namespace in a SyblineCluster, whose other fields may be invalid."""
        if namespace == cluster["metadata"]["namespace"]:
            return cls(("",), is_own=True)
        tenants = cluster.get("spec", {}).get("tenants", ())
        return cls(tuple(each["prefix"] for each in tenants if each["namespace"] == namespace))

    def allows(self, name: str) -> bool:
        """Return whether a name is within the scope. A pattern is, if all its matches are."""
        return name.startswith(self.prefixes)  # No prefix contains "*".

    def check(self, field: str, names: Iterable[str]) -> Iterator[str]:
        """Yield a problem for each name that is outside the scope."""
        for name in names:
            if not self.allows(name):
                yield f"{field}: {name!r} must begin with {' or '.join(map(repr, self.prefixes))}"
