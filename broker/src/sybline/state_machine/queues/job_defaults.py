"""The job defaults: a dead-letter queue, an attempt limit, fair groups and job figures, unless set otherwise (Q-10).

Like a policy, they change only a queue's effective options. So no declaration, file or resource conflicts with them.
They include the limits that the application sets in its code (Q-21, ADR-0069), and replace those defaults of RabbitMQ
and dramatiq that would delete a job.
"""

from collections.abc import Iterable
from typing import Any, Final

from msgspec import structs

from sybline import limits
from sybline.jobs.frameworks import DRAMATIQ_FAILED
from sybline.queue_options.flow_keys import merge_stricter_limits
from sybline.queue_options.job_limits import JobLimits
from sybline.queue_options.rates import RATE_OPTIONS, RATE_PREFIXES
from sybline.state_machine import versions
from sybline.state_machine.declared import arguments
from sybline.state_machine.declared.consumer_timeout import resolve_timeout_ms
from sybline.state_machine.declared.declared_queue import Declared
from sybline.state_machine.declared.queue_definition import BUILT_IN, QueueDefinition, derive_options
from sybline.state_machine.declared.stored_options import Options, StoredOptions
from sybline.state_machine.permissions.sources import find_dramatiq_source
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.policies import PolicyMatch

SOURCE: Final = "job defaults"
_DRAMATIQ_TTL_MS: Final = 7 * 86_400_000  # Of a failed job. Any other value is the application's choice.
_DELETING_OPTIONS: Final = ("overflow", "drop_unroutable_dead_letters", "message_ttl_ms")


def find_dead_letter_queue(state: State, queue: Queue) -> Queue | None:
    """Return the dead-letter queue that was created for a queue's name, whether or not it is in use."""
    letters = state.vhosts[queue.vhost].queues.get(queue.name + limits.DEAD_LETTER_SUFFIX)
    return letters if letters is not None and letters.dead_letter_of == queue.name else None


def create_dead_letter_queue(state: State, queue: Queue, own: Options) -> Queue:
    """Create the dead-letter queue of a queue, with these options."""
    declared = Declared.of(QueueDefinition().with_options(own))
    return state.add_queue(queue.vhost, queue.name + limits.DEAD_LETTER_SUFFIX, declared, dead_letter_of=queue.name)


def keeps_jobs(state: State, queue: Queue) -> bool:
    """Return whether a queue has the job defaults, or holds the failed or delayed dramatiq jobs of one that has."""
    source = find_dramatiq_source(state.vhosts[queue.vhost], queue)
    has_jobs = queue.has_job_defaults or (source is not None and source.has_job_defaults)
    return has_jobs and state.version >= versions.KEPT_JOBS


def prevent_losses(queue: Queue, definition: QueueDefinition, policy: Options, options: StoredOptions) -> StoredOptions:
    """Return the options without those that delete jobs although nobody has chosen them.

    A policy's overflow is no such choice, because its pattern may be meant for other queues.
    """
    features, given = options.features, definition.decoded_arguments
    chosen = {*dict(definition.options), *(policy.keys() - {"overflow"}), *(name.removeprefix("x-") for name in given)}
    if features.overflow == "drop_oldest" and "overflow" not in chosen:
        features = structs.replace(
            features, overflow="skip" if features.exclusive or features.auto_delete else "reject"
        )
    if chosen.isdisjoint(("drop_unroutable_dead_letters", "dead-letter-strategy")):
        features = structs.replace(features, drop_unroutable_dead_letters=False)
    has_dramatiq_ttl = queue.name.endswith(DRAMATIQ_FAILED) and given.get("x-message-ttl") == _DRAMATIQ_TTL_MS
    if has_dramatiq_ttl and "message_ttl_ms" not in chosen:
        of_policy = arguments.queue_options({"x-message-ttl": policy.get("message-ttl")})
        features = structs.replace(features, message_ttl_ms=of_policy.message_ttl_ms or 0)
    return StoredOptions(options.config, features)


