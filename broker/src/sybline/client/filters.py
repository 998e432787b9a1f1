"""Builds the message filter of `run_now` from its keyword arguments."""

from collections.abc import Mapping, Sequence
from typing import Final

from sybline.amqp_codec.properties import UNIQUE_KEY_HEADER
from sybline.v1 import queues_pb2 as pb

_CONDITIONS: Final = ("unique_key", "job", "job_id", "group", "contains", "error")
_STATES: Final = {"scheduled": pb.MESSAGE_STATE_SCHEDULED, "delayed": pb.MESSAGE_STATE_DELAYED}


def build_filter(
    headers: Mapping[str, str] | None, states: Sequence[str], conditions: Mapping[str, str]
) -> pb.MessageFilter:
    """Return the filter. A condition of None is an error, because leaving it out would select more."""
    if not _STATES.keys() >= set(states):
        raise ValueError(f"states must be a list of scheduled and delayed, not {states!r:.50}")
    wanted = pb.MessageFilter(headers=headers, states=[_STATES[each] for each in states])
    for name, value in conditions.items():
        if name not in _CONDITIONS:
            raise TypeError(f"unexpected keyword argument {name!r}: the conditions are {', '.join(_CONDITIONS)}")
        if not (isinstance(value, str) and value):
            raise ValueError(f"{name} must be a string that is not empty, not {value!r:.50}")
        if name == "unique_key":
            wanted.headers[UNIQUE_KEY_HEADER] = value
        else:
            setattr(wanted, name, value)
    return wanted
