"""The replies to commands, as plain data. They are cached in the state, so a duplicate gets the same reply (P-9).

A rejection has a reason and the values for its text. The API writes the text, so the wording can change without
changing the state.
"""

from enum import StrEnum
from typing import TypeAlias

from sybline.state_machine.versions import CANCELLED_JOBS, NUMBERED_PUBLISHES, RESULTS, Stored


class Reason(StrEnum):
    """Why a command was rejected. The values are stored in checkpoints and never change meaning.

    The comments in parentheses say what `Rejected.subject` and `Rejected.values` hold.
    """

    # caller
    UNAUTHENTICATED = "unauthenticated"  # the session or its user is gone
    FORBIDDEN = "forbidden"  # (object; values: action)
    INVALID_LOGIN = "invalid_login"
    IDENTITY_BOUND = "identity_bound"  # (subject; values: the user that has it) from state version 5 on
    OTHER_USERS_PASSWORD = "other_users_password"  # noqa: S105 - a reason, not a secret
    # queues and keys
    QUEUE_NOT_FOUND = "queue_not_found"  # (queue)
    # (queue) Add/DeleteRoutingKey have their own text.
    BIND_QUEUE_NOT_FOUND = "bind_queue_not_found"
    KEY_NOT_FOUND = "key_not_found"  # (first key; values: up to 10 keys)
    QUEUE_EXISTS = "queue_exists"  # (queue; values: field, value of the queue, asked value, optional hint)
    DEAD_LETTER_NAME_TAKEN = "dead_letter_name_taken"  # (name of the dead-letter queue)
    DEAD_LETTER_OWNED = "dead_letter_owned"  # (queue; values: owner)
    LAST_BINDING = "last_binding"  # (queue)
    NOT_DEAD_LETTER = "not_dead_letter"  # (queue) redrive needs one
    QUEUE_FULL = "queue_full"  # (queue; values: size, total, asked, or none if a stream is held)
    QUEUE_BYTES_FULL = "queue_bytes_full"  # (queue; values: max bytes, bytes in the queue, asked)
    BATCH_NEVER_FITS = "batch_never_fits"  # (queue; values: size, asked)
    BATCH_TOO_MIXED = "batch_too_mixed"  # (values: runs in all queues, the limit)
    IDEMPOTENCY_CONFLICT = "idempotency_conflict"  # (key)
    FRAME_MISSING = "frame_missing"  # (values: newest sequence of the producer, the one that must come first)
    # messages
    MESSAGE_NOT_FOUND = "message_not_found"  # in AckFailure
    LEASE_LOST = "lease_lost"  # in AckFailure
    # accounts
    USER_EXISTS = "user_exists"  # (user)
    USER_NOT_FOUND = "user_not_found"  # (user)
    LAST_USER = "last_user"
    LAST_ROOT = "last_root"
    ROLE_EXISTS = "role_exists"  # (role)
    ROLE_NOT_FOUND = "role_not_found"  # (role)
    ROLE_NOT_ASSIGNED = "role_not_assigned"  # (role; values: user)
    ROLE_ASSIGNED = "role_assigned"  # (role) cannot be deleted
    ROLE_CHANGED = "role_changed"  # (role) its permissions are no longer the expected ones
    ROLE_BUILT_IN = "role_built_in"  # (role)
    # owners, from state version 3 on
    OTHER_OWNER = "other_owner"  # (queue or user; values: its owner, or "")
    IS_DEAD_LETTER = "is_dead_letter"  # (queue; values: the queue whose dead letters it has)
    QUEUE_NOT_EMPTY = "queue_not_empty"  # (queue; values: messages, dead letters included)
    USER_PROTECTED = "user_protected"  # (user)
    # delivery features, from state version 3 on
    EXCHANGE_NOT_FOUND = "exchange_not_found"  # (exchange)
    EXCHANGE_EXISTS = "exchange_exists"  # (exchange; values: field, value of the exchange, asked value)
    EXCHANGE_INTERNAL = "exchange_internal"  # (exchange) clients cannot publish to it
    INVALID_PATTERN = "invalid_pattern"  # (pattern; values: what it has too many of, the limit)
    UNROUTABLE = "unroutable"  # (exchange; values: routing key) no binding matches
    ROUTE_TOO_COMPLEX = "route_too_complex"  # (exchange; values: routing key, the limit of steps)
    ROUTING_BUDGET_EXCEEDED = "routing_budget_exceeded"  # (values: the limit of steps) by earlier keys of the frame
    SKIPPED = "skipped"  # (queue) in KeyRejected: only this queue misses the messages after `stored`
    DELAY_TOO_LONG = "delay_too_long"  # (values: the delay that `deliver_at_ms` means, the limit)
    OPTION_FIXED = "option_fixed"  # (queue; values: option) it cannot change after creation
    OPTIONS_CHANGED = "options_changed"  # (queue) its options are no longer the expected ones
    QUEUE_LOCKED = "queue_locked"  # (queue) it is exclusive to another consumer
    FETCH_NOT_ALLOWED = "fetch_not_allowed"  # (queue; values: option) it serves only subscriptions
    # virtual hosts and the remaining routing, from state version 4 on
    VHOST_NOT_FOUND = "vhost_not_found"  # the caller's virtual host was deleted
    DEFAULT_VHOST = "default_vhost"  # it cannot be deleted
    VHOST_FULL = "vhost_full"  # (values: max bytes, bytes in its queues, asked)
    INVALID_BINDING = "invalid_binding"  # (exchange; values: why)
    ROUTES_CHANGED = "routes_changed"  # (exchange) the member did not know that the route depends on headers
    # streams, from state version 5 on
    NOT_A_STREAM = "not_a_stream"  # (queue)
    NOT_FOR_STREAMS = "not_for_streams"  # (stream; values: what it does not support, in words)
    READER_FENCED = "reader_fenced"  # (stream; values: reader) it was replaced, reset or deleted
    READER_NOT_FOUND = "reader_not_found"  # (stream; values: reader)
    # unique jobs, from state version 7 on
    # (queue; values: the start and the end of each range of the key's messages that it has dropped) in KeyRejected
    DUPLICATE = "duplicate"
    UNIQUE_KEYS_FULL = "unique_keys_full"  # (queue; values: the limit)
    # limits for groups, from state version 7 on
    NOT_FOR_DEAD_LETTERS = "not_for_dead_letters"  # (dead-letter queue; values: what it does not support, in words)
    # delayed exchanges and schedules, from state version 8 on
    HOLDING_QUEUE = "holding_queue"  # (queue; values: its delayed exchange) nothing else may use it
    WRONG_CLOCK = "wrong_clock"  # (schedule; values: the cluster's time, the scheduler's time)
    WRONG_LAST_RUN = "wrong_last_run"  # (schedule; values: the stored time, the scheduler's)
    SCHEDULE_NOT_FOUND = "schedule_not_found"  # (queue; values: schedule)
    CLAIM_DENIED = "claim_denied"  # (schedule; values: a `ScheduleState`) from state version 9 on
    # bounds
    LIMIT = "limit"  # (limit's name in words; values: the limit)
    # request numbers (P-9)
    REPLY_FORGOTTEN = "reply_forgotten"  # the outcome is not known any more: OutcomeUnknown
    # a bug, deterministic on every member (C-9)
    INTERNAL = "internal"  # (exception type)


