"""The commands that manage virtual hosts, and record which controller manages an object (V-2 to V-4, M-7)."""

from itertools import islice
from typing import Final

from sybline import limits
from sybline.state_machine.commands import DeleteVhost, PutVhost, SetClaim
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import authorise, decide
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.topology import ManageAllQueues
from sybline.state_machine.queues import deletion
from sybline.state_machine.replies import AnyReply, Done, Reason, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.vhosts import shares

_ALREADY: Final = Done(changed=False)
_BINDINGS_PER_QUEUE: Final = 20  # Removing this many bindings takes as long as deleting a queue.


def decide_put_vhost(state: State, _meta: Meta, command: PutVhost) -> Decision:
    """Handle PutVhost, which creates or updates a virtual host. Lowering a limit deletes nothing."""
    rejected = authorise(state, command.caller, Action.MANAGE_CLUSTER, ())
    if rejected is not None:
        return rejected
    existing = state.named_vhosts.get(command.name)
    if existing is not None and (existing.settings, existing.max_share) == (command.settings, command.max_share):
        return _ALREADY
    if existing is None and len(state.vhosts) >= limits.VHOSTS_MAX:
        return Rejected(Reason.LIMIT, "virtual hosts", (limits.VHOSTS_MAX,))

    def change() -> AnyReply:
        vhost = existing or state.add_vhost(state.next_vhost, command.name)
        vhost.settings, vhost.max_share = command.settings, command.max_share
        return Done()

    return change


def decide_delete_vhost(state: State, _meta: Meta, command: DeleteVhost) -> Decision:
    """Handle the deletion of a virtual host. Its name can be reused at once; its queues are deleted in batches."""
    rejected = authorise(state, command.caller, Action.MANAGE_CLUSTER, ())
    if rejected is not None:
        return rejected
    vhost = state.named_vhosts.get(command.name)
    if vhost is None:
        return _ALREADY
    if not vhost.number:
        return Rejected(Reason.DEFAULT_VHOST)

    def change() -> AnyReply:
        vhost.is_deleted, vhost.stale_queues = True, []
        del state.named_vhosts[vhost.name]
        state.accounts.remove_vhost_permissions(vhost.number, state.version)
        state.busy_vhosts.add(vhost.number)
        state.results.rescan = int(bool(state.results))
        return Done()

    return change


def clean_up_deleted_vhost(state: State) -> None:
    """Delete a batch of a deleted virtual host's queues, and its own record once none are left. Called by Tick."""
    vhost = next((state.vhosts[each] for each in sorted(state.busy_vhosts) if state.vhosts[each].is_deleted), None)
    if vhost is None:
        return
    left = deletion.RETIRED_PER_ENTRY_MAX
    for queue in list(islice(vhost.queues.values(), left)):
        if left <= 0:
            break
        if queue.number in state.numbers:  # A dead-letter queue may have gone with its source.
            bindings = len(queue.keys) + vhost.exchanges.count_bindings_to(queue.name)
            left -= 1 + bindings // _BINDINGS_PER_QUEUE
            deletion.delete_with_empty_dead_letter_queue(state, queue.source or queue)
    if not vhost.queues:
        del state.vhosts[vhost.number]
        state.corrections.keep_deleted_vhost(vhost.number)
        state.busy_vhosts.remove(vhost.number)


def decide_set_owner(state: State, _meta: Meta, command: SetClaim) -> Decision:
    """Handle SetClaim, a compare-and-set of which controller, such as the operator, manages a named object."""
    rejected = decide(state, command.caller, ManageAllQueues())
    if rejected is not None:
        return rejected
    owners, wanted = state.vhost_of(command.caller).owners, command.owner
    owner = owners.get(command.name)
    if (current := "" if owner is None else owner.name) not in (command.expected_owner, wanted.name):
        return Rejected(Reason.OTHER_OWNER, command.name, (current,))
    if owner == (wanted if wanted.name else None):
        return _ALREADY
    if owner is None and (rejected := shares.OWNERSHIP_RECORDS.check(state, command.caller)) is not None:
        return rejected

    def change() -> AnyReply:
        if wanted.name:
            owners.put(command.name, wanted)
        else:
            owners.remove(command.name)
        return Done()

    return change
