"""The requests and limits of every container that the operator makes. Pure.

A default applies to each resource that the user omits, unless a LimitRange forbids it. The LimitRange's own defaults
then fill the gap.
"""

from collections.abc import Mapping
from typing import Final

from sybline_operator.json_object import Json
from sybline_operator.kubernetes_values import is_greater, multiply
from sybline_operator.manifests.common import Wanted

# Helm merges these into the spec, so only their values show that they are defaults. If the chart dropped them, an
# upgrade would restart its clusters with lower requests.
CHART_REQUESTS: Final = {"cpu": "250m", "memory": "256Mi"}


def member_resources(wanted: Wanted, defaults: Mapping[str, str]) -> Json:
    """Return a member's resources. The chart's requests yield where Kubernetes would reject the pod for them."""
    given = dict(wanted.spec.resources)
    requests, limits = given.get("requests") or {}, given.get("limits") or {}
    rejected = {
        name
        for name, amount in CHART_REQUESTS.items()
        if requests.get(name) == amount and not _is_admitted(wanted, name, amount, limits.get(name))
    }
    if rejected:
        given["requests"] = {name: amount for name, amount in requests.items() if name not in rejected}
        if not given["requests"]:
            del given["requests"]  # An empty one would turn the other defaults off.
    return _with_defaults(wanted, given, defaults, {})


def job_resources(wanted: Wanted, given: Json, defaults: Mapping[str, str]) -> Json:
    """Return a Job's resources. It takes the members' limits, because a quota may demand some."""
    members = wanted.spec.resources
    return _with_defaults(wanted, given, {**(members.get("requests") or {}), **defaults}, members.get("limits") or {})


def console_resources(wanted: Wanted, defaults: Mapping[str, str]) -> Json:
    """Return the console's resources. It takes those of the members' limits that a quota would miss."""
    requests, limits = dict(defaults), {}
    for name, limit in (wanted.spec.resources.get("limits") or {}).items():
        if name in requests and _find_in_ranges(wanted, "default", name) is None:
            limits[name] = limit
            if not _is_admitted(wanted, name, requests[name], limit):  # Otherwise it would request its whole limit.
                requests[name] = _find_in_ranges(wanted, "defaultRequest", name) or limit
    return _with_defaults(wanted, wanted.spec.console.resources, requests, limits)


def _with_defaults(wanted: Wanted, given: Json, requests: Mapping[str, str], limits: Mapping[str, str]) -> Json:
    """Return a container's resources, with the defaults of each resource that has neither a request nor a limit.

    Kubernetes takes a limit alone for the request too, so a default never exceeds it. `requests: {}` asks for none.
    """
    parts = {part: given.get(part) or {} for part in ("requests", "limits")}
    if given.get("requests") == {} or not all(isinstance(each, dict) for each in parts.values()):
        return given  # Kubernetes reports a malformed part.
    fitting = {
        name: amount
        for name, amount in requests.items()
        if not is_greater(amount, limits.get(name, amount))
        and _is_admitted(wanted, name, amount)
        and _find_in_ranges(wanted, "maxLimitRequestRatio", name) is None
    }
    named, merged = {*parts["requests"], *parts["limits"]}, dict(given)
    for part, amounts in (("requests", fitting), ("limits", limits)):
        if added := {name: amount for name, amount in amounts.items() if name not in named}:
            merged[part] = parts[part] | added
    return merged


def _find_in_ranges(wanted: Wanted, part: str, name: str) -> str | None:
    """Return what a part of the namespace's LimitRanges says about a resource."""
    return next((item[part][name] for item in wanted.container_limits if name in item.get(part, {})), None)


def _is_admitted(wanted: Wanted, name: str, request: str, own_limit: str | None = None) -> bool:
    """Return whether the LimitRanges admit a request, beside the container's own limit or else their default one."""
    for item in wanted.container_limits:
        limit = own_limit or item.get("default", {}).get(name) or _find_in_ranges(wanted, "default", name) or request
        if is_greater(item.get("min", {}).get(name, 0), request) or is_greater(request, limit):
            return False
        if (ratio := item.get("maxLimitRequestRatio", {}).get(name)) and is_greater(limit, multiply(request, ratio)):
            return False
    return True
