"""The type of a JSON object, such as a Kubernetes object."""

from typing import Any, TypeAlias

Json: TypeAlias = dict[str, Any]
