"""Subscriptions, single active consumer, and deletion of temporary queues (T-9, F-9 to F-11, F-13).

Subscriptions expire unless the broker process that serves them renews them, all in one command. Only queues whose
options need it replicate their subscriptions, so idle consumers of other queues cause no log writes.
"""

from typing import Final

from msgspec import structs

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.accounts import lineage
from sybline.state_machine.commands import (
    AnnounceConsumers,
    Caller,
    RenewSubscriptions,
    Subscribe,
    TakeOverQueue,
    Unsubscribe,
)
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import authenticate, decide
from sybline.state_machine.permissions.messages import Consume
from sybline.state_machine.queues import deletion, removal
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.subscribers import PROCESS_BYTES, Announcement, Subscriber, Subscribers
from sybline.state_machine.replies import AnyReply, Done, Reason, Rejected
from sybline.state_machine.state import State

ENDED_PER_TICK_MAX: Final = 200  # Each may delete a queue.
_SUSPENDED_MS: Final = 60_000  # While expiry is suspended, an unused queue causes a tick at most this often.
_UNNOTED_SHARE: Final = 4  # Empty fetches write to the log at most this often per `expires_ms`.


def decide_subscribe(state: State, meta: Meta, command: Subscribe) -> Decision:
    """Handle Subscribe. A consumer with the same user and name as an existing subscription takes it over."""
    caller = command.caller
    rejected = decide(state, caller, Consume(command.queue))
    if rejected is not None:
        return rejected
    queue = state.find_queue(command.caller, command.queue)
    if queue is None:
        return Rejected(Reason.QUEUE_NOT_FOUND, command.queue)
    if (queue.subscribers is None and not command.is_sole) or command.consumer in state.subscribed:
        return Done(changed=False)
    subscribers = queue.subscribers or Subscribers(caller.account)
    subscription = Subscriber(caller.account, command.name, command.consumer, is_sole=command.is_sole)
    others = len(subscribers.line) - (subscription.identity in subscribers.line)
    allows_one = command.is_sole or subscribers.has_exclusive_consumer or _is_exclusive_to_subscription(queue)
    if is_locked_for(queue, caller) or (allows_one and others):
        return Rejected(Reason.QUEUE_LOCKED, queue.name)
    if others >= limits.CONSUMERS_PER_QUEUE_MAX:
        return Rejected(Reason.LIMIT, "consumers of a queue", (limits.CONSUMERS_PER_QUEUE_MAX,))

    def change() -> AnyReply:
        queue.mark_dirty()
        queue.subscribers = subscribers
        former = subscribers.put(subscription)
        if former is not None:
            state.drop_subscription(former.consumer)
        state.add_subscription(command.consumer, queue)
        renew_process_lease(state, command.consumer[-PROCESS_BYTES:])
        return Done()

    return change


def decide_unsubscribe(state: State, meta: Meta, command: Unsubscribe) -> Decision:
    """Validate Unsubscribe and return its state change. It is a no-op if another consumer took the subscription."""
    queue = state.subscribed.get(command.consumer)
    if queue is None or queue.key != command.queue:
        return Done(changed=False)
    subscribers = _subscribers(queue)
    subscription = subscribers.by_consumer[command.consumer]
    if command.linger_ms and subscription.ends_ms:
        return Done(changed=False)

    def change() -> AnyReply:
        if command.linger_ms:
            queue.mark_dirty()
            subscribers.put(structs.replace(subscription, ends_ms=state.now_ms + command.linger_ms))
            state.timers.subscribers.arm(queue)
        else:
            _end_subscription(state, command.consumer)
        return Done()

    return change


def decide_take_over_queue(state: State, meta: Meta, command: TakeOverQueue) -> Decision:
    """Handle TakeOverQueue. The former connection's subscriptions end, and even an auto-delete queue stays."""
    caller, former = command.caller, command.former
    if (rejected := authenticate(state, caller)) is not None:
        return rejected
    queue = state.find_queue(caller, command.queue)
    if queue is None or queue.number not in state.connection_queues.get(former, ()) or former == caller.consumer:
        return Done(changed=False)
    if not are_of_one_worker(state, caller.consumer, former) or _subscribers(queue).declared_by != caller.account:
        return Rejected(Reason.QUEUE_LOCKED, queue.name)

    def change() -> AnyReply:
        queue.mark_dirty()
        subscribers = _subscribers(queue)
        for consumer in sorted(subscribers.by_consumer):
            state.drop_subscription(consumer)
            subscribers.remove(consumer)
        del state.connection_queues[former][queue.number]
        if not state.connection_queues[former]:
            del state.connection_queues[former]
        subscribers.connection = caller.consumer
        state.connection_queues.setdefault(caller.consumer, {})[queue.number] = queue
        restart_idle_timer(state, queue)
        return Done()

    return change


def find_worker(state: State, connection: bytes) -> bytes:
    """Return the worker of an open connection, or b"" if its client does not resume (T-16)."""
    session = state.sessions.get(connection)
    return b"" if session is None or session.connection is None else lineage.find_worker(session.tokens)


