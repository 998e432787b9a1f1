"""The commands with which a controller manages queues and users (M-1 to M-6).

A controller is a program such as the Kubernetes operator. Each command is a compare-and-set on the owner, so only one
of two competing controllers succeeds.
"""

from msgspec import structs

from sybline import limits
from sybline.conventions.role_names import per_user_role_name
from sybline.state_machine.accounts import admin as accounts
from sybline.state_machine.accounts import identity_login, login, roles
from sybline.state_machine.accounts.roles import Role
from sybline.state_machine.accounts.users import User
from sybline.state_machine.commands import (
    ApplyUser,
    Caller,
    DeleteOwnedQueue,
    DeleteQueue,
    DeleteUser,
    Owner,
    ReleaseUser,
    SetQueueOwner,
)
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.owners.ownership import OwnedUser
from sybline.state_machine.permissions.access import authorise
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.queues import admin as queues
from sybline.state_machine.queues import deletion
from sybline.state_machine.replies import AnyReply, Done, Reason, Rejected, Reply
from sybline.state_machine.state import State
from sybline.state_machine.vhosts import shares
from sybline.state_machine.vhosts.names import DEFAULT_VHOST

_ALREADY = Done(changed=False)
# ApplyUser does what these actions do together.
APPLY_USER_NEEDS = (*accounts.SET_PASSWORD_NEEDS, Action.CREATE_ROLE, Action.UNASSIGN_ROLE)


def _check_owner(subject: str, owner: Owner | None, *expected: str) -> Rejected | None:
    name = "" if owner is None else owner.name
    return None if name in expected else Rejected(Reason.OTHER_OWNER, subject, (name,))


# --- queues ---
def decide_set_queue_owner(state: State, _meta: Meta, command: SetQueueOwner) -> Decision:
    """Handle a compare-and-set of a queue's owner (M-1). A dead-letter queue has the owner of its source queue."""
    rejected = authorise(state, command.caller, Action.CREATE_QUEUE, (command.queue,))
    if rejected is not None:
        return rejected
    queue = state.find_queue(command.caller, command.queue)
    if queue is None:
        return Rejected(Reason.QUEUE_NOT_FOUND, command.queue)
    if queue.dead_letter_of:
        return Rejected(Reason.IS_DEAD_LETTER, queue.name, (queue.dead_letter_of,))
    owner, wanted = state.ownership.queues.get(queue.key), command.owner
    rejected = _check_owner(queue.name, owner, command.expected_owner, wanted.name)
    if rejected is not None:
        return rejected
    if owner == (wanted if wanted.name else None):
        return _ALREADY

    def change() -> AnyReply:
        if wanted.name:
            state.ownership.queues.put(queue.key, wanted)
        else:
            state.ownership.release_queue(queue.key)
        return Done()

    return change


def decide_delete_owned_queue(state: State, meta: Meta, command: DeleteOwnedQueue) -> Decision:
    """Handle the deletion of a queue and its dead-letter queue by their owner (M-2)."""
    delete = queues.decide_delete_queue(state, meta, DeleteQueue(command.caller, command.queue))
    if isinstance(delete, Reply):
        return delete
    queue = state.vhost_of(command.caller).queues[command.queue]
    rejected = _check_owner(queue.name, state.ownership.queues.get(queue.key), command.expected_owner)
    if rejected is not None:
        return rejected
    letters = queue.dead_letters
    messages = queue.total + (0 if letters is None else letters.total)
    if command.if_empty and messages:
        return Rejected(Reason.QUEUE_NOT_EMPTY, queue.name, (messages,))

    def change() -> AnyReply:
        delete()
        if letters is not None and letters.key in state.queues:  # DeleteQueue keeps dead letters
            deletion.delete(state, letters)
        return Done()

    return change


# --- users ---
def decide_apply_user(state: State, meta: Meta, command: ApplyUser) -> Decision:
    """Handle ApplyUser, which creates or updates a user with this owner, roles and password (M-3, M-4)."""
    rejected = _check_apply_user(state, command) or _check_roles(state, command)
    rejected = rejected or identity_login.check_identities_unbound(state, command.username, command.identities)
    if rejected is not None:
        return rejected
    roles.check_permissions(command.permissions, state.version)
    own = Role(per_user_role_name(command.username), command.raw, command.permissions)

    def change() -> AnyReply:
        user = state.accounts.user(command.username)
        if user is None:
            assert command.password is not None
            user = state.accounts.add_user(command.username, command.password, meta.index, state.version)
            # An earlier user of this name may have external sessions.
            state.outside.revoke_user_sessions(user.name, state.now_ms)
        if command.password is not None and state.ownership.is_disabled_by_restore(user.name):
            _set_password(state, meta, user, structs.replace(command, grace_ms=0))
            _enable_restored_user(state, user)
        else:
            _set_password(state, meta, user, command)
        _set_roles(state, user, own, command.roles, command.caller.vhost)
        if command.password is not None:
            identity_login.bind_identities(state, user, command.identities)
        identity_login.end_identity_sessions_if_disabled(state, user)
        return Done()

    return change


