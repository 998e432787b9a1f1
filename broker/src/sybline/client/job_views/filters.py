"""Builds a message filter from keyword arguments."""

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any, Final, Literal, TypedDict
from uuid import UUID

from sybline.amqp_codec.properties import UNIQUE_KEY_HEADER
from sybline.clock import SystemClock
from sybline.util.durations import to_seconds
from sybline.v1 import queues_pb2 as pb

STATES: Final = {
    "ready": pb.MESSAGE_STATE_READY,
    "unacked": pb.MESSAGE_STATE_LEASED,
    "delayed": pb.MESSAGE_STATE_DELAYED,
    "scheduled": pb.MESSAGE_STATE_SCHEDULED,
    "blocked": pb.MESSAGE_STATE_BLOCKED,
    "parked": pb.MESSAGE_STATE_WAITING,
    "retained": pb.MESSAGE_STATE_RETAINED,
}
_RUN_NOW_CONDITIONS: Final = ("unique_key", "job", "job_id", "group", "contains", "error")


class HistoryFilter(TypedDict, total=False):
    """The conditions for finished runs. All that are given must hold, and none may be empty or None.

    Attributes:
        job: The full name of the task or actor.
        job_id: The id that its framework has given the job.
        group: Its group, or tenant.
        error: A part of its error.
        error_type: The class of its exception.
        cause: That class with its innermost frame, as a count by "cause" names it.
        since: The earliest time: a datetime with a zone, or an age such as "20m".
        until: The first time that is left out.
    """

    job: str
    job_id: str
    group: str | int | UUID
    error: str
    error_type: str
    cause: str
    since: datetime | timedelta | str
    until: datetime | timedelta | str


class JobFilter(HistoryFilter, total=False):
    """The conditions for the jobs in a queue: those of `HistoryFilter`, and these.

    Attributes:
        job_state: The state of the job. "failed" without `states` reads the queue's own dead-letter queue.
        states: Any of these states of its message, such as "ready" or "blocked".
        reason: Why it was dead-lettered.
        contains: A text in its body, its error or a header.
        headers: Headers with their values.
        unique_key: The key with which it was published.
        session: The id of the session that has it unacked.
    """

    job_state: Literal["waiting", "scheduled", "running", "retrying", "failed"]
    states: Sequence[str]
    reason: Literal["delivery_limit", "discarded", "expired", "overflow", "recovered"]
    contains: str
    headers: Mapping[str, str | int]
    unique_key: str
    session: str


def build_filter(conditions: Mapping[str, Any], known: Collection[str] = JobFilter.__annotations__) -> pb.MessageFilter:
    """Return the filter. A condition that is empty or None is an error, because leaving it out would select more."""
    wanted = pb.MessageFilter()
    for name, value in conditions.items():
        if name not in known:
            raise TypeError(f"unexpected keyword argument {name!r}: the conditions are {', '.join(known)}")
        if name in ("since", "until"):
            setattr(wanted, f"{name}_ms", _read_time_ms(name, value))
        elif name == "states":
            if not (value and isinstance(value, Collection) and STATES.keys() >= set(value)):
                raise ValueError(f"states must be a list with some of {', '.join(STATES)}, not {value!r:.50}")
            wanted.states.extend(STATES[each] for each in value)
        elif name == "headers":
            wanted.headers.update(_read_headers(value))
        elif name == "group" and (type(value) is int or isinstance(value, UUID)):
            wanted.group = str(value)
        elif not (isinstance(value, str) and value):
            raise ValueError(f"{name} must be a string that is not empty, not {value!r:.50}")
        elif name == "unique_key":
            wanted.headers[UNIQUE_KEY_HEADER] = value
        else:
            setattr(wanted, name, value)
    return wanted


def build_run_now_filter(
    headers: Mapping[str, str] | None, states: Sequence[str], conditions: Mapping[str, str]
) -> pb.MessageFilter:
    """Return the filter of `run_now`, whose headers and states may be empty."""
    if not {"scheduled", "delayed"} >= set(states):
        raise ValueError(f"states must be a list of scheduled and delayed, not {states!r:.50}")
    wanted = pb.MessageFilter(headers=headers, states=[STATES[each] for each in states])
    wanted.MergeFrom(build_filter(conditions, _RUN_NOW_CONDITIONS))
    return wanted


def _read_headers(value: object) -> Mapping[str, str]:
    if not (value and isinstance(value, Mapping) and all(type(each) in (str, int) for each in value.values())):
        raise ValueError(f"headers must map at least one name to a string or an integer, not {value!r:.50}")
    return {name: str(each) for name, each in value.items()}


def _read_time_ms(name: str, value: object) -> int:
    if isinstance(value, datetime) and value.tzinfo is not None:
        return max(1, int(value.timestamp() * 1000))
    if isinstance(value, str | timedelta) and isinstance(age_s := to_seconds(value), float) and age_s > 0:
        return max(1, SystemClock().wall_ms() - int(age_s * 1000))
    raise ValueError(f'{name} must be a datetime with a time zone, or an age above 0 such as "20m", not {value!r:.70}')
