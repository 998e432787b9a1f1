"""The status code and error text of every rejection by the state machine (wire contract §6)."""

import pytest

import sybline.service.error_mapping as refusals
from sybline.api.statuses import encode_details
from sybline.service.error_mapping import batch_ack_error, rejection_error
from sybline.service.errors import RESERVED_TEXTS
from sybline.state_machine.replies import AckFailure, Reason, Rejected

UUID = "6f1a2b3c-0000-0000-0000-00000000002a"
# reason: (subject, values, code, text)
EXPECTED: dict[Reason, tuple[str, tuple[str | int, ...], str, str]] = {
    Reason.UNAUTHENTICATED: ("", (), "UNAUTHENTICATED", "no valid auth token provided"),
    Reason.FORBIDDEN: (
        "q",
        ("GetMessages",),
        "PERMISSION_DENIED",
        "does not have permission to perform action GetMessages on 'q'",
    ),
    Reason.INVALID_LOGIN: ("", (), "UNAUTHENTICATED", "invalid login details"),
    Reason.OTHER_USERS_PASSWORD: ("", (), "PERMISSION_DENIED", "password of another user cannot be changed"),
    Reason.QUEUE_NOT_FOUND: ("q", (), "NOT_FOUND", "queue does not exist: 'q'"),
    Reason.BIND_QUEUE_NOT_FOUND: ("q", (), "NOT_FOUND", "queue name used does not exist: 'q'"),
    Reason.KEY_NOT_FOUND: ("k", ("k", "l"), "NOT_FOUND", "routing key does not exist: 'k', 'l'"),
    Reason.EXCHANGE_NOT_FOUND: ("x", (), "NOT_FOUND", "exchange does not exist: 'x'"),
    Reason.EXCHANGE_INTERNAL: (
        "x",
        (),
        "PERMISSION_DENIED",
        "exchange 'x' is internal: publish to one that is bound to it",
    ),
    Reason.EXCHANGE_EXISTS: (
        "x",
        ("kind", "topic", "direct"),
        "ALREADY_EXISTS",
        "exchange 'x' exists with kind 'topic', asked for 'direct'",
    ),
    Reason.INVALID_PATTERN: ("a.*", ("words", 1), "INVALID_ARGUMENT", "topic pattern 'a.*' has more than 1 words"),
    Reason.UNROUTABLE: ("x", ("k",), "NOT_FOUND", "exchange 'x' routes the key 'k' to no queue"),
    Reason.ROUTE_TOO_COMPLEX: (
        "x",
        ("k", 9),
        "FAILED_PRECONDITION",
        "routing the key 'k' from exchange 'x' takes more than 9 steps; use fewer overlapping patterns or exchanges",
    ),
    Reason.ROUTING_BUDGET_EXCEEDED: (
        "",
        (9,),
        "RESOURCE_EXHAUSTED",
        "routing the earlier keys of this batch took more than 9 steps; retry with fewer routing keys at once",
    ),
    Reason.QUEUE_EXISTS: (
        "q",
        ("size", 5, 6),
        "ALREADY_EXISTS",
        "failed to create new queue: 'q' has max_messages 5; you asked for 6",
    ),
    Reason.DEAD_LETTER_NAME_TAKEN: (
        "q-dlq",
        (),
        "ALREADY_EXISTS",
        "failed to create new queue: 'q-dlq' exists already",
    ),
    Reason.DEAD_LETTER_OWNED: (
        "q-dlq",
        ("q",),
        "FAILED_PRECONDITION",
        "dead-letter queue 'q-dlq' belongs to queue 'q' and cannot be deleted before it; to empty it, purge it",
    ),
    Reason.LAST_BINDING: ("q", (), "FAILED_PRECONDITION", "each queue must have at least one routing key: 'q'"),
    Reason.NOT_DEAD_LETTER: ("q", (), "FAILED_PRECONDITION", "'q' is not a dead-letter queue"),
    Reason.QUEUE_FULL: (
        "q",
        (10, 9, 2),
        "RESOURCE_EXHAUSTED",
        "queue is full: 'q' holds 9 of 10 messages, asked for 2 more",
    ),
    Reason.QUEUE_BYTES_FULL: (
        "q",
        (10, 9, 2),
        "RESOURCE_EXHAUSTED",
        "queue is full: 'q' holds 9 of 10 bytes, asked for 2 more",
    ),
    Reason.BATCH_NEVER_FITS: (
        "q",
        (10, 11),
        "FAILED_PRECONDITION",
        "batch of 11 messages exceeds the size of queue 'q', which is 10",
    ),
    Reason.FRAME_MISSING: (
        "",
        (1, 2),
        "UNAVAILABLE",
        "a frame of this producer is missing: reopen the streaming RPC and resend unconfirmed messages",
    ),
    Reason.HOLDING_QUEUE: (
        "q",
        ("x",),
        "FAILED_PRECONDITION",
        "queue 'q' only holds the messages of the delayed exchange 'x'; use a queue that is bound to it",
    ),
    Reason.WRONG_LAST_RUN: (
        "s",
        (5, 7),
        "FAILED_PRECONDITION",
        "the last run was at 5 ms, not 7: decide again whether the schedule 's' is due",
    ),
    Reason.WRONG_CLOCK: (
        "s",
        (5, 7),
        "FAILED_PRECONDITION",
        "the cluster's time is 5 ms, not 7: correct the clock that sends the schedule 's'",
    ),
    Reason.CLAIM_DENIED: (
        "s",
        (0,) * 7,
        "FAILED_PRECONDITION",
        "the claim on the schedule 's' is denied; the error's metadata has the schedule's state",
    ),
    Reason.SCHEDULE_NOT_FOUND: ("q", ("s",), "NOT_FOUND", "queue 'q' has no schedule 's'"),
    Reason.SKIPPED: ("q", (), "RESOURCE_EXHAUSTED", "queue 'q' is full and has skipped the messages"),
    Reason.DUPLICATE: ("q", (0, 1), "ALREADY_EXISTS", "queue 'q' has dropped the messages as duplicates"),
    Reason.UNIQUE_KEYS_FULL: (
        "q",
        (5,),
        "RESOURCE_EXHAUSTED",
        "queue 'q' has reached its limit of 5 unique keys; lower its unique-for, which frees older keys at once, or "
        "spread the jobs over more queues; consuming frees only the keys of unique-until",
    ),
    Reason.NOT_FOR_DEAD_LETTERS: (
        "q",
        ("that",),
        "FAILED_PRECONDITION",
        "'q' is a dead-letter queue, which does not support that",
    ),
    Reason.DELAY_TOO_LONG: (
        "",
        (7, 5),
        "INVALID_ARGUMENT",
        "delay_ms and deliver_at_ms must be at most 5 ms from now, not 7 ms",
    ),
    Reason.BATCH_TOO_MIXED: (
        "",
        (100_001, 100_000),
        "FAILED_PRECONDITION",
        "batch is too large for one call: its messages of changing size or routing key make 100001 ranges "
        "in all queues, at most 100000 are allowed; send it in smaller batches",
    ),
    Reason.IDEMPOTENCY_CONFLICT: (
        "key",
        (),
        "ALREADY_EXISTS",
        "idempotency key 'key' was already used for different content",
    ),
    Reason.MESSAGE_NOT_FOUND: (UUID, (), "NOT_FOUND", f"could not find item with id: {UUID}"),
    Reason.LEASE_LOST: (UUID, (), "FAILED_PRECONDITION", f"could not find item with id: {UUID}: lease lost"),
    Reason.USER_EXISTS: ("u", (), "ALREADY_EXISTS", "username already taken"),
    Reason.USER_NOT_FOUND: ("u", (), "NOT_FOUND", "user does not exist"),
    Reason.LAST_USER: ("", (), "FAILED_PRECONDITION", "cannot delete all accounts, at least one must remain"),
    Reason.LAST_ROOT: ("", (), "FAILED_PRECONDITION", "at least one user must keep the role ROOT"),
    Reason.ROLE_EXISTS: ("r", (), "ALREADY_EXISTS", "role 'r' already exists"),
    Reason.ROLE_NOT_FOUND: ("r", (), "NOT_FOUND", "role with name 'r' does not exist"),
    Reason.ROLE_NOT_ASSIGNED: ("r", ("u",), "NOT_FOUND", "user with name 'u' does not have role 'r' to be unassigned"),
    Reason.ROLE_ASSIGNED: ("r", (), "FAILED_PRECONDITION", "role 'r' is assigned to users"),
    Reason.ROLE_CHANGED: ("r", (), "ABORTED", "another call has changed role 'r'; try again"),
    Reason.ROLE_BUILT_IN: ("r", (), "FAILED_PRECONDITION", "role 'r' is built in"),
    Reason.OPTION_FIXED: (
        "q",
        ("max_priority",),
        "FAILED_PRECONDITION",
        "the option 'max_priority' of queue 'q' is immutable; to change it, create another queue",
    ),
    Reason.OPTIONS_CHANGED: ("q", (), "ABORTED", "other calls keep changing the options of queue 'q'; try again"),
    Reason.QUEUE_LOCKED: ("q", (), "FAILED_PRECONDITION", "queue 'q' is exclusive to another consumer"),
    Reason.NOT_A_STREAM: ("q", (), "FAILED_PRECONDITION", "queue 'q' is not a stream"),
    Reason.NOT_FOR_STREAMS: (
        "s",
        ("a purge",),
        "FAILED_PRECONDITION",
        "queue 's' is a stream, which does not support a purge",
    ),
    Reason.READER_FENCED: (
        "s",
        ("r",),
        "FAILED_PRECONDITION",
        "reader 'r' of stream 's' was replaced by another instance, reset or deleted",
    ),
    Reason.READER_NOT_FOUND: ("s", ("r",), "NOT_FOUND", "stream 's' has no reader 'r'"),
    Reason.FETCH_NOT_ALLOWED: (
        "q",
        ("exclusive",),
        "FAILED_PRECONDITION",
        "queue 'q' has the option 'exclusive', so it delivers only by a streaming RPC",
    ),
    Reason.LIMIT: ("queues", (10_000,), "RESOURCE_EXHAUSTED", "number of queues has reached the limit of 10000"),
    Reason.REPLY_FORGOTTEN: ("", (), "UNKNOWN", "the outcome of the call is unknown"),
    Reason.OTHER_OWNER: ("q", ("shop/orders",), "FAILED_PRECONDITION", "'q' belongs to 'shop/orders'"),
    Reason.IDENTITY_BOUND: ("ann", ("u",), "FAILED_PRECONDITION", "'ann' is bound to user 'u' already"),
    Reason.IS_DEAD_LETTER: (
        "q-dlq",
        ("q",),
        "FAILED_PRECONDITION",
        "'q-dlq' is the dead-letter queue of 'q', and inherits that queue's owner",
    ),
    Reason.QUEUE_NOT_EMPTY: ("q", (3,), "FAILED_PRECONDITION", "queue 'q' and its dead-letter queue hold 3 messages"),
    Reason.USER_PROTECTED: (
        "ann",
        (),
        "FAILED_PRECONDITION",
        "user 'ann' cannot be managed: a controller manages neither itself nor a user with ROOT",
    ),
    Reason.VHOST_NOT_FOUND: ("", (), "NOT_FOUND", "the virtual host was deleted"),
    Reason.DEFAULT_VHOST: ("", (), "FAILED_PRECONDITION", "the default virtual host cannot be deleted"),
    Reason.VHOST_FULL: (
        "",
        (10, 9, 2),
        "RESOURCE_EXHAUSTED",
        "virtual host is full: its queues hold 9 of 10 bytes, asked for 2 more",
    ),
    Reason.INVALID_BINDING: ("x", ("no weight",), "INVALID_ARGUMENT", "invalid binding to exchange 'x': no weight"),
    Reason.ROUTES_CHANGED: (
        "x",
        (),
        "ABORTED",
        "the routing of exchange 'x' changed during the publish, and now depends on headers; publish again",
    ),
    Reason.INTERNAL: ("KeyError", (), "INTERNAL", "internal error while applying the command: KeyError"),
}


