"""Quorum sizes, and whether a membership change leaves a healthy quorum. No I/O.

Raft stays correct without these checks. They keep an administrator from causing an outage by mistake.
"""

from collections.abc import Set as AbstractSet

from sybline import limits
from sybline.membership.configuration import ChangeReason, ChangeRejected, Configuration


def majority_of(voters: int) -> int:
    """Return how many of `voters` are a majority."""
    return voters // 2 + 1


def required_bootstrap_peers(voters: int) -> int:
    """Return how many peers must accept an initial member with an empty disk before it may take part in Raft.

    The member may have voted before its disk was wiped. Any set of this many peers includes one from each quorum that
    the member was part of, and that peer would reject it.
    """
    return min(voters - 1, voters - majority_of(voters) + 1)


def is_responsive_and_caught_up(*, lag_entries: int, heard_age_s: float, heard_s: float) -> bool:
    """Return whether a member is healthy: it responded to the leader within `heard_s` seconds, and has little lag."""
    return heard_age_s <= heard_s and lag_entries <= limits.CAUGHT_UP_LAG_ENTRIES_MAX


def check_promotion(member: int, *, lag_entries: int, heard_age_s: float, heard_s: float) -> None:
    """Reject the promotion of a learner that is not healthy.

    Raises:
        ChangeRejected: NOT_CAUGHT_UP.
    """
    if heard_age_s > heard_s:
        text = f"the leader cannot reach member {member}"
        raise ChangeRejected(ChangeReason.NOT_CAUGHT_UP, text)
    if lag_entries > limits.CAUGHT_UP_LAG_ENTRIES_MAX:
        text = (
            f"member {member} lags by {lag_entries} log entries; "
            f"the limit for promotion is {limits.CAUGHT_UP_LAG_ENTRIES_MAX}"
        )
        raise ChangeRejected(ChangeReason.NOT_CAUGHT_UP, text)


def check_quorum(after: Configuration, fit: AbstractSet[int]) -> None:
    """Reject a change that would leave too few healthy voters.

    Raises:
        ChangeRejected: WOULD_BREAK_QUORUM.
    """
    voters = after.voters
    healthy, quorum = len(voters & fit), majority_of(len(voters))
    if healthy < quorum:
        text = f"{healthy} of the {len(voters)} resulting voters are healthy and caught up, the quorum is {quorum}"
        raise ChangeRejected(ChangeReason.WOULD_BREAK_QUORUM, text)
