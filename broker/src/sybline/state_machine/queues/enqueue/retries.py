"""Applies `jobs/retries.py` to the bodies of a publish and to delay queues, so that no queue drops a retry (F-22)."""

from collections.abc import Iterable, Iterator
from itertools import groupby, islice

from sybline import limits
from sybline.jobs.retries import is_retry_body, may_have_retry_body
from sybline.state_machine import versions
from sybline.state_machine.commands.messages import EnqueueFrame, uniform_size_runs
from sybline.state_machine.metadata.unique_rules import UniqueRule, as_retry
from sybline.state_machine.queues import uniqueness
from sybline.state_machine.queues.dead_lettering.dead_letter_routes import target_queues
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.state import State


def find_in_bodies(state: State, command: EnqueueFrame) -> set[int]:
    """Return the numbers of the messages whose bodies count a retry."""
    found: set[int] = set()
    if state.version >= versions.RECOGNIZED_RETRIES and may_have_retry_body(command.bodies):
        start = 0
        for number, size in enumerate(run.size_bytes for run in uniform_size_runs(command) for _ in range(run.count)):
            if is_retry_body(command.bodies[start : start + size]):
                found.add(number)
            start += size
    return found


def mark(
    rules: Iterable[tuple[int, UniqueRule | None]], first: int, retries: set[int]
) -> Iterator[tuple[int, UniqueRule | None]]:
    """Yield the (count, rule) runs of the messages from `first` on, with the result of `find_in_bodies`."""
    for count, rule in rules:
        for is_retry, same in groupby(range(first, first + count), retries.__contains__):
            yield len(list(same)), as_retry(rule) if rule and is_retry else rule
        first += count


def spare_in_delay_queue(state: State, queue: Queue, first: int, keyed: uniqueness.KeyedMessages) -> None:
    """Let the retries among messages that a queue has just stored expire into their target without a check."""
    if queue.unique is None or queue.marked is None or state.version < versions.RECOGNIZED_RETRIES:
        return
    for place, count, rule in keyed.values() if queue.unique.carried.messages else ():
        start, end = first + place, first + place + count
        if rule.has_run is False or (expiring := next(queue.marked.expiries.between(start, end), None)) is None:
            continue
        if rule.has_run or any(_is_running(each, rule) for each in target_queues(state, queue, expiring[0]) or ()):
            queue.unique.carried.remove(start, end)


def _is_running(queue: Queue, rule: UniqueRule) -> bool:
    """A worker publishes its retry before it acks the job."""
    keys = islice(uniqueness.find_listed(queue, rule), limits.KEY_HOLDERS_PER_COMMAND_MAX)
    return queue.leased.messages > 0 and any(queue.leased.at(key) is not None for key in keys)
