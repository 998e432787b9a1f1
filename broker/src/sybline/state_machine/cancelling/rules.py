"""Takes the messages of cancelled jobs out of their queues, and writes the rows that stop their continuations."""

from collections import defaultdict
from typing import Final, NamedTuple

from sybline.jobs.cancelling import HELD_SUFFIX
from sybline.jobs.frameworks import DRAMATIQ_FAILED
from sybline.state_machine import table_shares
from sybline.state_machine.cancelling import rows
from sybline.state_machine.cancelling.orphans import add_orphans
from sybline.state_machine.cancelling.tables import Cancellation, Cancellations, CancelledLeases
from sybline.state_machine.commands import Caller, CancelJobs, FoundJob, PositionRange
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import decide, decide_again
from sybline.state_machine.permissions.actions import ANY
from sybline.state_machine.permissions.cancelling import CancelAnyJob, CancelJob
from sybline.state_machine.permissions.sources import find_dramatiq_source
from sybline.state_machine.queues import peeking, removal
from sybline.state_machine.queues.dead_lettering import dead_letter_routes, dead_letters
from sybline.state_machine.queues.dead_lettering.deaths import BY_CONSUMER
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.replies import AnyReply, JobsCancelled, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.vhosts import shares

_ROWS: Final = shares.SharedLimit(
    table_shares.CANCELLATIONS.what,
    table_shares.CANCELLATIONS.most,
    lambda state, vhost: state.cancellations[vhost.number].cost if vhost.number in state.cancellations else 0,
    lambda state: sum([each.cost for each in state.cancellations.values()]),
    table_shares.CANCELLATIONS,
)
type _Kind = tuple[str, bool, bool, int, bytes]  # `queue`, `is_guard`, `is_unstarted` and the lease of a row.


class _Target(NamedTuple):
    """A message that a command cancels."""

    number: int  # In the command.
    job: FoundJob
    queue: Queue
    key: int
    home: str
    was_delivered: bool
    has_failed: bool
    holder: bytes


def find_home(state: State, queue: Queue, key: int) -> Queue:
    """Return the queue whose workers run a message, which may be delayed or kept as failed in another."""
    vhost = state.vhosts[queue.vhost]
    if queue.delays_for:
        return next(iter(dead_letter_routes.target_queues(state, queue, key) or ()), queue)
    return vhost.queues.get(queue.dead_letter_of) or find_dramatiq_source(vhost, queue) or queue


def _has_failed(queue: Queue, key: int) -> bool:
    info = record.dead_letter_info if (record := queue.moves.get(key)) else None
    keeps_failures = bool(queue.dead_letter_of) or queue.name.endswith(DRAMATIQ_FAILED)
    return keeps_failures and info is not None and info.reason in BY_CONSUMER


def _remove_message(state: State, queue: Queue, key: int, *, ends_windows: bool) -> tuple[int, int]:
    """Remove a message, and return the position and the size of its body."""
    span = next(queue.ranges(key, key + 1))
    span.key, span.count = key, 1
    body = queue.moves.body_position(key), queue.body_bytes(key, 1, span.size_bytes)
    if ends_windows and queue.unique is not None:
        for _, digest, _ in list(queue.unique.of_messages.between(key, key + 1)):
            queue.unique.end_windows(digest)
    removal.detach_in_any_state(state, queue, span)
    removal.remove(state, queue, span, removal.CANCELLED)
    return body


def _find_targets(state: State, command: CancelJobs) -> list[_Target] | Rejected:
    targets: dict[tuple[Queue, int], _Target] = {}
    permitted: set[tuple[str, str]] = set()
    for number, job in enumerate(command.jobs):
        if (queue := state.find_queue(command.caller, job.queue)) is None or queue.history is not None:
            continue
        for span in peeking.messages_at(queue, (PositionRange(job.position, 1),)):
            names = find_home(state, queue, span.key).name, queue.name
            if names not in permitted and (rejected := decide_again(state, command.caller, CancelJob(*names))):
                return rejected
            permitted.add(names)
            past = (
                span.acquired_count > 0,
                _has_failed(queue, span.key),
                span.holder if queue.leased.at(span.key) else b"",
            )
            targets.setdefault((queue, span.key), _Target(number, job, queue, span.key, names[0], *past))
    return list(targets.values())


