"""Labels and annotations that users put on the operator's objects, and the rules for them. Pure."""

import re
from collections.abc import Iterator
from typing import Annotated, Final

from sybline_operator.names import INSTANCE_LABEL
from sybline_operator.resource import pod_rules
from sybline_operator.resource.part import SchemaModel
from sybline_operator.resource.schema import Rule, Schema, field

_NAME: Final = r"[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?"
_DNS_LABEL: Final = r"[a-z0-9]([-a-z0-9]*[a-z0-9])?"
_KEY: Final = re.compile(rf"((?=[^/]{{1,253}}/){_DNS_LABEL}(\.{_DNS_LABEL})*/)?{_NAME}")
_VALUE: Final = re.compile(f"({_NAME})?")
_OPERATOR_LABELS: Final = {f"app.kubernetes.io/{name}" for name in ("name", "component", "managed-by")}
# Kubernetes keeps its own state in these. A wrong value could move a pod to another controller or unbind a claim.
_CONTROLLER_KEYS: Final = {"controller-revision-hash", "pod-template-hash", "controller-uid", "job-name"}
_CONTROLLER_PREFIXES: Final = (
    *(f"{group}.kubernetes.io/" for group in ("apps", "batch", "deployment", "pv", "statefulset", "volume")),
    "volume.beta.kubernetes.io/",
    pod_rules.APPARMOR_PREFIX,
)
Entries = Annotated[dict[str, str], Schema(max_properties=64)]
_NOT_RESERVED: Final = Rule(
    f"self.all(key, !key.startsWith('{pod_rules.OWN_PREFIX}'))",
    f"names that begin with {pod_rules.OWN_PREFIX} are the operator's",
)
UserEntries = Annotated[Entries, Schema(rules=[_NOT_RESERVED])]
LabelValue = Annotated[str, Schema(max_length=63, pattern="^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$")]


class Metadata(SchemaModel):
    """The user's labels and annotations."""

    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}


class CommonMetadata(Metadata):
    """The labels and annotations for every object of a cluster."""

    labels: dict[str, LabelValue] = field(
        "Labels of every object. The operator's own labels cannot be replaced.",
        {},
        max_properties=64,
        rules=[_NOT_RESERVED],
    )
    annotations: UserEntries = field("Annotations of every object.", {})


class PodMetadata(Metadata):
    """The labels and annotations for pods."""

    labels: UserEntries = field("Labels of each pod. The operator's own labels cannot be replaced.", {})
    annotations: UserEntries = field("Annotations of each pod.", {})


class SecretMetadata(Metadata):
    """The labels and annotations for a user's Secret."""

    labels: dict[str, Annotated[str, Schema(max_length=63)]] = field("Labels of the Secret.", {}, max_properties=64)
    annotations: Entries = field("Annotations of the Secret.", {})


def check_metadata(where: str, given: Metadata) -> Iterator[str]:
    """Yield the keys and values that Kubernetes would reject, or that belong to the operator or to Kubernetes."""
    for section, entries in (("labels", given.labels), ("annotations", given.annotations)):
        yield from pod_rules.check_reserved_names(f"{where}.{section}", entries)
        for key in entries:
            if not _KEY.fullmatch(key):
                yield (
                    f"{where}.{section}: {key!r} is not a valid key: use at most 63 letters, digits, '-', '_' and '.', "
                    "optionally after a DNS name and '/'"
                )
            elif key in _CONTROLLER_KEYS or key.startswith(_CONTROLLER_PREFIXES):
                yield f"{where}.{section}.{key}: this key is managed by Kubernetes"
    for key, value in given.labels.items():
        if key in _OPERATOR_LABELS:
            yield f"{where}.labels.{key}: this label is set by the operator"
        elif key == INSTANCE_LABEL:
            yield f"{where}.labels.{key}: Argo CD would prune the claims and Secrets that have this label"
        elif not _VALUE.fullmatch(value):
            yield (
                f"{where}.labels.{key}: {value!r} is not a valid label value: use at most 63 letters, digits, '-', '_' "
                "and '.', with a letter or digit at both ends"
            )
