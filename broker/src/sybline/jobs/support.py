"""What a job framework needs from its broker, and the texts for when that is missing."""

import logging
from collections.abc import Callable, Mapping
from datetime import timedelta
from typing import Any, Final

from sybline import limits
from sybline.amqp_codec.extensions import (
    JOB_DEFAULTS_ARGUMENT,
    JOB_HISTORY_ARGUMENT,
    JOB_LIMITS_ARGUMENT,
    KEEP_LIMITS_ARGUMENT,
    RESUME_CAPABILITY,
)
from sybline.jobs.queue_limits import LimitsRequest, explain_missing_limits
from sybline.queue_options import BY_NAME
from sybline.util.durations import write_duration
from sybline.util.shell import format_command

_TOO_OLD: Final = "this application needs Sybline 0.11.0 or later on all members; see `sybline members list`"
log = logging.getLogger(__name__)


class UnsupportedBrokerError(RuntimeError):
    """The broker is not Sybline, or is too old."""


def check_amqp_server(properties: Mapping[str, Any]) -> None:
    """Raise UnsupportedBrokerError unless the server properties of a connection are those of a supported member."""
    if (product := properties.get("product")) != "Sybline":
        raise UnsupportedBrokerError(f"this application is set up for Sybline, but its broker is {product}")
    if not properties["capabilities"].get(RESUME_CAPABILITY):  # It is the newest, so it stands for all the others.
        raise UnsupportedBrokerError(_TOO_OLD)


def read_history_ms(history: object) -> int | None:
    """Return the retention that an application asks for with `history`, or raise ValueError."""
    if history is None:
        return None
    option = BY_NAME["job_history_ms"]
    history_ms = option.normalize(history) if isinstance(history, str | timedelta) or history == 0 else None
    if not (isinstance(history_ms, int) and option.allows(history_ms)):
        most = write_duration(limits.JOB_HISTORY_MS_MAX)
        raise ValueError(
            f'history must be a duration such as "7d" or a timedelta, of 1s to {most}, or 0; not {history!r}'
        )
    return history_ms


def job_defaults_arguments(history_ms: int | None, request: LimitsRequest | None = None) -> dict[str, object]:
    """Return the arguments of the passive declaration that asks for the job defaults."""
    arguments: dict[str, object] = {JOB_DEFAULTS_ARGUMENT: True}
    if request is not None:
        arguments |= {JOB_LIMITS_ARGUMENT: dict(request.limits), KEEP_LIMITS_ARGUMENT: request.keeps}
    return arguments | ({} if history_ms is None else {JOB_HISTORY_ARGUMENT: history_ms})


def apply_job_defaults(
    queue: str,
    vhost: str,
    history_ms: int | None,
    request: LimitsRequest,
    declare: Callable[[dict[str, object]], Exception | None],
) -> str:
    """Prepare a worker's queue, and return why it must not be consumed, or "". `declare` returns the broker's error."""
    if (error := declare(job_defaults_arguments(history_ms, request))) is None:
        return ""
    if history_ms is not None and declare(job_defaults_arguments(None, request)) is None:
        log.warning("The queue %s did not get the history in this application's code: %s", queue, error)
        return ""
    if request.limits:
        return explain_missing_limits(queue, error)
    return explain_missing_defaults(queue, vhost, error, history_ms)


def explain_missing_defaults(queue: str, vhost: str, error: BaseException, history_ms: int | None = None) -> str:
    """Return the error of a worker that could not give a queue the job defaults, and so does not consume it."""
    command = ["sybline", "queues", "update", queue, "--job-defaults"]
    if f"'{(letters := queue + limits.DEAD_LETTER_SUFFIX)}' exists" in str(error):  # AMQP has no code for this reason.
        command[-1:] = "--dead-letter-routing-key", letters
    if history_ms:
        command += "--job-history", write_duration(history_ms)
    if vhost not in ("", "/"):
        command += "--vhost", vhost
    return (
        f"This worker does not consume the queue {queue} until that has the job defaults, because failed jobs could be "
        f"deleted: {error}. Have an administrator run: {format_command(*command)}"
    )
