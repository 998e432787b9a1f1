"""What a job framework needs from its broker, and the texts for when that is missing."""

import shlex
from collections.abc import Mapping
from typing import Any, Final

from sybline import limits
from sybline.amqp_codec.extensions import JOBS_CAPABILITY

TOO_OLD: Final = "this application needs Sybline 0.8.0 or later on all members; see `sybline members list`"


class UnsupportedBrokerError(RuntimeError):
    """The broker is not Sybline, or is too old."""


def check_amqp_server(properties: Mapping[str, Any]) -> None:
    """Raise UnsupportedBrokerError unless the server properties of a connection announce the features for jobs."""
    if (product := properties.get("product")) != "Sybline":
        raise UnsupportedBrokerError(f"this application is set up for Sybline, but its broker is {product}")
    if not properties["capabilities"].get(JOBS_CAPABILITY):
        raise UnsupportedBrokerError(TOO_OLD)


def explain_missing_defaults(queue: str, vhost: str, error: BaseException) -> str:
    """Return the warning of a worker that could not give a queue the job defaults."""
    command = ["sybline", "queues", "update", queue, "--job-defaults"]
    if f"'{(letters := queue + limits.DEAD_LETTER_SUFFIX)}' exists" in str(error):  # AMQP has no code for this reason.
        command[-1:] = "--dead-letter-routing-key", letters
    if vhost not in ("", "/"):
        command += "--vhost", vhost
    return (
        f"The queue {queue} did not get the job defaults: {error}. Without them, failed jobs may be deleted, and each "
        f"tenant may run one job at a time. Have an administrator run this, and restart a worker: {shlex.join(command)}"
    )
