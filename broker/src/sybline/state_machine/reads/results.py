"""The results of queries that return several values."""

from collections.abc import Mapping
from typing import NamedTuple

from msgspec import Struct

from sybline.state_machine.queues.structures.subscribers import Announcement
from sybline.util.ranges import Range


class LeaseSupply(Struct, frozen=True, gc=False):
    """What members need to share a queue's deliveries. A Struct is the cheapest to build, after every log entry."""

    ready: int
    delivered: int  # All deliveries since the queue was created.
    announced: Mapping[bytes, Announcement]  # The waiting consumers, by broker process.
    is_throttled: bool  # The queue has flow control.


class DeliveryAllowance(NamedTuple):
    """What flow control allows now."""

    messages: int
    wait_ms: int  # The time until the next check. It is 0 unless the rate limit is exhausted.


class AccessList(NamedTuple):
    """The sorted entries of a queue's access list."""

    producers: tuple[str, ...]
    consumers: tuple[str, ...]


class KeptMessages(NamedTuple):
    """The queue in which a virtual host has the messages that a recovery could not place."""

    vhost: str  # It is empty for the default one.
    queue: str
    messages: int


class MessagesInLog(NamedTuple):
    """The messages of a queue whose bodies are in one range of the log."""

    ids: list[Range]
    offsets: list[Range]  # Only a stream has these.
