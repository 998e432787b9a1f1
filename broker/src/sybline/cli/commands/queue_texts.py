"""Queues and their messages as text, for `sybline queues …`."""

import json
from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from typing import Final

from sybline.cli.commands.filter_flags import STATE_LABELS
from sybline.cli.commands.queue_status import consumer_lines, status_rows
from sybline.cli.output import (
    format_body_preview,
    format_bytes,
    format_duration,
    format_table,
    with_owner_column,
    without_empty_columns,
)
from sybline.client.job_views.queues import count_consumers, name_groups
from sybline.console.troubles import describe_delivery_throttle
from sybline.limits import TTL_MS_MAX
from sybline.queue_options import (
    FEATURE_FIELDS,
    FIELDS,
    LIMITS,
    Limit,
    QueueField,
    QueueOptions,
    RateLimit,
)
from sybline.queue_options.rates import RATE_PREFIXES, Rate
from sybline.util.text import format_count
from sybline.v1 import queues_pb2 as pb

NOBODY: Final = "role:DENY"  # see QueueAccess in queues.proto
_NOT_OF_STREAMS: Final = ("failed messages", "ready", "unacked", "totals")
_BODY_CHARACTERS: Final = 60
_REASONS: Final = {"discarded": "rejected"}  # The API's word sounds as if they were gone.

_Row = dict[str, str]  # cells by column


def _format_nonzero(number: int) -> str:
    return f"{number:,}" if number else ""


# --- queues ---
def list_queues_table(queues: Sequence[pb.Queue]) -> list[str]:
    """Return the lines of `sybline queues list`."""
    if not queues:
        return ["no queues"]
    return format_table(with_owner_column(without_empty_columns([*map(_queue_row, queues)]), queues))


def _queue_row(queue: pb.Queue) -> _Row:
    counts = queue.counts
    return {
        "QUEUE": queue.name,
        "READY": f"{counts.ready - counts.blocked:,}",
        "UNACKED": f"{counts.leased:,}",
        "DELAYED": f"{counts.delayed:,}",
        "SIZE": format_bytes(counts.bytes),
        "OLDEST": format_duration(counts.oldest_ms) if counts.oldest_ms else "-",
        "CONSUMERS": "-" if queue.HasField("stream") else str(count_consumers(queue)),  # The log has no readers.
        "RETAINED": f"{counts.retained:,}" if queue.HasField("stream") else "",
        "SCHEDULED": _format_nonzero(counts.scheduled),
        "BLOCKED": _format_nonzero(counts.blocked),
        "PARKED": _format_nonzero(counts.waiting),
        "HELD BY": describe_delivery_throttle(queue),
        "OPTIONS": _describe_options(QueueOptions.effective_of(queue)),
        "POLICY": ", ".join(filter(None, (queue.policy, queue.operator_policy))),
        "TYPE": queue.definition.type,
    }


def describe_queue(queue: pb.Queue, largest: pb.ListGroupsResponse | None = None) -> str:
    """Return the text of `sybline queues show`."""
    counts, totals, options = queue.counts, queue.totals, QueueOptions.effective_of(queue)
    word = name_groups(queue)
    has_group_limits = options.group_rate_limit or queue.flow.group_exceptions
    cause = "the pause or the limits" if has_group_limits else "an earlier message"
    blocked = f"{counts.blocked:,}, which wait for {cause} of their {word}" if counts.blocked else ""
    holders = sum(each.unacked > 0 for each in queue.consumers)  # As in the table of consumers below.
    # No policy changes the limits of a stream, but its effective ones include the maximum of all streams.
    limited = QueueOptions.from_queue(queue) if queue.HasField("stream") else options
    rows = [
        ("queue", queue.name),
        ("owner", queue.owner.name),
        ("type", queue.definition.type),
        ("arguments", queue.definition.arguments),
        ("routing keys", ", ".join(queue.routing_keys) or "none"),
        ("limits", _describe_limits(limited)),
        ("options", _describe_options(options)),
        *_policy_rows(queue, options),
        ("failed messages", _describe_failure_handling(queue, options)),
        ("access", describe_access(queue.access)),
        ("ready", f"{counts.ready - counts.blocked:,}"),
        ("blocked", blocked),
        ("unacked", f"{counts.leased:,}" + (f" by {format_count(holders, 'consumer')}" if holders else "")),
        ("scheduled", _format_nonzero(counts.scheduled)),
        ("dead letters held", _format_nonzero(counts.dead_letters)),
        ("delayed", _format_nonzero(counts.delayed)),
        ("parked", _format_nonzero(counts.waiting)),
        ("oldest", format_duration(counts.oldest_ms) if counts.oldest_ms else ""),
        ("totals", f"{totals.published:,} published, {totals.acked:,} acked, {totals.returned:,} nacked"),
        ("redriven", f"{totals.redriven:,}" if totals.redriven else ""),
        *((f"removed, {reason}", f"{number:,}") for reason, number in sorted(totals.removed.items())),
        *((f"dead letters, {_REASONS.get(why, why)}", f"{n:,}") for why, n in sorted(totals.dead_lettered.items())),
        *status_rows(queue),
    ]
    if queue.HasField("stream"):
        rows = [*(row for row in rows if row[0] not in _NOT_OF_STREAMS), *_stream_rows(queue)]
    return "\n".join(
        [*format_table([row for row in rows if row[1]]), *consumer_lines(queue), *_group_lines(largest, word)]
    )


