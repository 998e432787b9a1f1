"""Cancels the retries and links that are published after their job was cancelled, and tells them from new jobs.

Such a message never enters its queue, so it cannot take a unique key, replace a job or push one out.
"""

from collections.abc import Iterator
from typing import NamedTuple

from sybline.state_machine.cancelling import identity, rows
from sybline.state_machine.cancelling.orphans import add_orphans
from sybline.state_machine.cancelling.tables import Cancellation, Cancellations, CancelledArrival
from sybline.state_machine.commands import Enqueue, EnqueueFrame, uniform_size_runs
from sybline.state_machine.metadata.headers import NO_HEADERS, HeaderColumns, HeaderRows
from sybline.state_machine.permissions.sources import find_dramatiq_source
from sybline.state_machine.queues import removal
from sybline.state_machine.queues.losses import Loss
from sybline.state_machine.queues.queue import Queue, add_count
from sybline.state_machine.results.table import hash_owner
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.names import account_of


class Arrival(NamedTuple):
    """A message whose id or stamp has a row."""

    position: int
    body: memoryview
    headers: bytes
    named: list[bytes]
    has_framework: bool


def note_lineages(state: State, publish: Enqueue, first: int) -> None:
    """Let the guards outlast the origins that the messages from the position `first` on carry."""
    origins = []
    for stored in publish.headers.sets if isinstance(publish, EnqueueFrame) else ():
        if (origin := identity.read_origin(stored)) is not None:
            origins.append(origin)
    if origins and (table := state.cancellations.get(publish.caller.vhost)):
        day, last = state.now_ms // rows.ROW_KEPT_MS, first + sum([run.count for run in publish.runs]) - 1
        table.lineages[day] = min(*origins, table.lineages.get(day, origins)[0]), last


def find_arrivals(state: State, publish: Enqueue, first: int) -> list[Arrival]:
    """Return the messages of a valid publish that must pass `cancel_arrival` before a queue stores them."""
    found: list[Arrival] = []
    columns = publish.headers if isinstance(publish, EnqueueFrame) else NO_HEADERS
    table = state.cancellations.get(vhost := publish.caller.vhost)
    if table is None or not (identity.may_have_ids(publish.bodies, columns.sets) and table):
        return found
    is_single = len(columns.sets) == len(publish.runs) == publish.runs[0].count == 1
    messages = ((publish.bodies, columns.sets[0]),) if is_single else _list_messages(publish, columns)
    for position, (body, headers) in enumerate(messages, first):
        job, has_origin = identity.read_identity(vhost, body, headers), identity.read_origin(headers) is not None
        if named := [
            each
            for each in job.digests
            if table.digests.find(each) is not None or (has_origin and any(table.find(each, is_superseded=True)))
        ]:
            found.append(Arrival(position, body, headers, named, job.has_framework))
    return found


def _list_messages(publish: Enqueue, columns: HeaderColumns) -> Iterator[tuple[memoryview, bytes]]:
    headers, number, start = HeaderRows(columns), 0, 0
    for run in uniform_size_runs(publish):
        for count, stored in headers.header_runs(number, run.count):
            for _ in range(count):
                yield publish.bodies[start : start + run.size_bytes], stored
                start += run.size_bytes
        number += run.count


def cancel_arrival(state: State, queue: Queue, arrival: Arrival, routing_key: str, group: str) -> bool:
    """Cancel a message that a queue is about to store, or return False if it is a new job."""
    vhost, table = state.vhosts[queue.vhost], state.cancellations[queue.vhost]
    position, body, headers, named, has_framework = arrival
    home = vhost.queues.get(queue.dead_letter_of) or find_dramatiq_source(vhost, queue) or queue
    if queue.delays_for:
        home = next(iter(vhost.route(queue.delays_for, routing_key, headers) or ()), queue)
    is_retry = identity.is_retry(body, headers)
    if (row := _find_guard(state, table, named, home, identity.read_origin(headers), is_retry=is_retry)) is None:
        _supersede(state, table, named, home)
        return False
    queue.counters.published += 1
    add_count(queue.counters.removed, removal.CANCELLED, 1)
    state.losses.add(Loss(queue.name, removal.CANCELLED, "", queue.vhost), 1)
    if has_framework and body:
        add_orphans(state, vhost, home.name, ((position, len(body)),), account_of(row.user))
    if not (is_retry and row.queue):  # Otherwise the history has the job already.
        state.cancelled_arrivals.append(CancelledArrival(home.key, body, headers, group, account_of(row.user)))
    return True


def _find_guard(
    state: State, table: Cancellations, named: list[bytes], home: Queue, origin: int | None, *, is_retry: bool
) -> Cancellation | None:
    """Return a row that is newer than a message's job. A retry without an origin is old, until a new job has come."""
    if origin is None and not is_retry:
        return None
    for digest in named:
        for is_superseded in (False,) if origin is None else (False, True):
            for row in table.find(digest, is_superseded=is_superseded):
                if row.position <= (origin or 0):
                    break
                if rows.covers(state, state.vhosts[home.vhost], row, home.name):
                    return row
    return None


def _supersede(state: State, table: Cancellations, named: list[bytes], home: Queue) -> None:
    """Let a new job have an id or stamp, without the end that a worker has stored for the cancelled one."""
    for digest, row in [(each, found) for each in named for found in table.find(each)]:
        if rows.covers(state, state.vhosts[home.vhost], row, home.name):
            table.digests.remove(row.position, row.position + 1, keeps_rows=True)
            result = state.results.find_own(digest, hash_owner((home.vhost, home.name)))
            if result is not None and result.position > row.position:
                state.results.remove(result)
