"""Read-only queries of this member's state, for other packages.

A result may be stale unless the caller has waited for a read barrier. Results are copies, never parts of the state.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import groupby, islice
from operator import attrgetter
from typing import Final, TypeAlias

from msgspec import Struct, structs

from sybline.state_machine import access, expiry
from sybline.state_machine.accounts import listing
from sybline.state_machine.accounts.accounts import User
from sybline.state_machine.accounts.listing import Denial, ListedRole, ListedSession, ListedUser
from sybline.state_machine.actions import Action
from sybline.state_machine.calendar import Calendar
from sybline.state_machine.commands import Caller, Enqueue, Owner, PasswordHash, Permission, Redrive
from sybline.state_machine.common_settings import CommonSettings
from sybline.state_machine.policy import DEFAULT_POLICY, QueuePolicy
from sybline.state_machine.queues import (
    dead_letter_routes,
    leasing,
    live_bodies,
    peeking,
    publishing,
    redrive,
    subscriptions,
    wait_lists,
)
from sybline.state_machine.queues.deaths import DeadLetterInfo
from sybline.state_machine.queues.live_bodies import LiveRuns
from sybline.state_machine.queues.moves import COPY
from sybline.state_machine.queues.peeking import Peeked
from sybline.state_machine.queues.queue import Queue, QueueConfig, QueueCounters
from sybline.state_machine.queues.upcoming import upcoming
from sybline.state_machine.replies import AnyReply, Delivery, Moved, Rejected
from sybline.state_machine.state import State


class QueueStats(Struct, frozen=True):
    """One queue as metrics and listings show it; `counters` is a copy."""

    name: str
    size: int
    retry_limit: int
    max_bytes: int
    dead_letters: str  # The name of its dead-letter queue, or "".
    owner: str  # The queue whose dead letters it receives, or "".
    keys: tuple[str, ...]  # sorted
    ready: int
    leased: int
    delayed: int
    parked: int
    bytes: int
    consumers: int  # Its subscriptions, or else the sessions that fetched here recently.
    oldest_ms: int | None  # When its oldest message entered, to the second, or None if it is empty.
    counters: QueueCounters
    number: int = 0  # Identifies this incarnation. A recreated queue gets a new number.
    oldest_unacked_ms: int | None = None  # when the message that has been leased longest was delivered
    last_rejected_ms: int | None = None  # when it last rejected a publish; a loaded checkpoint does not have that
    declared: QueueConfig | None = None  # the limits that it was created with, if they have changed since
    policy: QueuePolicy = DEFAULT_POLICY
    declared_policy: QueuePolicy | None = None  # the policy that it was created with, if it has changed since
    scheduled: int = 0
    blocked: int = 0  # the part of `ready` that waits for an earlier message of its group
    excluded_bytes: int = 0  # the part of `bytes` that does not count toward `max_bytes`
    dead_letters_held: int = 0  # the messages, in any state, that it has received as dead letters


MessageTotals: TypeAlias = tuple[int, ...]  # The published, delivered, acked and redelivered messages of a queue.
totals_of: Final[Callable[[QueueCounters], MessageTotals]] = attrgetter(
    "published", "delivered", "settled", "redelivered"
)


class Unacked(Struct, frozen=True):
    """The messages that one consumer leases in a queue."""

    consumer: bytes
    user: str  # It is empty if the session was removed.
    messages: int
    since_ms: int  # when the oldest lease was granted; renewals do not count


class Credential(Struct, frozen=True):
    """The stored hash of a user's password, and when it was set."""

    username: str
    password: PasswordHash
    epoch: int  # An OpenSession or ChangePassword with another epoch is rejected.
    # Only for a user with an owner; see `OwnedUser`.
    revision: int = 0
    version: str = ""
    previous: PasswordHash | None = None
    previous_until_ms: int = 0

    def at(self, now_ms: int) -> "Credential":
        """Return the credential without its previous password, if that has expired at this log time."""
        if self.previous is None or now_ms < self.previous_until_ms:
            return self
        return structs.replace(self, previous=None, previous_until_ms=0)


