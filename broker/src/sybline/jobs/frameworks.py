"""Where each framework keeps the parts of a job."""

from typing import Final, NamedTuple

BODY: Final = "body:"  # Marks a field of a JSON body. Other places are headers.
OPTIONS: Final = "options:"  # Marks a field of the object `options` in a JSON body.
ERROR_HEADER: Final = "x-exception-message"  # Spring's recoverer sets it, and programs on any framework can.


class Framework(NamedTuple):
    """The places of a job's parts in its message, or "" for none."""

    name: str
    id: str
    error: str = ERROR_HEADER
    retries: str = ""  # How often the framework has published the job again.
    eta: str = ""  # The worker holds the job unacked until this time: ISO 8601, or Unix milliseconds in a body.
    expires: str = ""  # After this time, the worker acks it without a run.
    arguments: tuple[str, str] = ("argsrepr", "kwargsrepr")  # Headers that stand in for them, and may hide secrets.
    retry_bodies: tuple[bytes, ...] = ()  # Patterns of bodies with a retry, where %b stands for a positive counter.
    worker: str = ""  # The name of a worker's connections, if it has the process id.


CELERY: Final = Framework(
    "task",
    "id",
    retries="retries",
    eta="eta",
    expires="expires",
    retry_bodies=(
        rb'\{"body": (?>.*?"headers": \{"lang": ).*?%b',  # kombu's envelope, in which sybline:// has stored tasks.
        rb'\{"task": .*?%b[0-9]*, "eta": ',  # Celery's protocol 1.
    ),
)
TASKIQ: Final = Framework("task_name", "task_id", retries="_retries", worker="taskiq-{pid}@{host}")
DRAMATIQ: Final = Framework(
    "body:actor_name",
    "body:message_id",
    error="options:traceback",
    retries="options:retries",
    eta="options:eta",
    retry_bodies=(rb'\{"queue_name":(?>.*?\}, ?"options": ?\{).*?%b',),  # Its options follow the job's arguments.
    worker="dramatiq-{pid}@{host}",
)
# The suffixes of the queues that its workers declare. A deny covers them.
DRAMATIQ_DELAYED: Final = ".DQ"
DRAMATIQ_FAILED: Final = ".XQ"
DRAMATIQ_SUFFIXES: Final = (DRAMATIQ_FAILED, DRAMATIQ_DELAYED)
SPRING: Final = Framework("__TypeId__", "message-id")
AMQP: Final = Framework("type", "message-id")

# The first framework whose name a message has applies, and otherwise the last.
FRAMEWORKS: Final = (CELERY, TASKIQ, DRAMATIQ, SPRING, AMQP)
# `retries.py` has replicated rules for the `name`, `retries` and `retry_bodies` of these.
# So a change needs a new state version (F-22).
KNOWN_TO_VERSION_9: Final = (CELERY, TASKIQ, DRAMATIQ)


def field_of(place: str) -> str:
    """Return the name of a place without its mark."""
    return place.rpartition(":")[2]


def list_fields(part: str, mark: str = "") -> list[str]:
    """Return the names that frameworks have for a part, such as "eta". With a mark, only those in such a place."""
    places = (getattr(each, part) for each in FRAMEWORKS)
    return sorted({field_of(place) for place in places if place and place.startswith(mark)})
