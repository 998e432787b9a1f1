"""`sybline queues peek`, `count`, `purge` and `redrive`.

With a filter, they use only the methods that scan. An older member does not have those, so it cannot ignore the filter.
"""

import contextlib
import sys
import time
from argparse import Namespace
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from shlex import quote
from typing import Any, Final, NamedTuple

from sybline import limits
from sybline.cli.arguments import UsageError, print_diagnostics
from sybline.cli.commands.filter_flags import format_filter, list_conditions, read_filter
from sybline.cli.commands.queue_texts import describe_dead_letter_target, list_messages_table
from sybline.cli.member_client import CallFailed, CommandFailed, MemberClient, MemberTooOld
from sybline.cli.output import CommandResult, format_table
from sybline.cli.signals import run_shielded
from sybline.queue_options import QueueOptions, count_messages
from sybline.queue_options.advice import JOB_MAY_RUN
from sybline.util.text import escape_controls, format_count
from sybline.v1 import queues_pb2 as pb

_REDRIVE_BATCH: Final = 5_000  # A member moves this many in less than a second.
_PROGRESS_AFTER_S: Final = 1.0
_ERASE_LINE: Final = "\r\x1b[K"
_REDRIVABLE: Final = (pb.MESSAGE_STATE_READY, pb.MESSAGE_STATE_BLOCKED)
_ANY_COUNT: Final = 1 << 63


class _Counted(NamedTuple):
    """What the user has confirmed. A preview leaves it in `arguments.counted`."""

    messages: int
    cursor: str  # Of a scan that spares later messages.


@contextlib.contextmanager
def _report_progress(
    arguments: Namespace, describe: Callable[[], str], *, is_change: bool = False
) -> Iterator[Callable[[], None]]:
    """Yield a function that shows the progress of a long run on a terminal. A change that stops prints its total."""
    shows_from_s, is_shown = time.monotonic() + _PROGRESS_AFTER_S, False

    def show() -> None:
        nonlocal is_shown
        if time.monotonic() >= shows_from_s and sys.stderr.isatty():
            is_shown = True
            print(f"{_ERASE_LINE}{describe()}", end="", file=sys.stderr, flush=True)

    is_finished = False
    try:
        yield show
        is_finished = True
    finally:
        if is_shown:
            print(_ERASE_LINE, end="", file=sys.stderr, flush=True)
        if is_change and not is_finished and (text := describe()):
            print_diagnostics([f"not finished: {text}"])
            arguments.if_stopped = "the remaining messages stay in the queue"


async def _scan(
    client: MemberClient,
    arguments: Namespace,
    method: str,
    request: Any,
    take: Callable[[Any], bool | None],
    describe: Callable[[], str],
) -> pb.ScanProgress:
    """Call a method until its scan is complete, or `take(response)` returns true. Each call has its own timeout."""
    is_change, total = method.endswith("Matching"), pb.ScanProgress()

    async def step() -> bool:
        name = f"Queues.{method}"
        if method == "PurgeMatching" and request.count:  # A retry would delete that many more.
            response = await client.call_version_gated(name, request, repeated_for_s=0)
        else:
            response = await client.call_version_gated(name, request, at_most_once=is_change)
        response.progress.scanned += total.scanned
        total.CopyFrom(response.progress)
        request.cursor = total.cursor
        return take(response) or total.complete

    def describe_all() -> str:
        return f"{describe()}, {total.scanned:,} examined" if total.first_cursor else ""

    with _report_progress(arguments, describe_all, is_change=is_change) as show:
        while True:
            client.extend_deadline(arguments.timeout)
            if await (run_shielded(step()) if is_change else step()):  # After Ctrl-C, the total must be exact.
                return total
            show()


async def get_queue(client: MemberClient, name: str) -> pb.Queue:
    """Return a queue without its consumers."""
    queue: pb.Queue = (await client.call("Queues.GetQueue", pb.GetQueueRequest(name=name))).queue
    return queue


