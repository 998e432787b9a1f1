"""Previews the effect of a batch of changes on each queue, without changing the state."""

from typing import Literal, NamedTuple, TypeAlias

from sybline.state_machine.commands import ChangeBatch, ConfigureQueue, DeletePolicy, PutPolicy
from sybline.state_machine.declared.stored_options import QueueFeatures, StoredOptions
from sybline.state_machine.queues import admin, options
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.state import State
from sybline.state_machine.streams.history import StreamHistory
from sybline.state_machine.vhosts.policies import NO_MATCH, Policies, PolicyMatch, compile_policy

Cause: TypeAlias = Literal["retention", "overflow", "expiry", "unroutable"]


class QueuePreview(NamedTuple):
    """The policies that a queue would have, and how many of its messages it would lose."""

    policies: PolicyMatch
    losses: dict[Cause, int]


class ChangePreview:
    """A lazy preview of changes. It reads each queue on demand, so it may be kept while the state changes."""

    def __init__(self, state: State, batch: ChangeBatch, now_ms: int, grace_ms: int) -> None:
        self._state, self._vhost, self._grace_ms = state, state.vhost_of(batch.caller), grace_ms
        self._timer_ms = now_ms + state.calendar.timer_offset_ms
        self._configured = {each.queue: each for each in batch.commands if isinstance(each, ConfigureQueue)}
        rows = dict(self._vhost.policies.rows.items())
        for each in batch.commands:
            if isinstance(each, PutPolicy):
                rows[each.policy.is_operator, each.policy.name] = compile_policy(each.policy, state.version)
            elif isinstance(each, DeletePolicy):
                rows.pop((each.is_operator, each.name), None)
        self._policies = Policies.of(rows.values())
        has_policies = any(isinstance(each, PutPolicy | DeletePolicy) for each in batch.commands)
        self.queue_names = sorted(self._vhost.queues if has_policies else self._configured)  # Those that may change.

    def for_queue(self, name: str) -> QueuePreview:
        """Return the effect on one queue."""
        if (queue := self._vhost.queues.get(name)) is None:
            return QueuePreview(NO_MATCH, {})
        command = self._configured.get(name)
        declared = queue.declared if command is None else admin.reconfigure(self._state, queue, command)
        matched, _ = options.match_policies(self._policies, queue, declared)
        if not queue.total or (command is None and matched == queue.policies):
            return QueuePreview(matched, {})
        after = options.derive_effective_options(self._state, queue, declared, matched)
        losses: dict[Cause, int] = {}
        if queue.history is not None:
            losses["retention"] = self._count_trimmed(queue.history, queue.options, after.features)
        elif (excess := _count_excess(queue, after)) > _count_excess(queue, StoredOptions(queue.config, queue.options)):
            losses["overflow"] = excess
        expires_ms = after.features.expires_ms
        if expires_ms and not 0 < queue.options.expires_ms <= expires_ms:
            losses["expiry"] = queue.total
        if _dropping_route(after.features) not in (None, _dropping_route(queue.options)):
            losses["unroutable"] = queue.parked.messages  # An upper bound, because routing them may need the log.
        return QueuePreview(matched, {cause: messages for cause, messages in losses.items() if messages})

    def _count_trimmed(self, history: StreamHistory, before: QueueFeatures, after: QueueFeatures) -> int:
        """Estimate what a new retention deletes. That includes a pending deletion which it does not cancel."""
        old, new = history.retention_of(before), history.retention_of(after)
        if new == old:
            return 0
        if history.grace is not None and history.grace.since_ms is not None:
            old = history.grace.retention
        return history.estimate_loss(old, new, self._timer_ms, self._grace_ms)


def _count_excess(queue: Queue, stored: StoredOptions) -> int:
    """Estimate how many messages exceed the limits. For the byte limit, this assumes messages of equal size."""
    config, features = stored
    if features.overflow != "drop_oldest":
        return 0
    fitting = config.max_bytes * queue.total // queue.bytes if config.max_bytes and queue.bytes else config.size
    return max(0, queue.total - queue.leased.messages * features.limits_exclude_unacked - min(config.size, fitting))


def _dropping_route(options: QueueFeatures) -> tuple[str, str, bool] | None:
    """Return the route of dead letters if unroutable ones are dropped, and None if they are parked."""
    if options.drop_unroutable_dead_letters and options.routes_dead_letters:
        return options.dead_letter_exchange, options.dead_letter_routing_key, options.keeps_routing_keys
    return None
