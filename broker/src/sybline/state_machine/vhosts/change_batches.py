"""Applies several changes of one virtual host atomically, in one log entry (ADR-0038).

A large batch is processed in slices, and yields to the event loop between them. No other log entry is applied
meanwhile.
"""

from collections.abc import Callable, Generator, Iterable, Iterator
from functools import partial
from typing import Final

from sybline import limits
from sybline.state_machine.batches import Execute
from sybline.state_machine.commands import AddBinding, AnyCommand, Bind, ChangeBatch, DeletePolicy, PutPolicy, Unbind
from sybline.state_machine.commands.batches import UndoableChange
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.queues.routing.exchanges import Binding
from sybline.state_machine.replies import AnyReply, Done, Reason, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.vhosts import policy_admin
from sybline.state_machine.vhosts.policies import batch_matching_budget, compile_policy, estimate_matching_steps
from sybline.state_machine.vhosts.vhost import Vhost

CHANGES_PER_SLICE: Final = 100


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
        if isinstance(decided := decide(state, meta, command), Rejected) and decided.reason != Reason.LAST_BINDING:
            return decided  # The batch may add another key, so `_check_last_keys` has that rule.
        if isinstance(command, PutPolicy):  # This also bounds the work of compiling.
            weight += compile_policy(command.policy, state.version).pattern.weight
            if weight > limits.POLICY_PATTERNS_WEIGHT_MAX:
                return policy_admin.pattern_complexity_rejection()
    return Done()


def _check_matching_cost(vhost: Vhost) -> Rejected | None:
    most = batch_matching_budget(vhost.max_share)
    if estimate_matching_steps(vhost.queues, vhost.policies.rows.values()) > most:
        return Rejected(Reason.LIMIT, "steps to match the queues with the policies in one batch", (most,))
    return None


def _check_last_keys(vhost: Vhost, batch: ChangeBatch) -> Rejected | None:
    removed = {(each.queue, each.routing_key) for each in batch.commands if isinstance(each, Unbind)}
    for queue in (vhost.queues[name] for name in sorted({name for name, _ in removed})):
        if queue.keys and not queue.dead_letter_of and all((queue.name, key) in removed for key in queue.keys):
            return Rejected(Reason.LAST_BINDING, queue.name)
    return None


def apply_batch(state: State, meta: Meta, batch: ChangeBatch, execute: Execute) -> Generator[None, None, AnyReply]:
    """Apply all changes, or reject the batch and change nothing."""
    if (rejected := (yield from _validate(state, meta, batch, execute))) is not None or not batch.commands:
        return rejected or Done()
    vhost = state.vhost_of(batch.caller)
    has_policies = any(isinstance(each, PutPolicy | DeletePolicy) for each in batch.commands)
    rest = ChangeBatch(batch.caller, tuple(each for each in batch.commands if not isinstance(each, UndoableChange)))
    undos: list[Callable[[], None]] = []
    rejected = (yield from _apply_undoable(state, meta, batch, execute, undos)) or _check_last_keys(vhost, batch)
    if rejected is None and has_policies:
        rejected = _check_matching_cost(vhost)
    if rejected is None and any(isinstance(each, Bind) for each in batch.commands):
        rejected = yield from _validate(state, meta, rest, execute)  # A dead-letter key may now need other permissions.
    if rejected is not None:
        yield from _run_in_slices(reversed(undos))
    if has_policies:
        vhost.policies.build_index()
        vhost.exchanges.clear_cache()
    if rejected is not None:
        return rejected
    # Only an unbind can still fail, if its binding has already gone with an auto-delete exchange.
    yield from _run_in_slices(partial(execute, state, meta, each) for each in rest.commands)
    if has_policies:
        policy_admin.apply_changed_policies(state, vhost)
        while vhost.stale_queues:
            yield
            policy_admin.apply_policies_to_stale_queues(state, vhost)
    return Done()


def _validate(state: State, meta: Meta, batch: ChangeBatch, execute: Execute) -> Generator[None, None, Rejected | None]:
    for part in split_batch(batch):
        if isinstance(checked := execute(state, meta, part), Rejected):
            return checked
        if len(batch.commands) > CHANGES_PER_SLICE:
            yield
    return None


def _run_in_slices(actions: Iterable[Callable[[], object]]) -> Iterator[None]:
    for number, action in enumerate(actions, 1):
        action()
        if number % CHANGES_PER_SLICE == 0:
            yield


def _apply_undoable(
    state: State, meta: Meta, batch: ChangeBatch, execute: Execute, undos: list[Callable[[], None]]
) -> Generator[None, None, Rejected | None]:
    """Add the bindings and store the policies until one is rejected. No message is affected yet."""
    for number, command in enumerate((each for each in batch.commands if isinstance(each, UndoableChange)), 1):
        undo, state.defers_policies = _prepare_undo(state.vhost_of(batch.caller), command), True
        reply = execute(state, meta, command)
        state.defers_policies = False
        if isinstance(reply, Rejected):
            return reply
        if reply != Done(changed=False):
            undos.append(undo)
        if number % CHANGES_PER_SLICE == 0:
            yield
    return None


def _prepare_undo(vhost: Vhost, command: UndoableChange) -> Callable[[], None]:
    if isinstance(command, Bind):
        return partial(vhost.routing.unbind, command.routing_key, vhost.queues[command.queue])
    if isinstance(command, AddBinding):
        return vhost.exchanges.prepare_undo(
            Binding(command.exchange, command.routing_key, command.destination, command.to_exchange)
        )
    policy = command.policy if isinstance(command, PutPolicy) else command
    if (before := vhost.policies.rows.get((policy.is_operator, policy.name))) is None:
        return partial(vhost.policies.remove, policy.name, is_operator=policy.is_operator, is_deferred=True)
    return partial(vhost.policies.put, before, is_deferred=True)
