"""The read-only queries of subscriptions, connections and exclusive queues."""

from collections.abc import Collection, Sequence

from sybline import limits
from sybline.state_machine.accounts import listing
from sybline.state_machine.commands import Caller, PositionRange
from sybline.state_machine.queues.leases import late_acks, subscriptions
from sybline.state_machine.replies import Reason, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.names import QueueKey


class SubscriptionReads:
    """Subscription and connection queries, mixed into `StateMachine`."""

    _state: State

    def check_fetch(self, queue: QueueKey, login: bytes = b"") -> Rejected | None:
        """Return a rejection if the queue forbids polling, as with an exclusive or single active consumer.

        See F-9, F-11 and F-13. An unknown queue is not rejected.
        """
        found = self._state.queues.get(queue)
        if found is not None and found.history is not None:
            return Rejected(Reason.NOT_FOR_STREAMS, found.name, ("this call; read it from an offset instead",))
        return None if found is None else subscriptions.check_fetch(found, login)

    def tracks_consumers(self, queue: QueueKey) -> bool:
        """Return whether the queue exists and registers its consumers in the replicated state (T-9)."""
        found = self._state.queues.get(queue)
        return found is not None and found.tracks_consumers

    def active_consumer(self, queue: QueueKey) -> bytes | None:
        """Return the single active consumer, b"" if there is none, or None if any consumer may lease (F-9)."""
        found = self._state.queues.get(queue)
        return None if found is None or found.subscribers is None else subscriptions.active_consumer(found)

    def dead_letters_awaiting_ack(
        self, queue: QueueKey, consumer: bytes, ranges: Sequence[PositionRange]
    ) -> list[PositionRange]:
        """Return those of a consumer's messages that have become dead letters, which its ack would delete (L-6)."""
        found = self._state.queues.get(queue)
        letters = () if found is None else late_acks.find_dead_letters(self._state, found, consumer, ranges)
        return [PositionRange(position, 1) for position in sorted({each.position for each in letters})]

    def subscription_count(self, queue: QueueKey) -> int:
        """Return the number of subscriptions of a queue, or 0 if it is unknown."""
        found = self._state.queues.get(queue)
        return 0 if found is None or found.subscribers is None else len(found.subscribers.line)

    def subscriptions_of_process(self, process: bytes) -> dict[bytes, tuple[QueueKey, bool]]:
        """Map each subscribed consumer of a broker process to (its queue, whether it has disconnected)."""
        return {
            consumer: (queue.key, queue.subscribers.by_consumer[consumer].ends_ms > 0)
            for consumer, queue in self._state.subscribed.items()
            if consumer.endswith(process) and queue.subscribers is not None
        }

    def subscribed_consumers(self, queue: QueueKey) -> Collection[bytes]:
        """Return the ids of a queue's subscribed consumers, as a live view that is valid until the next await."""
        found = self._state.queues.get(queue)
        return () if found is None or found.subscribers is None else found.subscribers.by_consumer.keys()

    def has_exclusive_consumer(self, queue: QueueKey) -> bool:
        """Return whether a queue has an exclusive consumer (F-13)."""
        found = self._state.queues.get(queue)
        return found is not None and found.subscribers is not None and found.subscribers.has_exclusive_consumer

    def owning_connection(self, queue: QueueKey) -> bytes:
        """Return the session of the connection to which a queue is exclusive, or b"" if there is none (F-11)."""
        found = self._state.queues.get(queue)
        return b"" if found is None or found.subscribers is None else found.subscribers.connection

    def has_owner_disconnected(self, queue: QueueKey) -> bool:
        """Return whether an exclusive queue's connection has closed, so that the queue is about to be deleted."""
        owner = self.owning_connection(queue)
        return bool(owner) and self._state.sessions.has_ended(owner)

    def last_renewal_ms(self, process: bytes) -> int | None:
        """Return when a broker process last renewed the lease that keeps its connections and subscriptions alive.

        Return None if it has no such lease.
        """
        until_ms = self._state.subscribing.get(process)
        return None if until_ms is None else until_ms - limits.SUBSCRIPTION_MS

    def member_of_process(self, process: bytes) -> int | None:
        """Return the member id of a broker process, as recorded with its client connections, or None if unknown."""
        session = next(iter(self._state.sessions.connections_of(process)), None)
        return None if session is None or session.connection is None else session.connection.member

    def connected_processes(self) -> dict[bytes, int]:
        """Map each broker process that has client connections to its member id."""
        members = ((process, self.member_of_process(process)) for process in self._state.subscribing)
        return {process: member for process, member in members if member is not None}

    def exclusive_holder(self, queue: QueueKey) -> bytes:
        """Return the session of the connection or consumer that holds a queue exclusively, or b"" (F-11, F-13)."""
        sole = next(iter(self.subscribed_consumers(queue))) if self.has_exclusive_consumer(queue) else b""
        return self.owning_connection(queue) or sole

    def exclusively_held_queues(self, process: bytes) -> list[QueueKey]:
        """Return the queues that a connection or consumer of this broker process holds exclusively."""
        return [each.key for each in self._state.queues.values() if self.exclusive_holder(each.key).endswith(process)]

    def leased_keys(self, queue: QueueKey, consumer: bytes) -> Collection[int]:
        """Return the first sort key of each range of a consumer's unacked messages.

        The result is a live view, valid until the next await.
        """
        found = self._state.queues.get(queue)
        holding = None if found is None else found.holdings.get(consumer)
        return () if holding is None else holding.deadlines.keys()

    def connections_of_process(self, process: bytes) -> list[Caller]:
        """Return the sessions of the connections of a broker process (S-13)."""
        return [Caller(each.user, each.consumer) for each in self._state.sessions.connections_of(process)]

    def connections(self, user: str = "") -> list[bytes]:
        """Return the sessions of the open connections of one user or of all, in the order in which they were opened."""
        sessions = self._state.sessions.of_user(user) if user else self._state.sessions
        return [each.consumer for each in sessions if each.connection is not None and each.tokens]

    def has_connection(self, consumer: bytes) -> bool:
        """Return whether the session with this id belongs to an open connection."""
        session = self._state.sessions.get(consumer)
        return session is not None and session.connection is not None and bool(session.tokens)

    def is_worker_connection(self, connection: bytes) -> bool:
        """Return whether an open connection belongs to a worker that resumes (T-16)."""
        return bool(subscriptions.find_worker(self._state, connection))

    def are_of_one_worker(self, connection: bytes, other: bytes) -> bool:
        """Return whether two open connections belong to the same worker process (T-16)."""
        return subscriptions.are_of_one_worker(self._state, connection, other)

    def session_of_token(self, token: bytes) -> Caller | None:
        """Return the session that has a token, or None if it has ended."""
        session = self._state.sessions.of_token(token)
        return None if session is None else Caller(session.user, session.consumer)

    def leases_of_connection(self, connection: bytes) -> list[tuple[bytes, str]]:
        """Return the session and the queue's name of each consumer of a connection that may have leases."""
        holders = [each.consumer for each in self._state.sessions.children_of(connection)]
        return [(each, queue.name) for each in holders for queue in self._state.holders.get(each, {}).values()]

    def queues_of_connection(self, connection: bytes) -> list[QueueKey]:
        """Return the queues that are exclusive to a connection (F-11)."""
        return [each.key for each in self._state.connection_queues.get(connection, {}).values()]

    def connection_of(self, consumer: bytes) -> listing.ListedConnection | None:
        """Return the open connection of the session with id `consumer`, or that of its parent session."""
        return listing.connection_of(self._state, consumer)

    def is_exclusive_to_another(self, queue: QueueKey, connection: Caller) -> bool:
        """Return whether a queue is exclusive, and belongs to anyone but this connection (F-11)."""
        found = self._state.queues.get(queue)
        own = self._state.connection_queues.get(connection.consumer, ())
        return found is not None and found.options.exclusive and found.number not in own

    def queue_number(self, queue: QueueKey) -> int:
        """Return the number that distinguishes a queue from earlier ones of its name (Q-6), or 0 if it is unknown."""
        found = self._state.queues.get(queue)
        return 0 if found is None else found.number

    def queue_with_number(self, number: int, vhost: int) -> str:
        """Return the name of the virtual host's queue that has a number, or ""."""
        found = self._state.numbers.get(number)
        return found.name if found is not None and found.vhost == vhost else ""

    @property
    def deleted_queues(self) -> int:
        """Return how many queues were ever deleted."""
        return self._state.next_number - 1 - len(self._state.queues)
