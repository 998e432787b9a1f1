"""The rules that involve more than one option of a queue."""

from typing import Final

from sybline import limits
from sybline.queue_options.kinds import InvalidOption
from sybline.queue_options.options import DEFAULTS, FIELDS, QueueOptions
from sybline.util.durations import write_duration

RETENTION_OPTIONS: Final = ("retention_ms", "retention_bytes")
STREAM_OPTIONS: Final = (*RETENTION_OPTIONS, "max_messages", "max_bytes")


def check_combination(options: QueueOptions, *, dead_letters: bool) -> None:
    """Check a queue's options for conflicts with each other. Unspecified options count as their defaults.

    Args:
        options: The options, each within its range.
        dead_letters: Whether the queue has a dead-letter queue of its own.

    Raises:
        InvalidOption: two options conflict.
    """
    options = options.completed()
    for name in ("dead_letter_exchange", "dead_letter_routing_key"):
        if dead_letters and getattr(options, name):
            raise InvalidOption(name, f"{name} cannot be set on a queue that has its own dead-letter queue")
    if options.empty_dead_letter_routing_key and (options.dead_letter_routing_key or not options.dead_letter_exchange):
        text = "empty_dead_letter_routing_key needs dead_letter_exchange, and no dead_letter_routing_key"
        raise InvalidOption("empty_dead_letter_routing_key", text)
    if options.overflow == "reject" and options.is_exclusive_or_auto_delete:
        text = "overflow must be skip or drop_oldest on an exclusive or auto-delete queue, not reject"
        raise InvalidOption("overflow", text)
    if options.max_messages == 0 and not options.has_zero_length_limit:
        text = "max_messages must be at least 1; 0 (keep no ready messages) is allowed only with limits_exclude_unacked"
        raise InvalidOption("max_messages", text)
    if options.max_messages == 0 and dead_letters:  # Its dead-letter queue would get the same limit.
        raise InvalidOption("max_messages", "max_messages must be at least 1 on a queue with its own dead-letter queue")
    if 0 < (options.max_bytes or 0) < 2 * (options.retention_bytes or 0):
        text = (
            "max_bytes must be at least twice retention_bytes, or the stream could be full before it deletes anything"
        )
        raise InvalidOption("max_bytes", text)
    base, maximum = options.retry_delay_ms or 0, options.retry_delay_max_ms or 0
    if maximum < base:
        text = f"must be at least retry_delay_ms, which is {write_duration(base)}, not {write_duration(maximum)}"
        raise InvalidOption("retry_delay_max_ms", f"retry_delay_max_ms {text}")


def check_dead_letter_queue(options: QueueOptions) -> None:
    """Check the options for a queue's own dead-letter queue.

    Raises:
        InvalidOption: an option does not apply to a dead-letter queue.
    """
    if options.overflow == "skip":  # A dead letter has no other place, so it is parked instead.
        raise InvalidOption("overflow", "overflow must be reject or drop_oldest on a dead-letter queue, not skip")
    for each in FIELDS:
        if not each.applies_to_dead_letters and getattr(options, each.name) not in (None, getattr(DEFAULTS, each.name)):
            allowed = ", ".join(each.name for each in FIELDS if each.applies_to_dead_letters)
            raise InvalidOption(
                each.name, f"{each.name} cannot be set on a dead-letter queue, which supports only {allowed}"
            )


def check_stream(options: QueueOptions, *, is_stream: bool) -> None:
    """Check that a stream has only options that streams support, and that only streams have retention options.

    Raises:
        InvalidOption: an option is invalid for this queue type.
    """
    for name, value in options.specified().items():
        if value == getattr(DEFAULTS, name):
            continue
        if is_stream and name not in STREAM_OPTIONS:
            raise InvalidOption(
                name, f"{name} cannot be set on a stream, which supports only {', '.join(STREAM_OPTIONS)}"
            )
        if not is_stream and name in RETENTION_OPTIONS:
            raise InvalidOption(name, f"{name} can be set only on a queue of the type stream")
    if is_stream and limits.STREAM_MESSAGES_MAX < (options.max_messages or 0) < limits.QUEUE_NUMBER_MAX:
        raise InvalidOption("max_messages", f"max_messages of a stream must be at most {limits.STREAM_MESSAGES_MAX}")
