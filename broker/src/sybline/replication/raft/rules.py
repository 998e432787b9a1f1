"""The pure rules of Raft: votes, commit, and conflict hints (figure 2 of the paper)."""

from collections.abc import Callable, Iterable

from sybline.membership import quorums


def is_up_to_date(*, last: int, last_term: int, own_last: int, own_last_term: int) -> bool:
    """Return whether a candidate's log is at least as up to date as ours (paper 5.4.1)."""
    return (last_term, last) >= (own_last_term, own_last)


def term_after_restart(term: int, *, wall_ms: int) -> int:
    """Return a term that no leader has used, even if this disk was rolled back to an older term (ADR-0014).

    The new term is the wall clock in milliseconds, which grows faster than elections increment terms. If the clock is
    behind the stored term, that term is increased by 1 to 1,000, depending on the clock, to make reuse unlikely.
    """
    return wall_ms if wall_ms > term else term + 1 + wall_ms % 1000


def reached_by_majority[Number: (int, float)](reached: Iterable[Number], voters: int) -> Number:
    """Return the highest value, such as a match index, that a majority has reached. `reached` has one per voter."""
    return sorted(reached, reverse=True)[quorums.majority_of(voters) - 1]


def may_commit(index: int, *, commit: int, index_term: int, term: int) -> bool:
    """Return whether a leader may commit a majority-replicated entry: only one of its own term (paper 5.4.2)."""
    return index > commit and index_term == term


def follower_commit(*, leader_commit: int, match: int, commit: int) -> int:
    """Return the follower's commit index after a message that verified its log up to `match`."""
    return max(commit, min(leader_commit, match))


def conflict_hint(prev: int, *, commit: int, start_of_term: Callable[[int], int]) -> int:
    """Return where the leader should probe after a conflict at `prev`: the start of the conflicting term.

    Never at or below the commit index, because committed entries agree.
    """
    return max(min(start_of_term(prev), prev), commit + 1)


def next_probe_index(*, hint: int, prev: int, match: int) -> int:
    """Return the next index to probe after a rejection. It decreases, but stays above the match index."""
    return max(match + 1, min(hint, prev))