def keep_choices(state: State, queue: Queue, changed: Declared, named: Iterable[str] = ()) -> Declared:
    """Keep the options explicit that override `prevent_losses`. A definition omits those that its arguments imply."""
    if not keeps_jobs(state, queue):
        return changed
    own, chosen = changed.own.by_name(), {*named, *dict(queue.declared.definition.options)}
    kept = {name: own[name] for name in _DELETING_OPTIONS if name in chosen and own[name] != BUILT_IN[name]}
    options = tuple(sorted((dict(changed.definition.options) | kept).items()))
    return Declared.of(structs.replace(changed.definition, options=options), changed.original)


def fill_in(
    state: State, queue: Queue, declared: Declared, matched: PolicyMatch, options: StoredOptions
) -> StoredOptions:
    """Return the options with the job defaults in place of those that are not set."""
    config, features = options
    if not features.routes_dead_letters and find_dead_letter_queue(state, queue) is not None:
        config = structs.replace(config, dead_letter=True)
    # Without a target, an attempt limit would delete messages.
    if not options.by_name()["max_attempts"] and (config.dead_letter or features.routes_dead_letters):
        config = structs.replace(config, retry_limit=limits.JOB_ATTEMPTS)
    features = structs.replace(features, job_history_ms=features.job_history_ms or queue.default_history_ms)
    slots = features.group_max_unacked or limits.JOB_GROUP_UNACKED
    figures = features.job_figures or "always"
    features = structs.replace(features, group_max_unacked=slots, job_figures=figures)
    if chosen := _choose_limits(queue, declared, matched):
        attempts = chosen.pop("max_attempts", None)
        if attempts is not None and (config.dead_letter or features.routes_dead_letters):
            config = structs.replace(config, retry_limit=attempts or -1)
        features = structs.replace(features, **chosen)
    return StoredOptions(config, features)


def _choose_limits(queue: Queue, declared: Declared, matched: PolicyMatch) -> dict[str, Any]:
    """Return the application's limits that neither the queue nor its policy sets, capped by the operator policy."""
    if not queue.job_limits:
        return {}
    definition, policy = structs.replace(declared.definition, defaults=()), matched.policy
    stated = derive_options(definition, PolicyMatch(policy).definition())
    stated["consumer_timeout_ms"] = resolve_timeout_ms(
        stated["consumer_timeout_ms"], definition.arguments, policy.definition if policy else ""
    )
    chosen = {name: value for name, value in queue.job_limits if not stated[name]}
    for prefix in RATE_PREFIXES:  # A period or a burst belongs to its own rate.
        limit, period, burst = (prefix + name for name in RATE_OPTIONS)
        if chosen.get(limit):
            chosen |= {name: stated[name] or chosen.get(name, 0) for name in (period, burst)}
        else:
            chosen = {name: value for name, value in chosen.items() if name not in (limit, period, burst)}
    capped = merge_stricter_limits(chosen, matched.operator_flow_options())
    most = derive_options(definition, matched.definition())["max_attempts"]
    capped["max_attempts"] = min(filter(None, (chosen.get("max_attempts"), most)), default=0)
    return {name: capped.get(name, value) for name, value in chosen.items()}


def replaces_limits(current: JobLimits | None, given: JobLimits | None, *, keeps: bool) -> bool:
    """Return whether a worker's request changes the limits of a queue; see `SetJobDefaults`."""
    return given is not None and given != (current or ()) and not (keeps and current is not None)


def link_dead_letter_queue(state: State, queue: Queue, *, is_used: bool) -> None:
    """Start or stop using a queue's dead-letter queue. An unused one keeps its messages."""
    letters = find_dead_letter_queue(state, queue)
    assert letters is not None
    letters.mark_dirty()
    queue.dead_letters, letters.source = (letters, queue) if is_used else (None, None)
