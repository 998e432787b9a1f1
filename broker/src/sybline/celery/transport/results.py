"""The queues of the result backend `rpc://`, one for each thread that sends tasks.

Celery declares them as auto-delete, so a brief disconnect would delete them along with any pending results. This
transport gives them an idle expiry instead, and the declaring process deletes them when it exits.
"""

import atexit
import logging
import os
from time import monotonic
from typing import Final
from weakref import WeakValueDictionary

from sybline import limits
from sybline.celery.transport.leases import Subscription
from sybline.client.blocking import BlockingBroker
from sybline.client.errors import BrokerError
from sybline.conventions.user_grants import RPC_QUEUE_NAME

ABANDONED_MS: Final = 300_000  # Once a queue has had a consumer, it expires after this long without one.
_EXIT_S: Final = 3.0

_owned: dict[str, tuple[int, BlockingBroker]] = {}  # by queue: the process that declared it first, and its client
_consumers: WeakValueDictionary[str, Subscription] = WeakValueDictionary()  # by queue
log = logging.getLogger(__name__)


def is_result_queue(queue: str) -> bool:
    """Return whether a name has the form that `rpc://` uses: a name-based UUID, which identifies a thread."""
    return RPC_QUEUE_NAME.fullmatch(queue) is not None


def delete_at_exit(name: str, broker: BlockingBroker) -> None:
    """Register a queue for deletion when this process exits, unless the parent process registered it first."""
    process, _ = _owned.get(name, (os.getpid(), None))
    if name in _owned or len(_owned) < limits.QUEUES_MAX:
        _owned[name] = process, broker


def register_consumer(subscription: Subscription) -> None:
    """Register a queue's consumer. It is closed at exit, so that it logs no warning when its queue is then deleted."""
    _consumers[subscription.queue] = subscription


def is_consumed(name: str, broker: BlockingBroker) -> bool:
    """Return whether this process has a working consumer of a queue, which proves that the queue exists."""
    subscription = _consumers.get(name)
    if subscription is None or subscription.is_cancelled or subscription.has_failed:
        return False
    consumer = subscription.consumer
    return consumer._loop is broker._loop and not consumer._consumer.subscription.is_suspended


@atexit.register
def delete_own_result_queues() -> None:
    """Delete this process's result queues. Any that cannot be deleted within a few seconds are left to expire."""
    ends_s = monotonic() + _EXIT_S
    for name, (process, broker) in list(_owned.items()):
        del _owned[name]
        if process == os.getpid() and (left_s := ends_s - monotonic()) > 0:
            try:
                if subscription := _consumers.get(name):
                    subscription.consumer.close()
                broker.delete_queue(name, timeout=left_s)
            except BrokerError as error:
                log.info("The queue %s stays until it expires: %s", name, error)