@pytest.mark.parametrize("reason", list(Reason))
def test_every_rejection_reason_maps_to_the_expected_status_code_and_text(reason: Reason) -> None:
    subject, values, code, text = EXPECTED[reason]
    error = rejection_error(Rejected(reason, subject, values))
    assert (error.code, error.text) == (code, text)
    assert error.reason


@pytest.mark.parametrize("reason", list(Reason))
@pytest.mark.parametrize("name", [*RESERVED_TEXTS, "a\nb" * 200, "ü" * 500])
def test_a_name_cannot_inject_text_into_an_error(reason: Reason, name: str) -> None:
    _, values, _, _ = EXPECTED[reason]
    told = tuple(name if isinstance(value, str) else value for value in values)
    if reason is Reason.QUEUE_EXISTS:
        told = ("routingKey", name, name)
    unsupported = (Reason.NOT_FOR_STREAMS, Reason.NOT_FOR_DEAD_LETTERS)
    if reason in (Reason.EXCHANGE_EXISTS, Reason.INVALID_PATTERN, Reason.INVALID_BINDING, *unsupported):
        told = (values[0], *told[1:])  # the first value is a word of ours
    subject = name if reason not in (Reason.LIMIT, Reason.INTERNAL) else "queues"
    if reason is Reason.FORBIDDEN:
        told = values  # an action is a word of ours
    error = rejection_error(Rejected(reason, subject, told))
    assert "\n" not in error.text
    assert len(error.text.encode()) <= 1024
    assert len(encode_details(error)) <= 4096
    if reason is not Reason.UNAUTHENTICATED:
        assert not any(reserved in error.text for reserved in RESERVED_TEXTS)