def _group_lines(largest: pb.ListGroupsResponse | None, word: str) -> list[str]:
    if largest is None or not largest.groups:
        return []
    rows = [(word.upper(), "MESSAGES"), *((each.name, f"{each.messages:,}") for each in largest.groups)]
    others = largest.total - len(largest.groups)
    return ["", *format_table(rows), *[f"and {format_count(others, 'smaller ' + word)}"] * (others > 0)]


def _stream_rows(queue: pb.Queue) -> Iterator[tuple[str, str]]:
    stream, counts = queue.stream, queue.counts
    yield "retained", f"{format_count(counts.retained, 'message')}, {format_bytes(counts.bytes)}"
    if counts.retained:
        yield "offsets", f"{stream.first_offset} to {stream.next_offset - 1}"
        yield "since", datetime.fromtimestamp(stream.first_ms // 1000, UTC).isoformat()
    yield "trimmed", _format_nonzero(stream.first_offset)
    yield "named readers", str(stream.readers)


def _describe_limits(options: QueueOptions) -> str:
    values = ((each, getattr(options, each.name)) for each in LIMITS)
    limited = ((each.unit, value) for each, value in values if (value or not each.zero) and value != each.maximum)
    texts = (format_bytes(value) if unit == "bytes" else format_count(value, unit[:-1]) for unit, value in limited)
    return ", ".join(texts) or "none"


def _policy_rows(queue: pb.Queue, effective: QueueOptions) -> Iterator[tuple[str, str]]:
    """Yield (label, value) rows for the policies that match a queue, and for each option that they override.

    Options without a row are not affected by a policy.
    """
    own = QueueOptions.from_queue(queue)
    if not own.consumer_timeout_ms:  # No option is derived from this argument (ADR-0045).
        argument_ms = json.loads(queue.definition.arguments or "{}").get("x-consumer-timeout") or 0
        own = replace(own, consumer_timeout_ms=min(argument_ms, TTL_MS_MAX))
    jobs = "on" if queue.HasField("job_defaults") or "job defaults" in queue.option_sources.values() else ""
    for source, name in (("policy", queue.policy), ("operator policy", queue.operator_policy), ("job defaults", jobs)):
        changed = [each for each in FIELDS if queue.option_sources.get(each.name) == source]
        yield source, name if changed or not name else f"{name}, which changes no option"
        for each in changed:
            now, before = (_format_option_value(each, options) for options in (effective, own))
            is_default = each.name in QueueOptions.from_proto(queue.definition.defaults).limits()
            origin = "its default" if is_default else "the queue's own"
            if source == "job defaults" and queue.job_defaults.limits.HasField(each.name):
                now += ", from the application's code"
            yield f"  {each.flag.removeprefix('--')}", f"{now} ({origin}: {before})"


def _format_option_value(field: QueueField, options: QueueOptions) -> str:
    value = getattr(options, field.name)
    if isinstance(field, RateLimit) and value:
        return str(Rate.of(value, getattr(options, field.name.replace("limit", "period_ms"))))
    if isinstance(field, Limit):
        return "no limit" if value == field.maximum or (field.zero and not value) else f"{value:,}"
    return ("yes" if value else "no") if isinstance(value, bool) else field.format_value(value) if value else "none"


def _describe_options(options: QueueOptions) -> str:
    """Return the options that differ from their defaults, named like their flags."""
    policy = options.non_default_non_limit_options()
    for prefix in RATE_PREFIXES:
        if limit := policy.get(f"{prefix}rate_limit"):
            policy[f"{prefix}rate_limit"] = Rate.of(limit, policy.pop(f"{prefix}rate_period_ms", 0))
    return ", ".join(
        each.flag.removeprefix("--") + ("" if policy[each.name] is True else f" {each.format_value(policy[each.name])}")
        for each in FEATURE_FIELDS
        if each.name in policy
    )


def describe_dead_letter_target(queue: pb.Queue, options: QueueOptions) -> str:
    """Return where a queue sends its dead letters, or "" if it deletes them."""
    exchange, key = options.dead_letter_exchange, options.dead_letter_routing_key
    return f"the exchange {exchange}" if exchange else f"the routing key {key}" if key else queue.dead_letter_queue


def _describe_failure_handling(queue: pb.Queue, options: QueueOptions) -> str:
    target = describe_dead_letter_target(queue, options)
    if not options.max_attempts:
        return f"requeued; rejected ones go to {target}" if target else "requeued"
    sooner = ", or at once if the job raises and is not retried" if queue.HasField("job_defaults") else ""
    return f"{f'go to {target}' if target else 'are deleted'} at failure {options.max_attempts}{sooner}"


def describe_access(access: pb.QueueAccess) -> str:
    """Describe who may publish to and consume from a queue, according to its access lists."""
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
        return []
    title = "TENANT" if any(each.job for each in messages) else "GROUP"
    return format_table(without_empty_columns([_message_row(queue, each, now_ms, title) for each in messages]))


def _message_row(queue: str, message: pb.StoredMessage, now_ms: int, group_title: str) -> _Row:
    letter, destination = message.dead_letter, message.destination
    has_own_key = destination.exchange or destination.routing_key not in (queue, letter.queue)
    return {
        "OFFSET" if message.state == pb.MESSAGE_STATE_RETAINED else "ID": str(message.id),
        "JOB": message.job,
        "JOB ID": message.job_id,
        group_title: message.group,
        "STATE": STATE_LABELS[message.state],
        "AGE": format_duration(message.age_ms),
        "WORKER": message.running.worker,
        "RUNNING": format_duration(max(0, now_ms - message.running.since_ms)) if message.running.since_ms else "",
        "FAILED": str(message.failed_attempts),
        "REASON": _describe_dead_letter_reasons(message),
        "ERROR": format_body_preview(message.error.encode(), _BODY_CHARACTERS),
        "RAISED AT": message.frames[0] if message.job and message.frames else "",
        "DUE": format_time_until(message.ready_at_ms, now_ms),
        "EXPIRES": format_time_until(message.expires_at_ms, now_ms),
        "PRIORITY": _format_nonzero(message.priority),
        "EXCHANGE": destination.exchange,
        "KEY": destination.routing_key if has_own_key else "",
        "CALL": format_body_preview(message.call.encode(), _BODY_CHARACTERS),
        "BODY": "" if message.call else format_body_preview(message.body, _BODY_CHARACTERS) or "(empty)",
    }


def _describe_dead_letter_reasons(message: pb.StoredMessage) -> str:
    """Return a message's dead-letter reasons, latest first."""
    if not message.HasField("dead_letter"):
        return "-"
    letter = message.dead_letter
    deaths = [(each.reason, each.queue, each.count) for each in letter.deaths] or [(letter.reason, letter.queue, 1)]
    return ", ".join(f"{reason} in {queue}" + f" ({count} times)" * (count > 1) for reason, queue, count in deaths)


def format_time_until(at_ms: int, now_ms: int) -> str:
    """Return how far a Unix time lies ahead, or "" for 0."""
    if not at_ms:
        return ""
    return f"in {format_duration(at_ms - now_ms)}" if at_ms > now_ms else "now"
