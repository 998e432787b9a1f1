"""What `queue_info` returns."""

from dataclasses import dataclass

from sybline.client import compat


@dataclass(frozen=True, slots=True)
class QueueInfo(compat.QueueInfoAliases):
    """A queue, as `Broker.queue_info` found it."""

    ready: int  # messages that a consumer could have now
    max_attempts: int | None  # at which failed attempt a message leaves the queue; None: it comes back without end
    leased: int = 0  # messages that consumers hold
    delayed: int = 0  # messages that were nacked with a delay that is not over
    max_messages: int = 0