@pytest.mark.parametrize(
    ("difference", "text"),
    [
        (("retryLimit", -1, 3), "'q' has no max_attempts; you asked for 3"),
        (("retryLimit", 3, -1), "'q' has max_attempts 3; you asked for no limit"),
        (("size", 4_294_967_295, 5), "'q' has no max_messages; you asked for 5"),
        (("maxBytes", 9, 0), "'q' has max_bytes 9; you asked for no limit"),
    ],
)
def test_queue_limit_conflict_error_has_the_current_option_name_in_text_and_the_legacy_name_in_metadata(
    difference: tuple[str, int, int], text: str
) -> None:
    error = rejection_error(Rejected(Reason.QUEUE_EXISTS, "q", difference))
    assert (error.text, error.metadata) == (f"failed to create new queue: {text}", {"field": difference[0]})


def test_queue_conflict_error_states_the_existing_and_requested_routing_key_or_dead_letter_setting() -> None:
    by_key = rejection_error(Rejected(Reason.QUEUE_EXISTS, "q", ("routingKey", "k", "l")))
    by_flag = rejection_error(Rejected(Reason.QUEUE_EXISTS, "q", ("hasDLQueue", "true", "false")))
    assert by_key.text.endswith("has the routing key 'k'; you asked for 'l'")
    assert by_flag.text.endswith("has a dead-letter queue; you asked for none")