def decide_cancel_jobs(state: State, meta: Meta, command: CancelJobs) -> Decision:
    """Handle CancelJobs. A message that has left its queue since the search is not among those of the reply."""
    if (rejected := decide_again(state, command.caller, CancelAnyJob())) is not None:
        return rejected
    if isinstance(targets := _find_targets(state, command), Rejected):
        return targets
    digests: defaultdict[_Kind, list[bytes]] = defaultdict(list)
    # A lease takes a row of details for itself, so it is noted only while there is room to spare.
    notes_leases = not command.terminate and _has_spare_rows(state, command.caller, 3 * len(targets))
    for _, job, _, _, home, was_delivered, has_failed, holder in targets:
        lease = (job.position, holder) if holder and notes_leases and home == job.queue else (0, b"")
        if job.digest:
            digests[home, was_delivered, not (was_delivered or has_failed), *lease].append(job.digest)
    found = {each.job.digest for each in targets}
    digests["", True, False, 0, b""] += [each for each in dict.fromkeys(command.digests) if each not in found]
    guards = sum([len(each) for (_, is_guard, *_), each in digests.items() if is_guard])
    if guards and (rejected := _ROWS.check(state, command.caller, guards)) is not None:
        return rejected

    def change() -> AnyReply:
        table = state.cancellations.setdefault(command.caller.vhost, Cancellations())
        for digest in (*found, *command.digests):
            state.note_result_change(digest)
        _add_rows(state, table, command, digests)
        return _remove_targets(state, command, targets)

    return change


def _has_spare_rows(state: State, caller: Caller, added: int) -> bool:
    """Rows that guard nothing take at most half of the table, so that a backlog can always be cancelled."""
    return _ROWS.check(state, caller, _ROWS.used(state, state.vhost_of(caller)) + 2 * added) is None


def _add_rows(state: State, table: Cancellations, command: CancelJobs, digests: dict[_Kind, list[bytes]]) -> None:
    caller, due_ms = command.caller, rows.due_after(state, rows.ROW_KEPT_MS)
    is_unrestricted = decide(state, caller, CancelJob(ANY)) is None
    for (home, is_guard, is_unstarted, message_id, holder), each in digests.items():
        if is_guard or _has_spare_rows(state, caller, len(each)):
            fields = home, is_guard, is_unstarted, is_unrestricted, message_id, holder
            table.add(each, Cancellation(state.first_free_key, state.now_ms, caller.user, *fields), due_ms)


def _remove_targets(state: State, command: CancelJobs, targets: list[_Target]) -> JobsCancelled:
    by, vhost = command.caller.account, state.vhost_of(command.caller)
    bodies: defaultdict[tuple[str, str], list[tuple[int, int]]] = defaultdict(list)
    for _, job, queue, key, home, _, has_failed, holder in targets:
        body = _remove_message(state, queue, key, ends_windows=not has_failed)
        if job.has_framework and body[1] and not has_failed:
            bodies[home, by + HELD_SUFFIX if holder else by].append(body)
    for (home, canceller), each in bodies.items():
        add_orphans(state, vhost, home, each, canceller)
    for queue in dict.fromkeys(each.queue for each in targets):
        if queue.parked.messages:  # The removed messages may have held dead letters back.
            dead_letters.retry_parked(state, queue)
        dead_letters.on_space_freed(state, queue)
    holders = [(each.number, each.holder) for each in targets if each.holder]
    holders += [(at, job.holder) for at, job in enumerate(command.jobs) if job.holder and job.queue in vhost.queues]
    _notify(state, command, holders)
    return JobsCancelled(tuple(each.number for each in targets), tuple(holders))


def _notify(state: State, command: CancelJobs, holders: list[tuple[int, bytes]]) -> None:
    caller, leases = command.caller, defaultdict[tuple[str, bytes], list[int]](list)
    for number, holder in holders:
        leases[command.jobs[number].queue, holder].append(command.jobs[number].position)
    for (name, holder), ids in leases.items():
        connection = b"" if (session := state.sessions.get(holder)) is None else session.parent
        notice = CancelledLeases(caller.queue_key(name), holder, connection, ids, caller.account, command.terminate)
        state.cancelled_leases.append(notice)