def are_of_one_worker(state: State, connection: bytes, other: bytes) -> bool:
    """Return whether two open connections belong to the same worker process."""
    return find_worker(state, connection) == find_worker(state, other) != b""


def decide_renew_subscriptions(state: State, meta: Meta, command: RenewSubscriptions) -> Decision:
    """Handle a broker process's heartbeat, which renews all its subscriptions."""
    if command.process not in state.subscribing:
        return Done(changed=False)

    def change() -> AnyReply:
        renew_process_lease(state, command.process)
        return Done()

    return change


def renew_process_lease(state: State, process: bytes) -> None:
    """Keep the subscriptions and connections of a broker process alive for another SUBSCRIPTION_MS."""
    state.subscribing[process] = state.now_ms + limits.SUBSCRIPTION_MS


def expired_processes(state: State) -> list[bytes]:
    """Return the sorted ids of the broker processes that have not renewed their subscriptions in time."""
    return sorted(process for process, until_ms in state.subscribing.items() if until_ms <= state.now_ms)


def is_locked_for(queue: Queue, caller: Caller) -> bool:
    """Return whether the queue is exclusive to another connection or user (F-11)."""
    if not queue.options.exclusive:
        return False
    subscribers = _subscribers(queue)
    return subscribers.declared_by != caller.account or subscribers.connection not in (b"", caller.consumer)


def _is_exclusive_to_subscription(queue: Queue) -> bool:
    """Return whether the queue is exclusive to one subscription, and not to a connection (F-11)."""
    return queue.options.exclusive and not _subscribers(queue).connection


def _subscribers(queue: Queue) -> Subscribers:
    assert queue.subscribers is not None
    return queue.subscribers


def _end_subscription(state: State, consumer: bytes, *, reply_kept_ms: int | None = None) -> None:
    """Unless its consumer has ended it, a reply queue stays for its `expires_ms`, or else for `reply_kept_ms`."""
    queue = state.drop_subscription(consumer)
    queue.mark_dirty()
    subscribers = _subscribers(queue)
    subscribers.remove(consumer)
    if subscribers.line:
        return
    kept_ms = 0 if reply_kept_ms is None else queue.options.expires_ms or reply_kept_ms
    if not (queue.options.auto_delete or _is_exclusive_to_subscription(queue)):
        restart_idle_timer(state, queue)
    elif kept_ms and _is_reply_queue(state, queue) and state.version >= versions.KEPT_REPLY_QUEUES:
        # Its caller notices the loss later than the cluster does, and Celery only in its next `get()`.
        subscribers.idle_until_ms = state.now_ms + kept_ms
        state.timers.subscribers.arm(queue)
    else:
        _delete_temporary_queue(state, queue, removal.QUEUE_DELETED)


def _is_reply_queue(state: State, queue: Queue) -> bool:
    """Return whether only its own name leads to a queue. A subscriber's queue would fill up without its consumer."""
    bindings = state.vhosts[queue.vhost].exchanges.bindings_to(queue.name, to_exchange=False)
    return not bindings and queue.keys.keys() == {queue.name}


def _delete_temporary_queue(state: State, queue: Queue, reason: str) -> None:
    if not deletion.try_delete_temporary(state, queue, reason):
        queue.mark_dirty()
        _subscribers(queue).idle_until_ms = state.now_ms + 1
        state.timers.subscribers.arm(queue)


# --- who may lease ---
def active_consumer(queue: Queue) -> bytes | None:
    """Return the single active consumer, b"" if there is none, or None if any consumer may lease (F-9)."""
    if not (queue.options.single_active_consumer or _is_exclusive_to_subscription(queue)):
        return None
    first = next(iter(_subscribers(queue).line.values()), None)
    if first is None or first.ends_ms:
        return b""
    holding = queue.holdings.get(first.consumer)
    holds_all = queue.leased.messages == (0 if holding is None else holding.messages)
    return first.consumer if holds_all or not queue.options.single_active_consumer else b""


def check_fetch(queue: Queue, login: bytes = b"") -> Rejected | None:
    """Return a rejection if the queue forbids polling without a subscription.

    The connection that owns an exclusive queue may poll, unless the queue has a single active or exclusive consumer.
    """
    if queue.subscribers is None:
        return None
    if queue.options.exclusive and not (login and login == queue.subscribers.connection):
        return Rejected(Reason.FETCH_NOT_ALLOWED, queue.name, ("exclusive",))
    if queue.options.single_active_consumer:
        return Rejected(Reason.FETCH_NOT_ALLOWED, queue.name, ("single_active_consumer",))
    return Rejected(Reason.QUEUE_LOCKED, queue.name) if queue.subscribers.has_exclusive_consumer else None


