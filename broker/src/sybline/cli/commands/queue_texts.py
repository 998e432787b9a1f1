"""Queues and their messages as text, for `sybline queues …`."""

from collections.abc import Sequence
from typing import Final

from sybline.cli.commands.queue_status import consumer_lines, status_rows
from sybline.cli.output import format_bytes, format_duration, format_table, format_text, with_owners
from sybline.queue_options import LIMITS, POLICY_FIELDS, QueueOptions
from sybline.v1 import queues_pb2 as pb

NOBODY: Final = "role:DENY"  # see QueueAccess in queues.proto
_BODY_CHARACTERS: Final = 60

_Row = dict[str, str]  # cells by column


def _without_empty_columns(rows: Sequence[_Row]) -> list[tuple[str, ...]]:
    """Return a table with its header. A column of a feature that no row uses is left out."""
    columns = tuple(column for column in rows[0] if any(row[column] for row in rows))
    return [columns, *(tuple(row[column] or "-" for column in columns) for row in rows)]


def _count(number: int) -> str:
    return f"{number:,}" if number else ""


# --- queues ---
def list_queues_table(queues: Sequence[pb.Queue]) -> list[str]:
    """Return the lines of `sybline queues list`."""
    if not queues:
        return ["no queues"]
    return format_table(with_owners(_without_empty_columns([*map(_queue_row, queues)]), queues))


def _queue_row(queue: pb.Queue) -> _Row:
    counts = queue.counts
    return {
        "QUEUE": queue.name,
        "READY": f"{counts.ready:,}",
        "LEASED": f"{counts.leased:,}",
        "WAITING": f"{counts.waiting + counts.delayed:,}",
        "SIZE": format_bytes(counts.bytes),
        "OLDEST": format_duration(counts.oldest_ms) if counts.oldest_ms else "-",
        "CONSUMERS": str(counts.consumers),
        "SCHEDULED": _count(counts.scheduled),
        "BLOCKED": _count(counts.blocked),
        "OPTIONS": _describe_policy(queue),
    }


def describe_queue(queue: pb.Queue) -> str:
    """Return the text of `sybline queues show`."""
    counts, totals = queue.counts, queue.totals
    blocked = f", of which {counts.blocked:,} wait for an earlier message of their group" if counts.blocked else ""
    waiting = f"{counts.delayed:,} delayed, {counts.waiting:,} for room in the dead-letter queue"
    rows = [
        ("queue", queue.name),
        ("owner", queue.owner.name),
        ("routing keys", ", ".join(queue.routing_keys) or "none"),
        ("limits", _describe_limits(queue)),
        ("options", _describe_policy(queue)),
        ("failed messages", _describe_failures(queue)),
        ("access", describe_access(queue.access)),
        ("ready", f"{counts.ready:,}{blocked}"),
        ("leased", f"{counts.leased:,} by {counts.consumers} consumers"),
        ("scheduled", _count(counts.scheduled)),
        ("dead letters held", _count(counts.dead_letters)),
        ("waiting", waiting if counts.delayed or counts.waiting else ""),
        ("oldest", format_duration(counts.oldest_ms) if counts.oldest_ms else ""),
        ("totals", f"{totals.published:,} published, {totals.acked:,} acked, {totals.returned:,} nacked"),
        ("redriven", f"{totals.redriven:,}" if totals.redriven else ""),
        *((f"removed, {reason}", f"{number:,}") for reason, number in sorted(totals.removed.items())),
        *((f"dead letters, {reason}", f"{number:,}") for reason, number in sorted(totals.dead_lettered.items())),
        *status_rows(queue),
    ]
    return "\n".join([*format_table([row for row in rows if row[1]]), *consumer_lines(queue)])


def _describe_limits(queue: pb.Queue) -> str:
    values = ((each, getattr(queue.limits, each.key)) for each in LIMITS)
    limited = ((each.unit, value) for each, value in values if (value or not each.zero) and value != each.maximum)
    return (
        ", ".join(format_bytes(value) if unit == "bytes" else f"{value:,} {unit}" for unit, value in limited) or "none"
    )


def _describe_policy(queue: pb.Queue) -> str:
    """Return the options that differ from their defaults, named like their flags."""
    policy = QueueOptions.from_proto(queue.options).custom_policy()
    return ", ".join(
        each.flags[0].removeprefix("--") + ("" if policy[each.name] is True else f" {each.show(policy[each.name])}")
        for each in POLICY_FIELDS
        if each.name in policy
    )


def _describe_failures(queue: pb.Queue) -> str:
    exchange, key = queue.options.dead_letter_exchange, queue.options.dead_letter_routing_key
    target = f"the exchange {exchange}" if exchange else f"the routing key {key}" if key else queue.dead_letter_queue
    if not queue.limits.HasField("deliveries"):
        return f"requeued; rejected ones go to {target}" if target else "requeued"
    return f"{f'go to {target}' if target else 'are deleted'} at failure {queue.limits.deliveries}"


def describe_access(access: pb.QueueAccess) -> str:
    """Return the access lists of a queue in words."""
    sides = (("publish", access.producers), ("consume", access.consumers))
    limited = [
        f"nobody may {name}" if [*entries] == [NOBODY] else f"only {', '.join(entries)} may {name}"
        for name, entries in sides
        if entries
    ]
    return "; ".join(limited) or "decided by roles"


# --- messages ---
def list_messages_table(queue: str, messages: Sequence[pb.StoredMessage], now_ms: int) -> list[str]:
    """Return the lines of `sybline queues peek`. `now_ms` is Unix time."""
    if not messages:
        return ["no messages"]
    return format_table(_without_empty_columns([_message_row(queue, each, now_ms) for each in messages]))


def _message_row(queue: str, message: pb.StoredMessage, now_ms: int) -> _Row:
    letter, destination = message.dead_letter, message.destination
    has_own_key = destination.exchange or destination.routing_key not in (queue, letter.queue)
    return {
        "ID": str(message.id),
        "STATE": pb.MessageState.Name(message.state).removeprefix("MESSAGE_STATE_").lower(),
        "AGE": format_duration(message.age_ms),
        "FAILED": str(letter.failures or message.failures),
        "REASON": _describe_deaths(message),
        "DUE": _time_until(message.ready_at_ms, now_ms),
        "EXPIRES": _time_until(message.expires_at_ms, now_ms),
        "PRIORITY": _count(message.priority),
        "GROUP": message.group,
        "EXCHANGE": destination.exchange,
        "KEY": destination.routing_key if has_own_key else "",
        "BODY": format_text(message.body, _BODY_CHARACTERS) or "(empty)",
    }


def _describe_deaths(message: pb.StoredMessage) -> str:
    """Return why a message was dead-lettered, the latest reason first. Members of release 0.2.0 send only that one."""
    if not message.HasField("dead_letter"):
        return "-"
    letter = message.dead_letter
    deaths = [(each.reason, each.queue, each.count) for each in letter.deaths] or [(letter.reason, letter.queue, 1)]
    return ", ".join(f"{reason} in {queue}" + f" ({count} times)" * (count > 1) for reason, queue, count in deaths)


def _time_until(at_ms: int, now_ms: int) -> str:
    if not at_ms:
        return ""
    return f"in {format_duration(at_ms - now_ms)}" if at_ms > now_ms else "now"
