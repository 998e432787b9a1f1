"""The commands that administer users and roles (U-1 to U-3, G-4, wire contract §6 and §9).

Each `decide_*` function validates a command, and returns a reply or a function that applies the change. The checks run
in this order: session, permission, retry detection, existence of the target, state of the target.
"""

from sybline import limits
from sybline.conventions.role_names import ROLE_PREFIX, is_personal_role
from sybline.state_machine import versions
from sybline.state_machine.accounts import identity_login, login, roles
from sybline.state_machine.accounts.roles import Role
from sybline.state_machine.accounts.users import User
from sybline.state_machine.commands import (
    AssignRole,
    BootstrapAdmin,
    Caller,
    ChangePassword,
    ChangeRoles,
    CreateRole,
    CreateUser,
    DeleteRole,
    DeleteUser,
    RenewPasswordHash,
    ReplaceRole,
    SetIdentities,
    SetPassword,
    UnassignRole,
)
from sybline.state_machine.dedup.operations import Operation
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import authenticate, authorise, decide, remove_from_access_lists
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.privileges import ACT_AS_ROOT
from sybline.state_machine.permissions.subject import forbidden
from sybline.state_machine.replies import AnyReply, Done, Reason, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.names import principal_of

_ALREADY = Done(changed=False)
_PERSONAL_ROLES_MAX = 20  # That are deleted with their user. Each needs a look at all access lists.
# Setting another user's password grants that user's roles. So it requires the permissions needed to delete the user,
# recreate it and assign its roles.
SET_PASSWORD_NEEDS = (Action.CREATE_USER, Action.DELETE_USER, Action.ASSIGN_ROLE)


def decide_bootstrap_admin(state: State, meta: Meta, command: BootstrapAdmin) -> Decision:
    """Handle the creation of the initial administrator, which happens once per cluster (U-1)."""
    accounts = state.accounts
    if accounts.is_bootstrapped:
        return _ALREADY
    root = accounts.role(roles.ROOT)
    assert root is not None

    def change() -> AnyReply:
        accounts.assign_role(accounts.add_user(command.username, command.password, meta.index, state.version), root)
        accounts.is_bootstrapped = True
        return Done()

    return change


# --- users ---
def decide_create_user(state: State, meta: Meta, command: CreateUser) -> Decision:
    """Handle CreateUser.

    If the user exists, the command succeeds only as a retry by the same session with the same password (G-4).
    """
    rejected = authorise(state, command.caller, Action.CREATE_USER, ())
    if rejected is not None:
        return rejected
    operation = (Action.CREATE_USER.value, command.username)
    existing = state.accounts.user(command.username)
    if existing is not None:
        is_same = command.same_as_epoch == existing.epoch
        if is_same and _is_duplicate(state, command.caller, operation):
            return _ALREADY
        return Rejected(Reason.USER_EXISTS, command.username)
    if len(state.accounts) >= limits.USERS_MAX:
        return Rejected(Reason.LIMIT, "users", (limits.USERS_MAX,))
    if isinstance(first_roles := _find_first_roles(state, meta, command), Rejected):
        return first_roles

    def change() -> AnyReply:
        user = state.accounts.add_user(command.username, command.password, meta.index, state.version)
        for role in first_roles:
            _assign_role(state, user, role, command.caller.vhost)
        # An earlier user of this name may still have external sessions.
        if state.version >= versions.EXTERNAL_SESSIONS:
            state.outside.revoke_user_sessions(command.username, state.now_ms)
        _record_operation(state, command.caller, operation)
        return Done()

    return change


def _find_first_roles(state: State, meta: Meta, command: CreateUser) -> list[Role] | Rejected:
    found = []
    for name in dict.fromkeys(command.roles):
        assignment = AssignRole(command.caller, command.username, name)
        if (rejected := _authorise_assignment(state, assignment, Action.ASSIGN_ROLE)) is not None:
            return rejected
        if isinstance(role := _find_or_build_role(state, meta, command, name), Rejected):
            return role
        found.append(role)
    if len(found) > limits.ROLES_PER_USER_MAX:
        return Rejected(Reason.LIMIT, "roles of a user", (limits.ROLES_PER_USER_MAX,))
    return found


