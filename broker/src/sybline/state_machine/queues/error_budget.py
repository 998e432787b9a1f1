"""Keeps the error texts of all queues within one budget (N-10, ADR-0048).

Ticks keep a quarter of the budget free for new texts, at the cost of whoever has the most. A new text is shortened only
when texts arrive faster than ticks make room.
"""

from heapq import heapify, heappop, heappush
from typing import Final

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.queues.structures.error_texts import NOT_KEPT, ErrorTexts, kind_of
from sybline.state_machine.state import State

# Percentages of the budget.
_TRIM_ABOVE: Final = 75
_TRIM_TO: Final = 74  # It is lower, so that not every nack needs a tick.
_WHOLE_UP_TO: Final = 90  # The rest is for shortened texts, and for the queues that have little.
_LITTLE: Final = 1
TRIMMED_PER_TICK_MAX: Final = 1_000  # Each message takes about 15 us.
_TRIMMED_PER_TURN: Final = 20
_TEXT_BYTES_OF_VERSION_7: Final = 200


def _percent(percent: int) -> int:
    return limits.ALL_ERRORS_BYTES_MAX * percent // 100


def set_error(state: State, queue: Queue, key: int, messages: int, text: str) -> None:
    """Give messages as much of an error text as fits, in place of their earlier ones."""
    if (errors := queue.errors) is None:
        errors = queue.errors = ErrorTexts(queue)
        errors.count_in(state.error_memory)
    errors.forget(key, key + messages)
    if state.version < versions.ERROR_BUDGET:
        kept = _fit_queue_limit(errors, text)
    elif (kept := _fit_budget(state, errors, messages, text)) != text:
        errors.count_trimmed(text, messages)
    if kept:
        errors.add(key, messages, kept)


def _fit_budget(state: State, errors: ErrorTexts, messages: int, text: str) -> str:
    """Return the text, its kind, the notice or "": the first that fits."""
    used, cost, most = state.error_memory.bytes, errors.cost(messages, text), limits.ALL_ERRORS_BYTES_MAX
    may_use_reserve = errors.memory_bytes + cost <= _percent(_LITTLE) or errors.has(text) or text == NOT_KEPT
    if used + cost <= (most if may_use_reserve else _percent(_WHOLE_UP_TO)):
        return text
    return next((each for each in (kind_of(text), NOT_KEPT) if used + errors.cost(messages, each) <= most), "")


def _fit_queue_limit(errors: ErrorTexts, text: str) -> str:
    """Like `_fit_budget`, under the limit that each queue has at state version 7."""
    most = limits.QUEUE_ERRORS_BYTES_MAX
    used = errors.utf8_bytes + (errors.distinct + 1) * _TEXT_BYTES_OF_VERSION_7
    for each, limit in ((text, most - most // 16), (kind_of(text), most)):
        if errors.has(each) or used + len(each.encode()) <= limit:
            return each
    return NOT_KEPT


def needs_trimming(state: State) -> bool:
    """Return whether a tick has to make room."""
    return state.error_memory.bytes > _percent(_TRIM_ABOVE) and state.version >= versions.ERROR_BUDGET


def trim(state: State) -> None:
    """Trim the next batch of texts, always in the largest queue of the virtual host whose texts take the most."""
    if not needs_trimming(state):
        return
    # Both kinds of heap have negated sizes, so the largest comes first.
    queues: dict[int, list[tuple[int, int, ErrorTexts]]] = {}
    for number, queue in state.numbers.items():
        if queue.errors is not None:
            heappush(queues.setdefault(queue.vhost, []), (-queue.errors.memory_bytes, number, queue.errors))
    vhosts = [(sum([each[0] for each in own]), vhost) for vhost, own in queues.items()]
    heapify(vhosts)
    left = TRIMMED_PER_TICK_MAX
    while left > 0 and state.error_memory.bytes > _percent(_TRIM_TO):
        of_vhost, vhost = heappop(vhosts)
        of_queue, number, errors = heappop(queues[vhost])
        left -= errors.trim(_TRIMMED_PER_TURN)
        heappush(queues[vhost], (-errors.memory_bytes, number, errors))
        heappush(vhosts, (of_vhost - of_queue - errors.memory_bytes, vhost))
