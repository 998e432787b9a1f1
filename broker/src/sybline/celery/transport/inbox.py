"""Buffers the messages delivered to one kombu connection.

A thread receives from each queue. The thread that uses the connection dispatches the messages to their callbacks.
"""

import os
import socket
import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from sybline.celery.transport.leases import Lease, Subscription
from sybline.client.blocking import BlockingMessage
from sybline.client.errors import AccessError, BrokerError, ClosedError

Deliver = Callable[[Lease], None]
Recover = Callable[[BrokerError], None]  # Gives a failed subscription a new consumer, or raises BrokerError.


class Inbox:
    """A FIFO buffer of received messages and consumer errors. The subscriptions' prefetch limits bound its size."""

    def __init__(self) -> None:
        self._process = os.getpid()
        self._arrived: deque[tuple[Subscription, Lease | BrokerError, Deliver]] = deque()
        self._changed = threading.Condition()  # also guards the sockets: `close` may come while a thread writes
        self._loop: Any = None  # the event loop of a Celery worker, if it watches this
        self._wakeup: tuple[socket.socket, ...] = ()  # the loop reads the first, threads write to the second

    @property
    def is_inherited(self) -> bool:
        """Whether this inbox was inherited from the parent process."""
        return self._process != os.getpid()

    def receive(self, subscription: Subscription, deliver: Deliver, recover: Recover) -> None:
        """Start a thread that buffers a subscription's messages, which `dispatch` later passes to `deliver`."""
        name = f"sybline {subscription.queue}"
        threading.Thread(target=self._receive, args=(subscription, deliver, recover), name=name, daemon=True).start()

    def _receive(self, subscription: Subscription, deliver: Deliver, recover: Recover) -> None:
        try:
            while True:
                try:
                    for message in subscription.consumer:
                        if lease := subscription.add(message):
                            self._put(subscription, lease, deliver)
                    return
                except BrokerError as error:
                    recover(error)
        except BrokerError as error:
            subscription.has_failed = True
            self._put(subscription, error, deliver)

    def _put(self, subscription: Subscription, arrived: Lease | BrokerError, deliver: Deliver) -> None:
        with self._changed:
            if not subscription.is_cancelled:
                self._arrived.append((subscription, arrived, deliver))
                self._changed.notify()
                self._wake_loop()
                return
        if isinstance(arrived, Lease):
            arrived.settle(BlockingMessage.nack)

    def dispatch(self, timeout_s: float | None) -> None:
        """Deliver one message to its callback.

        Raises:
            TimeoutError: none arrived.
            ConnectionError: a consumer failed, for instance because its task queue was deleted. Celery then reconnects
                and declares its queues again.
            AccessError: the user may not consume any more.
            ClosedError: the consumers belong to the parent process.
        """
        if self.is_inherited:
            raise ClosedError("this connection belongs to the parent process: connect again after the fork")
        with self._changed:
            if not self._changed.wait_for(lambda: self._arrived, timeout_s):
                raise TimeoutError
            subscription, arrived, deliver = self._arrived.popleft()
            if self._arrived:
                self._wake_loop()
        if isinstance(arrived, Lease):
            if subscription.is_cancelled or arrived.is_lost:
                arrived.settle(BlockingMessage.nack)
            else:
                deliver(arrived)
        elif not subscription.is_cancelled:
            if isinstance(arrived, AccessError):
                raise arrived
            raise ConnectionError(f"queue {subscription.queue!r}: {arrived}") from arrived

    def take(self, queue: str) -> Lease | None:
        """Remove and return the oldest buffered message from `queue`, or None if there is none."""
        with self._changed:
            for place, (subscription, arrived, _) in enumerate(self._arrived):
                if subscription.queue == queue and isinstance(arrived, Lease) and not arrived.is_lost:
                    del self._arrived[place]
                    return arrived
        return None

    def cancel(self, cancelled: Subscription) -> None:
        """Cancel a subscription, and requeue its messages that were not dispatched."""
        with self._changed:
            cancelled.is_cancelled = True  # so that no further one is added
            undelivered = [each for owner, each, _ in self._arrived if owner is cancelled and isinstance(each, Lease)]
            self._arrived = deque(entry for entry in self._arrived if entry[0] is not cancelled)
        cancelled.cancel(undelivered)

    # --- in an event loop ---
    def watch(self, loop: Any) -> None:
        """Let the event loop of a Celery worker dispatch the messages."""
        with self._changed:
            if not self._wakeup:
                self._wakeup = socket.socketpair()
                for end in self._wakeup:
                    end.setblocking(False)
            self._loop = loop
            loop.add_reader(self._wakeup[0], self._on_wakeup)
            self._wake_loop()

    def _wake_loop(self) -> None:
        if self._loop is not None:
            with suppress(BlockingIOError):  # the socket is full, so the loop wakes up anyway
                self._wakeup[1].send(b"\0")

    def _on_wakeup(self) -> None:
        """Dispatch only one message: a solo worker runs the task inline, and acks it in the next loop iteration."""
        with suppress(BlockingIOError):
            self._wakeup[0].recv(4096)
        if self._arrived:
            with suppress(TimeoutError):  # another connection took it
                self.dispatch(0)

    def close(self) -> None:
        """Stop waking the event loop."""
        if self.is_inherited:  # the event loop is the parent's too
            return
        with self._changed:
            loop, self._loop = self._loop, None
            if loop is not None:
                loop.remove_reader(self._wakeup[0])
            for end in self._wakeup:
                end.close()
