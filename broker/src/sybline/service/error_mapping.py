"""Maps failures of the lower layers to CallErrors (wire contract §4.1, §6).

Every `Reason` of the state machine, every `ChangeReason` of membership, and every exception of replication or hashing
gets its status code and text here.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from sybline import limits
from sybline.errors import (
    Behind,
    DataDamaged,
    DeadlinePassed,
    DiskFull,
    MembersTooOld,
    NoLeader,
    NotProposed,
    OutcomeUnknown,
    Overloaded,
    PublishBlocked,
    SyblineError,
)
from sybline.jobs.schedule_headers import (
    CLUSTER_TIME_TEXT,
    LAST_RUN_TEXT,
    read_denial,
)
from sybline.membership.configuration import ChangeReason, ChangeRejected
from sybline.service.errors import CallError, TrustedText, call_error, escape, no_leader, no_session
from sybline.state_machine.permissions.subject import SOURCE
from sybline.state_machine.replies import AckFailure, Reason, Rejected
from sybline.state_machine.table_shares import is_table_full

FAILED_IDS_SHOWN_MAX: Final = 10
_LIMIT_NAMES: Final[dict[str | int, str]] = {
    "size": "max_messages",
    "retryLimit": "max_attempts",
    "maxBytes": "max_bytes",
}
_RETRY_AFTER_S: Final = 1.0  # The retry delay after a transient failure.
_TABLE_FULL_HINT: Final = "; retry when some have expired. Members with little memory have a lower limit"
_ALARM_RETRY_S: Final = 10.0
_Mapper = Callable[[Rejected], CallError]


# --- the state machine ---
def rejection_error(rejected: Rejected) -> CallError:
    """Return the error for a command that the state machine rejected."""
    return _MAPPERS[rejected.reason](rejected)


def forbidden(action: str, entity: str) -> CallError:
    """Return the permission error. It names the action and resource, but does not reveal what exists (A-2)."""
    on = (entity,) if entity else ()
    text = "does not have permission to perform action {}" + " on {}" * len(on)
    return call_error(
        "PERMISSION_DENIED", text, TrustedText(action), *on, reason="FORBIDDEN", metadata={"action": action}
    )


def invalid_login() -> CallError:
    """Return the login error, which is the same for an unknown user and a wrong password (U-5)."""
    return call_error("UNAUTHENTICATED", "invalid login details", reason="INVALID_LOGIN")


def no_users_yet_error() -> CallError:
    """Return the retryable error for a login before the first administrator exists."""
    text = "the first administrator is not created yet, nothing was done"
    return call_error("UNAVAILABLE", text, reason="NOT_APPLIED", retry_after_s=_RETRY_AFTER_S)


def other_users_password_error() -> CallError:
    """Return the error for ChangePassword with another user's name."""
    text = "password of another user cannot be changed"
    return call_error("PERMISSION_DENIED", text, reason="OTHER_USERS_PASSWORD")


def pepper_mismatch_error() -> CallError:
    """Return the error for CreateUser with a hash that no password could match in this cluster."""
    text = (
        "the password hash was made with another pepper: only a cluster that was started with the same "
        "passwords.pepper can import it"
    )
    return call_error("FAILED_PRECONDITION", text, reason="PEPPER_DIFFERS")


def queue_not_found(queue: str) -> CallError:
    """Return the error for an unknown queue."""
    return call_error("NOT_FOUND", "queue does not exist: {}", queue, reason=Reason.QUEUE_NOT_FOUND.name)


def vhost_not_found(name: str) -> CallError:
    """Return the error for a virtual host that does not exist or in which the user has no role (V-3)."""
    text = "vhost {} not found, or the user has no role in it"
    return call_error("NOT_FOUND", text, name, reason=Reason.VHOST_NOT_FOUND.name)


