"""The queue in which the replay after a gap in the log keeps the messages that it cannot place or delete (C-12).

Each virtual host gets one when it needs it. It is a dead-letter queue without a source, so no policy applies to it, and
a redrive moves each message to the queue that it was meant for. These functions mutate the state and cannot fail.
"""

from operator import attrgetter
from typing import Final, Literal

from sybline import limits
from sybline.conventions.role_names import ROLE_PREFIX
from sybline.state_machine.accounts.roles import DENY, ROOT
from sybline.state_machine.declared.declared_queue import Declared
from sybline.state_machine.declared.stored_options import NO_RETRY_LIMIT, QueueConfig, StoredOptions
from sybline.state_machine.queues.dead_lettering.deaths import RECOVERED, DeadLetterInfo
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.marks import MessageAttributes
from sybline.state_machine.queues.structures.ranges import MessageRange
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.vhost import Vhost

NAME: Final = "amq.recovered"
_UNLIMITED: Final = QueueConfig(limits.QUEUE_NUMBER_MAX, NO_RETRY_LIMIT, dead_letter=False, max_bytes=0)


def create_queue(state: State, vhost: Vhost, name: str) -> Queue:
    """Create a queue for the replay. It names itself as its source, which no other queue does."""
    return state.add_queue(vhost.number, name, Declared(StoredOptions(_UNLIMITED)).upgrade({}), dead_letter_of=name)


def is_created_by_replay(queue: Queue) -> bool:
    """Return whether a queue has kept messages, or stands in for a lost queue."""
    return queue.dead_letter_of == queue.name


def _choose_name(vhost: Vhost) -> str:
    name = NAME
    while name in vhost.queues and not is_created_by_replay(vhost.queues[name]):
        name += "_"
    return name


def find_queue(vhost: Vhost) -> Queue | None:
    """Return the queue with the kept messages of a virtual host, if it has one."""
    return vhost.queues.get(_choose_name(vhost))


def keep(state: State, vhost: Vhost, meant_for: str, position: int, size_bytes: int, marks: MessageAttributes) -> None:
    """Keep the message with a body in the log, with its priority and its group."""
    if (queue := find_queue(vhost)) is None:
        queue = create_queue(state, vhost, _choose_name(vhost))
        # It has the messages of all queues, whatever their access lists are.
        queue.producers, queue.consumers = frozenset({ROLE_PREFIX + DENY}), frozenset({ROLE_PREFIX + ROOT})
    # A moved message's key is above its position. A purge may need more keys than `next_key` gives one entry.
    key = max(queue.last_key + 1, state.first_free_key, position + 1)
    queue.counters.moved_in += 1
    info = DeadLetterInfo(meant_for, RECOVERED, 0, 0, state.now_ms)
    queue.moves.add(key, position, info, is_copy=queue.holds_position(position))
    if marks.priority or marks.group:
        queue.ensure_attribute_tables().marks.append(key, 1, 0, marks.priority, marks.group, None)
    queue.append_without_delivery_options(key, 1, size_bytes, state.entered_s)


def keep_removed(state: State, queue: Queue, which: MessageRange | Literal["unleased", "all"]) -> None:
    """Keep the messages that are about to be deleted from a queue."""
    vhost = state.vhosts[queue.vhost]
    if vhost.is_deleted or queue is find_queue(vhost):
        return
    if isinstance(which, str):
        spans = [each for each in queue.ranges() if which == "all" or queue.leased.at(each.key) is None]
    else:
        spans = [which]
    for span in sorted(spans, key=attrgetter("key")):
        for key in range(span.key, span.end):
            size_bytes = queue.body_bytes(key, 1, span.size_bytes)
            keep(state, vhost, queue.name, queue.moves.body_position(key), size_bytes, queue.attributes_of(key))


def list_kept(queue: Queue, start: int, end: int) -> list[tuple[int, str]]:
    """Return the key of each kept message whose body has a position in [start, end), and what it was meant for."""
    records = ((key, queue.moves.get(key)) for key in queue.moves.keys_with_bodies(start, end))
    return [(key, each.dead_letter_info.queue) for key, each in records if each and each.dead_letter_info]
