"""Cancels the retries and links that are published after their job was cancelled, and tells them from new jobs.

It runs after each publish, so that a cancelled retry cannot make the next job of its batch a duplicate.
"""

from collections.abc import Callable, Iterator

from sybline.state_machine.cancelling import identity, rows, rules
from sybline.state_machine.cancelling.orphans import add_orphans
from sybline.state_machine.cancelling.tables import Cancellation, Cancellations, CancelledArrival
from sybline.state_machine.commands import Enqueue, EnqueueFrame, uniform_size_runs
from sybline.state_machine.metadata.headers import NO_HEADERS, HeaderRows
from sybline.state_machine.metadata.routing import RoutingMetadataIndex
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.replies import AnyReply, Rejected
from sybline.state_machine.results.table import hash_owner
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.names import account_of
from sybline.state_machine.vhosts.vhost import Vhost

type _Message = tuple[memoryview, bytes, str]  # Its body, its headers and its group.


def check_arrivals(state: State, publish: Enqueue, reply: AnyReply, first: int, flush: Callable[[], object]) -> None:
    """Compare the messages from the position `first` on with the rows. After `flush`, their queues have them."""
    has_jobs = isinstance(publish, EnqueueFrame) or type(publish) is Enqueue  # Others store records or results.
    if has_jobs and not isinstance(reply, Rejected) and state.cancellations.get(publish.caller.vhost):
        for position, message in enumerate(_list_messages(publish), first):
            _check_message(state, state.vhost_of(publish.caller), position, message, flush)


def _list_messages(publish: Enqueue) -> Iterator[_Message]:
    columns = publish.headers if isinstance(publish, EnqueueFrame) else NO_HEADERS
    headers, routing, number, start = HeaderRows(columns), RoutingMetadataIndex(publish), 0, 0
    for run in uniform_size_runs(publish):
        metadata = routing.routing_metadata_of(number, run.size_bytes)
        for count, stored in headers.header_runs(number, run.count):
            for _ in range(count):
                yield publish.bodies[start : start + run.size_bytes], stored, metadata.group if metadata else ""
                start += run.size_bytes
        number += run.count


def _check_message(state: State, vhost: Vhost, position: int, message: _Message, flush: Callable[[], object]) -> None:
    (body, headers, group), table = message, state.cancellations[vhost.number]
    job, origin = identity.read_identity(vhost.number, body, headers), identity.read_origin(headers)
    if origin is not None:  # It carries its origin on, so the guards after that must outlast it.
        day = state.now_ms // rows.ROW_KEPT_MS
        table.lineages[day] = min(origin, table.lineages.get(day, (origin, 0))[0]), position
    named = [
        each
        for each in job.digests
        if table.digests.find(each) is not None or (origin is not None and any(table.find(each, is_superseded=True)))
    ]
    if not named:
        return
    flush()
    is_retry = identity.is_retry(body, headers)
    for queue in [each for each in vhost.queues.values() if each.last_key >= position and _has_stored(each, position)]:
        home = rules.find_home(state, queue, position)
        if (row := _find_guard(state, table, named, home, origin, is_retry=is_retry)) is None:
            _supersede(state, table, named, home)
            continue
        # The window of a retry's unique key may belong to the job that has replaced it.
        stored, by = rules.remove_message(state, queue, position, ends_windows=not is_retry), account_of(row.user)
        if job.has_framework and body:
            add_orphans(state, vhost, home.name, (stored,), by)
        if not (is_retry and row.queue):  # Otherwise the history has the job already.
            state.cancelled_arrivals.append(CancelledArrival(home.key, body, headers, group, by))


def _has_stored(queue: Queue, position: int) -> bool:
    return queue.history is None and queue.holds_key(position) and not queue.moves.is_moved(position)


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
