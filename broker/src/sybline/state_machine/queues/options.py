"""Keeps the effective options of a queue in step with its definition and its policies (Q-9, V-6).

These functions mutate the state while a command is applied, and cannot fail.
"""

from typing import Final

from sybline import limits
from sybline.jobs.frameworks import DRAMATIQ_SUFFIXES
from sybline.state_machine import versions
from sybline.state_machine.commands import Caller
from sybline.state_machine.declared.consumer_timeout import resolve_timeout_ms
from sybline.state_machine.declared.declared_queue import Declared
from sybline.state_machine.declared.stored_options import StoredOptions
from sybline.state_machine.queues import flow_control, job_defaults
from sybline.state_machine.queues.dead_lettering import dead_letters
from sybline.state_machine.queues.leases import subscriptions
from sybline.state_machine.queues.queue import Queue
from sybline.state_machine.state import State
from sybline.state_machine.streams import job_history, retention
from sybline.state_machine.vhosts.policies import CHANGE_STEPS, MATCH_STEPS, NO_MATCH, Policies, PolicyMatch

_NOBODY: Final = Caller("", b"")


def upgrade_declaration(state: State, declared: Declared) -> Declared:
    """Return a queue's declaration in the format of the current state version."""
    if not declared.definitions and state.version >= versions.QUEUE_DEFINITIONS:
        return declared.upgrade({**state.settings.adopted, **state.settings.chosen})
    return declared


def redefine_queue(state: State, queue: Queue, declared: Declared, caller: Caller) -> None:
    """Replace a queue's definition, and match the policies again, because they depend on the queue type."""
    matched = queue.policies
    if state.version >= versions.QUEUE_DEFINITIONS:
        matched, _ = match_policies(state.vhosts[queue.vhost].policies, queue, declared)
    _apply_options(state, queue, declared, matched, caller)


def recompute_options(state: State, queue: Queue) -> None:
    """Derive the effective options again, from the same definition and policies."""
    _apply_options(state, queue, queue.declared, queue.policies, _NOBODY)


def apply_matching_policies(state: State, queue: Queue, *, is_new: bool = False) -> int:
    """Apply the matching policies to a queue.

    Return the estimated CPU cost, in steps, of matching, changing options and moving dead letters.
    """
    declared = upgrade_declaration(state, queue.declared)
    matched, steps = match_policies(state.vhosts[queue.vhost].policies, queue, declared)
    if matched == queue.policies and declared is queue.declared:
        return steps
    moved_before = state.moved_dead_letters
    _apply_options(state, queue, declared, matched, _NOBODY, is_new=is_new)
    return steps + CHANGE_STEPS * (1 + state.moved_dead_letters - moved_before)


def match_policies(policies: Policies, queue: Queue, declared: Declared) -> tuple[PolicyMatch, int]:
    """Return the policies that match a queue, and the estimated CPU cost of matching them.

    Policies do not apply to a queue's built-in dead-letter queue, a holding queue, or a direct reply-to queue.
    """
    name = queue.name
    is_built_in = queue.dead_letter_of or queue.delays_for or name.startswith(limits.DIRECT_REPLY_TO)
    if not (policies.weight or any(queue.policies)) or is_built_in:
        return NO_MATCH, 1
    kind = declared.type.kind
    return policies.match(name, kind), MATCH_STEPS + policies.match_cost(name, kind)


def derive_effective_options(state: State, queue: Queue, declared: Declared, matched: PolicyMatch) -> StoredOptions:
    """Return the options that a queue has with this declaration and these policies, and with its job defaults."""
    derived = declared.own
    if matched != NO_MATCH:
        under_policy = declared.options_under_policy(matched.definition())
        derived = StoredOptions.of(under_policy, dead_letters=derived.config.dead_letter)
    if job_defaults.keeps_jobs(state, queue):
        derived = job_defaults.prevent_losses(queue, declared.definition, matched.definition(), derived)
    return job_defaults.fill_in(state, queue, declared, matched, derived) if queue.has_job_defaults else derived


def policy_sources_by_option(queue: Queue) -> dict[str, str]:
    """Map each option that is not the queue's own to its source: "policy", "operator policy" or "job defaults"."""
    stages = (NO_MATCH, PolicyMatch(queue.policies.policy), queue.policies)
    own, by_policy, effective = (queue.declared.options_under_policy(each.definition()) for each in stages)
    changed = (name for name, value in effective.items() if value != own[name])
    sources = {name: "policy" if effective[name] == by_policy[name] else "operator policy" for name in changed}
    if consumer_timeout_ms(queue, queue.policies) != consumer_timeout_ms(queue, NO_MATCH):
        sources["consumer_timeout_ms"] = "policy"
    if queue.has_job_defaults or queue.name.endswith(DRAMATIQ_SUFFIXES):
        filled = StoredOptions(queue.config, queue.options).by_name()
        sources |= {name: job_defaults.SOURCE for name, value in filled.items() if value != effective[name]}
    return sources


def consumer_timeout_ms(queue: Queue, matched: PolicyMatch) -> int:
    """Return a queue's consumer timeout under these policies, or 0 if it has none (L-11)."""
    policy = "" if matched.policy is None else matched.policy.definition
    return resolve_timeout_ms(queue.options.consumer_timeout_ms, queue.declared.definition.arguments, policy)


def _apply_options(
    state: State,
    queue: Queue,
    declared: Declared,
    matched: PolicyMatch,
    caller: Caller,
    *,
    is_new: bool = False,
) -> None:
    queue.mark_dirty()
    queue.declared, queue.policies = declared, matched
    config, features = derive_effective_options(state, queue, declared, matched)
    is_used = config.dead_letter or (queue.keeps_only_failures and not features.routes_dead_letters)
    if has_new_target := is_used != (queue.dead_letters is not None):
        job_defaults.link_dead_letter_queue(state, queue, is_used=is_used)
    # Consumers that are open already need some time to subscribe.
    grace_ms = 0 if queue.tracks_consumers or is_new else limits.SUBSCRIPTION_MS
    queue.config = config if queue.history is None else queue.history.effective_limits(config)
    if features != queue.options or not config.size or has_new_target:
        if (
            state.version >= versions.ORIGINAL_ROUTING_KEYS
            and features.keeps_routing_keys
            and not queue.options.keeps_routing_keys
        ):
            queue.keys_kept_from = state.first_free_key
        retention.update_grace_period(state, queue, features)
        before = queue.options
        queue.set_options(features)
        flow_control.apply_flow_options(state, queue, before)
        if queue.unique is not None:
            queue.unique.end_expired(before.unique_for_ms, state.timer_ms)
            state.timers.unique_keys.arm(queue)
        subscriptions.track_consumers(state, queue, caller, grace_ms=grace_ms)
        dead_letters.schedule_parked_retry(state, queue)
    elif queue.group_limits is not None:  # Another operator policy may leave its exceptions less.
        flow_control.apply_flow_options(state, queue, features)
    job_history.follow_option(state, queue)
    state.timers.trims.arm(queue)
    state.waits.wake(queue.number)
    dead_letters.on_space_freed(state, queue)