def test_a_transient_error_has_a_retry_delay() -> None:
    assert rejection_error(Rejected(Reason.QUEUE_FULL, "q", (1, 1, 1))).retry_after_s == 1.0
    assert rejection_error(Rejected(Reason.QUEUE_NOT_FOUND, "q")).retry_after_s is None


def test_batch_ack_error_lists_ten_ids_and_counts_all_failures_by_reason() -> None:
    failures = (AckFailure(0, 9_000, Reason.MESSAGE_NOT_FOUND), AckFailure(1 << 20, 1_000, Reason.LEASE_LOST))
    error = batch_ack_error(failures, [UUID] * refusals.FAILED_IDS_SHOWN_MAX, 10_000)
    assert error.code == "FAILED_PRECONDITION"
    assert error.text.startswith(f"10000 of 10000 ids could not be settled: {UUID}, ")
    assert error.text.count(UUID) == 10
    assert error.metadata == {"MESSAGE_NOT_FOUND": "9000", "LEASE_LOST": "1000"}
    assert len(error.text.encode()) <= 1024


def test_permission_error_without_a_resource_names_only_the_action() -> None:
    error = refusals.forbidden("CreateQueue", "")
    assert error.text == "does not have permission to perform action CreateQueue"


def test_unknown_producer_error_advises_restarting_the_sequence() -> None:
    error = rejection_error(Rejected(Reason.FRAME_MISSING, values=(0, 7)))
    text = "unknown or expired producer: resend unconfirmed messages with a new producer id, from sequence 1"
    assert (error.code, error.text) == ("ABORTED", text)


def test_batch_larger_than_the_queue_limit_is_not_retryable() -> None:
    error = rejection_error(Rejected(Reason.QUEUE_BYTES_FULL, "q", (100, 0, 200)))
    text = "messages of 200 bytes exceed the size of queue 'q', which is 100 bytes"
    assert (error.code, error.reason, error.text) == ("FAILED_PRECONDITION", "BATCH_NEVER_FITS", text)
    assert error.retry_after_s is None
