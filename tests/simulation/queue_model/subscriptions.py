"""Subscriptions, the single active consumer and temporary queues (T-9, F-9 to F-11)."""

from sybline import limits
from sybline.state_machine.commands import Subscribe, Unsubscribe
from sybline.state_machine.replies import Reason
from tests.simulation.queue_model.message import LEASED, SCHEDULED
from tests.simulation.queue_model.messages import Messages
from tests.simulation.queue_model.queue import Queue, Subscription

_PROCESS_BYTES = 8


class Subscriptions:
    def __init__(self, messages: Messages) -> None:
        self._messages = messages
        self._process_ends_ms: dict[bytes, int] = {}

    def _all(self) -> list[tuple[Queue, Subscription]]:
        return [(queue, each) for queue in self._messages.queues.values() for each in queue.subscriptions]

    def subscribe(self, queue: Queue, command: Subscribe) -> Reason | None:
        if not queue.is_tracked or any(each.consumer == command.consumer for _, each in self._all()):
            return None
        user = command.caller.user
        namesakes = [
            each for each in queue.subscriptions if each.name and (each.user, each.name) == (user, command.name)
        ]
        if namesakes:
            namesakes[0].consumer, namesakes[0].ends_ms = command.consumer, 0
        elif queue.options.exclusive and (queue.subscriptions or user != queue.user):
            return Reason.QUEUE_LOCKED
        else:
            queue.subscriptions.append(Subscription(command.consumer, user, command.name))
        self._process_ends_ms[command.consumer[-_PROCESS_BYTES:]] = self._messages.now_ms + limits.SUBSCRIPTION_MS
        return None

    def unsubscribe(self, command: Unsubscribe) -> None:
        for queue, each in self._all():
            if (queue.name, each.consumer) == (command.queue, command.consumer):
                if command.linger_ms:
                    each.ends_ms = each.ends_ms or self._messages.now_ms + command.linger_ms
                else:
                    self._end(queue, each)

    def renew(self, process: bytes) -> None:
        if process in self._process_ends_ms:
            self._process_ends_ms[process] = self._messages.now_ms + limits.SUBSCRIPTION_MS

    def _end(self, queue: Queue, subscription: Subscription, *, kept_ms: int | None = None) -> None:
        queue.subscriptions.remove(subscription)
        if queue.subscriptions:
            return
        routes = {
            (each.exchange, each.key) for each in self._messages.routing.bindings if each.destination == queue.name
        }
        if not (queue.options.exclusive or queue.options.auto_delete):
            self.use(queue)
        elif kept_ms is not None and (queue.options.expires_ms or kept_ms) and routes == {("", queue.name)}:
            queue.idle_until_ms = self._messages.now_ms + (queue.options.expires_ms or kept_ms)
        else:
            self._retire(queue)

    def may_lease(self, queue: Queue, consumer: bytes) -> bool | Reason:
        """Return whether the consumer's lease command may lease, or why it is rejected."""
        policy = queue.options
        is_subscribed = any(each.consumer == consumer for each in queue.subscriptions)
        if not (policy.exclusive or policy.single_active_consumer):
            if policy.expires_ms and not is_subscribed:
                self.use(queue, policy.expires_ms // 4)  # It stands for the empty fetches that do not reach the log.
            return True
        if not is_subscribed:
            return Reason.FETCH_NOT_ALLOWED
        oldest = queue.subscriptions[0]
        is_busy = policy.single_active_consumer and any(each.holder != consumer for each in queue.in_state(LEASED))
        return oldest.consumer == consumer and not oldest.ends_ms and not is_busy

    def use(self, queue: Queue, grace_ms: int = 0) -> None:
        """Restart the idle time of a temporary queue."""
        is_paused = any(each.paused for each in (queue.options, *queue.exceptions.values()))  # F-14
        unclaimed_ms = limits.UNCLAIMED_QUEUE_MS if queue.options.exclusive else 0
        if idle := [each for each in (0 if is_paused else queue.options.expires_ms, unclaimed_ms) if each]:
            queue.idle_until_ms = max(queue.idle_until_ms, self._messages.now_ms + min(idle) + grace_ms)

    def expire(self) -> None:
        now_ms = self._messages.now_ms
        silent = {process for process, ends_ms in self._process_ends_ms.items() if ends_ms <= now_ms}
        for process in silent:
            del self._process_ends_ms[process]
        for queue, each in self._all():
            if each.consumer[-_PROCESS_BYTES:] in silent:
                self._end(queue, each, kept_ms=limits.REPLY_QUEUE_KEPT_MS)
        for queue, each in self._all():
            if 0 < each.ends_ms <= now_ms:
                self._end(queue, each, kept_ms=0)
        for queue in list(self._messages.queues.values()):
            if not queue.subscriptions and 0 < queue.idle_until_ms <= now_ms:
                is_due = any(each.due_ms <= self._messages.timer_ms for each in queue.in_state(SCHEDULED))
                is_busy = queue.in_state(LEASED) or (queue.has_target and (queue.parked or is_due))
                if is_busy and queue.options.expires_ms:
                    self.use(queue)
                else:
                    self._retire(queue)

    def _retire(self, queue: Queue) -> None:
        """Delete a temporary queue after its dead letters that can move have done so (F-10)."""
        if queue.has_target:
            self._messages.expire([queue])
            self._messages.unpark(queue)
        lacks_key = any(queue.letter_key(each) is None for each in queue.line()[:1])
        if queue.has_target and queue.parked and (lacks_key or not queue.is_stuck):
            queue.idle_until_ms = self._messages.now_ms + 1
        else:
            self.delete(queue)

    def delete(self, queue: Queue) -> None:
        """Delete a queue, and its dead-letter queue if that is empty (Q-4, Q-5)."""
        self._messages.queues.pop(queue.name, None)
        self._messages.routing = self._messages.routing.with_queues(self._messages.queues)
        if queue.own_dlq is not None and not queue.own_dlq.messages:
            self.delete(queue.own_dlq)
