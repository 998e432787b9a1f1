"""The health part of `sybline queues show`: problems, rejected publishes and consumers."""

from sybline.cli.output import format_duration, format_table, without_empty_columns
from sybline.client.job_views.queues import name_groups
from sybline.console.troubles import SKIPPED, count_rejected, describe_delivery_throttle, find_queue_problems
from sybline.queue_options import QueueOptions
from sybline.queue_options.advice import UNACKED_LIMITS
from sybline.util.text import format_count
from sybline.v1 import queues_pb2 as pb

_KINDS = {pb.CONSUMER_KIND_STREAM: "push", pb.CONSUMER_KIND_POLLING: "polling"}


def status_rows(queue: pb.Queue) -> list[tuple[str, str]]:
    """Return (label, value) rows for a queue's unacked messages, rejected publishes and problems."""
    counts, rows = queue.counts, []
    if describe_delivery_throttle(queue):
        detail = f" for {format_duration(queue.flow.paused_ms)}" if queue.flow.paused_ms else ""
        if queue.flow.held_by == "group_max_unacked" and counts.delayed:
            detail = "; a message that awaits its retry counts too"
        rows += [
            ("held back by", describe_delivery_throttle(queue) + detail),
            *(("warning", each) for each in queue.flow.warnings),
        ]
    if queue.flow.suspects:
        rows.append(("suspects", f"{queue.flow.suspects:,} lost two workers or more, and may have killed them"))
    if overrides := queue.flow.group_exceptions:
        paused = f", {queue.flow.paused_groups:,} paused" if queue.flow.paused_groups else ""
        rows.append(
            ("overrides", f"{format_count(overrides, name_groups(queue))}{paused}; `queues overrides` lists them")
        )
    options = QueueOptions.effective_of(queue)
    if escaping := sum(each.automatic_acks for each in queue.consumers):
        text = f"does not hold for {format_count(escaping, 'consumer')} with automatic acks"
        rows += [("warning", f"{name.replace('_', '-')} {text}") for name in UNACKED_LIMITS if getattr(options, name)]
    if counts.oldest_unacked_ms:
        rows.append(("oldest unacked", format_duration(counts.oldest_unacked_ms)))
    if rejected := count_rejected(queue):
        last = f", the last {format_duration(counts.last_rejected_ms_ago)} ago" if counts.last_rejected_ms_ago else ""
        rows.append(("rejected publishes", f"{rejected:,} for lack of room{last}"))
    if skipped := queue.totals.refused.get(SKIPPED):
        rows.append(("skipped publishes", f"{skipped:,} for lack of room"))
    removed = queue.totals.removed
    rows += [(why, f"{removed[why]:,} by their unique key") for why in ("replaced", "cancelled") if why in removed]
    if queue.totals.HasField("duplicates"):
        rows += [
            ("unique keys", f"{counts.unique_keys:,} taken"),
            ("duplicates", f"{queue.totals.duplicates:,} dropped"),
        ]
    return (
        rows
        + _error_text_rows(queue)
        + [("trouble", f"{each.kind}: {each.text}") for each in find_queue_problems(queue)]
    )


def _error_text_rows(queue: pb.Queue) -> list[tuple[str, str]]:
    if not (trimmed := queue.totals.trimmed_error_texts):
        return []
    return [
        (
            "error texts",
            f"{trimmed:,} shortened or dropped for lack of memory; {queue.counts.error_text_bytes:,} bytes kept",
        )
    ]


def consumer_lines(queue: pb.Queue) -> list[str]:
    """Return an empty line and the table of the queue's consumers, or nothing if it has none."""
    rows = [_consumer_row(each, is_reader=queue.HasField("stream")) for each in queue.consumers]
    return ["", *format_table(without_empty_columns(rows))] if rows else []


def _consumer_row(consumer: pb.Consumer, *, is_reader: bool) -> dict[str, str]:
    return {
        "CONSUMER": consumer.username or "-",
        "ADDRESS": consumer.address or "-",
        "MEMBER": consumer.member or "-",
        "KIND": f"{consumer.protocol.upper()} {_KINDS.get(consumer.kind, '')}".strip() or "-",
        "PREFETCH": f"{consumer.prefetch:,}" if consumer.kind else "-",
        "UNACKED": "-" if is_reader else f"{consumer.unacked:,}",  # Only its member knows that of a reader.
        "OLDEST": format_duration(consumer.oldest_unacked_ms) if consumer.unacked else "-",
        "SESSION": consumer.session,
        "READER": consumer.reader,
        "OUT/S": f"{consumer.rate:,.1f}" if consumer.HasField("rate") else "",
        "NAME": consumer.client_name,
    }
