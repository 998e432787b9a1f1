"""Says which AMQP connections belong to one worker, since the protocol names no process."""

from hashlib import blake2b
from typing import NamedTuple

from msgspec import msgpack


class WorkerId(NamedTuple):
    """What all connections of one worker have in common. Several workers may share it.

    That is enough for a drain, which must miss no connection.
    """

    host: str
    user: str

    @classmethod
    def of(cls, address: str, user: str) -> "WorkerId":
        return cls(address.rpartition(":")[0], user)


def identify_worker(address: str, user: str, vhost: int, client: str) -> bytes | None:
    """Narrow a `WorkerId` by a connection's name like `celery@host`. Return None if it has no such name.

    The search for poison jobs must join no foreign connection, so it takes an unnamed one for a worker of its own.
    Members store the result from state version 9 on (N-11), so a change here or in `WorkerId.of` needs a new one.
    """
    if "@" not in client:
        return None
    worker = WorkerId.of(address, user)
    return blake2b(msgpack.encode((worker.user, vhost, worker.host, client)), digest_size=16).digest()