def format_queue_arguments(arguments: Namespace, queue: str) -> str:
    """Return the shell-quoted queue name and any --vhost flag, for a command suggested to the user."""
    return quote(queue) + (f" --vhost {quote(arguments.in_vhost)}" if arguments.in_vhost else "")


# --- peek ---
async def peek(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Show a page of messages, and the command for the next page."""
    wanted = read_filter(arguments)
    response: pb.PeekMessagesResponse | pb.FindMessagesResponse
    if arguments.cursor or list_conditions(wanted) - {"session"}:
        response = await _find(client, arguments, wanted)
        more, none = response.progress.cursor and f"--cursor {response.progress.cursor}", "no message matches"
    else:
        request = pb.PeekMessagesRequest(
            name=arguments.name,
            page_size=arguments.count,
            after=arguments.after,
            session=wanted.session,
            start=arguments.start,
        )
        response = page = await client.call("Queues.PeekMessages", request)
        more, none = f"--after {page.next}" if page.next else "", "no messages"
    lines = list_messages_table(arguments.name, response.messages, time.time_ns() // 1_000_000) or [none]
    if more:
        queue = format_queue_arguments(arguments, arguments.name)
        lines.append(f"more: sybline queues peek {queue}{format_filter(wanted)} {more}")
    return CommandResult(response, "\n".join(lines))


async def _find(client: MemberClient, arguments: Namespace, wanted: pb.MessageFilter) -> pb.FindMessagesResponse:
    if arguments.after:
        raise UsageError(
            "--after does not apply to a filter; continue with the --cursor that the previous page printed"
        )
    request = pb.FindMessagesRequest(
        name=arguments.name, filter=wanted, cursor=arguments.cursor, page_size=arguments.count, start=arguments.start
    )
    found = pb.FindMessagesResponse()

    def take(response: pb.FindMessagesResponse) -> bool:
        found.messages.extend(response.messages)
        request.page_size -= len(response.messages)
        return not request.page_size

    progress = await _scan(client, arguments, "FindMessages", request, take, lambda: f"{len(found.messages):,} found")
    found.progress.CopyFrom(progress)
    return found


# --- count ---
class _Counts:
    """The sum of the responses to a count."""

    def __init__(self, by: Sequence[str]) -> None:
        self.matched = 0
        self.values = {name: Counter[str]() for name in by}
        self.cut = Counter[str]()
        self.first_cursor = ""

    def add(self, response: pb.CountMessagesResponse) -> None:
        self.matched += response.matched
        self.first_cursor = response.progress.first_cursor
        for tally in response.tallies:
            self.values[tally.by].update({each.value: each.messages for each in tally.values})
            self.cut[tally.by] += tally.cut


async def _count(
    client: MemberClient, arguments: Namespace, name: str, wanted: pb.MessageFilter, by: Sequence[str]
) -> _Counts:
    counts = _Counts(by)
    request = pb.CountMessagesRequest(name=name, filter=wanted, by=counts.values)
    await _scan(client, arguments, "CountMessages", request, counts.add, lambda: f"{counts.matched:,} counted")
    return counts


async def count(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Count the matching messages, and show the most frequent values of each field in --by."""
    counts = await _count(client, arguments, arguments.name, read_filter(arguments), arguments.by)
    lines, tallies = [], []
    for name, values in counts.values.items():
        top = sorted(values.items(), key=lambda each: (-each[1], each[0]))[: arguments.top]
        others, cut = values.total() - sum(messages for _, messages in top), counts.cut[name]
        shown = [{"value": value, "messages": messages} for value, messages in top]
        tallies.append({"by": name, "values": shown, "others": others, "cut": cut})
        if not counts.matched:
            continue
        rows = [(f"{messages:,}", value or "(none)") for value, messages in top]
        if others:
            rows.append((f"{others:,}", f"({format_count(len(values) - len(top), 'other value')}; see --top)"))
        if cut:
            rows.append((f"{cut:,}", "(cut: too many or too long values, so the counts above are lower bounds)"))
        lines += [*format_table([("MESSAGES", name if ":" in name else name.upper()), *rows]), ""]
    lines.append(format_count(counts.matched, "message"))
    return CommandResult({"matched": counts.matched, "tallies": tallies}, "\n".join(lines))


# --- purge ---
async def preview_deletion(client: MemberClient, arguments: Namespace) -> str:
    """Return how many messages are in a queue that is about to be deleted or purged."""
    try:
        queue = await get_queue(client, arguments.name)
    except CallFailed as error:
        if error.reason != "QUEUE_NOT_FOUND":
            raise
        return f"There is no queue {arguments.name}. "
    return _describe_size(queue.counts)


def _describe_size(counts: pb.QueueCounts) -> str:
    return f"Messages in the queue: {count_messages(counts):,}, of which {counts.leased:,} are unacked. "


def _count_deletable(counts: pb.QueueCounts, arguments: Namespace) -> int:
    return count_messages(counts) - (0 if arguments.leased else counts.leased)


def _read_purge_filter(arguments: Namespace) -> pb.MessageFilter | None:
    wanted = read_filter(arguments)
    if arguments.id and (arguments.count or list_conditions(wanted)):
        raise UsageError("--id names the messages, so --count and a filter cannot be used with it")
    if (wanted.session or pb.MESSAGE_STATE_LEASED in wanted.states) and not arguments.leased:
        raise UsageError("the filter selects unacked messages; add --unacked to delete them")
    return wanted if list_conditions(wanted) else None


async def preview_purge(client: MemberClient, arguments: Namespace) -> str | None:
    """Return what a purge would delete. The purge then covers only the messages that were there for this count."""
    wanted = _read_purge_filter(arguments)
    if arguments.id:
        return f"Messages to delete: {', '.join(map(str, arguments.id))}. "
    most = f"At most {arguments.count:,} are deleted. " if arguments.count else ""
    if wanted is None:
        cursor, queue = await _mark_tail(client, arguments.name), await get_queue(client, arguments.name)
        arguments.counted = _Counted(_count_deletable(queue.counts, arguments), cursor)
        return _describe_size(queue.counts) + most
    counts = await _count(client, arguments, arguments.name, wanted, ["state"])
    unacked = counts.values["state"]["unacked"]
    staying = 0 if arguments.leased else unacked
    arguments.counted = _Counted(counts.matched - staying, counts.first_cursor)
    held = f", of which {unacked:,} are unacked{'' if arguments.leased else ' and stay'}" if unacked else ""
    return f"Messages that match: {counts.matched:,}{held}. {most}" if counts.matched else None


async def _mark_tail(client: MemberClient, name: str) -> str:
    """Return a cursor that spares later messages, or "" if the user may not peek or the member is too old."""
    nothing = pb.MessageFilter(states=[pb.MESSAGE_STATE_RETAINED])  # So the scan has nothing to visit.
    try:
        response = await client.call_with_retries(
            "Queues.CountMessages", pb.CountMessagesRequest(name=name, filter=nothing)
        )
    except CallFailed as error:
        if error.code.name not in ("PERMISSION_DENIED", "UNIMPLEMENTED"):
            raise
        return ""
    return str(response.progress.first_cursor)


def _read_limit(arguments: Namespace) -> tuple[int | None, str]:
    """Return the most messages that a change may cover, if it has a limit, and the cursor at which it starts."""
    if (counted := arguments.counted) is None:
        return arguments.count or None, ""
    return min(arguments.count or counted.messages, counted.messages), counted.cursor


def _note_others(messages: int) -> None:
    if messages > 0:
        print_diagnostics([f"{messages:,} more match now, beyond those that you confirmed"], kind="note: ")


async def purge(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Delete all messages, those with the given ids, or those that match."""
    wanted, (most, cursor) = _read_purge_filter(arguments), _read_limit(arguments)
    request = pb.PurgeMatchingRequest(
        name=arguments.name, filter=wanted, all=wanted is None, cursor=cursor, leased=arguments.leased, count=most
    )
    if wanted is not None:
        return await _purge_matching(client, arguments, request)
    if most is None:
        return await _purge_at_once(client, arguments)
    return await _purge_oldest(client, arguments, request)


async def _purge_in_steps(
    client: MemberClient, arguments: Namespace, request: pb.PurgeMatchingRequest
) -> pb.PurgeMatchingResponse:
    """Return the sum of the responses, or raise MemberTooOld if nothing was deleted for that reason."""
    done, has_count = pb.PurgeMatchingResponse(), request.HasField("count")

    def take(response: pb.PurgeMatchingResponse) -> bool:
        done.purged += response.purged
        done.kept += response.kept
        done.kept_encoded += response.kept_encoded
        if has_count:
            request.count -= response.purged
        return has_count and not request.count

    if has_count and not request.count:
        return done
    try:
        await _scan(client, arguments, "PurgeMatching", request, take, lambda: _describe_purged(client, done.purged))
    except CallFailed as error:
        # Release 0.7.0 has no reason of its own for the fields that it lacks.
        if done.purged or not any(each in str(error) for each in ("does not know field", "has no condition")):
            raise
        raise MemberTooOld(str(error)) from error
    if arguments.leased and done.purged:
        print_diagnostics([JOB_MAY_RUN], kind="note: ")
    return done


def _describe_purged(client: MemberClient, messages: int) -> str:
    """The count of a call whose response was lost is not known."""
    return f"{'at least ' if client.has_lost_response else ''}{format_count(messages, 'message')} deleted"


async def _purge_oldest(client: MemberClient, arguments: Namespace, request: pb.PurgeMatchingRequest) -> CommandResult:
    async def count_left() -> int:
        return _count_deletable((await get_queue(client, arguments.name)).counts, arguments)

    try:
        purged = (await _purge_in_steps(client, arguments, request)).purged
    except MemberTooOld as error:
        if (left := await count_left()) > request.count:
            text = f"the queue has {left:,} messages now, and a member before 0.8.0 cannot stop at {request.count:,}"
            raise CommandFailed(f"{text}; --yes without --count deletes all") from error
        return await _purge_at_once(client, arguments)
    _note_others(await count_left())
    return CommandResult(pb.PurgeQueueResponse(purged=purged), _describe_purged(client, purged))


async def _purge_matching(
    client: MemberClient, arguments: Namespace, request: pb.PurgeMatchingRequest
) -> CommandResult:
    wanted = request.filter
    request.decode = is_confirmed = request.HasField("count")
    if not is_confirmed and (wanted.states or wanted.session):
        request.count = _ANY_COUNT  # Release 0.7.0 would delete too many, and so it rejects the call.
    try:
        done = await _purge_in_steps(client, arguments, request)
    except MemberTooOld:
        if not request.count:
            raise
        done = await _purge_by_search(client, arguments, request)
    if is_confirmed:
        left = await _count(client, arguments, arguments.name, wanted, ["state"])
        if not arguments.leased:  # The purge may have stopped before it met them.
            done.kept = left.values["state"]["unacked"]
        _note_others(left.matched - done.kept)
    if done.kept_encoded:
        text = f"{done.kept_encoded:,} more have the text only in their decoded body, and stay"
        print_diagnostics(
            [f"{text}; to delete them, add --count {done.kept_encoded} or leave out --yes"], kind="warning: "
        )
    why = "a consumer has taken it meanwhile" if arguments.leased and wanted.states else _why_kept(arguments)
    kept = f"\n{format_count(done.kept, 'matching message')} kept: {why}" if done.kept else ""
    shown = {"purged": done.purged, "kept": done.kept}
    return CommandResult(shown, _describe_purged(client, done.purged) + kept, status=int(bool(kept)))


async def _purge_by_search(
    client: MemberClient, arguments: Namespace, request: pb.PurgeMatchingRequest
) -> pb.PurgeMatchingResponse:
    """For a member of release 0.7.0, which has no count: find all ids first, and then delete those."""
    ids, done, size = list[int](), pb.PurgeMatchingResponse(), limits.MOVES_PER_COMMAND_MAX
    wanted = request.filter
    leased = request.leased and (not wanted.states or pb.MESSAGE_STATE_LEASED in wanted.states)

    def take(response: pb.FindMessagesResponse) -> bool:
        ids.extend(each.id for each in response.messages if leased or each.state != pb.MESSAGE_STATE_LEASED)
        del ids[request.count :]
        return len(ids) == request.count

    async def delete(batch: list[int]) -> None:
        purge = pb.PurgeQueueRequest(name=request.name, ids=batch, leased=leased)
        response = await client.call_with_retries("Queues.PurgeQueue", purge)
        done.purged += response.purged
        done.kept += len(response.kept_ids)

    search = pb.FindMessagesRequest(
        name=request.name, filter=wanted, cursor=request.cursor, page_size=size, body_bytes_max=1
    )
    await _scan(client, arguments, "FindMessages", search, take, lambda: f"{len(ids):,} found")
    with _report_progress(arguments, lambda: _describe_purged(client, done.purged), is_change=True) as show:
        for start in range(0, len(ids), size):
            client.extend_deadline(arguments.timeout)
            await run_shielded(delete(ids[start : start + size]))
            show()
    return done


def _why_kept(arguments: Namespace) -> str:
    return (
        "some members are too old to delete it in its state"
        if arguments.leased
        else "add --unacked if a consumer has it"
    )


async def _purge_at_once(client: MemberClient, arguments: Namespace) -> CommandResult:
    request = pb.PurgeQueueRequest(name=arguments.name, ids=arguments.id, leased=arguments.leased, all=not arguments.id)
    response = await client.call("Queues.PurgeQueue", request)
    lines = [f"{format_count(response.purged, 'message')} deleted"]
    if arguments.leased and response.purged:
        print_diagnostics([JOB_MAY_RUN], kind="note: ")
    lines += [f"message {each} is still in the queue: {_why_kept(arguments)}" for each in response.kept_ids]
    if (missing := len(set(arguments.id)) - response.purged - len(response.kept_ids)) > 0:
        lines.append(f"{format_count(missing, 'message')} not found in the queue")
    return CommandResult(response, "\n".join(lines), status=int(len(lines) > 1))


# --- redrive ---
def prepare_redrive(arguments: Namespace) -> None:
    """Check the flags, and decide whether to ask. Scripts have always run a redrive without --yes."""
    conditions = list_conditions(read_filter(arguments))
    if arguments.id and (arguments.count or conditions):
        raise UsageError("--id names the messages, so --count and a filter such as --reason cannot be used with it")
    arguments.yes |= not (conditions - {"reason"} and sys.stdin and sys.stdin.isatty())


async def _find_dead_letter_queue(client: MemberClient, name: str) -> pb.Queue:
    queue = await get_queue(client, name)
    return await get_queue(client, queue.dead_letter_queue) if queue.dead_letter_queue else queue


async def preview_redrive(client: MemberClient, arguments: Namespace) -> str | None:
    """Return what a redrive would move. It then covers only the messages that were there for this count."""
    queue = await _find_dead_letter_queue(client, arguments.name)
    counted = arguments.counted = await _count_redrivable(client, arguments, queue)
    if counted is None or not counted.messages:
        return None
    most = f"; at most {arguments.count:,} are moved" if arguments.count else ""
    return f"Dead letters in {queue.name} that match: {counted.messages:,}{most}. "


async def _count_redrivable(client: MemberClient, arguments: Namespace, queue: pb.Queue) -> _Counted | None:
    wanted = read_filter(arguments)
    wanted.states[:] = [each for each in _REDRIVABLE if each in (wanted.states or _REDRIVABLE)]
    if not wanted.states:
        return None  # The member says why.
    counts = await _count(client, arguments, queue.name, wanted, ["reason"])
    others = counts.values["reason"][""] if queue.routing_keys else 0  # Behind an exchange, it has other messages too.
    return _Counted(counts.matched - others, counts.first_cursor)


async def redrive(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Move dead letters back to their source queue in batches. QUEUE may name that queue or its dead-letter queue."""
    queue, wanted = await _find_dead_letter_queue(client, arguments.name), read_filter(arguments)
    target = describe_dead_letter_target(queue, QueueOptions.effective_of(queue))
    if target and queue.name == arguments.name and not queue.counts.dead_letters:
        text = f"queue {queue.name} sends its dead letters to {target}; redrive the queue that holds them"
        print_diagnostics([escape_controls(text)], kind="note: ")
    if not list_conditions(wanted):
        return await _redrive_oldest(client, arguments, queue)
    most, cursor = _read_limit(arguments)
    request = pb.RedriveMatchingRequest(name=queue.name, filter=wanted, cursor=cursor, count=most, target=arguments.to)
    done = Counter(moved=0, kept=0)

    def take(response: pb.RedriveMatchingResponse) -> bool:
        done.update(moved=response.moved, kept=response.kept)
        if most:
            request.count -= response.moved
        return request.HasField("count") and not request.count

    def describe() -> str:
        return f"{format_count(done['moved'], 'message')} moved out of {queue.name}"

    if most != 0:  # Otherwise nobody was asked.
        try:
            await _scan(client, arguments, "RedriveMatching", request, take, describe)
        except MemberTooOld:
            if list_conditions(wanted) != {"reason"} or done["moved"]:
                raise
            print_diagnostics(["this member is before 0.7.0, and may not search all of a long queue"], kind="note: ")
            return await _redrive_oldest(client, arguments, queue, wanted.reason)
    if arguments.counted and most and (left := await _count_redrivable(client, arguments, queue)):
        _note_others(left.messages - done["kept"])
    kept = f"\n{format_count(done['kept'], 'matching message')} kept: the target is full or missing"
    return CommandResult(dict(done), describe() + (kept if done["kept"] else ""), status=int(done["kept"] > 0))


async def _redrive_oldest(
    client: MemberClient, arguments: Namespace, queue: pb.Queue, reason: str = ""
) -> CommandResult:
    """Move at most as many as were ready at the start, or a consumer that rejects them would keep this running."""
    ready = queue.counts.ready
    if queue.routing_keys and queue.counts.dead_letters:  # Behind an exchange, it may have other messages too.
        ready = min(ready, queue.counts.dead_letters)
    wanted, done = min(arguments.count or ready, ready), pb.RedriveMessagesResponse()
    request = pb.RedriveMessagesRequest(name=queue.name, ids=arguments.id, target=arguments.to, reason=reason)

    async def move_batch() -> bool:
        request.count = min(wanted - done.moved, _REDRIVE_BATCH)
        moved = (await client.call_at_most_once("Queues.RedriveMessages", request)).moved
        done.moved += moved
        return bool(moved and done.moved < wanted and not arguments.id)

    def describe() -> str:
        return f"{done.moved:,} of {format_count(wanted, 'message')} moved out of {queue.name}" if done.moved else ""

    with _report_progress(arguments, describe, is_change=True) as show:
        while await run_shielded(move_batch()):  # After Ctrl-C, the total must be exact.
            client.extend_deadline(arguments.timeout)
            show()
    return CommandResult(done, f"{format_count(done.moved, 'message')} moved out of {queue.name}")