def _check_apply_user(state: State, command: ApplyUser) -> Rejected | None:
    for action in APPLY_USER_NEEDS:
        rejected = authorise(state, command.caller, action, ())
        if rejected is not None:
            return rejected
    name = command.username
    # A controller must not be able to lock out the administrators, or itself.
    if name == command.caller.user or state.accounts.has_role(name, roles.ROOT) or roles.ROOT in command.roles:
        return Rejected(Reason.USER_PROTECTED, name)
    owned = state.ownership.users.get(name)
    rejected = _check_owner(name, None if owned is None else owned.owner, command.expected_owner, command.owner.name)
    if rejected is not None or state.accounts.user(name) is not None:
        return rejected
    if command.password is None:
        return Rejected(Reason.USER_NOT_FOUND, name)
    if len(state.accounts) >= limits.USERS_MAX:
        return Rejected(Reason.LIMIT, "users", (limits.USERS_MAX,))
    return None


def _check_roles(state: State, command: ApplyUser) -> Rejected | None:
    own_name = per_user_role_name(command.username)
    for name in command.roles:
        if state.accounts.role(name) is None:
            return Rejected(Reason.ROLE_NOT_FOUND, name)
    if len({*command.roles, own_name, roles.DENY}) > limits.ROLES_PER_USER_MAX:
        return Rejected(Reason.LIMIT, "roles of a user", (limits.ROLES_PER_USER_MAX,))
    own = state.accounts.role(own_name)
    if own is None:
        return shares.OWNED_ROLES.check(state, command.caller)
    user = state.accounts.user(command.username)
    is_shared = own.user_count > (user is not None and own_name in user.roles_in(command.caller.vhost))
    if is_shared and own.permissions != command.permissions:  # The permissions of other users would change.
        return Rejected(Reason.ROLE_ASSIGNED, own_name)
    return None


def _set_password(state: State, meta: Meta, user: User, command: ApplyUser) -> None:
    """Store the owner and rotate the password.

    The old password stays valid for the grace period only if the controller had delivered it to clients. A controller
    that crashes before delivery retries with another password, which must not displace the one that clients use.
    """
    owned = state.ownership.users.get(user.name)
    is_delivered = owned is None or bool(owned.password_version)
    if owned is None or owned.epoch != user.epoch:
        is_delivered = owned is None  # An adopted user keeps its password for a while, but one set by hand is undone.
        owned = OwnedUser(
            command.owner, user.epoch, meta.index, "", is_held=state.ownership.is_disabled_by_restore(user.name)
        )
    owned = structs.replace(owned, owner=command.owner)
    if command.password is not None:
        owned = structs.replace(owned, password_version=command.password_version)
        if command.password != user.password:
            if is_delivered:
                until_ms = state.now_ms + command.grace_ms
                owned = structs.replace(owned, previous=user.password, previous_until_ms=until_ms)
            owned = structs.replace(owned, revision=meta.index)
            state.accounts.renew_hash(user, command.password)
    # A shorter grace period also applies to a rotation that is under way.
    until_ms = min(owned.previous_until_ms, state.now_ms + command.grace_ms)
    if until_ms <= state.now_ms:
        owned = structs.replace(owned, previous=None, previous_until_ms=0)
    else:
        owned = structs.replace(owned, previous_until_ms=until_ms)
    state.ownership.users.put(user.name, owned)


def _enable_restored_user(state: State, user: User) -> None:
    """Enable a restored user, and end the sessions that were opened with the password of the backup (M-6)."""
    state.ownership.clear_disabled_by_restore(user.name)
    login.end_user_sessions(state, user.name, login.EndReason.RESTORE)
    if roles.DENY in user.roles:
        state.accounts.unassign_role(user, user.roles[roles.DENY], DEFAULT_VHOST, state.version)


def _set_roles(state: State, user: User, own: Role, others: tuple[str, ...], vhost: int) -> None:
    """Set a user's roles in a virtual host. DENY is kept, because the user may have been disabled after an incident."""
    existing = state.accounts.role(own.name)
    if existing is None:
        state.accounts.add_role(own)
    elif existing.permissions != own.permissions:
        state.accounts.replace_role(own)
    wanted = (own.name, *others)
    for role in list(user.roles_in(vhost).values()):
        if role.name not in wanted and role.name != roles.DENY:
            state.accounts.unassign_role(user, role, vhost, state.version)
    for name in wanted:
        if name not in user.roles_in(vhost):
            found = state.accounts.role(name)
            assert found is not None
            state.accounts.assign_role(user, found, vhost)


def decide_release_user(state: State, meta: Meta, command: ReleaseUser) -> Decision:
    """Handle ReleaseUser, which removes a user's owner, or deletes the user and its per-user role (M-5)."""
    rejected = authorise(state, command.caller, Action.DELETE_USER, ())
    if rejected is not None:
        return rejected
    owned = state.ownership.users.get(command.username)
    if owned is None and not (command.delete and state.accounts.user(command.username) is not None):
        return _ALREADY
    rejected = _check_owner(command.username, None if owned is None else owned.owner, command.expected_owner)
    if rejected is not None:
        return rejected
    if command.delete:
        return _decide_deletion(state, meta, command.caller, command.username)

    def change() -> AnyReply:
        state.ownership.release_user(command.username)
        return Done()

    return change


def _decide_deletion(state: State, meta: Meta, caller: Caller, username: str) -> Decision:
    rejected = authorise(state, caller, Action.DELETE_ROLE, ())
    if rejected is not None:
        return rejected
    if state.accounts.has_role(username, roles.ROOT):
        return Rejected(Reason.USER_PROTECTED, username)
    delete = accounts.decide_delete_user(state, meta, DeleteUser(caller, username))
    if isinstance(delete, Reply):
        return delete

    def change() -> AnyReply:
        delete()
        role = state.accounts.role(per_user_role_name(username))
        if role is not None and not role.user_count:
            accounts.remove_role(state, role)
        return Done()

    return change