def decide_delete_user(state: State, meta: Meta, command: DeleteUser) -> Decision:
    """Handle DeleteUser, which also removes the user's sessions, roles and access list entries (U-2, U-3)."""
    rejected = authorise(state, command.caller, Action.DELETE_USER, ())
    if rejected is not None:
        return rejected
    operation = (Action.DELETE_USER.value, command.username)
    user = state.accounts.user(command.username)
    if user is None:
        if _is_duplicate(state, command.caller, operation):
            return _ALREADY
        return Rejected(Reason.USER_NOT_FOUND, command.username)
    if roles.ROOT in user.roles and decide(state, command.caller, ACT_AS_ROOT):
        return forbidden(Action.DELETE_USER, command.username)
    if len(state.accounts) == 1:
        return Rejected(Reason.LAST_USER)
    if state.accounts.is_last_root(user):
        return Rejected(Reason.LAST_ROOT)
    takes_roles = command.with_personal_roles and authorise(state, command.caller, Action.DELETE_ROLE, ()) is None

    def change() -> AnyReply:
        login.end_user_sessions(state, user.name, login.EndReason.USER_DELETED)
        state.outside.forget_user(user.name)
        state.accounts.remove_user(user)
        state.ownership.release_user(user.name)
        if state.version < versions.USER_GENERATIONS:  # Later, a new user of this name gets another scope.
            state.idempotency.forget_user(user.name)
            state.producers.forget_user(user.name)
        remove_from_access_lists(state, user.name)
        known = state.accounts.roles_by_name if takes_roles else {}
        unused = sorted(name for name in known if is_personal_role(name, user.name) and not known[name].user_count)
        for name in unused[:_PERSONAL_ROLES_MAX]:
            remove_role(state, known[name])
        _record_operation(state, command.caller, operation)
        return Done()

    return change


def decide_change_password(state: State, meta: Meta, command: ChangePassword) -> Decision:
    """Handle ChangePassword. Of two concurrent changes, the first wins. The user's other sessions end.

    The API verified the passwords against the password version `checked_epoch`. If only the new one matched, the
    command is accepted only as a retry by the same session.
    """
    caller = command.caller
    rejected = authorise(state, caller, Action.CHANGE_PASSWORD, ())
    if rejected is not None:
        return rejected
    operation = (Action.CHANGE_PASSWORD.value,)
    user = state.accounts.user(caller.user)
    if user is None or user.epoch != command.checked_epoch:
        return Rejected(Reason.INVALID_LOGIN)
    if command.already_current:
        return _ALREADY if _is_duplicate(state, caller, operation) else Rejected(Reason.INVALID_LOGIN)

    def change() -> AnyReply:
        state.accounts.set_password(user, command.password, meta.index)
        login.end_user_sessions(state, user.name, login.EndReason.PASSWORD, spared=caller.consumer)
        _record_operation(state, caller, operation)
        return Done()

    return change


def _authorise_credential_change(state: State, command: SetPassword | SetIdentities) -> User | Rejected:
    """Return the target user, or a rejection. Only a ROOT user may change the credentials of a ROOT user."""
    for action in SET_PASSWORD_NEEDS:
        rejected = authorise(state, command.caller, action, ())
        if rejected is not None:
            return rejected
    user = state.accounts.user(command.username)
    if user is None:
        return Rejected(Reason.USER_NOT_FOUND, command.username)
    if roles.ROOT in user.roles and decide(state, command.caller, ACT_AS_ROOT):
        return forbidden(Action.CHANGE_PASSWORD, command.username)
    return user


def decide_set_identities(state: State, _meta: Meta, command: SetIdentities) -> Decision:
    """Handle SetIdentities, which sets the JWT and certificate identities that log in as a user (J-1)."""
    user = _authorise_credential_change(state, command)
    if isinstance(user, Rejected):
        return user
    if (rejected := identity_login.check_identities_unbound(state, user.name, command.identities)) is not None:
        return rejected

    def change() -> AnyReply:
        identity_login.bind_identities(state, user, command.identities)
        return Done()

    return change


def decide_set_password(state: State, meta: Meta, command: SetPassword) -> Decision:
    """Handle SetPassword, with which an administrator sets a user's password without knowing the old one."""
    user = _authorise_credential_change(state, command)
    if isinstance(user, Rejected):
        return user

    def change() -> AnyReply:
        # An owner notices a password that it has not set by the new epoch (M-4).
        if command.keeps_sessions and user.name not in state.ownership.users:
            state.accounts.replace_hash(user, command.password, meta.index)
        else:
            state.accounts.set_password(user, command.password, meta.index)
            login.end_user_sessions(state, user.name, login.EndReason.PASSWORD)
        return Done()

    return change


def decide_renew_password_hash(state: State, _meta: Meta, command: RenewPasswordHash) -> Decision:
    """Handle a rehash of the same password at a higher cost. It is ignored if the password changed meanwhile."""
    user = state.accounts.user(command.username)
    if user is None or (user.epoch, user.revision) != (command.epoch, command.revision):
        return _ALREADY
    # A rotation keeps the epoch, so this could be the hash of an owned user's previous password.
    if user.name in state.ownership.users:
        return _ALREADY

    def change() -> AnyReply:
        state.accounts.renew_hash(user, command.password)
        return Done()

    return change