def _vhost_full(rejected: Rejected) -> CallError:
    most, present, asked = rejected.values
    text = "virtual host is full: its queues hold {} of {} bytes, asked for {} more"
    reason = rejected.reason.name
    return call_error("RESOURCE_EXHAUSTED", text, present, most, asked, reason=reason, retry_after_s=_RETRY_AFTER_S)


def _invalid_binding(rejected: Rejected) -> CallError:
    text, why = "invalid binding to exchange {}: {}", TrustedText(rejected.values[0])
    return call_error("INVALID_ARGUMENT", text, rejected.subject, why, reason=rejected.reason.name)


def _routing_changed_error(rejected: Rejected) -> CallError:
    text = "the routing of exchange {} changed during the publish, and now depends on headers; publish again"
    return call_error("ABORTED", text, rejected.subject, reason=rejected.reason.name, retry_after_s=0.0)


def user_exists_error() -> CallError:
    """Return the error for CreateUser with a name that is taken."""
    return call_error("ALREADY_EXISTS", "username already taken", reason=Reason.USER_EXISTS.name)


def frame_missing_error(*, is_lost: bool) -> CallError:
    """Return the error that ends a publish stream when an earlier frame is missing. `is_lost` means for good."""
    if is_lost:
        text = "unknown or expired producer: resend unconfirmed messages with a new producer id, from sequence 1"
        return call_error("ABORTED", text, reason=Reason.FRAME_MISSING.name, retry_after_s=0.0)
    text = "a frame of this producer is missing: reopen the streaming RPC and resend unconfirmed messages"
    return call_error("UNAVAILABLE", text, reason=Reason.FRAME_MISSING.name, retry_after_s=0.0)


def ack_error(reason: Reason, message_id: str) -> CallError:
    """Return the error for an Ack or Nack of a message that the caller does not hold."""
    code, why = ("FAILED_PRECONDITION", ": lease lost") if reason is Reason.LEASE_LOST else ("NOT_FOUND", "")
    return call_error(
        code, "could not find item with id: {}" + why, TrustedText(escape(message_id)), reason=reason.name
    )


def batch_ack_error(failures: Iterable[AckFailure], first_ids: Sequence[str], asked: int) -> CallError:
    """Return the error for a partly failed BatchAck or BatchNack: the first ids, and counts by reason (B-4)."""
    counts: Counter[str] = Counter()
    for failure in failures:
        counts[failure.reason.name] += failure.count
    shown = ", ".join("{}" for _ in first_ids)
    return call_error(
        "FAILED_PRECONDITION",
        "{} of {} ids could not be settled: " + shown,
        counts.total(),
        asked,
        *(TrustedText(escape(message_id)) for message_id in first_ids),
        reason="IDS_NOT_SETTLED",
        metadata=counts,
    )


def unknown_user_error(name: str) -> CallError:
    """Return the error for an unknown user in AssignRole and UnassignRole. DeleteUser has its own text."""
    return call_error("NOT_FOUND", "user with name {} does not exist", name, reason=Reason.USER_NOT_FOUND.name)


def _routing_key_not_found_error(rejected: Rejected) -> CallError:
    keys: Sequence[str | int] = rejected.values or (rejected.subject,)
    template = "routing key does not exist: " + ", ".join("{}" for _ in keys)
    return call_error("NOT_FOUND", template, *keys, reason=rejected.reason.name)


