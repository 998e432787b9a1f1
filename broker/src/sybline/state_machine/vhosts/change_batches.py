"""Applies several changes of one virtual host atomically, in one log entry (ADR-0038)."""

from collections.abc import Callable
from typing import Final

from sybline import limits
from sybline.state_machine.batches import Execute
from sybline.state_machine.commands import AnyCommand, ChangeBatch, DeletePolicy, PutPolicy
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.replies import AnyReply, Moved, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.vhosts import policy_admin
from sybline.state_machine.vhosts.policies import compile_policy

_POLICY_STEPS_MAX: Final = 5 * policy_admin.STEPS_PER_ENTRY_MAX  # About as much work as the most changes of options.


def decide_change_batch(
    state: State,
    meta: Meta,
    batch: ChangeBatch,
    *,
    decide: Callable[[State, Meta, AnyCommand], Decision],
    execute: Execute,
) -> Decision:
    """Decide a batch. Each change must be valid alone; if they exceed a limit only together, the batch stops there."""
    if len(batch.commands) > limits.CHANGES_PER_BATCH_MAX or any(
        each.caller != batch.caller for each in batch.commands
    ):
        raise ValueError("the batch has too many changes, or a change from another caller")
    weight = 0
    for command in batch.commands:
        if isinstance(decided := decide(state, meta, command), Rejected):
            return decided
        if isinstance(command, PutPolicy):  # This also bounds the work of compiling.
            weight += compile_policy(command.policy, state.version).pattern.weight
            if weight > limits.POLICY_PATTERNS_WEIGHT_MAX:
                return policy_admin.reject_pattern_weight()

    def change() -> AnyReply:
        state.defers_policies, made = True, 0
        while made < len(batch.commands) and not isinstance(execute(state, meta, batch.commands[made]), Rejected):
            made += 1
        state.defers_policies = False
        if any(isinstance(each, PutPolicy | DeletePolicy) for each in batch.commands[:made]):
            policy_admin.follow_changed_policies(state, state.vhost_of(batch.caller), _POLICY_STEPS_MAX)
        return Moved(made)

    return change
