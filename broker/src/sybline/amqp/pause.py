"""The pause of one connection while a member drains: which queues still deliver to it, and what it holds (ADR-0044)."""

import math
from collections.abc import Collection, Iterator
from typing import Final

from sybline.amqp.channel import NO_METHOD
from sybline.amqp.connection import AmqpConnection
from sybline.amqp.consumer import AmqpConsumer
from sybline.amqp.drain_reports import WorkerLoad
from sybline.amqp_codec.extensions import PING_CAPABILITY
from sybline.service.amqp_model.errors import AmqpError, ReplyCode
from sybline.state_machine.vhosts.names import QueueKey

_WITHHELD_S_MAX: Final = 2.0  # Messages wait this long for an idle connection whose worker is busy on another one.
_SHUTTING_DOWN: Final = "this member is shutting down"


class ConnectionPause:
    """Withholds new jobs from a connection, until `end` is called."""

    def __init__(self, connection: AmqpConnection) -> None:
        self.connection = connection
        self._context = connection.client.context
        self._needs_replies = False
        self._awaited: Collection[int] = ()
        self._reply_queues: set[int] = set()  # Those of its queues that a request has named in `reply-to`.
        self._withheld_since_s = math.inf
        connection.client.pause = self
        self._apply()

    def admit(self, *, replies: bool, awaited: Collection[int], reply_queues: Collection[int]) -> None:
        """Choose what is still delivered: with `replies` the reply queues, and the queues with these numbers."""
        self._needs_replies, self._awaited = replies, awaited
        self._reply_queues.update(each.queue_number for each in self._consumers() if each.queue_number in reply_queues)
        self._apply()

    def end(self) -> None:
        self.connection.client.pause = None
        for owner in self._consumers():
            owner.consumer.set_withheld(False)

    def _apply(self) -> None:
        for owner in self._consumers():
            owner.consumer.set_withheld(self.withholds(owner.consumer.key))

    def withholds(self, queue: QueueKey) -> bool:
        """Return whether the connection gets no message of this queue that needs an ack."""
        is_reply = self._needs_replies and self._is_reply_queue(queue)
        return not (is_reply or self._context.machine().queue_number(queue) in self._awaited)

    def _is_reply_queue(self, queue: QueueKey) -> bool:
        """Return whether a request has named this temporary queue, or its messages would go with the connection."""
        machine = self._context.machine()
        options = machine.queue_options(queue)
        is_private = options.exclusive or (options.auto_delete and machine.subscription_count(queue) <= 1)
        return is_private or (options.is_temporary and machine.queue_number(queue) in self._reply_queues)

    def _consumers(self) -> Iterator[AmqpConsumer]:
        for channel in self.connection.channels.values():
            yield from channel.consumers.list_awaited()

    # --- what it holds ---
    @property
    def holds_messages(self) -> bool:
        """Return whether the connection has unacked messages, also of deleted queues, or has asked for some."""
        has_tags = any(
            each.consumers.has_awaited_tags or each.held_operation for each in self.connection.channels.values()
        )
        return has_tags or any(each.holds_messages for each in self._consumers())

    @property
    def is_plain_sender(self) -> bool:
        """Return whether the connection consumes nothing, and is not one of `setup` or `SyblineBroker`."""
        consumes = any(each.consumers.active for each in self.connection.channels.values())
        return not (consumes or PING_CAPABILITY in self.connection.client.properties)

    def measure_load(self) -> WorkerLoad:
        load = WorkerLoad.BUSY if self.holds_messages else WorkerLoad.IDLE
        for owner in self._consumers():
            if owner.holds_messages and not self._is_reply_queue(owner.consumer.key):
                return WorkerLoad.HAS_JOB
            if not (owner.consumer.is_withheld or owner.is_cancelled):
                load = WorkerLoad.BUSY
        return load

    def list_reply_queues(self) -> set[int]:
        """Return the numbers of the queues that this connection consumes while it holds a message of another one."""
        held = {each.queue_number for each in self._consumers() if each.holds_messages}
        channels = self.connection.channels.values()
        consumed = {owner.queue_number for each in channels for owner in each.consumers.active.values()}
        return {queue for queue in consumed if held - {queue}}

    # --- moving on ---
    def close_if_withholding(self, now_s: float, *, is_worker_busy: bool) -> None:
        """Close the connection if it is idle, and messages have waited too long for its worker's other connections.

        It may belong to another process on the same host, or serve the requests of those other connections.
        """
        if not is_worker_busy or self.holds_messages or not self._has_withheld_messages():
            self._withheld_since_s = math.inf
            return
        self._withheld_since_s = min(self._withheld_since_s, now_s)
        if now_s - self._withheld_since_s >= _WITHHELD_S_MAX:
            request_reconnect(self.connection, "a member that this host is connected to is shutting down")

    def _has_withheld_messages(self) -> bool:
        machine, now_ms = self._context.machine(), self._context.api_context.log.now_ms()
        consumers = [each.consumer for each in self._consumers() if not each.is_cancelled]
        return any(each.consumers.is_get_waiting for each in self.connection.channels.values()) or any(
            each.is_withheld and not each.is_poller and machine.has_leasable_messages(each.key, b"", now_ms)
            for each in consumers
        )


def request_reconnect(connection: AmqpConnection, why: str = _SHUTTING_DOWN) -> None:
    """Close a connection so that its client reconnects."""
    connection.fail(reconnect_error(why), NO_METHOD)


def reconnect_error(why: str = _SHUTTING_DOWN) -> AmqpError:
    """Return an error with the code on which clients reconnect."""
    return AmqpError(ReplyCode.CONNECTION_FORCED, f"{why}; connect again")