class Reply(Stored, frozen=True):
    """Base of all replies."""


class Rejected(Reply, frozen=True, tag=0):
    """The command was rejected, and nothing has changed (G-5)."""

    reason: Reason
    subject: str = ""
    values: tuple[str | int, ...] = ()


class Done(Reply, frozen=True, tag=1):
    """The command succeeded. `changed` is false if the state was already as requested."""

    changed: bool = True


class Enqueued(Reply, frozen=True, tag=2):
    """The batch is stored; message n of the batch has position `index << 20 | n`."""

    index: int
    duplicate: bool = False


class KeyRejected(Stored, frozen=True):
    """Why a batch's messages with one routing key were not stored.

    If queues skipped them or dropped them as duplicates, the reply has one such record per queue.
    """

    key_number: int  # index into `Enqueue.routing_keys`
    refused: Rejected
    stored: int = 0  # The number of leading messages that did fit.


class PartlyEnqueued(Reply, frozen=True, tag=7):
    """The published batch is stored, except for messages with some routing keys."""

    index: int
    keys: tuple[KeyRejected, ...]


class PartRejected(Stored, frozen=True):
    """The rejected routing keys of one part of a split batch: the sequence numbers in (after, sequence]."""

    after: int
    sequence: int
    keys: tuple[KeyRejected, ...]  # `stored` counts from the first of these messages.


class PartEnqueued(Reply, frozen=True, tag=9):
    """One part of a split batch is stored. With a producer id, `rejected` covers the earlier parts too (T-10)."""

    index: int
    rejected: tuple[PartRejected, ...]
    since = 4


class Resent(Reply, frozen=True, tag=14):
    """The batch was not stored, because its first messages have been applied before (T-15)."""

    outcomes: tuple[Rejected | None, ...]  # Of those messages. None means stored.
    since = NUMBERED_PUBLISHES


class Delivery(Stored, frozen=True):
    """`count` consecutive messages with the same size and delivery history, leased to the caller."""

    position: int
    count: int
    size_bytes: int  # see `sizes.py`
    failures: int  # failed attempts so far
    acquired_count: int  # leases granted so far, this one included


class Leased(Reply, frozen=True, tag=3):
    deliveries: tuple[Delivery, ...]  # in delivery order


class AckFailure(Stored, frozen=True):
    position: int
    count: int
    reason: Reason  # MESSAGE_NOT_FOUND or LEASE_LOST


class AckResult(Reply, frozen=True, tag=4):
    """The reply to an ack, nack or reject: the number of successes, including retries, and the failures (B-4)."""

    settled: int
    failed: tuple[AckFailure, ...] = ()


class Moved(Reply, frozen=True, tag=5):
    """The reply to Purge or Redrive: the number of messages removed or moved. RunSchedule gets the due time."""

    count: int


class JobsCancelled(Reply, frozen=True, tag=21):
    """The reply to CancelJobs."""

    numbers: tuple[int, ...]  # Of the command's jobs that it has removed.
    holders: tuple[tuple[int, bytes], ...]  # The number and the consumer of those that were leased.
    since = CANCELLED_JOBS


class SessionOpened(Reply, frozen=True, tag=6):
    consumer: bytes
    expires_ms: int  # log time
    resumed: bool


class ResultsStored(Reply, frozen=True, tag=20):
    """The reply to StoreResults."""

    outcomes: tuple[tuple[bool, int], ...]  # For each result: whether it was stored, and the value of its counter.
    since = RESULTS


class Replies(Reply, frozen=True, tag=8):
    """The reply to a batch: one for each of its commands."""

    replies: "tuple[AnyReply, ...]"
    since = 3


AnyReply: TypeAlias = (
    Rejected
    | Done
    | Enqueued
    | PartlyEnqueued
    | PartEnqueued
    | Resent
    | Leased
    | AckResult
    | Moved
    | JobsCancelled
    | SessionOpened
    | ResultsStored
    | Replies
)
