"""Deletes queues, on request or because they are temporary (Q-4, Q-5). These are parts of an effect."""

from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.state import State


def delete_with_empty_dead_letters(state: State, queue: Queue) -> None:
    """Remove a queue. Its dead-letter queue stays if it has messages."""
    letters = queue.dead_letters
    delete(state, queue)
    if letters is not None:
        letters.changes()
        letters.owner = None
        if not letters.total:
            delete(state, letters)


def delete(state: State, queue: Queue) -> None:
    """Remove a queue with its bindings, consumers and messages."""
    state.routing.unbind_all(queue)
    state.exchanges.unbind_queue(queue)
    for consumer in list(queue.holdings):
        state.drop_holding(queue, consumer)
    for consumer in () if queue.subscribers is None else queue.subscribers.by_consumer:
        del state.subscribed[consumer]
    if queue.subscribers is not None and (connection := queue.subscribers.connection):
        del state.connection_queues[connection][queue.number]
        if not state.connection_queues[connection]:
            del state.connection_queues[connection]
    state.remove_queue(queue)