def _queue_exists(rejected: Rejected) -> CallError:
    """Return the error for a conflicting redeclaration.

    The message uses the option's documented name, while the metadata uses its stored name.
    """
    what, present, asked, *hints = rejected.values
    text = "failed to create new queue: {} has {}; you asked for {}"
    values: tuple[str | int, ...]
    if what == "hasDLQueue":
        values = tuple(
            map(TrustedText, ("a dead-letter queue", "none") if present == "true" else ("no dead-letter queue", "one"))
        )
    elif what in _LIMIT_NAMES:
        name, (has, wanted) = _LIMIT_NAMES[what], (_format_limit(what, each) for each in (present, asked))
        values = TrustedText(f"{name} {has}" if has else f"no {name}"), TrustedText(wanted or "no limit")
    else:
        text = "failed to create new queue: {} has {} {}; you asked for {}"
        values = (
            TrustedText("the routing key" if what == "routingKey" else what),
            _format_value(what, present),
            _format_value(what, asked),
        )
    text += "".join(f"; {hint}" for hint in hints if hint)
    return call_error(
        "ALREADY_EXISTS", text, rejected.subject, *values, reason=rejected.reason.name, metadata={"field": what}
    )


def _format_limit(what: str | int, stored: str | int) -> str:
    """Format a stored queue limit for an error message. Return "" for no limit."""
    if (what, stored) == ("retryLimit", 0):  # Only the original API stores this (N-4).
        return "0 (one attempt with a dead-letter queue, otherwise no limit)"
    is_unlimited = stored == 0 if what == "maxBytes" else stored in (-1, limits.QUEUE_NUMBER_MAX)
    return "" if is_unlimited else str(stored)


def _format_value(what: str | int, value: str | int) -> str | int:
    """Mark an option value as trusted error text, unless it is a client-supplied name, which needs quoting."""
    is_name = what in ("routingKey", "dead_letter_exchange", "dead_letter_routing_key")
    return value if is_name or isinstance(value, int) else TrustedText(value or "unset")


def _exchange_exists(rejected: Rejected) -> CallError:
    what, present, asked = rejected.values
    text, values = "exchange {} exists with {} {}, asked for {}", (rejected.subject, TrustedText(what), present, asked)
    return call_error("ALREADY_EXISTS", text, *values, reason=rejected.reason.name, metadata={"field": what})


def _invalid_pattern(rejected: Rejected) -> CallError:
    what, most = rejected.values
    text, values = "topic pattern {} has more than {} {}", (rejected.subject, most, TrustedText(what))
    return call_error("INVALID_ARGUMENT", text, *values, reason=rejected.reason.name, field="routing_key")


def _queue_full_mapper(unit: str) -> _Mapper:
    """Return the mapper for a queue that has reached its limit of messages or bytes."""

    def build(rejected: Rejected) -> CallError:
        most, present, asked = rejected.values
        return call_error(
            "RESOURCE_EXHAUSTED",
            "queue is full: {} holds {} of {} {}, asked for {} more",
            rejected.subject,
            present,
            most,
            TrustedText(unit),
            asked,
            reason=rejected.reason.name,
            retry_after_s=_RETRY_AFTER_S,
            metadata={"queue": rejected.subject},
        )

    return build


def _message_limit_error(rejected: Rejected) -> CallError:
    if rejected.values:
        return _queue_full_mapper("messages")(rejected)
    text, name = "queue is full: stream {} may not grow while disk space is low", rejected.subject
    return call_error(
        "RESOURCE_EXHAUSTED", text, name, reason="QUEUE_FULL", retry_after_s=_RETRY_AFTER_S, metadata={"queue": name}
    )


def _byte_limit_error(rejected: Rejected) -> CallError:
    """Return the error for a queue's byte limit. It is retryable only if the messages would fit into an empty queue."""
    most, _, asked = rejected.values
    if int(asked) <= int(most):
        return _queue_full_mapper("bytes")(rejected)
    text = "messages of {} bytes exceed the size of queue {}, which is {} bytes"
    metadata = {"queue": rejected.subject}
    return call_error(
        "FAILED_PRECONDITION", text, asked, rejected.subject, most, reason="BATCH_NEVER_FITS", metadata=metadata
    )


