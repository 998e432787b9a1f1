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
from typing import Any, Final

from sybline.cli.arguments import print_diagnostics
from sybline.cli.commands.filter_flags import format_filter, list_conditions, read_filter
from sybline.cli.commands.queue_texts import describe_dead_letter_target, list_messages_table
from sybline.cli.connection import UsageError
from sybline.cli.member_client import CallFailed, MemberClient, MemberTooOld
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
        response = await client.call_version_gated(f"Queues.{method}", request, at_most_once=is_change)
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
        rows += [(f"{others:,}", f"({format_count(len(values) - len(top), 'other value')}; see --top)")] * bool(others)
        rows += [(f"{cut:,}", "(cut: too many or too long values, so the counts above are lower bounds)")] * bool(cut)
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
    counts = queue.counts
    return f"Messages in the queue: {count_messages(counts):,}, of which {counts.leased:,} are unacked. "


def _read_purge_filter(arguments: Namespace) -> pb.MessageFilter | None:
    wanted = read_filter(arguments)
    if not list_conditions(wanted):
        return None
    if arguments.id:
        raise UsageError("--id names the messages, so a filter cannot be used with it")
    if (wanted.session or pb.MESSAGE_STATE_LEASED in wanted.states) and not arguments.leased:
        raise UsageError("the filter selects unacked messages; add --unacked to delete them")
    return wanted


async def preview_purge(client: MemberClient, arguments: Namespace) -> str | None:
    """Return what a purge would delete. The purge then covers only the messages that were there for this count."""
    if (wanted := _read_purge_filter(arguments)) is None:
        listed = ", ".join(map(str, arguments.id))
        return f"Messages to delete: {listed}. " if listed else await preview_deletion(client, arguments)
    counts = await _count(client, arguments, arguments.name, wanted, ["state"])
    arguments.counted = counts.matched, counts.first_cursor
    unacked = counts.values["state"]["unacked"]
    held = f", of which {unacked:,} are unacked{'' if arguments.leased else ' and stay'}" if unacked else ""
    return f"Messages that match: {counts.matched:,}{held}. " if counts.matched else None


async def purge(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Delete all messages, those with the given ids, or those that match."""
    if (wanted := _read_purge_filter(arguments)) is None:
        return await _purge_at_once(client, arguments)
    matched, cursor = arguments.counted
    request = pb.PurgeMatchingRequest(name=arguments.name, filter=wanted, cursor=cursor, leased=arguments.leased)
    done = Counter(purged=0, kept=0)

    def take(response: pb.PurgeMatchingResponse) -> None:
        done.update(purged=response.purged, kept=response.kept)

    def describe() -> str:  # The count of a call whose response was lost is not known.
        return f"{'at least ' * client.has_lost_response}{format_count(done['purged'], 'message')} deleted"

    if matched != 0:  # Otherwise nobody was asked.
        await _scan(client, arguments, "PurgeMatching", request, take, describe)
    if arguments.leased and done["purged"]:
        print_diagnostics([JOB_MAY_RUN], kind="note: ")
    why = "a consumer has taken it meanwhile" if arguments.leased and wanted.states else _why_kept(arguments)
    kept = f"\n{format_count(done['kept'], 'matching message')} kept: {why}" * bool(done["kept"])
    return CommandResult(dict(done), describe() + kept, status=int(bool(kept)))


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
    queue, wanted = await _find_dead_letter_queue(client, arguments.name), read_filter(arguments)
    wanted.states[:] = [each for each in _REDRIVABLE if each in (wanted.states or _REDRIVABLE)]
    if not wanted.states:
        return None  # The member says why.
    counts = await _count(client, arguments, queue.name, wanted, ["reason"])
    others = counts.values["reason"][""] if queue.routing_keys else 0  # Behind an exchange, it has other messages too.
    arguments.counted = counts.matched - others, counts.first_cursor
    most = f"; at most {arguments.count:,} are moved" if arguments.count else ""
    return (
        f"Dead letters in {queue.name} that match: {counts.matched - others:,}{most}. "
        if counts.matched > others
        else None
    )


async def redrive(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Move dead letters back to their source queue in batches. QUEUE may name that queue or its dead-letter queue."""
    queue, wanted = await _find_dead_letter_queue(client, arguments.name), read_filter(arguments)
    target = describe_dead_letter_target(queue, QueueOptions.effective_of(queue))
    if target and queue.name == arguments.name and not queue.counts.dead_letters:
        text = f"queue {queue.name} sends its dead letters to {target}; redrive the queue that holds them"
        print_diagnostics([escape_controls(text)], kind="note: ")
    if not list_conditions(wanted):
        return await _redrive_oldest(client, arguments, queue)
    matched, cursor = arguments.counted
    request = pb.RedriveMatchingRequest(
        name=queue.name, filter=wanted, cursor=cursor, count=arguments.count or None, target=arguments.to
    )
    done = Counter(moved=0, kept=0)

    def take(response: pb.RedriveMatchingResponse) -> bool:
        done.update(moved=response.moved, kept=response.kept)
        if arguments.count:
            request.count -= response.moved
        return request.HasField("count") and not request.count

    def describe() -> str:
        return f"{format_count(done['moved'], 'message')} moved out of {queue.name}"

    if matched != 0:  # Otherwise nobody was asked.
        try:
            await _scan(client, arguments, "RedriveMatching", request, take, describe)
        except MemberTooOld:
            if list_conditions(wanted) != {"reason"} or done["moved"]:
                raise
            print_diagnostics(["this member is before 0.7.0, and may not search all of a long queue"], kind="note: ")
            return await _redrive_oldest(client, arguments, queue, wanted.reason)
    kept = f"\n{format_count(done['kept'], 'matching message')} kept: the target is full or missing" * bool(
        done["kept"]
    )
    return CommandResult(dict(done), describe() + kept, status=int(bool(kept)))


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
