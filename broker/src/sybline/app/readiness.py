"""Decides whether a running member is ready for clients (C-7)."""

from sybline import limits
from sybline.errors import REMOVED
from sybline.replication.member import Member


def why_not_ready(member: Member) -> str:
    """Return why a member that has read its log is not ready, or "" if it is ready."""
    status = member.status()
    if status.removed:
        return f"{REMOVED}: stop it, its data is no longer needed"
    if status.recovery_waits_for:
        return f"recovering from a damaged log or checkpoint; waiting for {status.recovery_waits_for}"
    if not status.configuration_version and not status.is_voter:
        return "not a member of a cluster yet: add it with `sybline members add`"
    if status.unready_reason:
        return status.unready_reason
    if status.leader is None:
        return member.why_below_floor() or "no leader is known"
    if not status.formed:
        return "the cluster has not formed yet: all its initial members must connect once"
    # A running member is always a few entries behind, because entries are applied after they arrive.
    to_apply = max(status.last_index, status.leader_commit) - status.applied_index
    if not status.has_caught_up or to_apply > limits.CAUGHT_UP_LAG_ENTRIES_MAX:
        return "catching up with what the leader has committed"
    if reason := member.why_below_floor():
        return reason
    if not member.machine.is_bootstrapped:
        return "the first administrator is not created yet"
    return ""
