"""Finds queues whose settings, such as a TTL or a length limit, could delete or strand messages during a migration."""

from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple

from sybline import limits
from sybline.conventions.exchange_kinds import DELAYED_TYPE
from sybline.definitions.rabbitmq.export import RabbitPolicy, RabbitVhost
from sybline.definitions.rabbitmq.management import RunningQueue
from sybline.state_machine.declared.policy_keys import applicable_kinds
from sybline.state_machine.patterns.matcher import NamePattern, compile_pattern
from sybline.util.text import escape_controls

_FOLLOW: Final = "keep `sybline move --follow` running"
_DELAYED: Final = "delayed-exchange"  # The only risk that names an exchange instead of a queue.
ADVICE: Final = {
    "ttl": f"messages expire while nobody consumes them; {_FOLLOW}, and switch consumers before producers",
    "length-limit": f"it overflows while nobody consumes it; {_FOLLOW}, and switch consumers before producers",
    "expiry": f"it is deleted while it is unused; {_FOLLOW} from the import on",
    "auto-delete": "it is deleted with its last consumer, and is not moved; let its consumers drain it on RabbitMQ",
    "stream": "its messages and stored offsets are not moved, and it starts again at offset 0; switch its producers, "
    "let its readers finish on RabbitMQ, and start them here at `first`",
    "dead-letters": "switch the consumers of its dead letters before its own",
    "delivery-limit": "a consumer that stops with unacked messages uses up an attempt; stop consumers gracefully",
    "large-messages": "its backlog may have a message above 4 MiB, which moves only if limits.body_bytes_max allows it",
    _DELAYED: "its waiting messages cannot be moved; keep RabbitMQ running until they are due, and move them then",
}


class Risk(NamedTuple):
    """One way in which a queue could lose or strand messages during a migration."""

    vhost: str
    queue: str
    risk: str  # a key of ADVICE


def find_risks(vhost: RabbitVhost, running: Iterable[RunningQueue]) -> Iterator[Risk]:
    """Yield the risks of the queues in an export. `running` adds their backlog, if it is known."""
    backlog = {each.name: each.message_bytes or 0 for each in running if each.vhost == vhost.name}
    sections = [_compile_patterns(vhost.policies), _compile_patterns(vhost.operator_policies)]
    yield from (Risk(vhost.name or "/", each.name, _DELAYED) for each in vhost.exchanges if each.type == DELAYED_TYPE)
    for each in vhost.queues:
        declared = each.arguments.get("x-queue-type") or each.type or vhost.default_queue_type
        if declared in ("stream", "rabbit_stream_queue"):
            yield Risk(vhost.name or "/", each.name, "stream")
            continue
        kind = "quorum" if declared == "quorum" else "classic"
        keys = {
            key: value
            for section in sections
            for key, value in _possibly_applied_keys(section, each.name, kind).items()
        }
        queue = RunningQueue(vhost.name, each.name, arguments=each.arguments, effective_policy_definition=keys)
        found = {
            "ttl": queue.settings("message-ttl"),
            "length-limit": queue.settings("max-length") or queue.settings("max-length-bytes"),
            "expiry": queue.settings("expires"),
            "auto-delete": each.auto_delete,
            "dead-letters": queue.settings("dead-letter-exchange"),
            "delivery-limit": kind == "quorum" and queue.delivery_limit() is not None,
            "large-messages": backlog.get(each.name, 0) >= limits.BODY_BYTES_DEFAULT,
        }
        yield from (Risk(vhost.name or "/", each.name, risk) for risk, applies in found.items() if applies)


def _compile_patterns(policies: Iterable[RabbitPolicy]) -> list[tuple[RabbitPolicy, NamePattern | None]]:
    compiled: list[tuple[RabbitPolicy, NamePattern | None]] = []
    for policy in sorted(policies, key=lambda each: -each.priority):
        try:
            compiled.append((policy, compile_pattern(policy.pattern)))
        except ValueError:
            compiled.append((policy, None))
    return compiled


def _possibly_applied_keys(
    policies: Iterable[tuple[RabbitPolicy, NamePattern | None]], name: str, kind: str
) -> dict[str, Any]:
    """Return the keys of all policies that may apply, including priority ties and patterns Sybline cannot compile."""
    keys: dict[str, Any] = {}
    decided = None
    for policy, pattern in policies:
        may_apply = decided in (None, policy.priority) and kind in applicable_kinds(policy.apply_to, policy.definition)
        if may_apply and (pattern is None or pattern.matches(name)):
            keys = policy.definition | keys
            decided = decided if pattern is None else policy.priority
    return keys


def describe_risks(risks: list[Risk]) -> str:
    """Return the list as text, or "" if it is empty."""
    lines = []
    for risk, advice in ADVICE.items():
        kind = "exchange" if risk == _DELAYED else "queue"
        if queues := [
            escape_controls(f"  vhost {each.vhost}: {kind} {each.queue}") for each in risks if each.risk == risk
        ]:
            lines += [*queues, f"      {risk}: {advice}"]
    return "\n".join(["At risk while clients switch (see docs/rabbitmq-migration.md):", *lines]) if lines else ""
