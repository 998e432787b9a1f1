"""Creates and deletes holding queues, in which the messages of a delayed exchange wait until they are due (R-14).

A holding queue has no consumers. Its dead-letter exchange is the delayed exchange itself, so the code for dead letters
routes each due message to the bound queues. It also keeps the message while one of those is full, and drops it if no
binding matches.

The queue is created with the first delayed message. It outlives its exchange while it has messages, because the
exchange may be declared again.
"""

from collections.abc import Collection

from sybline import limits
from sybline.state_machine.commands import Caller
from sybline.state_machine.declared.declared_queue import Declared
from sybline.state_machine.declared.queue_definition import QueueDefinition
from sybline.state_machine.queues import deletion
from sybline.state_machine.replies import Reason, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.vhosts import shares
from sybline.state_machine.vhosts.names import holding_queue_name
from sybline.state_machine.vhosts.vhost import Vhost


def list_missing(vhost: Vhost, destination: tuple[str, str, bytes]) -> list[str]:
    """Return the delayed exchanges of a route that have no queue yet."""
    return [each for each in vhost.exchanges.route_delayed(*destination)[1] if vhost.holding_queue(each) is None]


def check_creation(state: State, caller: Caller, exchanges: Collection[str]) -> Rejected | None:
    """Return a rejection unless each of these exchanges can get its queue."""
    for name in map(holding_queue_name, exchanges):
        if state.find_queue(caller, name) is not None:
            return Rejected(Reason.QUEUE_EXISTS, name, ("type", "ordinary queue", "queue of a delayed exchange"))
    return shares.check_new_queues(state, caller, len(exchanges)) if exchanges else None


def create(state: State, vhost: Vhost, exchange: str) -> None:
    """Create the queue of a delayed exchange."""
    options = {
        "max_messages": limits.HOLDING_QUEUE_MESSAGES_DEFAULT,
        "dead_letter_exchange": exchange,
        "drop_unroutable_dead_letters": True,
    }
    declared = Declared.of(QueueDefinition().with_options(options))
    state.add_queue(vhost.number, holding_queue_name(exchange), declared, dead_letter_of="").delays_for = exchange


def delete_unused(state: State, vhost: Vhost) -> None:
    """Delete the empty queues whose exchanges are gone."""
    empty = (each for each in vhost.queues.values() if each.delays_for and not each.total)
    unused = [each for each in empty if each.delays_for not in vhost.exchanges.named]
    for queue in unused[: deletion.RETIRED_PER_ENTRY_MAX]:
        deletion.delete(state, queue)