# --- unused queues ---
def track_consumers(state: State, queue: Queue, caller: Caller, *, grace_ms: int = 0) -> None:
    """Start replicating a queue's subscriptions if its options require that, and restart its idle timer."""
    if queue.subscribers is None and queue.tracks_consumers:
        queue.subscribers = Subscribers(caller.account)
        session = state.sessions.get(caller.consumer)
        if queue.options.exclusive and session is not None and session.connection is not None:
            queue.subscribers.connection = caller.consumer
            state.connection_queues.setdefault(caller.consumer, {})[queue.number] = queue
    if queue.subscribers is not None:
        queue.subscribers.idle_until_ms = 0  # A shorter `expires_ms` takes effect too.
        restart_idle_timer(state, queue, grace_ms=grace_ms)


def restart_idle_timer(state: State, queue: Queue, *, grace_ms: int = 0) -> None:
    """Restart the idle time after which a queue without subscriptions is deleted (F-10, F-11)."""
    options, subscribers = queue.options, _subscribers(queue)
    unclaimed_ms = limits.UNCLAIMED_QUEUE_MS if _is_exclusive_to_subscription(queue) else 0
    idle_ms = min(filter(None, (0 if queue.has_pause else options.expires_ms, unclaimed_ms)), default=0)
    queue.mark_dirty()
    subscribers.idle_until_ms = idle_ms and max(subscribers.idle_until_ms, state.now_ms + idle_ms + grace_ms)
    state.timers.subscribers.arm(queue)


def restart_idle_timer_after_fetch(state: State, queue: Queue) -> None:
    """Restart a queue's idle timer after a fetch, with some extra time.

    The extra time covers later fetches that find no message: they skip the Raft log, so they cannot restart the timer.
    """
    restart_idle_timer(state, queue, grace_ms=queue.options.expires_ms // _UNNOTED_SHARE)


def must_log_fetch(queue: Queue, now_ms: int) -> bool:
    """Return whether even a fetch that finds no message must be replicated, to restart the queue's idle timer."""
    if not queue.options.expires_ms or queue.has_pause:
        return False
    subscribers = _subscribers(queue)
    return not subscribers.line and subscribers.idle_until_ms < now_ms + queue.options.expires_ms


def next_due_ms(state: State) -> int | None:
    """Return the log time at which a subscription ends or an unused queue is deleted."""
    return min(filter(None, (state.timers.subscribers.next_due_ms(), *state.subscribing.values())), default=None)


def expire_subscriptions_and_queues(state: State) -> None:
    """End the subscriptions that were neither renewed nor taken over, and delete unused queues."""
    left, now_ms = ENDED_PER_TICK_MAX, state.now_ms
    for process in expired_processes(state):
        consumers = sorted(state.subscribed_at.get(process, ()))
        if len(consumers) <= left and not state.sessions.connections_of(process):
            del state.subscribing[process]
        left = _end_subscriptions(state, consumers, left, limits.REPLY_QUEUE_KEPT_MS)
    while left > 0 and (queue := state.timers.subscribers.first_due(now_ms)) is not None:
        if _subscribers(queue).line:
            left = _end_subscriptions(state, _subscribers(queue).expired_consumers(now_ms), left, 0)
            continue
        left -= 1
        if state.is_expiry_suspended and queue.options.expires_ms:
            restart_idle_timer(state, queue, grace_ms=_SUSPENDED_MS)
        elif _is_in_use(state, queue):
            restart_idle_timer(state, queue)
        else:
            _delete_temporary_queue(
                state, queue, removal.QUEUE_EXPIRED if queue.options.expires_ms else removal.QUEUE_DELETED
            )


def _is_in_use(state: State, queue: Queue) -> bool:
    """Return whether a queue whose idle time has passed is still in use, so that its idle timer restarts (F-10)."""
    if state.version < versions.QUEUE_EXPIRY_WAITS:
        return queue.leased.messages > 0
    if not queue.options.expires_ms:
        return False
    if queue.leased.messages:  # A consumer that fetches holds them.
        return True
    dues_ms = (queue.expiry_due_ms(), queue.schedule_due_ms())
    is_behind = any(due_ms is not None and due_ms <= state.timer_ms for due_ms in dues_ms)
    return queue.has_dead_letter_target and (is_behind or queue.parked.messages > 0)


def _end_subscriptions(state: State, consumers: list[bytes], budget: int, reply_kept_ms: int) -> int:
    """End subscriptions within the work limit, and return the remaining budget."""
    for consumer in consumers[:budget]:
        if consumer in state.subscribed:  # That of a dead-letter queue may have gone with the source queue.
            _end_subscription(state, consumer, reply_kept_ms=reply_kept_ms)
    return max(0, budget - len(consumers))


def decide_announce_consumers(state: State, meta: Meta, command: AnnounceConsumers) -> Decision:
    """Record how many consumers are waiting for a queue on one broker process, and drop expired reports."""
    queue = state.queues.get(command.queue)
    if queue is None:
        return Done(changed=False)

    def change() -> AnyReply:
        since_ms = state.now_ms - limits.ANNOUNCEMENT_MS
        queue.announced = {process: each for process, each in queue.announced.items() if each.at_ms > since_ms}
        queue.announced[command.process] = Announcement(
            command.consumers, state.now_ms, getattr(command, "priority", 0)
        )
        return Done()

    return change
