from typing import Final

from sybline.api.error_texts import CallError, Word, refuse
from sybline.membership.configuration import ChangeReason, ChangeRefused

_SOON_S: Final = 1.0
_CODES: Final[dict[ChangeReason, str]] = {
    ChangeReason.VERSION: "ABORTED",
    ChangeReason.PENDING: "FAILED_PRECONDITION",
    ChangeReason.UNKNOWN_MEMBER: "NOT_FOUND",
    ChangeReason.ALREADY_MEMBER: "ALREADY_EXISTS",
    ChangeReason.NOT_CAUGHT_UP: "FAILED_PRECONDITION",
    ChangeReason.WOULD_BREAK_QUORUM: "FAILED_PRECONDITION",
    ChangeReason.LEADS: "FAILED_PRECONDITION",
    ChangeReason.LAST_VOTER: "FAILED_PRECONDITION",
    ChangeReason.ADDRESS_TAKEN: "ALREADY_EXISTS",
    ChangeReason.LIMIT: "RESOURCE_EXHAUSTED",
}
_PASSES_BY_ITSELF: Final = (ChangeReason.PENDING, ChangeReason.NOT_CAUGHT_UP)


def change_refusal(refused: ChangeRefused, member: int = 0) -> CallError:
    """Return the error for a rejected membership change. `member` is 0 if its id is unknown."""
    return refuse(
        _CODES[refused.reason],
        "{}",
        _one_line(refused.text),
        reason=refused.reason.name,
        retry_after_s=_SOON_S if refused.reason in _PASSES_BY_ITSELF else None,
        facts={"member": member} if member else None,
    )


def unknown_member(member: int) -> CallError:
    """Return the error for a member that is not in the configuration."""
    text = "there is no member {} in the cluster"
    return refuse("NOT_FOUND", text, member, reason=ChangeReason.UNKNOWN_MEMBER.name)


def not_a_voter(member: int) -> CallError:
    """Return the error for a leadership transfer to a learner."""
    text = "member {} is a learner and cannot lead: promote it first"
    return refuse("FAILED_PRECONDITION", text, member, reason="NOT_A_VOTER")


def not_transferred(leader: int) -> CallError:
    """Return the error for a leadership transfer after which `leader` is still the leader."""
    return refuse(
        "FAILED_PRECONDITION",
        "leadership did not move away from member {} in time: no other voter was ready to lead",
        leader,
        reason="NOT_TRANSFERRED",
        retry_after_s=_SOON_S,
    )


def unreachable(address: str, why: str) -> CallError:
    """Return the error for AddMember when no member at the address proves its identity."""
    return refuse("FAILED_PRECONDITION", "no member answers at {}: {}", address, _one_line(why), reason="UNREACHABLE")


def stranger(address: str) -> CallError:
    """Return the error for AddMember when the member at the address belongs to another cluster."""
    text = (
        "the member at {} belongs to another cluster: give it an empty data directory, and start it without "
        "member.bootstrap"
    )
    return refuse("FAILED_PRECONDITION", text, address, reason="STRANGER")


def too_old(address: str, state_version: int) -> CallError:
    """Return the error for AddMember when the member does not support the cluster's state version."""
    text = "the member at {} runs a version of Sybline that is too old for this cluster, whose state version is {}"
    return refuse("FAILED_PRECONDITION", text, address, state_version, reason="MEMBERS_TOO_OLD")


def _one_line(text: str) -> Word:
    """Put a message from replication on one line. Its client-supplied values are validated and need no quoting."""
    return Word(" ".join(text.split()))
