"""The options of a queue, defined once.

`FIELDS` is the table from which the API, the client, the command line, definitions, the audit log, the console, the
operator and the reference docs take names, ranges and descriptions. It consists of `LIMITS` (max messages, bytes and
attempts) and `FEATURE_FIELDS` (all other options, stored as a `QueueFeatures`).

The command line imports this package at every start, so it must not import protobuf.
"""

from sybline.queue_options.combinations import check_combination, check_dead_letter_queue, check_stream
from sybline.queue_options.fill import count_messages, fill_ratios
from sybline.queue_options.kinds import (
    Duration,
    Flag,
    InvalidOption,
    Limit,
    Name,
    Number,
    OneOf,
    QueueField,
    RateLimit,
    expand_rate_limit_text,
)
from sybline.queue_options.options import (
    BY_NAME,
    DEFAULTS,
    FEATURE_FIELDS,
    FIELDS,
    FLOW_OPTIONS,
    GROUP_EXCEPTION_OPTIONS,
    LIMITS,
    UNIQUE_OPTIONS,
    QueueKeywords,
    QueueOptions,
)

__all__ = [
    "BY_NAME",
    "DEFAULTS",
    "FEATURE_FIELDS",
    "FIELDS",
    "FLOW_OPTIONS",
    "GROUP_EXCEPTION_OPTIONS",
    "LIMITS",
    "UNIQUE_OPTIONS",
    "Duration",
    "Flag",
    "InvalidOption",
    "Limit",
    "Name",
    "Number",
    "OneOf",
    "QueueField",
    "QueueKeywords",
    "QueueOptions",
    "RateLimit",
    "check_combination",
    "check_dead_letter_queue",
    "check_stream",
    "count_messages",
    "expand_rate_limit_text",
    "fill_ratios",
]
