"""Reports members that were killed for lack of memory, and memory limits that make this likely. Pure."""

from sybline_operator import limits
from sybline_operator.kubernetes_values import is_greater
from sybline_operator.planning.observation import ObservedCluster
from sybline_operator.planning.reasons import Refusal
from sybline_operator.planning.troubles import ClusterProblem

_RAISE = "raise spec.resources.limits.memory"


def is_too_low(limit: str) -> bool:
    """Return whether a member's memory limit is too low. "" is no limit."""
    return bool(limit) and is_greater(limits.MEMORY_LIMIT_MIN, limit)


def find_memory_warning(seen: ObservedCluster, spec_limit: str) -> ClusterProblem | None:
    """Return the warning about the members' memory, or None. `spec_limit` is "" if the spec sets no limit.

    The pods' actual limits are checked too: a LimitRange may set them, and a new limit applies only after a restart.
    """
    killed = [pod for pod in seen.pods if pod.oom_killed_at]
    if killed:
        last = max(killed, key=lambda pod: pod.oom_killed_at)
        advice = (
            f"the memory limit is {last.memory_limit}: {_RAISE}"
            if last.memory_limit
            else "the node ran out of memory: raise spec.resources.requests.memory"
        )
        names = ", ".join(pod.name for pod in killed)
        return ClusterProblem(Refusal.OOM_KILLED, f"{names}: OOMKilled, last at {last.oom_killed_at}; {advice}")
    for limit in (spec_limit, *(pod.memory_limit for pod in seen.pods)):
        if is_too_low(limit):
            text = (
                f"the memory limit of {limit} is too low, so members may reject publishes or be OOMKilled: {_RAISE} "
                f"to at least {limits.MEMORY_LIMIT_MIN}"
            )
            return ClusterProblem(Refusal.MEMORY_LIMIT_LOW, text)
    return None