# --- roles ---
def decide_create_role(state: State, meta: Meta, command: CreateRole | ReplaceRole) -> Decision:
    """Handle CreateRole. For an existing role, the same document is OK and a different one is rejected."""
    rejected = authorise(state, command.caller, Action.CREATE_ROLE, ())
    if rejected is not None:
        return rejected
    existing = state.accounts.role(command.name)
    if existing is not None:
        if not existing.is_built_in and existing.raw == command.raw:
            return _ALREADY
        return Rejected(Reason.ROLE_EXISTS, command.name)
    if state.accounts.custom_role_count() >= limits.ROLES_MAX:
        return Rejected(Reason.LIMIT, "roles", (limits.ROLES_MAX,))
    role = _build_role(state, command)

    def change() -> AnyReply:
        state.accounts.add_role(role)
        return Done()

    return change


def _build_role(state: State, command: CreateRole | ReplaceRole) -> Role:
    roles.check_permissions(command.permissions, state.version)
    role = Role(command.name, command.raw, command.permissions)
    role.expressions = command.expressions if isinstance(command, ReplaceRole) else ()
    return role


def _find_or_build_role(state: State, meta: Meta, command: CreateUser | AssignRole, name: str) -> Role | Rejected:
    """Return a role that a command assigns. If that is its new one, `_assign_role` stores it."""
    if (new := command.new_role) is None or new.name != name:
        return state.accounts.role(name) or Rejected(Reason.ROLE_NOT_FOUND, name)
    creation = CreateRole(command.caller, name, new.raw, new.permissions)
    decision = decide_create_role(state, meta, creation)
    return decision if isinstance(decision, Rejected) else state.accounts.role(name) or _build_role(state, creation)


def _assign_role(state: State, user: User, role: Role, vhost: int) -> None:
    if state.accounts.role(role.name) is None:
        state.accounts.add_role(role)
    state.accounts.assign_role(user, role, vhost)


def remove_role(state: State, role: Role) -> None:
    """Remove a role that no user has, also from access lists."""
    state.accounts.remove_role(role)
    remove_from_access_lists(state, ROLE_PREFIX + role.name)


def decide_replace_role(state: State, meta: Meta, command: ReplaceRole) -> Decision:
    """Handle ReplaceRole, which creates the role if needed (A-6). Its users get the new permissions at once.

    Replacing an assigned role therefore also requires the permission to assign roles.
    """
    rejected = authorise(state, command.caller, Action.CREATE_ROLE, ())
    if rejected is not None:
        return rejected
    existing = state.accounts.role(command.name)
    if command.expected is not None and (
        existing is None or existing.permissions not in (command.expected, command.permissions)
    ):
        return Rejected(Reason.ROLE_CHANGED, command.name)
    if existing is None:
        return decide_create_role(state, meta, command)
    if existing.is_built_in:
        return Rejected(Reason.ROLE_BUILT_IN, command.name)
    if existing.permissions == command.permissions and command.expressions in ((), existing.expressions):
        return _ALREADY
    if existing.user_count:
        rejected = authorise(state, command.caller, Action.ASSIGN_ROLE, ())
        if rejected is not None:
            return rejected
    role = _build_role(state, command)
    if role.denies(Action.UNASSIGN_ROLE) and state.accounts.would_lock_out_root_users(role):
        return Rejected(Reason.LAST_ROOT)

    def change() -> AnyReply:
        state.accounts.replace_role(role)
        return Done()

    return change


def decide_delete_role(state: State, meta: Meta, command: DeleteRole) -> Decision:
    """Handle DeleteRole. A built-in or assigned role cannot be deleted."""
    rejected = authorise(state, command.caller, Action.DELETE_ROLE, ())
    if rejected is not None:
        return rejected
    operation = (Action.DELETE_ROLE.value, command.name)
    role = state.accounts.role(command.name)
    if role is None:
        if _is_duplicate(state, command.caller, operation):
            return _ALREADY
        return Rejected(Reason.ROLE_NOT_FOUND, command.name)
    if role.is_built_in:
        return Rejected(Reason.ROLE_BUILT_IN, command.name)
    if role.user_count:
        return Rejected(Reason.ROLE_ASSIGNED, command.name)

    def change() -> AnyReply:
        remove_role(state, role)
        _record_operation(state, command.caller, operation)
        return Done()

    return change