def _unique_keys_error(rejected: Rejected) -> CallError:
    text = (
        "queue {} has reached its limit of {} unique keys; lower its unique-for, which frees older keys at once, or "
        "spread the jobs over more queues; consuming frees only the keys of unique-until"
    )
    name, reason = rejected.subject, rejected.reason.name
    return call_error(
        "RESOURCE_EXHAUSTED",
        text,
        name,
        *rejected.values,
        reason=reason,
        retry_after_s=_RETRY_AFTER_S,
        metadata={"queue": name},
    )


def _unsupported_on_dead_letter_queue_error(rejected: Rejected) -> CallError:
    text = "{} is a dead-letter queue, which does not support {}"
    return call_error(
        "FAILED_PRECONDITION", text, rejected.subject, TrustedText(rejected.values[0]), reason=rejected.reason.name
    )


def _unsupported_on_stream_error(rejected: Rejected) -> CallError:
    text, what = "queue {} is a stream, which does not support {}", TrustedText(rejected.values[0])
    return call_error("FAILED_PRECONDITION", text, rejected.subject, what, reason=rejected.reason.name)


def _limit_error(rejected: Rejected) -> CallError:
    (most,), is_temporary = rejected.values, is_table_full(rejected)
    return call_error(
        "RESOURCE_EXHAUSTED",
        "number of {} has reached the limit of {}" + _TABLE_FULL_HINT * is_temporary,
        TrustedText(rejected.subject),
        most,
        reason="LIMIT",
        retry_after_s=_RETRY_AFTER_S if is_temporary else None,
        metadata={"limit": rejected.subject, "value": most},
    )


def _routing_budget_exceeded(rejected: Rejected) -> CallError:
    text = "routing the earlier keys of this batch took more than {} steps; retry with fewer routing keys at once"
    reason = rejected.reason.name
    return call_error("RESOURCE_EXHAUSTED", text, *rejected.values, reason=reason, retry_after_s=_RETRY_AFTER_S)


def _owner_conflict_error(rejected: Rejected) -> CallError:
    text = "{0} belongs to {1}" if rejected.values[0] else "{0} has no owner"
    return _template_mapper("FAILED_PRECONDITION", text)(rejected)


def _queue_option_error_mapper(template: str) -> _Mapper:
    """Return a function that builds the error for a rejection, filling `template` with its queue and option."""

    def build(rejected: Rejected) -> CallError:
        (option,) = rejected.values
        reason, metadata = rejected.reason.name, {"field": option}
        return call_error("FAILED_PRECONDITION", template, rejected.subject, option, reason=reason, metadata=metadata)

    return build


def _internal_error(rejected: Rejected) -> CallError:
    text = "internal error while applying the command: {}"
    return call_error("INTERNAL", text, TrustedText(rejected.subject), reason="INTERNAL")


def outcome_unknown() -> CallError:
    """Return the error for a command that may or may not have been applied (C-3)."""
    return call_error("UNKNOWN", "the outcome of the call is unknown", reason="OUTCOME_UNKNOWN")


def _template_mapper(code: str, template: str) -> _Mapper:
    """Return the mapper for a template with the rejection's subject as `{0}` and its values as `{1}`, `{2}`, …"""
    return lambda rejected: call_error(code, template, rejected.subject, *rejected.values, reason=rejected.reason.name)


def _wrong_time_mapper(field: str, template: str) -> _Mapper:
    """Return the mapper for a scheduler's wrong time. The right one is in the field that a denied claim has for it."""
    return lambda rejected: call_error(
        "FAILED_PRECONDITION",
        template,
        rejected.subject,
        *rejected.values,
        reason=rejected.reason.name,
        metadata={field: rejected.values[0]},
    )


def _claim_denied_error(rejected: Rejected) -> CallError:
    text = "the claim on the schedule {} is denied; the error's metadata has the schedule's state"
    fields = read_denial(rejected.values)
    return call_error("FAILED_PRECONDITION", text, rejected.subject, reason=rejected.reason.name, metadata=fields)


