"""Finds whose messages are in a queue that Sybline has created by itself, so that a deny covers them there (A-13)."""

from collections.abc import Iterator

from sybline.jobs.frameworks import DRAMATIQ_DELAYED, DRAMATIQ_FAILED
from sybline.state_machine.vhosts.vhost import Vhost


def list_sources(vhost: Vhost, name: str) -> Iterator[str]:
    """Yield the names of the queues and exchanges for which a queue keeps messages."""
    if (queue := vhost.queues.get(name)) is None:
        return
    if queue.dead_letter_of:
        yield queue.dead_letter_of
    elif queue.delays_for:
        yield queue.delays_for
        yield from _list_bound_queues(vhost, queue.delays_for)
    elif name.endswith((DRAMATIQ_FAILED, DRAMATIQ_DELAYED)):
        yield name.rpartition(".")[0]


def _list_bound_queues(vhost: Vhost, first: str) -> Iterator[str]:
    """Yield the queues that an exchange can reach with any routing key."""
    pending, seen = [first], set[str]()
    while pending:
        if (name := pending.pop()) in seen or (exchange := vhost.exchanges.find(name)) is None:
            continue
        seen.add(name)
        pending.append(vhost.exchanges.alternate_of(exchange))
        for binding in exchange.outgoing_bindings():
            if binding.to_exchange:
                pending.append(binding.destination)
            else:
                yield binding.destination
