"""The read-only queries of users, roles and sessions."""

from collections.abc import Iterator
from typing import Final

from msgspec import Struct, structs

from sybline.state_machine.accounts import identity_login, listing
from sybline.state_machine.accounts.listing import ListedRole, ListedSession
from sybline.state_machine.accounts.users import User
from sybline.state_machine.commands import Caller, ClientIdentity, Owner, PasswordHash, VerifiedLogin
from sybline.state_machine.permissions import access
from sybline.state_machine.permissions.actions import Action
from sybline.state_machine.permissions.privileges import LOG_IN, Connect
from sybline.state_machine.permissions.questions import GENERAL_QUESTIONS
from sybline.state_machine.permissions.subject import GuardedOperation, Verdict
from sybline.state_machine.replies import Reason, Rejected
from sybline.state_machine.state import State
from sybline.state_machine.vhosts.names import DEFAULT_VHOST

NO_PERMISSION: Final = Rejected(Reason.INVALID_LOGIN, "it has no scope, tag or role")


class Credential(Struct, frozen=True):
    """The stored hash of a user's password, and when it was set."""

    username: str
    password: PasswordHash
    epoch: int  # An OpenSession or ChangePassword with another epoch is rejected.
    revision: int = 0  # The log index that last changed the password within this epoch.
    # Only for a user with an owner; see `OwnedUser`.
    version: str = ""
    previous: PasswordHash | None = None
    previous_until_ms: int = 0

    def without_expired_previous(self, now_ms: int) -> "Credential":
        """Return the credential without its previous password, if that has expired at this log time."""
        if self.previous is None or now_ms < self.previous_until_ms:
            return self
        return structs.replace(self, previous=None, previous_until_ms=0)