def _permission_denied_error(rejected: Rejected) -> CallError:
    action = str(rejected.values[0]) if rejected.values else ""
    match rejected.values[1:]:
        case (cause, name) if cause == SOURCE:
            text = "queue {} has messages of {}, for which a role denies {}; a role must allow it by its exact name"
            values = rejected.subject, name, TrustedText(action)
            return call_error("PERMISSION_DENIED", text, *values, reason="FORBIDDEN", metadata={"action": action})
        case (access, name):
            text = "{} access to {} refused: the user's expression does not match that name"
            return call_error(
                "PERMISSION_DENIED", text, TrustedText(access), name, reason="FORBIDDEN", metadata={"action": action}
            )
        case (tag,):
            return call_error(
                "PERMISSION_DENIED",
                "this needs the tag {}",
                TrustedText(tag),
                reason="FORBIDDEN",
                metadata={"action": action},
            )
    return forbidden(action, rejected.subject)


_MAPPERS: Final[dict[Reason, _Mapper]] = {
    Reason.UNAUTHENTICATED: lambda _: no_session(),
    Reason.FORBIDDEN: _permission_denied_error,
    Reason.INVALID_LOGIN: lambda _: invalid_login(),
    Reason.OTHER_USERS_PASSWORD: lambda _: other_users_password_error(),
    Reason.QUEUE_NOT_FOUND: lambda refused: queue_not_found(refused.subject),
    Reason.BIND_QUEUE_NOT_FOUND: _template_mapper("NOT_FOUND", "queue name used does not exist: {0}"),
    Reason.KEY_NOT_FOUND: _routing_key_not_found_error,
    Reason.EXCHANGE_NOT_FOUND: _template_mapper("NOT_FOUND", "exchange does not exist: {0}"),
    Reason.EXCHANGE_EXISTS: _exchange_exists,
    Reason.EXCHANGE_INTERNAL: _template_mapper(
        "PERMISSION_DENIED", "exchange {0} is internal: publish to one that is bound to it"
    ),
    Reason.INVALID_PATTERN: _invalid_pattern,
    Reason.UNROUTABLE: _template_mapper("NOT_FOUND", "exchange {0} routes the key {1} to no queue"),
    Reason.ROUTE_TOO_COMPLEX: _template_mapper(
        "FAILED_PRECONDITION",
        "routing the key {1} from exchange {0} takes more than {2} steps; use fewer overlapping patterns or exchanges",
    ),
    Reason.ROUTING_BUDGET_EXCEEDED: _routing_budget_exceeded,
    Reason.QUEUE_EXISTS: _queue_exists,
    Reason.DEAD_LETTER_NAME_TAKEN: _template_mapper("ALREADY_EXISTS", "failed to create new queue: {0} exists already"),
    Reason.DEAD_LETTER_OWNED: _template_mapper(
        "FAILED_PRECONDITION",
        "dead-letter queue {0} belongs to queue {1} and cannot be deleted before it; to empty it, purge it",
    ),
    Reason.LAST_BINDING: _template_mapper("FAILED_PRECONDITION", "each queue must have at least one routing key: {0}"),
    Reason.NOT_DEAD_LETTER: _template_mapper("FAILED_PRECONDITION", "{0} is not a dead-letter queue"),
    Reason.WRONG_CLOCK: _wrong_time_mapper(
        "clock_ms", CLUSTER_TIME_TEXT + "{1} ms, not {2}: correct the clock that sends the schedule {0}"
    ),
    Reason.WRONG_LAST_RUN: _wrong_time_mapper(
        "due_ms", LAST_RUN_TEXT + "{1} ms, not {2}: decide again whether the schedule {0} is due"
    ),
    Reason.CLAIM_DENIED: _claim_denied_error,
    Reason.SCHEDULE_NOT_FOUND: _template_mapper("NOT_FOUND", "queue {0} has no schedule {1}"),
    Reason.HOLDING_QUEUE: _template_mapper(
        "FAILED_PRECONDITION",
        "queue {0} only holds the messages of the delayed exchange {1}; use a queue that is bound to it",
    ),
    Reason.QUEUE_FULL: _message_limit_error,
    Reason.QUEUE_BYTES_FULL: _byte_limit_error,
    Reason.NOT_FOR_DEAD_LETTERS: _unsupported_on_dead_letter_queue_error,
    Reason.UNIQUE_KEYS_FULL: _unique_keys_error,
    Reason.DUPLICATE: _template_mapper("ALREADY_EXISTS", "queue {0} has dropped the messages as duplicates"),
    Reason.BATCH_NEVER_FITS: _template_mapper(
        "FAILED_PRECONDITION", "batch of {2} messages exceeds the size of queue {0}, which is {1}"
    ),
    Reason.BATCH_TOO_MIXED: _template_mapper(
        "FAILED_PRECONDITION",
        "batch is too large for one call: its messages of changing size or routing key make {1} ranges in all queues, "
        "at most {2} are allowed; send it in smaller batches",
    ),
    Reason.IDEMPOTENCY_CONFLICT: _template_mapper(
        "ALREADY_EXISTS", "idempotency key {0} was already used for different content"
    ),
    Reason.FRAME_MISSING: lambda refused: frame_missing_error(is_lost=not refused.values[0]),
    Reason.SKIPPED: _template_mapper("RESOURCE_EXHAUSTED", "queue {0} is full and has skipped the messages"),
    Reason.DELAY_TOO_LONG: _template_mapper(
        "INVALID_ARGUMENT", "delay_ms and deliver_at_ms must be at most {2} ms from now, not {1} ms"
    ),
    Reason.MESSAGE_NOT_FOUND: lambda refused: ack_error(refused.reason, refused.subject),
    Reason.LEASE_LOST: lambda refused: ack_error(refused.reason, refused.subject),
    Reason.USER_EXISTS: lambda _: user_exists_error(),
    Reason.USER_NOT_FOUND: _template_mapper("NOT_FOUND", "user does not exist"),
    Reason.LAST_USER: _template_mapper("FAILED_PRECONDITION", "cannot delete all accounts, at least one must remain"),
    Reason.LAST_ROOT: _template_mapper("FAILED_PRECONDITION", "at least one user must keep the role ROOT"),
    Reason.ROLE_EXISTS: _template_mapper("ALREADY_EXISTS", "role {0} already exists"),
    Reason.ROLE_NOT_FOUND: _template_mapper("NOT_FOUND", "role with name {0} does not exist"),
    Reason.ROLE_NOT_ASSIGNED: _template_mapper(
        "NOT_FOUND", "user with name {1} does not have role {0} to be unassigned"
    ),
    Reason.ROLE_ASSIGNED: _template_mapper("FAILED_PRECONDITION", "role {0} is assigned to users"),
    Reason.ROLE_CHANGED: _template_mapper("ABORTED", "another call has changed role {0}; try again"),
    Reason.ROLE_BUILT_IN: _template_mapper("FAILED_PRECONDITION", "role {0} is built in"),
    Reason.IDENTITY_BOUND: _template_mapper("FAILED_PRECONDITION", "{0} is bound to user {1} already"),
    Reason.OTHER_OWNER: _owner_conflict_error,
    Reason.IS_DEAD_LETTER: _template_mapper(
        "FAILED_PRECONDITION", "{0} is the dead-letter queue of {1}, and inherits that queue's owner"
    ),
    Reason.QUEUE_NOT_EMPTY: _template_mapper(
        "FAILED_PRECONDITION", "queue {0} and its dead-letter queue hold {1} messages"
    ),
    Reason.USER_PROTECTED: _template_mapper(
        "FAILED_PRECONDITION", "user {0} cannot be managed: a controller manages neither itself nor a user with ROOT"
    ),
    Reason.OPTION_FIXED: _queue_option_error_mapper(
        "the option {1} of queue {0} is immutable; to change it, create another queue"
    ),
    Reason.OPTIONS_CHANGED: _template_mapper(
        "ABORTED", "other calls keep changing the options of queue {0}; try again"
    ),
    Reason.QUEUE_LOCKED: _template_mapper("FAILED_PRECONDITION", "queue {0} is exclusive to another consumer"),
    Reason.FETCH_NOT_ALLOWED: _queue_option_error_mapper(
        "queue {0} has the option {1}, so it delivers only by a streaming RPC"
    ),
    Reason.VHOST_NOT_FOUND: _template_mapper("NOT_FOUND", "the virtual host was deleted"),
    Reason.DEFAULT_VHOST: _template_mapper("FAILED_PRECONDITION", "the default virtual host cannot be deleted"),
    Reason.VHOST_FULL: _vhost_full,
    Reason.INVALID_BINDING: _invalid_binding,
    Reason.ROUTES_CHANGED: _routing_changed_error,
    Reason.NOT_A_STREAM: _template_mapper("FAILED_PRECONDITION", "queue {0} is not a stream"),
    Reason.NOT_FOR_STREAMS: _unsupported_on_stream_error,
    Reason.READER_FENCED: _template_mapper(
        "FAILED_PRECONDITION", "reader {1} of stream {0} was replaced by another instance, reset or deleted"
    ),
    Reason.READER_NOT_FOUND: _template_mapper("NOT_FOUND", "stream {0} has no reader {1}"),
    Reason.LIMIT: _limit_error,
    Reason.REPLY_FORGOTTEN: lambda _: outcome_unknown(),
    Reason.INTERNAL: _internal_error,
}


