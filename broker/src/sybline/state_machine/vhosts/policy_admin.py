"""The commands that change policies, and their incremental application to queues (V-5 to V-7)."""

from collections.abc import Callable
from functools import partial
from typing import Final

from sybline import limits
from sybline.state_machine.commands import DeletePolicy, PutPolicy
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import decide
from sybline.state_machine.permissions.topology import policy_change_check
from sybline.state_machine.queues import options
from sybline.state_machine.replies import AnyReply, Done, Reason, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.vhosts import shares
from sybline.state_machine.vhosts.policies import compile_policy
from sybline.state_machine.vhosts.vhost import Vhost

_ALREADY: Final = Done(changed=False)


def decide_put_policy(state: State, _meta: Meta, command: PutPolicy) -> Decision:
    """Handle the creation or update of a policy, which the API has validated."""
    policy = command.policy
    rejected = decide(state, command.caller, policy_change_check(is_operator=policy.is_operator))
    if rejected is not None:
        return rejected
    vhost = state.vhost_of(command.caller)
    existing = vhost.policies.rows.get((policy.is_operator, policy.name))
    if existing is not None and existing.stored == policy:
        return _ALREADY
    if existing is None and (rejected := shares.POLICIES.check(state, command.caller)) is not None:
        return rejected
    compiled = compile_policy(policy, state.version)
    weight = vhost.policies.weight + compiled.pattern.weight - (0 if existing is None else existing.pattern.weight)
    if weight > limits.POLICY_PATTERNS_WEIGHT_MAX:
        return pattern_complexity_rejection()
    return _policy_change_effect(state, vhost, partial(vhost.policies.put, compiled))


def pattern_complexity_rejection() -> Rejected:
    """Return the rejection for policy patterns whose combined complexity exceeds the limit."""
    return Rejected(Reason.LIMIT, "characters in the patterns of a virtual host", (limits.POLICY_PATTERNS_WEIGHT_MAX,))


def decide_delete_policy(state: State, _meta: Meta, command: DeletePolicy) -> Decision:
    """Handle the deletion of a policy. Its queues revert to their own options, or to the next matching policy."""
    rejected = decide(state, command.caller, policy_change_check(is_operator=command.is_operator))
    if rejected is not None:
        return rejected
    vhost = state.vhost_of(command.caller)
    if (command.is_operator, command.name) not in vhost.policies.rows:
        return _ALREADY
    return _policy_change_effect(
        state, vhost, partial(vhost.policies.remove, command.name, is_operator=command.is_operator)
    )


def _policy_change_effect(state: State, vhost: Vhost, mutation: Callable[..., None]) -> Decision:
    def change() -> AnyReply:
        mutation(is_deferred=state.defers_policies)
        vhost.exchanges.clear_cache()
        if not state.defers_policies:
            apply_changed_policies(state, vhost)
        return Done()

    return change


def apply_changed_policies(state: State, vhost: Vhost) -> None:
    """Apply changed policies to a first batch of a virtual host's queues, and leave the rest to Tick commands."""
    _mark_stale(state, vhost)
    apply_policies_to_stale_queues(state, vhost)


def _mark_stale(state: State, vhost: Vhost) -> None:
    # Those that an earlier change has not reached come first, so that frequent changes starve none.
    others = {queue.number for queue in vhost.queues.values()}.difference(vhost.stale_queues)
    waiting = [number for number in vhost.stale_queues if number in state.numbers]
    vhost.stale_queues = sorted(others, reverse=True) + waiting
    state.busy_vhosts.add(vhost.number)


def mark_all_stale(state: State) -> None:
    """Schedule recomputing the effective options of all queues, after a state version changed how they are derived."""
    for vhost in state.vhosts.values():
        if vhost.queues and not vhost.is_deleted:
            _mark_stale(state, vhost)


def refresh_policies_in_next_vhost(state: State) -> None:
    """Apply changed policies to a batch of queues in the next virtual host. Called by the Tick command."""
    if numbers := [each for each in sorted(state.busy_vhosts) if not state.vhosts[each].is_deleted]:
        apply_policies_to_stale_queues(state, state.vhosts[numbers[state.index % len(numbers)]])


def apply_policies_to_stale_queues(state: State, vhost: Vhost) -> None:
    """Apply the current policies to a bounded number of the queues that a policy change has not reached yet."""
    steps = limits.ENTRY_MATCHING_STEPS_MAX
    while vhost.stale_queues and steps > 0:
        queue = state.numbers.get(vhost.stale_queues.pop())
        steps -= 1 if queue is None else options.apply_matching_policies(state, queue)
    if not vhost.stale_queues:
        state.busy_vhosts.remove(vhost.number)
