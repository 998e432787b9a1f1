"""Commands that open and end sessions. Their msgpack tags are 48 to 63."""

from typing import ClassVar, TypeAlias

from sybline.state_machine import versions
from sybline.state_machine.commands.base import Caller, ClientIdentity, Command
from sybline.state_machine.versions import Stored


class ConnectionInfo(Stored, frozen=True):
    """Metadata of the client connection that a session belongs to (S-13)."""

    protocol: str
    address: str  # of the client
    client: str  # The name that the client has given itself.
    member: int


class OpenSession(Command, frozen=True, tag=48):
    """Open or resume a session (S-1, S-6). `credential_epoch` is the version of the password that the API verified."""

    username: str
    credential_epoch: int
    token_hash: bytes  # SHA-256 of the token
    consumer: bytes  # new consumer id; not used if a session is resumed
    token_ms: int
    resume_token_hash: bytes = b""  # of an older token of the same user
    connection: ConnectionInfo | None = None  # If it is set, `consumer` ends with the id of the member process.
    vhost: int = 0  # That of the connection.
    since = 1
    fields_since: ClassVar = {"resume_token_hash": 1, "connection": 3, "vhost": 4}


class CloseSession(Command, frozen=True, tag=49):
    """Log out: end the caller's session with all its tokens (S-5)."""

    caller: Caller
    is_broken: bool = False  # The consumer disconnected abruptly, so its leases count as failed attempts.
    tokens_ms: int = 0  # The longest token lifetime of an external session, or 0 if unknown.
    since = 1
    fields_since: ClassVar = {"is_broken": 2, "tokens_ms": 2}


class EndSessions(Command, frozen=True, tag=50):
    """End the user's session with the id `consumer` or, if that is empty, all except the caller's own (S-11)."""

    caller: Caller
    username: str
    consumer: bytes = b""  # empty: all
    reason: str = ""  # For the clients of connections.
    since = 2
    fields_since: ClassVar = {"consumer": 2, "reason": versions.CLOSE_REASONS}


class RenewSession(Command, frozen=True, tag=51):
    """Renew a valid token of the caller, until `token_ms` from now (S-12)."""

    caller: Caller
    token_hash: bytes
    token_ms: int
    since = 2


class Scope(Stored, frozen=True):
    """An OAuth 2 scope as in RabbitMQ. `vhost`, `name` and `key` are full-match regexes that may contain `{vhost}`."""

    access: str  # "configure", "write" or "read"
    vhost: str
    name: str
    key: str  # For the routing keys of topic exchanges.


class TokenPermissions(Stored, frozen=True):
    """The permissions from a token's claims, for a subject that is not bound to a user (J-2)."""

    account: str  # See `names.account_of`.
    scopes: tuple[Scope, ...]
    tags: tuple[str, ...]
    roles: tuple[tuple[int, str], ...]  # Each has its virtual host. A role need not exist.
    default_vhost: str  # The state does not know this name.


class VerifiedLogin(Stored, frozen=True):
    """The identity data from a verified JWT or certificate."""

    identity: ClientIdentity
    expires_at_ms: int  # Unix time.
    permissions: TokenPermissions | None = None  # With None, the identity needs a user.
    since = versions.IDENTITY_LOGINS
    fields_since: ClassVar = {"permissions": 5}


class OpenIdentitySession(Command, frozen=True, tag=52):
    """Open or renew a session with a JWT or certificate (J-1 to J-4). See OpenSession for the shared fields."""

    login: VerifiedLogin
    valid_ms: int  # The session ends after this time, unless another such command renews it.
    token_hash: bytes
    consumer: bytes  # If it is empty, the command must resume a session.
    token_ms: int
    resume_token_hash: bytes = b""  # It may equal `token_hash`.
    connection: ConnectionInfo | None = None
    vhost: int = 0
    since = versions.IDENTITY_LOGINS
    fields_since: ClassVar = {"resume_token_hash": 5, "connection": 5, "vhost": 5}


class SetIdentities(Command, frozen=True, tag=53):
    """Replace the JWT and certificate identities that log in as a user (J-1)."""

    caller: Caller
    username: str
    identities: tuple[ClientIdentity, ...]
    since = versions.IDENTITY_LOGINS


SessionCommand: TypeAlias = (
    OpenSession | CloseSession | EndSessions | RenewSession | OpenIdentitySession | SetIdentities
)