# --- membership changes ---
_CHANGE_CODES: Final[dict[ChangeReason, str]] = {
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
_TRANSIENT_CHANGE_REASONS: Final = (ChangeReason.PENDING, ChangeReason.NOT_CAUGHT_UP)


def membership_change_error(rejected: ChangeRejected, member: int = 0) -> CallError:
    """Return the error for a rejected membership change. `member` is 0 if its id is unknown."""
    return call_error(
        _CHANGE_CODES[rejected.reason],
        "{}",
        _one_line(rejected.text),
        reason=rejected.reason.name,
        retry_after_s=_RETRY_AFTER_S if rejected.reason in _TRANSIENT_CHANGE_REASONS else None,
        metadata={"member": member} if member else None,
    )


def unknown_member_error(member: int) -> CallError:
    """Return the error for a member that is not in the configuration."""
    text = "there is no member {} in the cluster"
    return call_error("NOT_FOUND", text, member, reason=ChangeReason.UNKNOWN_MEMBER.name)


def not_a_voter_error(member: int) -> CallError:
    """Return the error for a leadership transfer to a learner."""
    text = "member {} is a learner and cannot lead: promote it first"
    return call_error("FAILED_PRECONDITION", text, member, reason="NOT_A_VOTER")


def successor_has_alarm_error(member: int, alarms: tuple[str, ...]) -> CallError:
    """Return the error for a leadership transfer to a member with resource alarms."""
    text = "member {} has a {} alarm, and would block all publishes as the leader: clear the alarm first"
    return call_error("FAILED_PRECONDITION", text, member, TrustedText(" and ".join(alarms)), reason="HAS_ALARM")


def transfer_failed_error(leader: int) -> CallError:
    """Return the error for a leadership transfer after which `leader` is still the leader."""
    return call_error(
        "FAILED_PRECONDITION",
        "leadership did not move away from member {} in time: no other voter was ready to lead",
        leader,
        reason="NOT_TRANSFERRED",
        retry_after_s=_RETRY_AFTER_S,
    )


def member_unreachable_error(address: str, why: str) -> CallError:
    """Return the error for AddMember when no member at the address proves its identity."""
    return call_error(
        "FAILED_PRECONDITION", "no member responds at {}: {}", address, _one_line(why), reason="UNREACHABLE"
    )


def member_of_other_cluster_error(address: str) -> CallError:
    """Return the error for AddMember when the member at the address belongs to another cluster."""
    text = (
        "the member at {} belongs to another cluster: give it an empty data directory, and start it without "
        "member.bootstrap"
    )
    return call_error("FAILED_PRECONDITION", text, address, reason="STRANGER")


def member_too_old_error(address: str, state_version: int) -> CallError:
    """Return the error for AddMember when the member does not support the cluster's state version."""
    text = "the member at {} runs a version of Sybline that is too old for this cluster, whose state version is {}"
    return call_error("FAILED_PRECONDITION", text, address, state_version, reason="MEMBERS_TOO_OLD")


def _one_line(text: str) -> TrustedText:
    """Put a message from replication on one line. Its client-supplied values are validated and need no quoting."""
    return TrustedText(" ".join(text.split()))


# --- exceptions ---
_UPGRADE_S: Final = 10.0  # The time that a member may need to return from an upgrade.
_TIMER_S: Final = 0.01  # A timer may fire this much too early.


def _publish_blocked(error: PublishBlocked) -> CallError:
    if error.voters:
        text = "nothing was done: this cluster is new, and accepts messages once it has {} voting members"
        return call_error(error.status, text, error.voters, reason="TOO_FEW_VOTERS", retry_after_s=_RETRY_AFTER_S)
    reason, metadata = f"{error.resource.upper()}_FULL", {"member": error.member}
    return call_error("RESOURCE_EXHAUSTED", str(error), reason=reason, retry_after_s=_ALARM_RETRY_S, metadata=metadata)


def to_call_error(error: SyblineError, remaining_s: float) -> CallError:
    """Map an exception of replication or hashing to a CallError. `remaining_s` is the time left for the call."""
    if isinstance(error, NoLeader):
        return no_leader()
    if isinstance(error, DataDamaged):
        text = f"{error}; retry after its repair, or ask another member"
        return call_error(error.status, text, reason="DATA_DAMAGED", retry_after_s=_RETRY_AFTER_S)
    if isinstance(error, Behind):
        text = "this member is behind the leader, retry or ask another one"
        return call_error(error.status, text, reason="BEHIND", retry_after_s=_RETRY_AFTER_S)
    if isinstance(error, PublishBlocked):
        return _publish_blocked(error)
    if isinstance(error, DiskFull):
        return call_error(
            error.status,
            "disk is full on member {}, nothing was done",
            error.member,
            reason="DISK_FULL",
            retry_after_s=error.retry_after_s,
            metadata={"member": error.member},
        )
    if isinstance(error, Overloaded):
        return call_error(
            error.status,
            "limit reached: {}, retry in {} s",
            TrustedText(error.limit),
            max(1, round(error.retry_after_s)),
            reason="OVERLOADED",
            retry_after_s=error.retry_after_s,
            metadata={"limit": error.limit},
        )
    if isinstance(error, MembersTooOld):
        text = "this call needs all members to be upgraded, nothing was done: {}"
        return call_error(
            error.status, text, TrustedText(str(error)), reason="MEMBERS_TOO_OLD", retry_after_s=_UPGRADE_S
        )
    if isinstance(error, DeadlinePassed):
        text = "the deadline passed, the outcome of the call is unknown"
        return call_error(error.status, text, reason="OUTCOME_UNKNOWN")
    if isinstance(error, OutcomeUnknown):
        return outcome_unknown()
    if isinstance(error, NotProposed) and remaining_s <= _TIMER_S:
        return call_error(error.status, "the deadline passed, nothing was done", reason="NOT_APPLIED")
    text = "this member is no longer accepting calls, nothing was done"
    return call_error("UNAVAILABLE", text, reason="NOT_APPLIED", retry_after_s=_RETRY_AFTER_S)
