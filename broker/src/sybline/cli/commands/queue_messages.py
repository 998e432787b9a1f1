"""`sybline queues peek`, `count` and `redrive`.

With a filter, they use only the methods that scan.
"""

import sys
import time
from argparse import Namespace
from collections.abc import Mapping
from typing import Any, Final

from sybline.cli.arguments import UsageError, print_diagnostics
from sybline.cli.commands.filter_flags import list_conditions, list_filter_flags, read_filter
from sybline.cli.commands.queue_texts import describe_dead_letter_target, list_messages_table
from sybline.cli.commands.scans import Counted, Jobs, describe_moved, note_others, read_limit, report_progress
from sybline.cli.member_client import CommandFailed, MemberClient
from sybline.cli.output import NO_VALUE, CommandResult, format_body_preview, format_table
from sybline.cli.signals import run_shielded
from sybline.client.job_views.queues import name_failed_queue
from sybline.client.job_views.scans import Counts
from sybline.queue_options import QueueOptions
from sybline.util.shell import flag_words, format_command, operand_words
from sybline.util.text import escape_controls, format_count
from sybline.v1 import queues_pb2 as pb

_REDRIVE_BATCH: Final = 5_000  # A member moves this many in less than a second.
_EXAMPLE_CHARACTERS: Final = 100
_REDRIVABLE: Final = (pb.MESSAGE_STATE_READY, pb.MESSAGE_STATE_BLOCKED)


async def get_queue(client: MemberClient, name: str) -> pb.Queue:
    """Return a queue without its consumers."""
    queue: pb.Queue = (await client.call("Queues.GetQueue", pb.GetQueueRequest(name=name))).queue
    return queue


def format_queue_command(arguments: Namespace, action: str, queue: str, *flags: str, under: str = "queues") -> str:
    """Return a command of `sybline queues` or `sybline jobs` to suggest, in the virtual host of the running one."""
    vhost = flag_words("--vhost", arguments.in_vhost or "")
    return format_command("sybline", under, action, *operand_words(queue, *vhost, *flags))


