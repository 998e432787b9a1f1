"""What members and the workers of all frameworks share about cancelled jobs (ADR-0081)."""

import json
from typing import Final, NamedTuple

# Of a retry or a link: the log position of the first message of its lineage, in decimal.
LINEAGE_HEADER: Final = "x-sybline-lineage"
ORIGIN_DIGITS_MAX: Final = 19
# In the metadata of a consumer over gRPC, percent-encoded: why it cannot stop a running job, or nothing if it can.
CANNOT_STOP_KEY: Final = "syb-cannot-stop"
CANNOT_STOP_CHARACTERS_MAX: Final = 200
# The cause of a cancelled orphan begins with this. Celery's workers of 0.11.0 store REVOKED for it too.
_CAUSE: Final = "TaskRevokedError: cancelled by "
HELD_SUFFIX: Final = ", while a worker had it"  # It ends the cause if the message was leased.


class CancelNotice(NamedTuple):
    """What a worker learns about a job that it holds."""

    by: str
    terminate: bool


def format_stamp(name: object, value: object) -> str:
    """Return one value of a Celery stamp as the API takes it. Members apply this too, so it must not change."""
    return f"{name}={value if isinstance(value, str) else json.dumps(value, sort_keys=True, default=str)}"


def describe_canceller(user: str) -> str:
    """Return what a history and a job's page say of a cancelled job."""
    return f"Cancelled by {user}"


def format_cause(user: str) -> str:
    """Return the cause of a cancelled orphan."""
    return _CAUSE + user


def read_canceller(cause: str) -> str | None:
    """Return who has cancelled an orphan, or None if it has another cause."""
    return cause.removeprefix(_CAUSE).removesuffix(HELD_SUFFIX) if cause.startswith(_CAUSE) else None
