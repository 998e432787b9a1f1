"""Sessions that a JWT or a client certificate opens, and the binding of such identities to users (J-1 to J-5).

The member verifies the token or certificate, and the state machine maps the identity to a user. Log order therefore
resolves any race between a login and a change of that mapping.
"""

from msgspec import structs

from sybline import limits
from sybline.conventions.identities import CERTIFICATES
from sybline.state_machine.accounts import login
from sybline.state_machine.accounts.roles import DENY
from sybline.state_machine.accounts.sessions import Session
from sybline.state_machine.accounts.users import TokenUser, User
from sybline.state_machine.commands import ClientIdentity, OpenIdentitySession, VerifiedLogin
from sybline.state_machine.meta import Decision, Meta
from sybline.state_machine.permissions.access import decide
from sybline.state_machine.permissions.privileges import Connect
from sybline.state_machine.queues.leases import subscriptions
from sybline.state_machine.queues.structures.subscribers import PROCESS_BYTES
from sybline.state_machine.replies import AnyReply, Reason, Rejected, SessionOpened
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.names import DEFAULT_VHOST, token_user_name


def find_user(state: State, verified: VerifiedLogin) -> User | Rejected:
    """Resolve a verified login to a stored user, or to a new `TokenUser` that is not stored yet.

    On failure, `Rejected.subject` holds the cause, for the member's log.
    """
    accounts, identity = state.accounts, verified.identity
    user = accounts.user_of_identity(identity)
    if user is None and identity.issuer == CERTIFICATES:
        user = accounts.user(identity.subject)
    if user is None and verified.permissions is not None:
        user = TokenUser(verified.permissions.account, verified.permissions, state.vhost_name)
        user.resolve_roles(accounts.roles_by_name)
    if user is None:
        return Rejected(Reason.INVALID_LOGIN, "it is bound to no user")
    return Rejected(Reason.INVALID_LOGIN, f"user {user.name} is disabled") if DENY in user.roles else user


def decide_open_identity_session(state: State, meta: Meta, command: OpenIdentitySession) -> Decision:
    """Handle a JWT or certificate login, which opens a session or updates a session's expiry and permissions."""
    user, sessions = find_user(state, command.login), state.sessions
    if isinstance(user, Rejected):
        return user
    resumed = _find_resumable_session(state, command)
    if isinstance(user, TokenUser):
        user.name = token_user_name(user.name, meta.index) if resumed is None else resumed.user
    rejected = _check_new_session(state, command, user) if resumed is None else _check_renewal(state, resumed, user)
    if (rejected := rejected or _check_scope_size(state, user)) is not None:
        return rejected
    ended = login.choose_sessions_to_evict(state, user.name) if resumed is None else []
    if isinstance(ended, Rejected):
        return ended
    if (expired := sessions.of_token(command.token_hash)) is not None and expired is not resumed:
        ended.append(expired)  # The same bearer token had a session that no tick has removed yet.

    def change() -> AnyReply:
        now_ms, verified = state.now_ms, command.login
        login.end_sessions(state, ended, login.EndReason.EVICTED)
        session = resumed or sessions.open(user.name, command.consumer, command.connection, vhost=command.vhost)
        if resumed is None and command.connection is not None:
            subscriptions.renew_process_lease(state, command.consumer[-PROCESS_BYTES:])
        if isinstance(user, TokenUser):
            state.accounts.put_token_user(user)
        else:
            verified = structs.replace(verified, permissions=None)
        expires_ms = now_ms + min(command.token_ms, command.valid_ms)
        sessions.set_login(session, verified, now_ms + command.valid_ms)
        sessions.add_token(session, command.token_hash, expires_ms, now_ms)
        sessions.mark_used(session.consumer, now_ms)
        return SessionOpened(session.consumer, expires_ms, resumed is not None)

    return change


def _find_resumable_session(state: State, command: OpenIdentitySession) -> Session | None:
    """Return the unexpired session of the command's resume token if its identity is the same, else None.

    The user needs no check, because mapping an identity to another user ends that identity's sessions.
    """
    session = state.sessions.of_token(command.resume_token_hash)
    if session is None or session.login is None or session.ends_ms <= state.now_ms:
        return None
    return session if session.login.identity == command.login.identity else None


def _check_new_session(state: State, command: OpenIdentitySession, user: User) -> Rejected | None:
    if not command.consumer:
        return Rejected(Reason.INVALID_LOGIN, "the connection has expired, or belongs to another subject")
    if not command.token_hash or state.sessions.get(command.consumer) is not None:
        raise ValueError("a new session needs a non-empty token hash and an unused session id")
    return None if command.connection is None else login.check_may_connect_to_vhost(state, user, command.vhost)


def _check_renewal(state: State, session: Session, user: User) -> Rejected | None:
    if session.connection is None:
        return None
    return decide(state, (user, state.vhosts[DEFAULT_VHOST]), Connect(session.vhost))


def _check_scope_size(state: State, user: User) -> Rejected | None:
    """Return a rejection if a token's scopes would exceed the per-subject or cluster-wide size limit.

    A renewal with no larger scopes is always accepted. All sessions of a subject are assumed to have the same size.
    """
    before = state.accounts.stored_or_token_user(user.name)
    if not isinstance(user, TokenUser) or (isinstance(before, TokenUser) and user.size_bytes <= before.size_bytes):
        return None
    if user.size_bytes * state.sessions.count_of(user.name) > limits.SUBJECT_SCOPE_BYTES_MAX:
        return Rejected(Reason.LIMIT, "bytes in the scopes of a subject", (limits.SUBJECT_SCOPE_BYTES_MAX,))
    if state.accounts.scope_bytes + user.size_bytes > limits.ALL_SCOPE_BYTES_MAX:
        return Rejected(Reason.LIMIT, "bytes in the scopes of all sessions", (limits.ALL_SCOPE_BYTES_MAX,))
    return None


def rebuild_token_users(state: State) -> None:
    """Rebuild the temporary users that hold token permissions, after sessions were loaded from a checkpoint."""
    for session in state.sessions:
        if session.login is not None and session.login.permissions is not None:
            state.accounts.put_token_user(TokenUser(session.user, session.login.permissions, state.vhost_name))


# --- bindings ---
def check_identities_unbound(state: State, username: str, identities: tuple[ClientIdentity, ...]) -> Rejected | None:
    """Return a rejection if another user has one of these identities."""
    for each in identities:
        if (other := state.accounts.user_of_identity(each)) is not None and other.name != username:
            return Rejected(Reason.IDENTITY_BOUND, each.subject, (other.name,))
    return None


def bind_identities(state: State, user: User, identities: tuple[ClientIdentity, ...]) -> None:
    """Replace the identities of a user, and end the sessions of added or removed identities (J-5)."""
    both = dict.fromkeys((*user.identities, *identities))
    if changed := [each for each in both if (each in identities) != (each in user.identities)]:
        state.accounts.set_identities(user, identities)
        ended = [session for each in changed for session in state.sessions.of_identity(each)]
        login.end_sessions(state, ended, login.EndReason.IDENTITY)


def end_identity_sessions_if_disabled(state: State, user: User) -> None:
    """End a user's JWT and certificate sessions if the user has the DENY role (J-5)."""
    if DENY in user.roles:
        ended = [each for each in state.sessions.of_user(user.name) if each.login is not None]
        login.end_sessions(state, ended, login.EndReason.USER_DISABLED)
