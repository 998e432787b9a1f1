"""The names of Sybline's extensions for job frameworks. They use only standard frames, so any client can send them."""

from typing import Final

JOBS_CAPABILITY: Final = "sybline.jobs"  # In connection.start: the member knows the names up to the next capability.
JOB_DEFAULTS_ARGUMENT: Final = "x-sybline-job-defaults"  # Of a passive queue.declare.
ERROR_QUEUE: Final = "amq.sybline.error"  # Declaring it sets the error text of a delivery's nack or reject.
LAST_ATTEMPT_HEADER: Final = "x-last-attempt"  # Of a delivery that another nack would dead-letter.
RETURN_DUPLICATE_HEADER: Final = "x-return-duplicate"  # Of a publish that wants a basic.return if it is dropped.
DUPLICATE_TEXT: Final = "DUPLICATE"  # The reply text of that return.
FREE_KEY_ARGUMENT: Final = "x-sybline-free-key"  # Of a passive queue.declare: the unique key of a finished job.
REDRIVEN_HEADER: Final = "x-sybline-redriven"  # Of a delivery that has come back from the dead letters.
JOB_HISTORY_CAPABILITY: Final = "sybline.job-history"  # The member applies the next argument.
JOB_HISTORY_ARGUMENT: Final = "x-sybline-job-history"  # With the job defaults: their `job_history_ms`.
KEY_EXPIRY_CAPABILITY: Final = "sybline.key-expiry"  # The member reads the header `x-unique-expires`.
# Of a passive queue.declare, whose count then includes delayed messages.
COUNT_DELAYED_ARGUMENT: Final = "x-sybline-count-delayed"
SLOTS_CAPABILITY: Final = "sybline.slots"  # The member knows the next name.
# Its response counts the delivery tags in `waiting` whose queue or group is paused.
SLOTS_QUEUE: Final = "amq.sybline.slots"  # Declaring it sets the `slots` of a channel, and the `order` of its queues.
ORPHANS_CAPABILITY: Final = "sybline.orphans"  # The member knows the next name.
# Declaring it asks for a job whose worker died at its last attempt. That comes as a basic.return from this exchange.
ORPHANS_QUEUE: Final = "amq.sybline.orphans"
JOB_LIMITS_CAPABILITY: Final = "sybline.job-limits"  # The member applies the next two arguments.
JOB_LIMITS_ARGUMENT: Final = "x-sybline-job-limits"  # With the job defaults: a table of the application's limits.
KEEP_LIMITS_ARGUMENT: Final = "x-sybline-keep-limits"  # They apply only to a queue that has never had any.
# If a client has a property of this name too, the member answers each of its heartbeats at once.
PING_CAPABILITY: Final = "sybline.ping"
# For a client with this property, a basic.return with the next code and the reason precedes a numbered message's nack.
# If it pings, it also gets connection.unblocked during a slow upload.
NOTICES_PROPERTY: Final = "sybline.notices"
NACK_REASON_CODE: Final = 506
# For a client with this property, a delayed exchange returns a mandatory message that would reach no queue now.
EARLY_RETURNS_PROPERTY: Final = "sybline.early-returns"
# The member knows the next name. A worker's client property of this name is a table: its secret `worker`, and the
# number of the `connection`.
RESUME_CAPABILITY: Final = "sybline.resume"
# Declaring it makes the deliveries of a channel resumable. Its arguments are the `grace` in ms, the delivery tags to
# `release` without a failed attempt, and the `connections` to take over, whose messages basic.get of this name returns.
RESUME_QUEUE: Final = "amq.sybline.resume"
# The member knows the argument `acked` of that name: the receipts of jobs that have succeeded without a lease.
LATE_ACKS_CAPABILITY: Final = "sybline.late-acks"
CANCELS_CAPABILITY: Final = "sybline.cancels"  # The member knows the next name.
# Declaring it asks for notices of a channel's cancelled jobs, each a basic.return from this exchange. The argument
# `cannot_stop` says why the worker cannot stop a running job, and is empty if it can.
CANCELS_QUEUE: Final = "amq.sybline.cancels"
RECEIPT_HEADER: Final = "x-sybline-receipt"  # Of a resumable delivery: `MESSAGE:DELIVERIES`, where MESSAGE is opaque.
CALLS_CAPABILITY: Final = "sybline.calls"  # The member knows the next name.
# A publish to it is a protobuf request of the API. Its routing key is the method, a colon and any text. A basic.return
# with that routing key has the response, or a `CallFailure`.
CALLS_EXCHANGE: Final = "amq.sybline.calls"
CALL_SUCCEEDED_CODE, CALL_FAILED_CODE = 200, 500


def error_arguments(delivery_tag: int, error: str, *flags: str) -> dict[str, object]:
    """Return the arguments with which to declare ERROR_QUEUE."""
    return {"delivery-tag": delivery_tag, "error": error} | dict.fromkeys(flags, True)


def orphan_arguments(routing_key: str, reply_text: str, *, is_stored: bool = True) -> dict[str, object]:
    """Return the arguments with which to declare ORPHANS_QUEUE, to end the claim of a returned job."""
    return {"queue": routing_key, "done": int(reply_text)} | ({} if is_stored else {"released": True})
