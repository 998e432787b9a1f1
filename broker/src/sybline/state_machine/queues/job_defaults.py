"""The job defaults: a dead-letter queue, an attempt limit, fair groups and job figures, unless set otherwise (Q-10).

Like a policy, they change only a queue's effective options. So no declaration, file or resource conflicts with them.
"""

from typing import Final

from msgspec import structs

from sybline import limits
from sybline.state_machine.declared.stored_options import StoredOptions
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.state import State

SOURCE: Final = "job defaults"


def find_dead_letter_queue(state: State, queue: Queue) -> Queue | None:
    """Return the dead-letter queue that was created for a queue's name, whether or not it is in use."""
    letters = state.vhosts[queue.vhost].queues.get(queue.name + limits.DEAD_LETTER_SUFFIX)
    return letters if letters is not None and letters.dead_letter_of == queue.name else None


def fill_in(state: State, queue: Queue, options: StoredOptions) -> StoredOptions:
    """Return the options with the job defaults in place of those that are not set."""
    config, features = options
    if not features.routes_dead_letters and find_dead_letter_queue(state, queue) is not None:
        config = structs.replace(config, dead_letter=True)
    # Without a target, an attempt limit would delete messages.
    if not options.by_name()["max_attempts"] and (config.dead_letter or features.routes_dead_letters):
        config = structs.replace(config, retry_limit=limits.JOB_ATTEMPTS)
    features = structs.replace(features, job_history_ms=features.job_history_ms or queue.default_history_ms)
    slots = features.group_max_unacked or limits.JOB_GROUP_UNACKED
    figures = features.job_figures or "always"
    return StoredOptions(config, structs.replace(features, group_max_unacked=slots, job_figures=figures))


def link_dead_letter_queue(state: State, queue: Queue, *, is_used: bool) -> None:
    """Start or stop using a queue's dead-letter queue. An unused one keeps its messages."""
    letters = find_dead_letter_queue(state, queue)
    assert letters is not None
    letters.mark_dirty()
    queue.dead_letters, letters.source = (letters, queue) if is_used else (None, None)
