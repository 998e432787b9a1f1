"""Applies several changes of one virtual host atomically, in one log entry (ADR-0038).

A large batch is processed in slices, and yields to the event loop between them. No other log entry is applied
meanwhile.
"""

from collections.abc import Callable, Generator, Iterator, Sequence
from itertools import groupby
from typing import Final

from sybline import limits
from sybline.state_machine.batches import Execute
from sybline.state_machine.commands import AnyCommand, BatchedChange, ChangeBatch, DeletePolicy, PutPolicy
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.replies import AnyReply, Done, Moved, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.vhosts import policy_admin, shares
from sybline.state_machine.vhosts.policies import compile_policy

CHANGES_PER_SLICE: Final = 100
_POLICY_SLICES_MAX: Final = 200  # Enough for QUEUES_MAX queues, unless the patterns are unusually expensive.


def split_batch(batch: ChangeBatch) -> Iterator[ChangeBatch]:
    """Split a batch into smaller ones, between which the event loop can run."""
    for first in range(0, len(batch.commands), CHANGES_PER_SLICE):
        yield ChangeBatch(batch.caller, batch.commands[first : first + CHANGES_PER_SLICE])


def validate_changes(
    state: State, meta: Meta, batch: ChangeBatch, *, decide: Callable[[State, Meta, AnyCommand], Decision]
) -> Done | Rejected:
    """Validate each change against the current state, independently of the others, without applying any."""
    weight = 0
    for command in batch.commands:
        if command.caller != batch.caller:
            raise ValueError("every change in a batch must have the same caller as the batch")
        if isinstance(decided := decide(state, meta, command), Rejected):
            return decided
        if isinstance(command, PutPolicy):  # This also bounds the work of compiling.
            weight += compile_policy(command.policy, state.version).pattern.weight
            if weight > limits.POLICY_PATTERNS_WEIGHT_MAX:
                return policy_admin.pattern_complexity_rejection()
    return Done()


def apply_batch(state: State, meta: Meta, batch: ChangeBatch, execute: Execute) -> Generator[None, None, AnyReply]:
    """Validate all changes, then apply them in order. If together they exceed a limit, the rest are not applied."""
    for part in split_batch(batch):
        if isinstance(checked := execute(state, meta, part), Rejected):
            return checked
        if len(batch.commands) > CHANGES_PER_SLICE:
            yield
    made = 0
    for part in split_batch(batch):
        if made:
            yield
        made += (count := _apply_changes(state, meta, part.commands, execute))
        if count < len(part.commands):
            break
    if any(map(_is_policy, batch.commands[:made])):
        vhost = state.vhost_of(batch.caller)
        policy_admin.apply_changed_policies(state, vhost)
        for _ in range(shares.percent_of(_POLICY_SLICES_MAX, vhost.max_share or 100)):
            if not vhost.stale_queues:
                break
            yield
            policy_admin.apply_policies_to_stale_queues(state, vhost)
    return Moved(made)


def _is_policy(command: BatchedChange) -> bool:
    return isinstance(command, PutPolicy | DeletePolicy)


def _apply_changes(state: State, meta: Meta, commands: Sequence[BatchedChange], execute: Execute) -> int:
    """Make changes until one is rejected, and return how many were made."""
    made = 0
    for are_policies, group in groupby(commands, _is_policy):
        end, state.defers_policies = made + len([*group]), True
        while made < end and not isinstance(execute(state, meta, commands[made]), Rejected):
            made += 1
        state.defers_policies = False
        if are_policies:
            state.vhost_of(commands[0].caller).policies.build_index()
        if made < end:
            break
    return made
