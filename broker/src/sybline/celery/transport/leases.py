"""Tracks the messages that a kombu consumer holds from delivery to ack, and decides whether their tasks may start."""

import logging
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final

from sybline import limits
from sybline.client.blocking import BlockingConsumer, BlockingMessage
from sybline.client.consumer import PREFETCH_MAX
from sybline.client.errors import AckError, BrokerError, ClosedError
from sybline.clock import Clock, SystemClock
from sybline.jobs.endings import flags_of

# A late-ack task that waited longer than this, for each hour of its consumer timeout, is requeued for a new lease.
WAIT_S_MAX: Final = 900.0
_UNCONFIRMED_MAX: Final = 1_000
clock: Clock = SystemClock()
log = logging.getLogger(__name__)


class Lease:
    """An unacked message. If it is redelivered before the ack, `message` is replaced by the latest delivery."""

    def __init__(self, subscription: "Subscription", message: BlockingMessage) -> None:
        self.subscription = subscription
        self.message = message
        self.since_s = clock.monotonic_s()
        self.expired: list[BlockingMessage] = []  # earlier deliveries
        self.error = ""  # why its task has failed
        self.has_failed = False  # `setup` has set the error, so it is no `Retry` or `Ignore`, and an ack sends it too

    @property
    def is_lost(self) -> bool:
        """Return whether the lease is lost, so that the message is redelivered even if the program acks it."""
        return self.message.is_lost or self.subscription.is_closed

    def settle(self, how: Callable[..., None]) -> None:
        """Call `how` (`BlockingMessage.ack`, `nack` or `reject`), unless one of them was already called."""
        if flags_of(self.error) and how is BlockingMessage.reject:
            how = partial(BlockingMessage._reject_with_ending, error=self.error)
        elif self.error and (self.has_failed or how is not BlockingMessage.ack):
            how = partial(BlockingMessage._ack_as_failed if how is BlockingMessage.ack else how, error=self.error)
        if self.subscription.begin_settling(self):
            with suppress(AckError, ClosedError):  # the client logs that, and the message is delivered again
                self._send(how, wait=False)

    def _send(self, how: Callable[..., None], *, wait: bool) -> None:
        try:
            # Earlier deliveries hold credit until they are settled too, but one request must not name an id twice.
            how(self.message, wait=wait or bool(self.expired))
        finally:
            for message in self.expired:
                with suppress(ClosedError):
                    how(message)
            self.subscription.finish_settling()

    def wait_until_known(self, timeout_s: float) -> bool:
        """Wait while the consumer has yet to learn whether it kept this lease. Return False at the timeout."""
        return self.message._wait_for_resume(timeout_s)

    def ack_before_start(self) -> bool:
        """Ack a task before it runs, wait for the confirm, and return whether it may start.

        A task that may not start is redelivered.
        """
        if not self.subscription.begin_settling(self):
            return False
        try:
            self._send(BlockingMessage.ack, wait=True)
        except BrokerError as error:
            if isinstance(error, AckError | ClosedError) and not error.outcome_unknown:
                return False
            # If the ack is stored after all, skipping the task would lose it.
            log.warning("Starting a task whose ack is unconfirmed, so another worker may run it too: %s", error)
            self.subscription.unconfirmed.append(self.message.id)
        return True

    def check_before_start(self, *, may_requeue: bool) -> bool:
        """Return whether an unacked task may start. If its lease is lost or too old, nack it and return False."""
        timeout_s = self.subscription.timeout_s
        wait_s_max = timeout_s if self.subscription.max_attempts else WAIT_S_MAX * timeout_s / limits.LEASE_S_MAX
        if self.is_lost or (may_requeue and clock.monotonic_s() - self.since_s > wait_s_max):
            self.settle(BlockingMessage.nack)
            return False
        return True


class Subscription:
    """A consumer of one queue. Once cancelled, it stays open until its messages are acked or nacked."""

    def __init__(
        self,
        queue: str,
        consumer: BlockingConsumer,
        *,
        max_attempts: int = 0,
        timeout_s: float = limits.LEASE_S_MAX,
    ) -> None:
        self.queue = queue
        self.consumer = consumer
        self.max_attempts = max_attempts  # the queue's limit when the consumer started, or 0
        self.timeout_s = timeout_s  # the queue's consumer timeout when the consumer started
        self.unconfirmed: deque[int] = deque(maxlen=_UNCONFIRMED_MAX)  # tasks that started without a confirmed ack
        self.is_cancelled = self.has_failed = self.is_closed = False
        self._leases: dict[int, Lease] = {}
        self._sending = 0  # leases that are removed, and whose ack has not reached the client yet
        self._lock = threading.Lock()  # messages arrive in one thread, and Celery acks from several

    @property
    def unacked(self) -> int:
        """The number of messages that are not yet acked or nacked."""
        return len(self._leases)

    def add(self, message: BlockingMessage) -> Lease | None:
        """Register a delivery and return its lease, or None for a redelivery of a message the program already has."""
        if message.id in self.unconfirmed:
            message.ack()
            return None
        with self._lock:
            lease = self._leases.get(message.id)
            if lease is None:
                lease = self._leases[message.id] = Lease(self, message)
                return lease
            lease.expired.append(lease.message)
            lease.message, lease.since_s = message, clock.monotonic_s()
            return None

    def replace_consumer(self, consumer: BlockingConsumer) -> None:
        """Continue with the consumer of a recreated queue. If this subscription has been cancelled, close that."""
        with self._lock:
            if not self.is_cancelled:
                consumer, self.consumer = self.consumer, consumer
        consumer.close()

    def begin_settling(self, lease: Lease) -> bool:
        """Remove a lease that is about to be acked or nacked. Return False if it was already removed."""
        with self._lock:
            if self._leases.get(lease.message.id) is not lease:
                return False
            del self._leases[lease.message.id]
            self._sending += 1
            return True

    def cancel(self, undelivered: list[Lease]) -> None:
        """Request no further messages, and requeue those not yet delivered to the application."""
        with self._lock:
            self.is_cancelled = True
            is_idle = len(self._leases) + self._sending <= len(undelivered)
        if is_idle:
            self.close()
            return
        self.consumer.set_prefetch(0)
        for lease in undelivered:
            lease.settle(BlockingMessage.nack)

    def resume(self) -> bool:
        """Undo `cancel` and request one more message.

        Return False instead if the subscription is closed, has no unacked messages, or has PREFETCH_MAX of them.
        """
        with self._lock:
            if self.is_closed or not 0 < len(self._leases) < PREFETCH_MAX:
                return False
            self.is_cancelled = False
            self.consumer.set_prefetch(len(self._leases) + 1)
            return True

    def finish_settling(self) -> None:
        """Complete an ack or nack after `begin_settling`. A cancelled subscription closes after its last lease."""
        with self._lock:
            self._sending -= 1
            is_last = self.is_cancelled and not (self._leases or self._sending)
        if is_last:
            self.close()

    def close(self) -> None:
        """Close the consumer. Its unacked messages are requeued without counting a failed attempt."""
        with self._lock:
            was_closed, self.is_cancelled, self.is_closed = self.is_closed, True, True
            self._leases.clear()
        if not was_closed:
            self.consumer.close()