class StateReads:
    """The queries of `StateMachine`, which provides the state."""

    _state: State

    @property
    def now_ms(self) -> int:
        """Return the log time of the last applied entry."""
        return self._state.now_ms

    @property
    def calendar(self) -> Calendar:
        """Return the conversions from log time to wall time. Only the state machine may correct it."""
        return self._state.calendar

    @property
    def applied_index(self) -> int:
        """Return the index of the last applied command."""
        return self._state.index

    @property
    def internal_errors(self) -> int:
        """Return how many commands failed while deciding (C-9)."""
        return self._state.internal_errors

    @property
    def settings(self) -> CommonSettings:
        """Return the cluster settings. Each change creates a new object."""
        return self._state.settings

    @property
    def deleted_messages(self) -> int:
        """Return how many messages vanished with their queues."""
        return self._state.deleted_messages

    def reply_to(self, origin: int, sequence: int) -> AnyReply | None:
        """Return the cached reply to a command, or None if it was not applied or the reply was evicted."""
        return self._state.requests.reply_to(origin, sequence)

    def next_due_ms(self) -> int | None:
        """Return the log time at which a Tick has work, or None if nothing is scheduled."""
        return expiry.next_due_ms(self._state)

    def live_bodies(self, start: int, end: int, runs_max: int) -> LiveRuns:
        """Return the messages with a position in [start, end), or in a first part of it, whose bodies are needed."""
        return live_bodies.live_bodies(self._state, start, end, runs_max)

    def needs_body(self, start: int, end: int) -> bool:
        """Return whether the body of any message with a position in [start, end) is needed."""
        return live_bodies.needs_body(self._state, start, end)

    def has_work(
        self, queue: str, consumer: bytes, now_ms: int | None = None, *, is_repeated: bool = False
    ) -> bool | None:
        """Return whether a Checkout could lease or renew anything (Q-8), or None if the queue is unknown.

        `now_ms` is this member's estimate of log time. Without it, messages that are withheld from the consumer (N-6)
        count too. For `is_repeated`, see `Checkout`.
        """
        found = self._state.queues.get(queue)
        if found is None:
            return None
        holding = found.holdings.get(consumer)
        can_renew = is_repeated or self._state.version < 2
        if found.fresh.messages > 0 or (can_renew and holding is not None and holding.messages > 0):
            return True
        if subscriptions.is_fetch_unnoted(found, self._state.now_ms if now_ms is None else now_ms):
            return True
        if now_ms is None or not found.ready:
            return found.ready > 0
        return not all(span.is_withheld_from(consumer, now_ms) for span in found.ready_in_order())

    def queue_declaration(self, queue: str) -> bytes:
        """Return the `declaration` that an existing queue was created with."""
        return self._state.queues[queue].declaration

    def queue_policy(self, queue: str) -> QueuePolicy:
        """Return the policy of a queue, or the default one if the queue is unknown."""
        found = self._state.queues.get(queue)
        return DEFAULT_POLICY if found is None else found.policy

    def body_position(self, queue: str, message_id: int) -> int | None:
        """Return the position of a message's body. It is the id, except for a copy (D-10); None if that has left."""
        if message_id < COPY:
            return message_id
        found = self._state.queues.get(queue)
        key = -1 if found is None else found.moves.key_of(message_id)
        return found.moves.body_position(key) if found is not None and 0 <= key < COPY else None

    def lacks_routing_keys(self) -> bool:
        """Return whether dead letters are parked until `RouteDeadLetters` supplies their routing keys (D-8)."""
        return wait_lists.ROUTING_KEYS in self._state.waits.lists

    def unknown_routing_keys(self, most: int) -> tuple[int, list[tuple[int, int]]]:
        """Return the number of the next queue that lacks keys, and the order keys and positions to look up."""
        number = next(iter(self._state.waits.lists[wait_lists.ROUTING_KEYS]))
        return number, dead_letter_routes.unknown_keys(self._state, self._state.numbers[number], most)

    def has_moved(self, queue: str) -> bool:
        """Return whether a queue has messages that were delayed, dead-lettered or redriven."""
        found = self._state.queues.get(queue)
        return found is not None and len(found.moves) > 0

    def upcoming_bodies(self, queue: str, index: int, cache_bytes: int) -> list[int]:
        """Return the numbers of the messages of an entry that a queue will deliver next; see `upcoming.py`."""
        found = self._state.queues.get(queue)
        return [] if found is None else upcoming(found, index, cache_bytes)

    def ready_messages(self, queue: str) -> int | None:
        """Return how many messages could be leased now, or None if the queue is unknown."""
        found = self._state.queues.get(queue)
        return None if found is None else found.ready

    def supply(self, queue: str) -> tuple[int, int, Mapping[bytes, tuple[int, int]]] | None:
        """Return a queue's ready messages, its count of leased ones and `Queue.announced`; None if it is unknown."""
        found = self._state.queues.get(queue)
        return None if found is None else (found.ready, found.counted.delivered, found.announced)

    def dead_letters(
        self, queue: str, deliveries: Sequence[Delivery]
    ) -> tuple[Sequence[Delivery], Mapping[int, DeadLetterInfo]]:
        """Return the deliveries, and the dead-letter metadata by delivery position.

        Deliveries are split so that all messages of one have the same metadata.
        """
        found = self._state.queues.get(queue)
        if found is None or not found.counted.moved_in or not len(found.moves):
            return deliveries, {}
        cut: list[Delivery] = []
        reasons: dict[int, DeadLetterInfo] = {}
        for delivery in deliveries:
            positions = range(delivery.position, delivery.position + delivery.count)
            for facts, group in groupby(positions, found.moves.facts_of):
                first, *others = group
                cut.append(structs.replace(delivery, position=first, count=1 + len(others)))
                if facts is not None:
                    reasons[first] = facts
        return cut, reasons

    def reply_to_duplicate(self, command: Enqueue) -> AnyReply | None:
        """Return the reply to a publish whose idempotency key was used before (P-8), or None if the key is new."""
        return publishing.reply_to_duplicate(self._state, command)

    def last_sequence(self, user: str, producer: bytes) -> int:
        """Return the sequence number of a producer's newest stored message, or 0 if it is unknown (T-2)."""
        return self._state.producers.last_sequence(user, producer)

    def redrives_by_id(self, queue: str) -> bool:
        """Return whether a queue can be redriven, but only by the ids of its dead letters (D-7)."""
        found = self._state.queues.get(queue)
        return found is not None and redrive.is_behind_exchange(self._state, found)

    def moved_before(self, command: Redrive) -> Moved | Rejected:
        """Return what earlier commands with the idempotency key of this one have moved (D-7)."""
        return redrive.moved_before(self._state, command)

    def routing_keys(self) -> tuple[str, ...]:
        """Return all routing keys, sorted."""
        return tuple(sorted(self._state.routing.keys))

    def queues_of(self, routing_key: str, exchange: str = "") -> tuple[str, ...] | None:
        """Return the queues that a message enters; None for an unknown exchange or key of the default exchange."""
        queues = self._state.route(exchange, routing_key)
        return None if queues is None else tuple(queue.name for queue in queues)

    def run_cost(self, routing_key: str, exchange: str, *, is_marked: bool) -> int:
        """Estimate the work of storing one run with this destination; see `limits.PUBLISH_COST_MAX`."""
        return publishing.run_cost(self._state.route(exchange, routing_key) or (), is_marked=is_marked)

    def route_steps(self, routing_key: str, exchange: str) -> int:
        """Return the work of routing a key, which is 0 for the default exchange (R-7)."""
        return self._state.exchanges.route_steps(exchange, routing_key)

    def access_list(self, queue: str) -> tuple[tuple[str, ...], tuple[str, ...]] | None:
        """Return producers and consumers of a queue's access list, sorted, or None if the queue is unknown."""
        found = self._state.queues.get(queue)
        if found is None:
            return None
        return access.list_entries(found.producers), access.list_entries(found.consumers)

    def queue_owner(self, queue: str) -> Owner | None:
        """Return the controller that manages a queue, or the queue whose dead letters it receives."""
        found = self._state.queues.get(queue)
        return None if found is None else self._state.ownership.queues.get((found.owner or found).name)

    def may_consume(self, queue: str, user: str) -> bool:
        """Return whether the queue's access list lets the user fetch (A-5); False also for an unknown queue."""
        found = self._state.queues.get(queue)
        return found is not None and access.may_consume(self._state, found, user)

    def queue_names(self, prefix: str = "") -> list[str]:
        """Return the names of the queues that begin with the prefix, sorted."""
        return sorted(name for name in self._state.queues if name.startswith(prefix))

    def queue_count(self) -> int:
        """Return the number of queues."""
        return len(self._state.queues)

    def queue_stats(self) -> Iterator[QueueStats]:
        """Yield all queues in the order of their creation."""
        return map(_stats, self._state.queues.values())

    def message_totals(self) -> dict[int, MessageTotals]:
        """Return the totals of all queues at one moment, by their numbers. It is much faster than `queue_stats`."""
        return {queue.number: totals_of(queue.counted) for queue in self._state.queues.values()}

    def body_bytes(self) -> int:
        """Return the bytes of all bodies that queues hold; one in several queues counts in each."""
        return sum(queue.bytes for queue in self._state.queues.values())

    def queue(self, name: str) -> QueueStats | None:
        """Return one queue, or None if it is unknown."""
        found = self._state.queues.get(name)
        return None if found is None else _stats(found)

    def peek(self, queue: str, after: int, holder: bytes = b"") -> Iterator[Peeked]:
        """Yield the messages of an existing queue whose key is above `after`. Consume them before the next await.

        With `holder`, only the messages that this consumer leases are yielded.
        """
        return peeking.peek(self._state.queues[queue], self._state.calendar, after, holder)

    def peek_one(self, queue: str, position: int, holder: bytes = b"") -> Iterator[Peeked]:
        """Like `peek`, but yield only the message with this position, if the queue has it."""
        after = self._state.queues[queue].moves.key_of(position) - 1
        return (each for each in islice(self.peek(queue, after, holder), 1) if each.position == position)

    def has_unacked(self, queue: str, consumer: bytes) -> bool:
        """Return whether a consumer leases messages of a queue; False also for an unknown queue."""
        found = self._state.queues.get(queue)
        return found is not None and consumer in found.holdings and found.holdings[consumer].messages > 0

    def unacked(self, queue: str) -> Iterator[Unacked]:
        """Yield what each consumer leases in a queue; nothing for an unknown queue."""
        found = self._state.queues.get(queue)
        if found is None:
            return
        since_ms: dict[bytes, int] = {}
        for span in found.leased:
            since_ms[span.holder] = min(span.since_ms, since_ms.get(span.holder, span.since_ms))
        for consumer, earliest_ms in since_ms.items():
            session = self._state.sessions.get(consumer)
            yield Unacked(consumer, session.user if session else "", found.holdings[consumer].messages, earliest_ms)

    def leases_of_process(self, process: bytes) -> Iterator[tuple[Caller, int]]:
        """Yield each consumer of a member process that leases messages, with its number of leased ranges."""
        for session, _, holding in leasing.holdings_of_process(self._state, process):
            if session.tokens:
                yield Caller(session.user, session.consumer), len(holding.deadlines)

    # --- accounts and sessions ---
    @property
    def is_bootstrapped(self) -> bool:
        """Return whether the initial administrator was ever created (U-1)."""
        return self._state.accounts.is_bootstrapped

    def credential(self, username: str) -> Credential | None:
        """Return a user's credential, or None if the user is unknown."""
        user = self._state.accounts.user(username)
        return None if user is None else _credential(self._state, user)

    def credentials(self) -> Iterator[Credential]:
        """Yield the credentials of all users in the order of their creation."""
        return (_credential(self._state, user) for user in self._state.accounts)

    def user_owner(self, username: str) -> Owner | None:
        """Return the controller that manages a user, or None."""
        owned = self._state.ownership.users.get(username)
        return None if owned is None else owned.owner

    def caller_of(self, token_hash: bytes, user: str | None) -> Caller | None:
        """Return the user and session of a valid token (S-2), or None.

        `user` is the name that came with the token, or None if the token came alone.
        """
        session = self._state.sessions.of_token(token_hash)
        if session is None or session.tokens[token_hash] <= self._state.now_ms:
            return None
        if user is not None and user != session.user:
            return None
        return Caller(session.user, session.consumer)

    def next_begin_ms(self) -> int:
        """Return the start time for an external session. Call this before the password is checked."""
        return self._state.outside.next_begin_ms(self._state.now_ms)

    def password_caller(self, credential: Credential) -> Caller | None:
        """Return the caller for requests with a password and no token, or None if all its ids are revoked."""
        consumer = self._state.outside.password_consumer(credential.username, credential.epoch)
        return None if consumer is None else Caller(credential.username, consumer)

    def has_session(self, caller: Caller) -> bool:
        """Return whether the caller's session has not ended, as far as the log knows."""
        return access.authenticate(self._state, caller) is None

    def authorise(self, caller: Caller, action: Action, entities: Sequence[str]) -> Rejected | None:
        """Return a rejection unless the caller currently has the permission. Apply checks again (A-3)."""
        return access.authorise(self._state, caller, action, entities)

    def may_declare_reply_queue(self, user: str, name: str) -> bool:
        """Return whether an existing user may declare this name as a reply queue, whatever its roles allow (F-12)."""
        return access.may_declare_reply_queue(self._state, user, name)

    def has_created(self, caller: Caller, username: str) -> bool:
        """Return whether the caller's session created this user within the retry window (G-4)."""
        operation = (Action.CREATE_USER.value, username)
        operations = self._state.accounts.operations
        return operations.did(caller.consumer, operation, self._state.now_ms)

    def permits(self, user: str, action: Action, entity: str = "") -> bool:
        """Return whether an existing user's roles allow the action on `entity`, or on any entity if that is ""."""
        return access.permits(self._state, user, action, entity)

    def explain(self, user: str, action: Action, entity: str) -> Denial | None:
        """Return why an existing user is denied the action, or None if it is allowed."""
        return listing.explain(self._state, user, action, entity)

    def users(self) -> Iterator[ListedUser]:
        """Yield all users in the order of their creation."""
        return listing.users(self._state)

    def roles(self) -> Iterator[ListedRole]:
        """Yield all roles, the built-in ones first."""
        return listing.roles(self._state)

    def permissions_of(self, user: str) -> tuple[Permission, ...]:
        """Return the merged permissions of an existing user's roles, one per action."""
        return listing.joined_permissions(self._state, user)

    def sessions(self, user: str = "") -> Iterator[ListedSession]:
        """Yield the sessions that have not ended, of one user or of all."""
        return listing.sessions(self._state, user)

    def token_until_ms(self, token_hash: bytes) -> int:
        """Return the log time at which a valid token expires."""
        session = self._state.sessions.of_token(token_hash)
        return 0 if session is None else session.tokens[token_hash]

    def session_count(self) -> int:
        """Return the number of sessions, those within their resume window included."""
        return len(self._state.sessions)

    def user_names(self) -> tuple[str, ...]:
        """Return all user names, sorted."""
        return tuple(sorted(user.name for user in self._state.accounts))

    def role_names(self) -> tuple[str, ...]:
        """Return the names of all roles, the built-in ones included, sorted."""
        return tuple(sorted(self._state.accounts.role_names()))

    def roles_of(self, user: str) -> tuple[str, ...] | None:
        """Return the names of a user's roles, sorted, or None if the user is unknown."""
        found = self._state.accounts.user(user)
        return None if found is None else tuple(sorted(found.roles))


