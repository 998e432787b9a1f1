"""Refuses a rolling restart of members whose state version is below the floor. Pure.

A member of this release rejects peers that know less than the floor, and serves nothing until the state has reached it.
A rolling restart would therefore stall at its first pod. A hibernation replaces all members at once.
"""

from sybline.state_machine.versions import FLOOR
from sybline_operator.planning.decision import Goal
from sybline_operator.planning.observation import ObservedCluster


def why_too_old_to_roll(goal: Goal, seen: ObservedCluster) -> str:
    """Return why the pods cannot get the desired template one at a time, or "" if they can or have it already."""
    if seen.membership is None or seen.membership.state_version >= FLOOR:
        return ""
    updated = [pod for pod in seen.retained_pods if pod.template == goal.template_hash]
    # A ready pod shows that the template works with this state, as when the user goes back to the previous image.
    if len(updated) == len(seen.retained_pods) or any(pod.ready for pod in updated):
        return ""
    return (
        f"a rolling restart needs state version {FLOOR}, and the members are below it: take a backup, set "
        "spec.hibernate, set spec.image, and wake the cluster once status.image shows that image"
    )
