"""Says which AMQP connections belong to one worker, since the protocol names no process."""

import re
from typing import Final, NamedTuple

from sybline.jobs.frameworks import FRAMEWORKS

_NAMES: Final = [each.worker.format(pid="(?P<pid>[1-9][0-9]*)", host="(?P<host>.+)") for each in FRAMEWORKS]


class WorkerId(NamedTuple):
    """What all connections of one worker have in common. Several processes may share it; see `names_worker`."""

    host: str
    user: str

    @classmethod
    def of(cls, address: str, user: str) -> "WorkerId":
        return cls(address.rpartition(":")[0], user)


def names_worker(client: str) -> bool:
    """Return whether a connection's name, like `celery@host`, tells its worker from others with the same id.

    A drain ignores this, because it must miss no connection. The search for poison jobs must join no foreign one. It
    is replicated from state version 9 on, and so are this rule and `WorkerId.of` (N-11).
    """
    return "@" in client


def find_process(client: str) -> tuple[str, str] | None:
    """Return the process id and the host in a connection's name, if it has them."""
    found = (re.fullmatch(each, client) for each in _NAMES if each)
    return next(((each["pid"], each["host"]) for each in found if each), None)