def _stats(queue: Queue) -> QueueStats:
    config, counters = queue.config, queue.counted
    return QueueStats(
        name=queue.name,
        size=config.size,
        retry_limit=config.retry_limit,
        max_bytes=config.max_bytes,
        dead_letters=queue.dead_letters.name if queue.dead_letters is not None else "",
        owner=queue.owner.name if queue.owner is not None else "",
        keys=tuple(sorted(queue.keys)),
        ready=queue.ready + queue.blocked,
        leased=queue.leased.messages,
        delayed=queue.delayed.messages,
        parked=queue.parked.messages,
        bytes=queue.bytes,
        consumers=len(queue.subscribers.line if queue.subscribers and queue.subscribers.line else queue.holdings),
        oldest_ms=_oldest_ms(queue),
        counters=counters.copied(),
        number=queue.number,
        oldest_unacked_ms=queue.leased.earliest_since_ms(),
        last_rejected_ms=queue.last_rejected_ms,
        declared=queue.declared,
        policy=queue.policy,
        declared_policy=queue.declared_policy,
        scheduled=queue.scheduled,
        blocked=queue.blocked,
        excluded_bytes=queue.excluded_bytes,
        dead_letters_held=queue.moves.dead_letters,
    )


def _oldest_ms(queue: Queue) -> int | None:
    """Return when the oldest message entered. A scheduled message enters anew when it is due, and does not count."""
    firsts = (*(level.fresh.first() for level in queue.levels), *(spans.first() for spans in queue.range_sets))
    return min((first.entered_s * 1000 for first in firsts if first is not None), default=None)


def _credential(state: State, user: User) -> Credential:
    owned = state.ownership.users.get(user.name)
    if owned is None or owned.epoch != user.epoch:
        return Credential(user.name, user.password, user.epoch)
    rotation = owned.revision, owned.password_version, owned.previous, owned.previous_until_ms
    return Credential(user.name, user.password, user.epoch, *rotation)