# --- peek ---
async def peek(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Show a page of messages, and the command for the next page."""
    wanted = read_filter(arguments)
    response: pb.PeekMessagesResponse | pb.FindMessagesResponse
    if arguments.cursor or arguments.newest_first or list_conditions(wanted) - {"session"}:
        response = await _find(client, arguments, wanted)
        more, none = flag_words("--cursor", response.progress.cursor), "no message matches"
    else:
        request = pb.PeekMessagesRequest(
            name=arguments.name,
            page_size=arguments.count,
            after=arguments.after,
            session=wanted.session,
            start=arguments.start,
        )
        response = page = await client.call("Queues.PeekMessages", request)
        more, none = flag_words("--after", page.next or ""), "no messages"
    lines = list_messages_table(arguments.name, response.messages, time.time_ns() // 1_000_000) or [none]
    is_in_vain = isinstance(response, pb.FindMessagesResponse) and not (response.messages or arguments.cursor)
    if is_in_vain and arguments.output not in ("json", "yaml"):
        print_diagnostics(await _point_to_dead_letters(client, arguments, wanted))  # Scripts grep the output for an id.
    if more:
        flags = *list_filter_flags(wanted), *["--newest-first"] * arguments.newest_first, *more
        lines.append(f"more: {format_queue_command(arguments, 'peek', arguments.name, *flags)}")
    return CommandResult(response, "\n".join(lines))


async def _point_to_dead_letters(client: MemberClient, arguments: Namespace, wanted: pb.MessageFilter) -> list[str]:
    """Make one short search among the queue's dead letters, where a failed job is."""
    jobs = Jobs(client, arguments)
    try:
        if not (list_conditions(wanted) and (letters := name_failed_queue(await jobs.get_queue(arguments.name)))):
            return []
        request = pb.FindMessagesRequest(name=letters, filter=wanted, page_size=1, body_bytes_max=1)
        found = await jobs.call("Queues.FindMessages", request)
    except CommandFailed as error:
        if not jobs.is_unsearchable(error):
            raise
        return []
    if found.progress.complete and not found.messages:
        return []
    command = format_queue_command(arguments, "peek", letters, *list_filter_flags(wanted))
    return [f"its dead letters {'have' if found.messages else 'may have'} a match: {command}"]


async def _find(client: MemberClient, arguments: Namespace, wanted: pb.MessageFilter) -> pb.FindMessagesResponse:
    if arguments.after:
        raise UsageError(
            "--after does not apply to a filter; continue with the --cursor that the previous page printed"
        )
    return await Jobs(client, arguments).find(
        arguments.name,
        wanted,
        arguments.count,
        cursor=arguments.cursor,
        start=arguments.start,
        newest_first=arguments.newest_first,
    )


# --- count ---
async def count(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Count the matching messages, and show the most frequent values of each field in --by."""
    word = "tenant" if "tenant" in arguments.by else "group"
    arguments.by = ["group" if each == "tenant" else each for each in arguments.by]
    counts = await _count_by(client, arguments)
    data, lines = tabulate_counts(counts, {"group": word}, arguments.top, top_flag="--top", noun="message")
    return CommandResult(data, "\n".join(lines))


def tabulate_counts(
    counts: Counts, names: Mapping[str, str], most: int, *, top_flag: str, noun: str
) -> tuple[dict[str, Any], list[str]]:
    """Return the `most` frequent values of each field, as data and as tables. `names` renames fields."""
    lines, tallies = [], []
    for field, values in counts.values.items():
        name = names.get(field, field)
        top = sorted(values.items(), key=lambda each: (-each[1], each[0]))[:most]
        others, cut = values.total() - sum(messages for _, messages in top), counts.cut[field]
        examples = counts.examples if field in ("cause", "error_type") else {}
        shown = [
            {"value": value, f"{noun}s": messages} | ({"example": examples[value]} if value in examples else {})
            for value, messages in top
        ]
        tallies.append({"by": name, "values": shown, "others": others, "cut": cut})
        if not counts.matched:
            continue
        rows = [(f"{messages:,}", value or NO_VALUE, examples.get(value, "")) for value, messages in top]
        if others:
            rows.append((f"{others:,}", f"({format_count(len(values) - len(top), 'other value')}; see {top_flag})", ""))
        if cut:
            rows.append((f"{cut:,}", "(cut: too many or too long values, so the counts above are lower bounds)", ""))
        heads = (f"{noun.upper()}S", name if ":" in name else name.upper().replace("_", " "), "EXAMPLE")
        cells = [(*row[:2], format_body_preview(row[2].encode(), _EXAMPLE_CHARACTERS)) for row in (heads, *rows)]
        lines += [*format_table([row if examples else row[:2] for row in cells]), ""]
    return {"matched": counts.matched, "tallies": tallies}, [*lines, format_count(counts.matched, noun)]


async def _count_by(client: MemberClient, arguments: Namespace) -> Counts:
    """A table groups errors by cause, unless the filter names one. JSON keeps the whole texts, which scripts read."""
    wanted = read_filter(arguments)
    if "error" in arguments.by and arguments.output != "json" and not (wanted.error_type or wanted.cause):
        by = ["cause" if each == "error" else each for each in arguments.by]
        return await Jobs(client, arguments).count(arguments.name, wanted, by)
    return await Jobs(client, arguments).count(arguments.name, wanted, arguments.by)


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


async def _count_redrivable(client: MemberClient, arguments: Namespace, queue: pb.Queue) -> Counted | None:
    wanted = read_filter(arguments)
    wanted.states[:] = [each for each in _REDRIVABLE if each in (wanted.states or _REDRIVABLE)]
    if not wanted.states:
        return None  # The member says why.
    counts = await Jobs(client, arguments).count(queue.name, wanted, ["reason"])
    others = counts.values["reason"][""] if queue.routing_keys else 0  # Behind an exchange, it has other messages too.
    return Counted(counts.matched - others, counts.first_cursor)


async def redrive(client: MemberClient, arguments: Namespace) -> CommandResult:
    """Move dead letters back to their source queue in batches. QUEUE may name that queue or its dead-letter queue."""
    queue, wanted = await _find_dead_letter_queue(client, arguments.name), read_filter(arguments)
    target = describe_dead_letter_target(queue, QueueOptions.effective_of(queue))
    if target and queue.name == arguments.name and not queue.counts.dead_letters:
        text = f"queue {queue.name} sends its dead letters to {target}; redrive the queue that holds them"
        print_diagnostics([escape_controls(text)], kind="note: ")
    if not list_conditions(wanted):
        return await _redrive_oldest(client, arguments, queue)
    most, cursor = read_limit(arguments)
    done = await Jobs(client, arguments).redrive(queue.name, wanted, most, to=arguments.to, cursor=cursor)
    if arguments.counted and most and (left := await _count_redrivable(client, arguments, queue)):
        note_others(left.messages - done.kept)
    text = describe_moved(done.moved, queue.name)
    if done.kept:
        text += f"\n{format_count(done.kept, 'matching message')} kept: the target is full or missing"
    return CommandResult({"moved": done.moved, "kept": done.kept}, text, status=int(done.kept > 0))


async def _redrive_oldest(client: MemberClient, arguments: Namespace, queue: pb.Queue) -> CommandResult:
    """Move at most as many as were ready at the start, or a consumer that rejects them would keep this running."""
    ready = queue.counts.ready
    if queue.routing_keys and queue.counts.dead_letters:  # Behind an exchange, it may have other messages too.
        ready = min(ready, queue.counts.dead_letters)
    wanted, done = min(arguments.count or ready, ready), pb.RedriveMessagesResponse()
    request = pb.RedriveMessagesRequest(name=queue.name, ids=arguments.id, target=arguments.to)

    async def move_batch() -> bool:
        request.count = min(wanted - done.moved, _REDRIVE_BATCH)
        moved = (await client.call_at_most_once("Queues.RedriveMessages", request)).moved
        done.moved += moved
        return bool(moved and done.moved < wanted and not arguments.id)

    def describe() -> str:
        return f"{done.moved:,} of {format_count(wanted, 'message')} moved out of {queue.name}" if done.moved else ""

    with report_progress(arguments, describe, is_change=True) as show:
        while await run_shielded(move_batch()):  # After Ctrl-C, the total must be exact.
            client.extend_deadline(arguments.timeout)
            show()
    return CommandResult(done, describe_moved(done.moved, queue.name))