class AccountReads:
    """Account queries, mixed into `StateMachine`, which provides the state."""

    _state: State

    @property
    def is_bootstrapped(self) -> bool:
        """Return whether the initial administrator was ever created (U-1)."""
        return self._state.accounts.is_bootstrapped

    def credential(self, username: str) -> Credential | None:
        """Return a user's credential, or None if the user is unknown."""
        user = self._state.accounts.user(username)
        return None if user is None else _credential(self._state, user)

    def credentials(self) -> Iterator[Credential]:
        """Yield the credentials of all users in the order of their creation."""
        return (_credential(self._state, user) for user in self._state.accounts)

    def user_owner(self, username: str) -> Owner | None:
        """Return the controller that manages a user, or None."""
        owned = self._state.ownership.users.get(username)
        return None if owned is None else owned.owner

    def caller_of(self, token_hash: bytes, user: str | None) -> Caller | None:
        """Return the user and session of a valid token (S-2), or None.

        `user` is the name that came with the token, or None if the token came alone.
        """
        session = self._state.sessions.of_token(token_hash)
        if session is None or session.tokens[token_hash] <= self._state.now_ms:
            return None
        if session.login is not None:  # The name is ignored. Log time stands still while no member runs.
            if session.login.expires_at_ms <= self._state.calendar.wall_ms_at(self._state.now_ms):
                return None
        elif user is not None and user != session.user:
            return None
        return Caller(session.user, session.consumer)

    def login_of(self, consumer: bytes) -> VerifiedLogin | None:
        """Return a session's verified JWT or certificate identity, or None for an ended or password-based session."""
        session = self._state.sessions.get(consumer)
        return None if session is None else session.login

    def session_caller(self, consumer: bytes) -> Caller | None:
        """Return the user, virtual host and id of the session `consumer`, or None if it has ended."""
        session = self._state.sessions.get(consumer)
        return None if session is None else Caller(session.user, consumer).in_vhost(session.vhost)

    def is_bound(self, identity: ClientIdentity) -> bool:
        """Return whether a JWT or certificate identity is bound to a stored user."""
        return self._state.accounts.user_of_identity(identity) is not None

    def check_login(self, login: VerifiedLogin, *, needs_permissions: bool = False) -> Rejected | None:
        """Return a rejection unless an identity could log in now."""
        found = identity_login.find_user(self._state, login)
        if isinstance(found, Rejected):
            return found
        identity = found, self._state.vhosts[DEFAULT_VHOST]
        return NO_PERMISSION if needs_permissions and access.decide(self._state, identity, LOG_IN) else None

    def preview_login(self, login: VerifiedLogin) -> dict[int, tuple[listing.ListedUser, list[str]]] | Rejected:
        """Dry-run a login: map each virtual host to (user, allowed operations), or return a rejection."""
        state = self._state
        if isinstance(found := identity_login.find_user(state, login), Rejected):
            return found
        shown, default = {}, state.vhosts[DEFAULT_VHOST]
        for vhost in state.named_vhosts.values():
            is_open = vhost is default or not access.decide(state, (found, default), Connect(vhost.number))
            questions = GENERAL_QUESTIONS.items() if is_open else ()
            allowed = [name for name, each in questions if not access.decide(state, (found, vhost), each)]
            shown[vhost.number] = listing.describe_user(state, found, vhost.number), allowed
        return shown

    def next_session_start_ms(self) -> int:
        """Return the start time for a session that is stored in Redis.

        Call this before verifying the password, so that a concurrent revocation covers the session.
        """
        return self._state.outside.next_session_start_ms(self._state.now_ms)

    def caller_for_password_auth(self, credential: Credential) -> Caller | None:
        """Return the user and session id for requests that carry a password instead of a token.

        The id is one of a fixed number of candidates per user. Return None if all of them are revoked.
        """
        consumer = self._state.outside.consumer_id_for_password_auth(credential.username, credential.epoch)
        return None if consumer is None else Caller(credential.username, consumer)

    def has_session(self, caller: Caller) -> bool:
        """Return whether, in the replicated state, the caller's session is valid and its virtual host exists."""
        return access.authenticate(self._state, caller) is None

    def authenticate(self, caller: Caller) -> Rejected | None:
        """Like `has_session`, but return None on success and the rejection otherwise."""
        return access.authenticate(self._state, caller)

    def end_reason(self, session: bytes) -> str:
        """Return why the session of a connection has just been ended, or "" if this member does not know."""
        return self._state.sessions.end_reasons.get(session, "")

    def has_tag(self, user: str, tag: str) -> bool:
        """Return whether a user exists, and has a tag that is in effect."""
        accounts = self._state.accounts
        return accounts.stored_or_token_user(user) is not None and tag in accounts.grants_of(user, DEFAULT_VHOST).tags

    def decide(self, caller: Caller, operation: GuardedOperation) -> Verdict:
        """Return a rejection unless the caller has the permission now. Applying a command checks it again (A-3)."""
        return access.decide(self._state, caller, operation)

    def recently_created_user(self, caller: Caller, username: str) -> bool:
        """Return whether the caller's session created this user within the retry window (G-4)."""
        operation = (Action.CREATE_USER.value, username)
        operations = self._state.accounts.operations
        return operations.was_performed(caller.consumer, operation, self._state.now_ms)

    def roles(self) -> Iterator[ListedRole]:
        """Yield all roles, the built-in ones first."""
        return listing.list_roles(self._state)

    def sessions(self, user: str = "") -> Iterator[ListedSession]:
        """Yield the sessions that have not ended, of one user or of all."""
        return listing.list_sessions(self._state, user)

    def token_until_ms(self, token_hash: bytes) -> int:
        """Return the log time at which a valid token expires."""
        session = self._state.sessions.of_token(token_hash)
        return 0 if session is None else session.tokens[token_hash]

    def session_count(self) -> int:
        """Return the number of sessions, including those whose tokens have expired but that can still be resumed."""
        return len(self._state.sessions)

    def user_names(self) -> tuple[str, ...]:
        """Return all user names, sorted."""
        return tuple(sorted(user.name for user in self._state.accounts))

    def role_names(self) -> tuple[str, ...]:
        """Return the names of all roles, the built-in ones included, sorted."""
        return tuple(sorted(self._state.accounts.role_names()))


def _credential(state: State, user: User) -> Credential:
    owned = state.ownership.users.get(user.name)
    if owned is None or owned.epoch != user.epoch:
        return Credential(user.name, user.password, user.epoch, user.revision)
    rotation = owned.revision, owned.password_version, owned.previous, owned.previous_until_ms
    return Credential(user.name, user.password, user.epoch, *rotation)
