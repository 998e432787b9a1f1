"""Finds whose messages are in a queue, so that a deny or an access list covers them there too (A-5, A-13)."""

from collections.abc import Iterator

from sybline import limits
from sybline.jobs.frameworks import DRAMATIQ_SUFFIXES
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.vhosts.vhost import Vhost


def list_sources(vhost: Vhost, name: str) -> Iterator[str]:
    """Yield the names of the queues and exchanges for which a queue keeps messages."""
    if (queue := vhost.queues.get(name)) is None:
        return
    if queue.dead_letter_of:
        yield queue.dead_letter_of
    elif queue.delays_for:
        yield queue.delays_for
        yield from list_bound_queues(vhost, queue.delays_for)
    elif name.endswith(DRAMATIQ_SUFFIXES):
        yield name.rpartition(".")[0]


def find_dramatiq_source(vhost: Vhost, queue: Queue) -> Queue | None:
    """Return the queue whose failed or delayed jobs dramatiq keeps in this one."""
    is_dramatiqs = queue.name.endswith(DRAMATIQ_SUFFIXES) and queue.history is None
    return vhost.queues.get(queue.name.rpartition(".")[0]) if is_dramatiqs else None


def list_restricting_sources(vhost: Vhost, queue: Queue) -> list[Queue]:
    """Return the nearest sources of a queue that have a list of consumers, by name. A source may have one itself."""
    found, pending, seen = list[Queue](), [queue], {queue}
    while pending:
        for source in _list_source_queues(vhost, pending.pop()):
            if source not in seen:
                seen.add(source)
                (pending if source.consumers is None else found).append(source)
    return sorted(found, key=lambda source: source.name)


def _list_source_queues(vhost: Vhost, queue: Queue) -> list[Queue]:
    """Return the existing sources of a queue. An ordinary `NAME-dlq` has one too, if `NAME` dead-letters to it."""
    namesake = vhost.queues.get(queue.name.removesuffix(limits.DEAD_LETTER_SUFFIX), queue)
    if namesake is not queue and namesake.options.dead_letter_routing_key == queue.name:
        return [namesake]
    return [vhost.queues[name] for name in list_sources(vhost, queue.name) if name in vhost.queues]


def list_bound_queues(vhost: Vhost, first: str) -> Iterator[str]:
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
