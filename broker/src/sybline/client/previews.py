"""Formats the result of a dry run as text."""

from sybline.v1 import vhosts_pb2


def describe_losses(preview: vhosts_pb2.ApplyChangesResponse) -> list[str]:
    """Return a line for each queue that would lose messages, plus the total if the response's list is truncated."""
    is_cut = preview.lost_messages > sum({each.queue: each.messages for each in reversed(preview.losses)}.values())
    total = [f"with those of further queues, {preview.lost_messages:,} messages are affected"] if is_cut else []
    return [*(each.text for each in preview.losses), *total]
