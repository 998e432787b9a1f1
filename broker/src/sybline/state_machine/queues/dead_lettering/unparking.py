"""Retries parked (waiting) dead letters during Tick commands, and stores the routing keys that they lack (D-4, D-8)."""

from typing import Final

from sybline.state_machine import versions
from sybline.state_machine.commands import RouteDeadLetters
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.queues.dead_lettering import dead_letters, moving, passing
from sybline.state_machine.queues.dead_lettering.wait_lists import ROUTING_KEYS, TICK
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.replies import AnyReply, Done
from sybline.state_machine.state import State

MOVES_PER_TICK_MAX: Final = 500  # Each takes up to 60 us.
TURNS_PER_TICK_MAX: Final = 100  # A turn in which nothing moves takes about as long as a move.


def has_parked_work(state: State) -> bool:
    """Return whether the next Tick command has pending dead letters to retry."""
    if state.version >= versions.WAIT_LISTS:
        return bool(state.waits.woken)
    return any(dead_letters.can_unpark(state, queue) for queue in state.unparking.values())


def retry_due_queues(state: State) -> None:
    """Retry the parked dead letters of queues whose awaited event has occurred, within the budget of a Tick command."""
    waits = state.waits
    share = max(MOVES_PER_TICK_MAX // TURNS_PER_TICK_MAX, MOVES_PER_TICK_MAX // max(1, sum(waits.woken.values())))
    left = MOVES_PER_TICK_MAX
    for _ in range(TURNS_PER_TICK_MAX):
        if not waits.woken or left <= 0:
            return
        cause = next(iter(waits.woken))
        if (target := state.numbers.get(cause)) is not None and _is_full_and_cannot_drop(target):
            del waits.woken[cause]  # The others keep their places until there is room again.
            continue
        if not moving.remaining_dead_letter_budget(state, state.numbers[next(iter(waits.lists[cause]))]):
            return
        queue, moved_before = state.numbers[waits.next_queue_to_retry(cause)], state.moved_dead_letters
        queue.parked.wake(cause)
        dead_letters.unpark(state, queue, min(share, left))
        dead_letters.register_dead_letter_waits(state, queue)
        left -= state.moved_dead_letters - moved_before


def _is_full_and_cannot_drop(target: Queue) -> bool:
    return target.options.overflow != "drop_oldest" and not target.has_room(0)


def poll_parked(state: State, budget: int) -> int:
    """Poll the queues with parked dead letters, and return how many messages moved. Used before state version 4."""
    used = 0
    for number in sorted(state.unparking):
        owner = state.unparking[number]
        # The room may have been taken again, and a member that restarted since does not list this queue as due.
        if dead_letters.can_unpark(state, owner):
            used += dead_letters.unpark(state, owner, budget - used)
        if not dead_letters.needs_polling(state, owner):
            del state.unparking[number]
    return used


def migrate_to_version_4(state: State) -> None:
    """Switch pending dead letters from polling to event-driven retries, on the upgrade to state version 4.

    Also record the queues whose dead letters may need their routing keys read from the log.
    """
    state.unparking.clear()
    for queue in state.queues.values():
        is_changed = queue.declared.first_features is not None
        if queue.options.keeps_routing_keys and is_changed:
            queue.mark_dirty()
            queue.keys_kept_from = state.first_free_key
        if queue.parked.messages:
            state.waits.set_awaited_events(queue.number, (TICK,))


def decide_route_dead_letters(state: State, meta: Meta, command: RouteDeadLetters) -> Decision:
    """Handle RouteDeadLetters, which stores the routing keys of parked messages so that Tick commands can move them."""
    queue = state.numbers.get(command.queue)
    if queue is None or ROUTING_KEYS not in state.waits.awaited_events(queue.number):
        return Done(changed=False)

    def change() -> AnyReply:
        queue.mark_dirty()
        queue.found_keys = {key: (routing_key, headers) for key, routing_key, headers in command.routing_keys}
        # Other queues that lack keys come first now.
        state.waits.set_awaited_events(queue.number, (TICK, *passing.events_awaited_by_route_fifos(state, queue)))
        return Done()

    return change
