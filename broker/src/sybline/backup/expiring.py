"""Reports the messages that TTLs, queue expiry and retention will delete once a restored member starts."""

import contextlib
from collections.abc import Iterator, Sequence
from typing import Final

from sybline.replication.calls.machine_state import MachineState
from sybline.replication.counters import Counters
from sybline.state_machine.machine import StateMachine
from sybline.state_machine.timing.suspension import QUEUE_EXPIRY, ExpiringMessageCount
from sybline.storage.journal import COMMAND, Journal
from sybline.util.text import format_count

_QUEUES_SHOWN: Final = 20


def load_state(journal: Journal) -> StateMachine:
    """Return the state after all entries of a restored log."""
    state = MachineState(
        factory=StateMachine, replied=lambda *_: None, counters=Counters(), read_page=journal.checkpoints.read_page
    )
    if (saved := journal.load_checkpoint()) is not None:
        with contextlib.closing(saved):
            state.restore(saved)
    for index in range(journal.checkpoint_index + 1, journal.last + 1):
        entry = journal.read_stored_entry(index)
        assert entry is not None, "the log was verified"
        if entry.kind == COMMAND:
            state.apply(index, entry.term, entry.payload)
    return state.machine


def describe_expiring_messages(found: Sequence[ExpiringMessageCount], *, is_suspended: bool) -> Iterator[str]:
    """Yield a line for each of the queues that will lose the most messages, followed by advice."""
    for each in sorted(found, key=lambda each: -each.messages)[:_QUEUES_SHOWN]:
        where = f"vhost {each.vhost}: " * bool(each.vhost)
        cause = f"{each.cause}, if the queue stays unused" if each.cause == QUEUE_EXPIRY else each.cause
        yield f"{where}queue {each.queue}: {format_count(each.messages, 'message')} due for deletion by {cause}"
    total = format_count(sum(each.messages for each in found), "message")
    if is_suspended:
        yield f"expiry is suspended, which keeps {total} until `sybline expiry resume`"
    elif found:
        verb = "may" if any(each.cause == QUEUE_EXPIRY for each in found) else "will"
        yield (
            f"warning: {total} {verb} expire once the member runs; to prevent that, empty the directory, and "
            "restore again with --suspend-expiry"
        )
