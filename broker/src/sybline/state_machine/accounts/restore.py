"""The first command of a cluster that was restored from a backup (ADR-0018)."""

from msgspec import structs

from sybline import limits
from sybline.state_machine import versions
from sybline.state_machine.accounts import login, roles
from sybline.state_machine.commands import PasswordHash, ResetAccess
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.replies import AnyReply, Done
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.names import DEFAULT_VHOST


def decide_reset_access(state: State, meta: Meta, command: ResetAccess) -> Decision:
    """Handle ResetAccess. The leases of the ended sessions are requeued without counting a failed attempt (S-5)."""

    def change() -> AnyReply:
        for user in state.accounts:
            login.end_user_sessions(state, user.name, login.EndReason.RESTORE)
        login.end_sessions(state, [each for each in state.sessions if each.login is not None], login.EndReason.RESTORE)
        if command.password is not None and state.accounts.is_bootstrapped:
            _make_administrator(state, command.username, command.password, meta.index)
        if state.version >= versions.DISABLED_AFTER_RESTORE:
            _disable_owned_users(state)
        return Done()

    return change


def _disable_owned_users(state: State) -> None:
    """Disable controller-managed users, whose credentials may have been revoked since the backup (M-6)."""
    accounts, deny = state.accounts, state.accounts.role(roles.DENY)
    assert deny is not None
    for user in accounts:
        owned = state.ownership.users.get(user.name)
        if owned is None or roles.ROOT in user.roles or roles.DENY in user.roles:
            continue
        if len(user.roles) >= limits.ROLES_PER_USER_MAX:  # The owner assigns it again, unless it was added by hand.
            accounts.unassign_role(user, next(reversed(user.roles.values())), DEFAULT_VHOST, state.version)
        accounts.assign_role(user, deny)
        state.ownership.users.put(user.name, structs.replace(owned, is_held=True))


def _make_administrator(state: State, name: str, password: PasswordHash, epoch: int) -> None:
    accounts = state.accounts
    user, root = accounts.user(name), accounts.role(roles.ROOT)
    assert root is not None
    if user is not None:
        accounts.set_password(user, password, epoch)
        accounts.set_identities(user, ())
    elif len(accounts) < limits.USERS_MAX:
        user = accounts.add_user(name, password, epoch, state.version)
        # Redis may still have sessions of a deleted user with this name.
        login.end_user_sessions(state, name, login.EndReason.RESTORE)
    if user is not None and roles.ROOT not in user.roles and len(user.roles) < limits.ROLES_PER_USER_MAX:
        accounts.assign_role(user, root)
