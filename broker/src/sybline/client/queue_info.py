"""The result of `Broker.queue_info`."""

from dataclasses import dataclass, field

from sybline.client import compat
from sybline.queue_options import QueueOptions


@dataclass(frozen=True, slots=True)
class QueueInfo(compat.QueueInfoAliases):
    """The message counts and the limits of a queue.

    Attributes:
        ready: Messages that can be delivered now.
        max_attempts: Failed attempts until a message is dead-lettered or deleted, or None if there is no limit.
        leased: Messages that are delivered and not acked yet.
        delayed: Messages that were nacked with a delay that has not passed yet.
        max_messages: Maximum queue length.
        options: All limits, named as in `create_queue`. 0 means no limit.
    """

    ready: int
    max_attempts: int | None
    leased: int = 0
    delayed: int = 0
    max_messages: int = 0
    options: QueueOptions = field(default_factory=QueueOptions, compare=False)
