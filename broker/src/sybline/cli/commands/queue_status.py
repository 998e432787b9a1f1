"""The health part of `sybline queues show`: problems, rejected publishes and consumers."""

from sybline.cli.output import format_duration, format_table
from sybline.console.troubles import SKIPPED, count_rejected, find_troubles
from sybline.v1 import queues_pb2 as pb

_KINDS = {pb.CONSUMER_KIND_STREAM: "push", pb.CONSUMER_KIND_POLLING: "polling"}


def status_rows(queue: pb.Queue) -> list[tuple[str, str]]:
    """Return the rows, as label and value, about unacked messages, rejected publishes and trouble."""
    counts, rows = queue.counts, []
    if counts.oldest_unacked_ms:
        rows.append(("oldest unacked", format_duration(counts.oldest_unacked_ms)))
    if rejected := count_rejected(queue):
        last = f", the last {format_duration(counts.last_rejected_ms_ago)} ago" if counts.last_rejected_ms_ago else ""
        rows.append(("rejected publishes", f"{rejected:,} for lack of room{last}"))
    if skipped := queue.totals.refused.get(SKIPPED):
        rows.append(("skipped publishes", f"{skipped:,} for lack of room"))
    return rows + [("trouble", f"{each.kind}: {each.text}") for each in find_troubles(queue)]


def consumer_lines(queue: pb.Queue) -> list[str]:
    """Return an empty line and the table of the queue's consumers, or nothing if it has none."""
    rows = [
        (
            each.username or "-",
            each.address or "-",
            each.member or "-",
            f"{each.protocol.upper()} {_KINDS.get(each.kind, '')}".strip() or "-",
            f"{each.prefetch:,}" if each.kind else "-",
            "-" if queue.HasField("stream") else f"{each.unacked:,}",  # Only its member knows that of a reader.
            format_duration(each.oldest_unacked_ms) if each.unacked else "-",
            each.session,
        )
        for each in queue.consumers
    ]
    columns = ("CONSUMER", "ADDRESS", "MEMBER", "KIND", "PREFETCH", "UNACKED", "OLDEST", "SESSION")
    return ["", *format_table([columns, *rows])] if rows else []
