"""The flags for the options of a queue."""

import argparse
import json
from collections.abc import Iterable
from functools import partial
from typing import Any, Final

from sybline.cli.arguments import choice_kwargs, integer_parser, parse_text, print_diagnostics, warn_of_missing_unit
from sybline.queue_options import (
    Duration,
    Flag,
    Limit,
    Name,
    Number,
    OneOf,
    QueueField,
    RateLimit,
)
from sybline.queue_options.rates import parse_rate
from sybline.util.text import trim

# The same options in a job team's words.
_JOB_FLAGS: Final = {
    "max_unacked": ("--max-running",),
    "group_max_unacked": ("--tenant-max-running", "--tenant-max-unacked"),
    "group_rate_limit": ("--tenant-rate-limit",),
    "group_rate_period_ms": ("--tenant-rate-period",),
    "group_rate_burst": ("--tenant-rate-burst",),
}


def add_option_flags(parser: Any, fields: Iterable[QueueField], *, is_change: bool) -> None:
    """Add a flag for each option. A flag that is left out leaves its option unspecified."""
    group = parser.add_argument_group("queue options")
    for each in fields:
        default = "unchanged" if is_change else _describe_default(each)
        group.add_argument(
            each.flag,
            *_JOB_FLAGS.get(each.name, ()),
            dest=each.name,
            help=f"{each.help} (default: {default})",
            **_value_parsing_kwargs(each),
        )
        if is_change and isinstance(each, Name):  # No flag accepts an empty value.
            flag = each.flag.replace("--", "--no-", 1)
            group.add_argument(flag, dest=each.name, action="store_const", const="", help=f"remove {each.flag}")


def _describe_default(field: QueueField) -> str:
    return (
        f"the setting {field.setting_name}" if isinstance(field, Limit) else field.format_value(field.default) or "none"
    )


def _value_parsing_kwargs(field: QueueField) -> dict[str, Any]:
    """Return the arguments of `add_argument` that parse a field's value."""
    if isinstance(field, Duration):
        return {"type": partial(_parse_duration, field), "metavar": "DURATION"}
    if isinstance(field, RateLimit):
        return {"type": partial(_parse_rate_limit, field), "metavar": "RATE"}
    if isinstance(field, Number):
        return {
            "type": integer_parser(field.minimum, field.maximum, is_size=field.is_size),
            "metavar": "SIZE" if field.is_size else "N",
        }
    if isinstance(field, OneOf):
        return choice_kwargs(field.choices)
    if isinstance(field, Flag):
        return {"action": argparse.BooleanOptionalAction}
    return {"type": parse_text, "metavar": "NAME"}


def _parse_rate_limit(field: RateLimit, text: str) -> int | str:
    """Validate a rate limit flag. Return a number as an int, and a text such as `100/m` unchanged."""
    value = int(text) if trim(text).isdecimal() else text
    if not (field.allows(value) or parse_rate(value)):
        raise argparse.ArgumentTypeError(f"{text!a} is not allowed; allowed: {field.allowed}")
    return value


def _parse_duration(field: Duration, text: str) -> int:
    milliseconds = field.parse(trim(text), lambda warning: print_diagnostics([warning], kind="warning: "))
    if milliseconds is None:
        raise argparse.ArgumentTypeError(f"{text!a} is not allowed; allowed: {field.allowed_duration_syntax}")
    if field.name == "unique_for_ms":  # The same number in an argument or a policy would silently repeat jobs.
        warn_of_missing_unit(text, at_least=1)
    else:
        warn_of_missing_unit(text)
    return milliseconds


def parse_queue_arguments(text: str) -> dict[str, Any]:
    """Parse RabbitMQ queue arguments from a JSON object."""
    try:
        arguments = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise argparse.ArgumentTypeError(f"the value is not valid JSON: {error}") from error
    if not isinstance(arguments, dict):
        raise argparse.ArgumentTypeError('the value must be a JSON object, such as {"x-max-length": 10}')
    return arguments
