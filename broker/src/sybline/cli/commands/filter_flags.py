"""The flags that make a message filter, for `sybline queues peek`, `count`, `purge` and `redrive`."""

import argparse
import time
from datetime import UTC, datetime
from typing import Any, Final

from sybline.cli.arguments import UsageError, require_utf8
from sybline.client.job_views.filters import STATES
from sybline.client.job_views.queues import JOB_STATES
from sybline.util.choices import to_choice
from sybline.util.durations import parse_duration_ms
from sybline.util.shell import flag_words
from sybline.v1 import queues_pb2 as pb

# The API has other names for two states than the manual.
STATE_LABELS: Final = {number: label for label, number in STATES.items()}
_TEXTS: Final = {
    "job": ("NAME", "the job has this name, such as a Celery task's"),
    "job_id": ("ID", "the job has this id"),
    "group": ("NAME", "the message is of this group, or tenant"),
    "contains": ("TEXT", "the body, a header or the error contains this text"),
    "error": ("TEXT", "its error contains this text"),
    "error_type": ("TYPE", "its error has this type, as `count --by error_type` shows it"),
    "cause": ("CAUSE", "its error has this type and was raised in this line, as `count --by cause` shows it"),
    "job_state": ("STATE", "the job is waiting, scheduled, running, retrying or failed"),
    "reason": ("REASON", "why it was dead-lettered: delivery_limit, discarded, expired, overflow or recovered"),
    "session": ("ID", "this session holds it unacked; see `sybline sessions list`"),
}
TIME_FORMS: Final = "an age such as 2h, or a time with its zone such as 2030-01-31T08:00Z"
_TIMES: Final = {
    "since": f"it failed, or else entered the queue, at this time or later: {TIME_FORMS}",
    "until": "the same, before this time",
}
_TIME_MS_MAX: Final = 253_370_764_800_000  # The year 9999.
_TRIMMED: Final = ("reason", "session")


def add_filter_flags(parser: Any) -> None:
    """Add the flags to a command's parser."""
    group = parser.add_argument_group(
        "filter", "A message must meet all conditions. Names, ids and values match exactly, without wildcards."
    )
    for name, (metavar, text) in _TEXTS.items():
        options: dict[str, Any] = {} if name in _TRIMMED else {"type": require_utf8}
        group.add_argument(*spell_flag(name), metavar=metavar, help=text, **options)
    for name, text in _TIMES.items():
        group.add_argument(_flag(name), type=parse_time_ms, metavar="TIME", help=text)
    group.add_argument(
        "--header",
        action="append",
        default=[],
        type=_parse_header,
        metavar="NAME=VALUE",
        help="a header, or an AMQP property such as message_id, has this value; repeatable",
    )
    group.add_argument(
        "--state",
        action="append",
        default=[],
        choices=tuple(STATES),
        type=_parse_state,
        help="the message is in this state; repeat it for any of several",
    )


def _flag(name: str) -> str:
    return "--" + name.replace("_", "-")


def spell_flag(name: str) -> tuple[str, ...]:
    """Return the flags of a condition."""
    return ("--group", "--tenant") if name == "group" else (_flag(name),)


def _parse_state(text: str) -> str:
    state = to_choice(text, (*STATES, *JOB_STATES))
    if state in JOB_STATES and state not in STATES:
        raise argparse.ArgumentTypeError(f"{state} is the state of a job, not of a message; use --job-state {state}")
    return state


def parse_time_ms(text: str) -> int:
    """Return the Unix time that a flag names. An age counts back from now."""
    if not text.isdecimal() and (age_ms := parse_duration_ms(text, is_age=True)) is not None:
        return max(1, time.time_ns() // 1_000_000 - age_ms)
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        moment = None
    if moment is None or moment.tzinfo is None:
        raise argparse.ArgumentTypeError(f"must be {TIME_FORMS}, not {text!a:.60}")
    return min(max(1, round(moment.timestamp() * 1000)), _TIME_MS_MAX)


def _format_time(at_ms: int) -> str:
    return datetime.fromtimestamp(at_ms / 1000, UTC).isoformat(timespec="milliseconds") if at_ms else ""


def _parse_header(text: str) -> tuple[str, str]:
    name, _, value = require_utf8(text).partition("=")
    if not (name and value):  # An unset shell variable must not select anything.
        raise argparse.ArgumentTypeError(f"{text!a} is not NAME=VALUE")
    return name, value


def read_filter(arguments: argparse.Namespace) -> pb.MessageFilter:
    """Return the filter that the flags describe."""
    texts = {name: getattr(arguments, name) for name in _TEXTS}
    texts |= {f"{name}_ms": getattr(arguments, name) for name in _TIMES}
    return pb.MessageFilter(headers=dict(arguments.header), states=[STATES[each] for each in arguments.state], **texts)


def check_ids_stand_alone(arguments: argparse.Namespace) -> None:
    """Raise UsageError if --id is combined with another way to select messages."""
    if arguments.id and (arguments.count or list_conditions(read_filter(arguments))):
        raise UsageError("--id names the messages, so --count and a filter cannot be used with it")


def list_conditions(wanted: pb.MessageFilter) -> set[str]:
    """Return the names of the fields that a filter sets."""
    return {field.name for field, _ in wanted.ListFields()}


def list_filter_flags(wanted: pb.MessageFilter) -> list[str]:
    """Return a filter as the words of a command."""
    flags = [(_flag(name), getattr(wanted, name)) for name in _TEXTS]
    flags += [(_flag(name), _format_time(getattr(wanted, f"{name}_ms"))) for name in _TIMES]
    flags += [("--header", f"{name}={value}") for name, value in sorted(wanted.headers.items())]
    flags += [("--state", STATE_LABELS[each]) for each in wanted.states]
    return [word for flag, value in flags for word in flag_words(flag, value)]
