"""The read-only queries of subscriptions, connections and exclusive queues, beside those in `read`."""

from sybline.state_machine.accounts import listing
from sybline.state_machine.commands import Caller
from sybline.state_machine.queues import subscriptions
from sybline.state_machine.replies import Rejected
from sybline.state_machine.state import State


class SubscriptionReads:
    """The queries. `StateMachine` provides the state."""

    _state: State

    def check_fetch(self, queue: str, login: bytes = b"") -> Rejected | None:
        """Return a rejection if the queue exists and serves only consumers with a subscription (F-9, F-11, F-13)."""
        found = self._state.queues.get(queue)
        return None if found is None else subscriptions.check_fetch(found, login)

    def active_consumer(self, queue: str) -> bytes | None:
        """Return the only consumer that may lease now, b"" if none may, or None if there is no such rule (F-9)."""
        found = self._state.queues.get(queue)
        return None if found is None or found.subscribers is None else subscriptions.active_consumer(found)

    def subscription_count(self, queue: str) -> int:
        """Return the number of subscriptions of a queue, or 0 if it is unknown."""
        found = self._state.queues.get(queue)
        return 0 if found is None or found.subscribers is None else len(found.subscribers.line)

    def subscriptions_of_process(self, process: bytes) -> dict[bytes, tuple[str, bool]]:
        """Return the queue of each subscribed consumer of a member process, and whether the consumer has gone."""
        return {
            consumer: (queue.name, queue.subscribers.by_consumer[consumer].ends_ms > 0)
            for consumer, queue in self._state.subscribed.items()
            if consumer.endswith(process) and queue.subscribers is not None
        }

    def connections_of_process(self, process: bytes) -> list[Caller]:
        """Return the sessions of the connections of a member process (S-13)."""
        return [Caller(each.user, each.consumer) for each in self._state.sessions.connections_of(process)]

    def connection_of(self, consumer: bytes) -> listing.ListedConnection | None:
        """Return the open connection that has this session for itself or for one of its consumers."""
        return listing.connection_of(self._state, consumer)

    def is_foreign_queue(self, queue: str, connection: Caller) -> bool:
        """Return whether a queue is exclusive, and belongs to anyone but this connection (F-11)."""
        found = self._state.queues.get(queue)
        own = self._state.connection_queues.get(connection.consumer, ())
        return found is not None and found.policy.exclusive and found.number not in own

    def queue_number(self, queue: str) -> int:
        """Return the number that tells a queue from earlier ones of its name (Q-6), or 0 if it is unknown."""
        found = self._state.queues.get(queue)
        return 0 if found is None else found.number

    @property
    def deleted_queues(self) -> int:
        """Return how many queues were ever deleted."""
        return self._state.next_number - 1 - len(self._state.queues)
