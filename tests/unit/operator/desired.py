"""The desired state of a cluster, from which tests build its objects."""

from typing import Any

from sybline_operator.manifests.common import Owner, Wanted
from sybline_operator.names import Names
from sybline_operator.resource.parsing import parse_spec

NAMES = Names("shop", "orders")
OWNER = Owner("orders", "0b6e0c9e-0000-4000-8000-000000000000")


def wanted(default_image: str = "sybline:1", *, operator: str = "sybline-system", **spec: Any) -> Wanted:
    """Return it; `operator`: the namespace of the operator's pods, "": it runs outside of Kubernetes."""
    return Wanted(parse_spec(spec), NAMES, OWNER, default_image, operator)
