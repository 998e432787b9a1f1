"""Deletes queues, on request or because they are temporary (Q-4, Q-5, F-10, F-11). These functions mutate the state."""

from typing import Final

from sybline import limits
from sybline.jobs.frameworks import DRAMATIQ_SUFFIXES
from sybline.state_machine import versions
from sybline.state_machine.permissions.sources import list_restricting_sources
from sybline.state_machine.queues import removal, ttl
from sybline.state_machine.queues.dead_lettering import dead_letters
from sybline.state_machine.queues.dead_lettering.wait_lists import ROUTES
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.vhost import Vhost

RETIRED_PER_ENTRY_MAX: Final = 200  # Each takes up to 100 us.


def try_delete_temporary(state: State, queue: Queue, reason: str = removal.QUEUE_DELETED) -> bool:
    """Delete a temporary queue, or return False if a later log entry has to try again.

    From state version 4 on, pending dead letters are first moved to their targets where possible, so they are not lost.
    """
    if state.version >= versions.QUEUE_EXPIRY_WAITS:
        if state.retired_queues >= RETIRED_PER_ENTRY_MAX:
            return False
        state.retired_queues += 1
        if queue.has_dead_letter_target:
            ttl.expire_in_queue(state, queue)
            dead_letters.unpark(state, queue, limits.MOVES_PER_COMMAND_MAX)
            dead_letters.register_dead_letter_waits(state, queue)
            has_work = queue.parked.messages or queue.surplus is not None or ttl.has_expired(state, queue)
            if has_work and not state.waits.is_fully_blocked(queue.number):
                return False
    delete_with_empty_dead_letter_queue(state, queue, reason)
    return True


def delete_with_empty_dead_letter_queue(state: State, queue: Queue, reason: str = removal.QUEUE_DELETED) -> None:
    """Delete a queue, and also its dead-letter queue if that is empty."""
    letters = queue.dead_letters
    delete(state, queue, reason)
    if letters is not None:
        letters.mark_dirty()
        letters.source = None
        if not letters.total:
            delete(state, letters)


def delete(state: State, queue: Queue, reason: str = removal.QUEUE_DELETED) -> None:
    """Remove a queue with its bindings, consumers and messages."""
    vhost = state.vhosts[queue.vhost]
    if state.version >= versions.INHERITED_LISTS:
        _pass_on_consumers(vhost, queue)
    vhost.routing.unbind_all(queue)
    vhost.exchanges.unbind_queue(queue, state.now_ms)
    for consumer in list(queue.holdings):
        state.drop_lease_record(queue, consumer)
    for consumer in () if queue.subscribers is None else queue.subscribers.by_consumer:
        state.drop_subscription(consumer)
    if queue.subscribers is not None and (connection := queue.subscribers.connection):
        del state.connection_queues[connection][queue.number]
        if not state.connection_queues[connection]:
            del state.connection_queues[connection]
    state.deleted_messages += queue.total
    # Earlier versions still move what it has just dropped.
    if state.version >= versions.DEFERRED_DROPS or queue not in state.overflowed:
        state.overflowed.pop(queue, None)
        removal.remove(state, queue, "all", reason)
    state.drop_cancelled_orphans(queue)
    state.remove_queue(queue)
    state.waits.wake(ROUTES)


def _pass_on_consumers(vhost: Vhost, deleted: Queue) -> None:
    """Keep the failed and delayed jobs restricted that outlive their queue (A-5)."""
    for suffix in (limits.DEAD_LETTER_SUFFIX, *DRAMATIQ_SUFFIXES):
        queue = vhost.queues.get(deleted.name + suffix)
        if queue is None or queue.consumers is not None:
            continue
        letters = vhost.queues.get(queue.name + limits.DEAD_LETTER_SUFFIX, queue)
        if (queue.total or letters.total) and (sources := list_restricting_sources(vhost, queue)):
            queue.mark_dirty()
            queue.consumers = sources[0].consumers
