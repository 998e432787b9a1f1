"""Moves one queue, batch by batch. A message is acked at the source only after the target has confirmed it."""

import math
import time
from collections import Counter
from dataclasses import dataclass, field
from typing import Final

from sybline.definitions.rabbitmq.management import RunningQueue
from sybline.migration.connection import BrokerConnection, ChannelClosed, Depth
from sybline.migration.publisher import QueuePublisher
from sybline.migration.retry_permissions import RetryPermissions
from sybline.migration.room import TargetCapacity
from sybline.migration.source import BATCH_BYTES, SourceQueue, needs_keepalive

BATCH_MESSAGES_MAX: Final = 256  # A crash duplicates at most one batch of each queue.
_HELD_MAX: Final = 1_000
_REJECTIONS_SHOWN: Final = 3
_TEMPORARY: Final = "temporary queues are not moved; let their consumers drain them"
_STREAM: Final = "streams are not moved; delete it at the source once its readers have reached its end"
_MISSING: Final = "the target has no such queue; import the definitions again"
CONSUMED: Final = "the queue has consumers at the source, which may hold unacked messages"
_SILENT: Final = (
    "the source delivers nothing; another consumer may be the single active one, or it is paused or limited"
)
_FULL: Final = "the queue is full at the target"


@dataclass(slots=True)
class QueueReport:
    """The result of moving a queue. `reasons` say why it is not finished."""

    vhost: str
    name: str
    moved: int = 0
    left: int = 0
    reasons: list[str] = field(default_factory=list)
    exchange: str = ""  # The one from which the moved messages now come, if the target cannot keep theirs.


class QueueMove:
    """The state of one queue's move. It need not survive a crash, because unmoved messages stay at the source."""

    def __init__(
        self,
        listed: RunningQueue,
        source: BrokerConnection,
        target: BrokerConnection,
        *,
        moves_idle: bool,
        retries: RetryPermissions,
    ) -> None:
        """With `moves_idle`, the queue is moved even if it has no consumer at the source or the target."""
        self.source = SourceQueue(source, listed)
        self.at_target: RunningQueue | None = None
        self.may_progress = False  # Waiting may let it move more.
        self.due_s = 0.0
        self._name, self._moves_idle = listed.name, moves_idle
        self._target, self._publisher, self._room = target, QueuePublisher(target), TargetCapacity()
        self._obstacle = ""
        self._retries = retries
        self._replaced: set[tuple[str, str]] = set()  # The old and new exchanges of the last batch's tasks.
        self._moved = 0
        self._mean_bytes = max(1, (listed.message_bytes or 0) // (listed.messages or 1))
        self._target_used_s = -math.inf

    def step(self) -> bool:
        """Move one batch if that is safe, and return whether a message was moved or permanently rejected.

        Raises:
            ConnectionLost: the step can be repeated.
        """
        self.may_progress = has_progressed = False
        if not self.source.listed.is_movable:
            self.source.depth = Depth(self.source.listed.messages or 0, 0)
            self._obstacle = _STREAM if self.source.listed.type == "stream" else _TEMPORARY
            return False
        try:
            is_visit = self.source.keep_alive()
            try:
                self._obstacle = self._find_blocker()
                has_progressed = not self._obstacle and self._move_batch()
            finally:
                if not has_progressed and (is_visit or not self.source.unacked):
                    self.source.release()
        except ChannelClosed as error:
            self._obstacle = str(error)
        return has_progressed

    def _find_blocker(self) -> str:
        if self.at_target is None:
            return _MISSING
        depth = self._target.queue_depth(self._name)
        if not any(depth) and needs_keepalive(self._target, self.at_target, self._target_used_s):
            self._target_used_s = time.monotonic()
            SourceQueue(self._target, self.at_target).prevent_expiry()
        if not depth.consumers and (self.source.depth.consumers or not self._moves_idle):
            return "the queue has no consumer at the target"
        if len(self.source.held) >= _HELD_MAX:
            return f"the rest waits behind {_HELD_MAX:,} rejected messages"
        if denial := self._retries.explain_denied_retries(self._name, self._replaced):
            return denial
        self._room.update(self.at_target, depth)
        if self.source.depth.consumers and not self.source.pending:
            self._room.limit_to_one_per_consumer(depth)
        has_room = self._room.count_messages_that_fit([1]) and not self.source.pending
        self.may_progress = bool((self.source.depth.ready or self.source.pending) and (has_room or depth.consumers))
        return ""

    def _move_batch(self) -> bool:
        queue, room = self.source, self._room
        if not queue.pending and self.source.depth.ready and room.count_messages_that_fit([1]):
            queue.consume_batch(self._choose_batch_size())
            if not queue.pending:
                self._obstacle = _SILENT
                return False
            self._mean_bytes = max(1, sum(each.size for each in queue.pending) // len(queue.pending))
        if queue.pending:
            self._replaced = self._publisher.list_celery_exchange_substitutions(self._name, queue.pending)
            if denial := self._retries.explain_denied_retries(self._name, self._replaced):
                self._obstacle = "; ".join(filter(None, (denial, self.release())))
                return False
        before = len(queue.pending)
        for message in [each for each in queue.pending if each.size > room.bytes_max]:
            queue.hold_rejected(message, f"it exceeds the target's max-length-bytes of {room.bytes_max}")
        if fitting := queue.pending[: room.count_messages_that_fit([each.size for each in queue.pending])]:
            room.add(sum(each.size for each in fitting))
        for messages, rejection in self._publisher.publish(self._name, fitting):
            if rejection:
                queue.hold_rejected(messages[0], rejection)
            else:
                self._moved += len(messages)
                queue.ack(messages)
        if queue.pending or (queue.depth.ready and not queue.depth.consumers and not room.count_messages_that_fit([1])):
            self._obstacle = _FULL
        return len(queue.pending) < before

    def _choose_batch_size(self) -> int:
        if self.source.delivery_limit == 0:  # A crash would lose the batch.
            return 1
        most = min(BATCH_MESSAGES_MAX, BATCH_BYTES // self._mean_bytes, self.source.depth.ready)
        return max(1, self._room.count_messages_that_fit([self._mean_bytes] * most))

    def report(self) -> QueueReport:
        """Return the queue's progress report as of the last `step`."""
        waiting, hidden = (
            self.source.depth.ready + len(self.source.pending),
            self.source.listed.messages_delayed_or_parked,
        )
        rejections = Counter(self.source.held.values())
        reasons = [f"{count:,} rejected: {text}" for text, count in rejections.most_common(_REJECTIONS_SHOWN)]
        if self._obstacle and (waiting or (self._obstacle == _MISSING and self.source.depth.consumers)):
            reasons.append(self._obstacle)
        if hidden:
            reasons.append(f"{hidden:,} delayed or parked; they can move once they are ready")
        if self.source.depth.consumers:
            reasons.append(CONSUMED)
        left = waiting + rejections.total() + hidden
        return QueueReport(self.source.listed.vhost, self._name, self._moved, left, reasons, self._publisher.exchange)

    def release(self) -> str:
        """Requeue the unmoved messages at the source. Return an error text if it dropped any, otherwise ""."""
        if dropped := self.source.release():
            return f"the source rejected the copies of {dropped:,} messages, which have now reached its delivery limit"
        return ""
