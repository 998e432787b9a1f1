"""Dead-letters the messages that a consumer has rejected, or has nacked at their last attempt (N-3, N-8, D-13).

These functions mutate the state and cannot fail. The caller must first take the messages out of the list that holds
them.
"""

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.accounts.outside import is_external
from sybline.state_machine.commands import Caller
from sybline.state_machine.queues import job_defaults
from sybline.state_machine.queues.dead_lettering import dead_letters
from sybline.state_machine.queues.dead_lettering.moving import late_holder
from sybline.state_machine.queues.dead_lettering.wait_lists import ROUTES
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.state import State
from sybline.state_machine.vhosts import shares


def give_up(state: State, queue: Queue, span: MessageRange, reason: str, consumer: Caller) -> None:
    """Dead-letter failed messages. If a queue without a target must keep them, it gets a dead-letter queue now."""
    if late_holder(state, span):  # It has given its verdict.
        span.holder = b""
    if queue.has_dead_letter_target or not _must_keep(state, queue, consumer.consumer):
        dead_letters.dead_letter_or_drop(state, queue, span, reason)
        return
    if queue.dead_letters is None and _ensure_dead_letter_queue(state, queue, consumer):
        job_defaults.link_dead_letter_queue(state, queue, is_used=True)
        dead_letters.schedule_parked_retry(state, queue)
    span.last_failed_ms = state.now_ms
    dead_letters.dead_letter(state, queue, span, reason)  # Without a dead-letter queue, they are parked.


def _must_keep(state: State, queue: Queue, consumer: bytes) -> bool:
    """RabbitMQ's queue types, AMQP and the original API all promise to delete such messages."""
    if state.version < versions.KEPT_FAILURES or queue.declared.definition.type:
        return False
    if queue.dead_letter_of or queue.options.is_temporary:
        return False
    session = state.sessions.get(consumer)
    if session is None or consumer not in session.tokens or is_external(consumer):  # It has fetched them.
        return False
    parent = state.sessions.get(session.parent)
    return parent is None or parent.connection is None


def _ensure_dead_letter_queue(state: State, queue: Queue, caller: Caller) -> bool:
    """Create a queue's dead-letter queue unless it exists, or return False if that is impossible."""
    if job_defaults.find_dead_letter_queue(state, queue) is not None:
        return True
    name = queue.name + limits.DEAD_LETTER_SUFFIX
    is_usable = name not in state.vhosts[queue.vhost].queues and len(name.encode()) <= limits.QUEUE_NAME_BYTES_MAX
    if not is_usable or shares.check_new_queues(state, caller, 1) is not None:
        return False
    job_defaults.create_dead_letter_queue(state, queue, {})
    state.permitted.clear()  # It has cached that the name leads nowhere.
    state.waits.wake(ROUTES)
    return True