def decide_assign_role(state: State, meta: Meta, command: AssignRole) -> Decision:
    """Handle AssignRole. Only ROOT assigns ROOT, and one ROOT user must remain able to unassign roles (U-2)."""
    rejected = _authorise_assignment(state, command, Action.ASSIGN_ROLE)
    if rejected is not None:
        return rejected
    accounts = state.accounts
    user = accounts.user(command.username)
    if user is None:
        return Rejected(Reason.USER_NOT_FOUND, command.username)
    role = _find_or_build_role(state, meta, command, command.role)
    if isinstance(role, Rejected):
        return role
    vhost = command.caller.vhost
    is_new = role.name not in user.roles_in(vhost)
    # The owner of a user that an administrator has disabled must not enable it (M-6).
    ends_hold = role.name == roles.DENY and not vhost and state.ownership.is_disabled_by_restore(user.name)
    if not (is_new or ends_hold):
        return _ALREADY
    if not vhost and role.denies(Action.UNASSIGN_ROLE) and accounts.is_last_root(user):
        return Rejected(Reason.LAST_ROOT)
    if is_new and len(user.roles_in(vhost)) >= limits.ROLES_PER_USER_MAX:
        return Rejected(Reason.LIMIT, "roles of a user", (limits.ROLES_PER_USER_MAX,))

    def change() -> AnyReply:
        if ends_hold:
            state.ownership.clear_disabled_by_restore(user.name)
        if is_new:
            _assign_role(state, user, role, vhost)
            identity_login.end_identity_sessions_if_disabled(state, user)
        return Done()

    return change


def decide_unassign_role(state: State, meta: Meta, command: UnassignRole) -> Decision:
    """Handle UnassignRole. Only ROOT unassigns ROOT, and the last ROOT user keeps it (U-2)."""
    rejected = _authorise_assignment(state, command, Action.UNASSIGN_ROLE)
    if rejected is not None:
        return rejected
    accounts, vhost = state.accounts, command.caller.vhost
    operation = (Action.UNASSIGN_ROLE.value, principal_of(command.username, vhost), command.role)
    user, role = accounts.user(command.username), accounts.role(command.role)
    is_assigned = user is not None and command.role in user.roles_in(vhost)
    if not is_assigned and _is_duplicate(state, command.caller, operation):
        return _ALREADY
    if user is None:
        return Rejected(Reason.USER_NOT_FOUND, command.username)
    if role is None:
        return Rejected(Reason.ROLE_NOT_FOUND, command.role)
    if not is_assigned:
        return Rejected(Reason.ROLE_NOT_ASSIGNED, command.role, (command.username,))
    if not vhost and command.role == roles.ROOT and accounts.is_last_root(user):
        return Rejected(Reason.LAST_ROOT)

    def change() -> AnyReply:
        accounts.unassign_role(user, role, vhost, state.version)
        _record_operation(state, command.caller, operation)
        return Done()

    return change


def decide_change_roles(state: State, meta: Meta, command: ChangeRoles) -> Decision:
    """Handle ChangeRoles. Every step is checked before the first one, which may take the caller's own permissions."""
    caller, name = command.caller, command.username
    if (rejected := authorise(state, caller, Action.ASSIGN_ROLE, ())) is not None:
        return rejected
    if (user := state.accounts.user(name)) is None:
        return Rejected(Reason.USER_NOT_FOUND, name)
    held = user.roles_in(caller.vhost)
    added, removed = dict.fromkeys(command.assign), [each for each in held if each in command.unassign]
    steps = [decide_assign_role(state, meta, AssignRole(caller, name, each)) for each in added]
    steps += [decide_unassign_role(state, meta, UnassignRole(caller, name, each)) for each in removed]
    if (rejected := next((each for each in steps if isinstance(each, Rejected)), None)) is not None:
        return rejected
    if len({*held, *added}) - len(removed) > limits.ROLES_PER_USER_MAX:
        return Rejected(Reason.LIMIT, "roles of a user", (limits.ROLES_PER_USER_MAX,))

    def change() -> AnyReply:
        for step in steps:
            if callable(step):
                step()
        return Done()

    return change


def _authorise_assignment(state: State, command: AssignRole | UnassignRole, action: Action) -> Rejected | None:
    lacks_root = command.role == roles.ROOT and decide(state, command.caller, ACT_AS_ROOT)
    return authorise(state, command.caller, action, ()) or (forbidden(action, command.role) if lacks_root else None)


# --- deduplication (G-4) ---
def _is_duplicate(state: State, caller: Caller, operation: Operation) -> bool:
    return state.accounts.operations.was_performed(caller.consumer, operation, state.now_ms)


def _record_operation(state: State, caller: Caller, operation: Operation) -> None:
    """Record the operation for deduplication, unless it has ended the caller's own session."""
    if state.sessions.get(caller.consumer) is not None or authenticate(state, caller) is None:
        state.accounts.operations.remember(caller.consumer, operation, state.now_ms)
